//! A message of the simulation, as Redis has it.

use super::history::JobId;
use crate::system::random;

/// A packet has core's id, so that duplicates are recognised. The rest is simpler than JSON.
pub(super) struct Packet {
    pub(super) job: JobId,
    /// The process that waits for the reply.
    pub(super) caller: u32,
}

impl Packet {
    pub(super) fn encode(&self, padding: usize) -> String {
        let id = uuid::Uuid::from_u64_pair(random(), random());
        format!(
            r#"{{"id":"{id}" {} {} {}"#,
            self.job,
            self.caller,
            "x".repeat(padding)
        )
    }

    pub(super) fn decode(packet: &[u8]) -> Self {
        let mut fields = packet.splitn(4, |byte| *byte == b' ').skip(1);
        let mut number = || {
            str::from_utf8(fields.next().unwrap())
                .unwrap()
                .parse::<usize>()
                .unwrap()
        };
        Self {
            job: number(),
            caller: number() as u32,
        }
    }
}
