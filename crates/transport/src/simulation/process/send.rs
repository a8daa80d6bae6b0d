//! Sends a process's calls, jobs and events.

use std::time::Duration;

use super::{CHANNEL, Process, SENDER, WORK_QUEUE};
use crate::simulation::bug::{BUG_TIME, Bug};
use crate::simulation::history::{Kind, Message, MessageId};
use crate::simulation::packet::{self, Packet};
use crate::simulation::world::{BACKLOG_QUEUE, CLEARED_QUEUE};
use crate::simulation::{now, seconds};
use crate::{CallOptions, Outgoing, Publication, Request, Tracking};

impl Process {
    pub(in crate::simulation) fn send_message(&self, message: Message) -> MessageId {
        let scenario = &self.world.scenario;
        let mut message = Message {
            sender: self.host,
            sender_pid: self.pid,
            timeout: scenario.call_timeout.filter(|_| message.kind == Kind::Call),
            ..message
        };
        let mut history = self.world.history.borrow_mut();
        let id = history.messages.len();
        history.note(
            Some(id),
            format!(
                "{} sends {id}: {:?}, delay {:?}, {} bytes",
                self.name(),
                message.kind,
                message.delay,
                message.bytes
            ),
        );
        let is_now = |start| (start..start + BUG_TIME).contains(&now());
        let copies = match scenario.bug {
            Some(Bug::DropsInnerCalls) if message.kind == Kind::InnerCall => 0,
            Some(Bug::Drops(start)) if is_now(start) => 0,
            Some(Bug::Rejects(start)) if is_now(start) => {
                message.rejected_at = Some(now());
                0
            }
            Some(Bug::SendsTwice(start)) if is_now(start) => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let must_wait = self.send_packet(id, &message);
            message.has_resolved = !must_wait || scenario.bug == Some(Bug::ResolvesEarly);
        }
        history.messages.push(message);
        id
    }

    /// Returns whether `send()` has to wait.
    fn send_packet(&self, id: MessageId, message: &Message) -> bool {
        let packet_id = packet::new_id();
        let is_call = matches!(message.kind, Kind::Call | Kind::InnerCall);
        let sender = &self.reply_queue["imq:".len()..];
        let packet = Packet::request(&packet_id, id, sender, is_call, message.bytes);
        if message.kind == Kind::Event {
            let event = Publication {
                sender: 1,
                channel: CHANNEL.into(),
                payload: packet,
                fans_out: false,
                settle_time: seconds(7),
            };
            drop(self.request(Request::Publish(event)));
            return false;
        }
        let queue = if message.is_in_backlog {
            BACKLOG_QUEUE
        } else {
            WORK_QUEUE
        };
        let must_wait = self.send(Outgoing {
            tracking: Tracking::Lazy,
            id: Some(packet_id),
            delay: Some(message.delay).filter(|delay| !delay.is_zero()),
            call: is_call.then_some(CallOptions {
                timeout: message.timeout,
            }),
            ..self.outgoing(queue.into(), packet)
        });
        self.sent_messages
            .borrow_mut()
            .insert(self.last_seq.get(), id);
        must_wait
    }

    /// Sends a message to [`CLEARED_QUEUE`].
    pub(in crate::simulation) fn send_to_cleared_queue(
        &self,
        delay: Option<Duration>,
        is_call: bool,
    ) {
        let id = packet::new_id();
        let packet = Packet::request(&id, 0, &self.reply_queue["imq:".len()..], is_call, 0);
        self.send(Outgoing {
            id: Some(id),
            delay,
            call: is_call.then_some(CallOptions { timeout: None }),
            ..self.outgoing(CLEARED_QUEUE.into(), packet)
        });
    }

    pub(in crate::simulation) async fn clear(&self) {
        self.note("calls clear()");
        self.request(Request::Clear(CLEARED_QUEUE.into()))
            .await
            .ok();
    }

    pub(super) fn outgoing(&self, key: String, packet: String) -> Outgoing {
        Outgoing {
            sender: SENDER,
            seq: self.next_seq(),
            answers: None,
            tracking: Tracking::Off,
            key,
            packet,
            id: None,
            delay: None,
            call: None,
        }
    }

    /// Returns whether `send()` has to wait.
    pub(super) fn send(&self, message: Outgoing) -> bool {
        let must_wait = self.transport().send(message);
        self.transport().end_turn();
        must_wait
    }
}
