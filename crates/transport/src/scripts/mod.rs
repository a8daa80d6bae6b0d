//! The Lua scripts that run inside Redis. Each file's header describes its keys and arguments.
//! Lease scripts live in `leases/`. Both are tested in `simulation/redis/script_tests.rs`.
//!
//! Two idioms come up often:
//!
//! - A full Redis rejects commands that add data, except in a script that has already written
//!   something. Scripts that must work on a full Redis therefore start with a no-op write.
//! - Core's ACL doesn't allow `ZREM`, so scripts remove a member by giving it an otherwise unused
//!   score and then removing that score.

use std::sync::OnceLock;

use redis::{Arg, Cmd, RedisWrite, ToRedisArgs, cmd};

pub(crate) static COMPARE_REASONS: Script = Script::new(include_str!("compare_reasons.lua"));
pub(crate) static COPY_METHOD: Script = Script::new(include_str!("copy_method.lua"));
pub(crate) static EVEN_IF_FULL: Script = Script::new(include_str!("even_if_full.lua"));
pub(crate) static FIND_STRANDED: Script = Script::new(include_str!("find_stranded.lua"));
pub(crate) static FORCE_REPLIES: Script = Script::new(include_str!("force_replies.lua"));
pub(crate) static LEASE_MORE: Script = Script::new(include_str!("lease_more.lua"));
pub(crate) static MOVE_DUE: Script = Script::new(include_str!("move_due.lua"));
pub(crate) static NEXT_DUE: Script = Script::new(include_str!("next_due.lua"));
pub(crate) static POP_MORE: Script = Script::new(include_str!("pop_more.lua"));
pub(crate) static POSITIONS: Script = Script::new(include_str!("positions.lua"));
pub(crate) static PUSH_FRONT: Script = Script::new(include_str!("push_front.lua"));
pub(crate) static REMOVE_STRANDED: Script = Script::new(include_str!("remove_stranded.lua"));
pub(crate) static RESTORE_BATCH: Script = Script::new(include_str!("restore_batch.lua"));

pub(crate) struct Script {
    file: &'static str,
    code: OnceLock<String>,
}

impl Script {
    pub(crate) const fn new(file: &'static str) -> Self {
        Self {
            file,
            code: OnceLock::new(),
        }
    }

    /// Returns the script with its comments blanked out, since every `EVAL` sends it in full. Line
    /// numbers are preserved.
    pub(crate) fn code(&self) -> &str {
        self.code.get_or_init(|| {
            let lines = self.file.lines().map(str::trim);
            let code = lines.map(|line| if line.starts_with("--") { "" } else { line });
            Vec::from_iter(code).join("\n")
        })
    }

    pub(crate) fn eval(&self, keys: impl ToRedisArgs, args: impl ToRedisArgs) -> Cmd {
        // Collecting the keys in one buffer is the cheapest way to count them.
        let mut collected = Cmd::new();
        let count = collected.arg(keys).args_iter().len();
        let mut command = cmd("EVAL");
        command.arg(self.code()).arg(count);
        for key in collected.args_iter() {
            if let Arg::Simple(key) = key {
                command.write_arg(key);
            }
        }
        command.arg(args);
        command
    }
}
