//! Classifies Redis error replies, whose wording varies between versions and proxies.
//!
//! `__test__/support/fixtures/redis-errors.json` has examples. The CLI is tested against the same
//! file.

/// What an error reply means.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RedisErrorKind {
    /// A script is blocking the server.
    Busy,
    /// The server is rejecting writes because its last save failed.
    CannotSave,
    /// The ACL denies the command.
    CommandDenied,
    /// The ACL allows the command, but not on this key or channel.
    KeyDenied,
    /// The server is still loading its data.
    Loading,
    /// The server has reached `maxclients`.
    MaxClients,
    /// The server is rejecting writes because it has too few replicas.
    NoReplicas,
    /// Another server is the primary for this key, for example after a failover.
    NotPrimary,
    /// The server has reached `maxmemory`.
    OutOfMemory,
    /// The server requires a password.
    PasswordMissing,
    /// We sent a password, but the server has none.
    PasswordNotNeeded,
    /// The user or password is wrong.
    PasswordWrong,
    /// The server can't parse the request, usually because it's too large.
    Protocol,
    /// A blocking command was interrupted, for example because the server became a replica.
    Unblocked,
    /// The server is too old for the command, or `rename-command` or a proxy has removed it.
    UnknownCommand,
    /// The key holds a different type of value.
    WrongType,
    /// Any other error.
    Other,
}

impl RedisErrorKind {
    /// Classifies an error reply, given without its leading `-`.
    pub fn of(reply: &str) -> Self {
        // Redis may echo a command's arguments, which can contain anything.
        let reply = reply.split(", with args").next().unwrap_or(reply);
        let mut words = reply.split(' ');
        let by_code = if reply.starts_with("ERR Error running script") || reply.contains(" fails: ")
        {
            // Redis 6 and the drain's scripts both put their own text before the original code.
            words.find_map(|word| Self::from_code(word.trim_start_matches('-')))
        } else {
            words.next().and_then(Self::from_code)
        };
        by_code.unwrap_or_else(|| Self::from_message(&reply.to_lowercase()))
    }

    /// Whether this server will never run the command for us, so there's no point in retrying.
    pub fn is_forbidden(self) -> bool {
        matches!(
            self,
            Self::CommandDenied | Self::KeyDenied | Self::UnknownCommand
        )
    }

    fn from_code(code: &str) -> Option<Self> {
        Some(match code {
            "BUSY" => Self::Busy,
            "LOADING" => Self::Loading,
            // In cluster mode, a replica replies with MOVED.
            "MASTERDOWN" | "MOVED" | "READONLY" => Self::NotPrimary,
            "MISCONF" => Self::CannotSave,
            "NOAUTH" => Self::PasswordMissing,
            "NOREPLICAS" => Self::NoReplicas,
            "OOM" => Self::OutOfMemory,
            "UNBLOCKED" => Self::Unblocked,
            "WRONGPASS" => Self::PasswordWrong,
            "WRONGTYPE" => Self::WrongType,
            _ => return None,
        })
    }

    fn from_message(message: &str) -> Self {
        let contains_any = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));

        if contains_any(&["noperm", "acl failure", "the user executing the script"]) {
            if contains_any(&["to access", "can't access", "can't publish"]) {
                Self::KeyDenied
            } else {
                Self::CommandDenied
            }
        } else if contains_any(&[
            "unknown command",
            "unknown subcommand",
            "unknown redis command",
            "unsupported command",
        ]) {
            Self::UnknownCommand
        } else if contains_any(&["max number of clients"]) {
            Self::MaxClients
        } else if contains_any(&["without any password configured"]) {
            Self::PasswordNotNeeded
        } else if message.starts_with("err protocol error") {
            Self::Protocol
        } else {
            Self::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::RedisErrorKind;

    #[test]
    fn classifies_every_reply_in_the_fixture() {
        let json = include_str!("../../../__test__/support/fixtures/redis-errors.json");
        for example in serde_json::from_str::<Vec<Value>>(json).unwrap() {
            let reply = example["reply"].as_str().unwrap();
            let kind = RedisErrorKind::of(reply);

            assert_eq!(format!("{kind:?}"), example["kind"], "{reply}");
            assert_eq!(
                kind.is_forbidden(),
                example["cli"] == "forbidden",
                "{reply}"
            );
        }
    }
}
