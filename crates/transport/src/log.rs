//! Writes to the user's log.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use imqueue_common::Level;

use crate::api::log_code::LogCode;
use crate::api::mailbox::Mailbox;
use crate::broker::Broker;
use crate::{LogCause, Notification};

/// The user's log, with the records that several tasks write.
pub(crate) struct Log {
    mailbox: Arc<Mailbox>,
    max_message_bytes: usize,
    /// The commands that [`forbidden`](Self::forbidden) has warned about.
    forbidden_commands: RefCell<BTreeSet<&'static str>>,
}

impl Log {
    pub(crate) fn new(mailbox: Arc<Mailbox>, max_message_bytes: usize) -> Self {
        Self {
            mailbox,
            max_message_bytes,
            forbidden_commands: RefCell::default(),
        }
    }

    /// `count` is the number of messages affected.
    pub(crate) fn write(&self, level: Level, code: LogCode, message: String, count: u64) {
        self.write_for(Arc::default(), level, code, message, count);
    }

    /// Like [`write`](Self::write), but each subject's records are throttled separately.
    pub(crate) fn write_for(
        &self,
        subject: Arc<str>,
        level: Level,
        code: LogCode,
        message: String,
        count: u64,
    ) {
        self.mailbox.emit(Notification::Log {
            level,
            code,
            subject,
            message,
            count,
            cause: None,
        });
    }

    /// Logs a record whose subject is a broker, and starts it with that broker's address.
    pub(crate) fn about(&self, broker: &Broker, level: Level, code: LogCode, text: String) {
        let message = format!("{}: {text}", broker.endpoint);
        self.write_for(Arc::clone(&broker.endpoint), level, code, message, 0);
    }

    /// Warns that an ACL forbids these commands. Each warning is only logged once, since ACLs
    /// rarely change and are usually the same on every broker.
    pub(crate) fn forbidden(&self, broker: &Broker, commands: &'static str, consequence: &str) {
        if self.forbidden_commands.borrow_mut().insert(commands) {
            let message = format!(
                "{}: Redis forbids {commands}, so {consequence}. See docs/acl.md",
                broker.endpoint
            );
            self.write_for(
                commands.into(),
                Level::Warn,
                LogCode::CommandForbidden,
                message,
                0,
            );
        }
    }

    /// Logs that a message or event was skipped for exceeding `maxMessageBytes`.
    pub(crate) fn too_large(
        &self,
        broker: &Broker,
        queue: &str,
        bytes: usize,
        consequence: &str,
        count: u64,
    ) {
        let message = format!(
            "{}: {queue} received a message of {bytes} bytes, but \"maxMessageBytes\" is \
             {}. {consequence}",
            broker.endpoint, self.max_message_bytes
        );
        self.write(Level::Error, LogCode::MessageTooLarge, message, count);
    }

    pub(crate) fn connection_failed(
        &self,
        broker: &Broker,
        problem: &str,
        cause: Option<LogCause>,
    ) {
        self.mailbox.emit(Notification::Log {
            level: Level::Warn,
            code: LogCode::ConnectionFailed,
            subject: Arc::clone(&broker.endpoint),
            message: format!("{}: {problem}", broker.endpoint),
            count: 0,
            cause,
        });
    }
}
