//! Simulated messages, in the format that core and rpc use. The method name is the job number.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::history::JobId;
use crate::system::random;

/// A decoded packet.
#[derive(Deserialize)]
pub(super) struct Packet {
    pub(super) id: String,
    /// The queue of the sender, without its prefix.
    pub(super) from: String,
    message: Body,
}

/// A request or a reply.
#[derive(Deserialize)]
struct Body {
    method: Option<String>,
    to: Option<String>,
    request: Option<Box<Self>>,
    error: Option<IgnoredAny>,
}

pub(super) fn new_id() -> String {
    uuid::Uuid::from_u64_pair(random(), random()).to_string()
}

impl Packet {
    /// Only an rpc request names its sender inside the message.
    pub(super) fn request(id: &str, job: JobId, from: &str, is_call: bool, bytes: usize) -> String {
        let caller = if is_call { from } else { "" };
        let padding = "x".repeat(bytes);
        format!(
            r#"{{"id":"{id}","message":{{"from":"{caller}","method":"{job}","args":["{padding}"]}},"from":"{from}"}}"#
        )
    }

    pub(super) fn reply(&self, bytes: usize) -> String {
        let id = new_id();
        let to = &self.id;
        let job = self.job();
        let padding = "x".repeat(bytes);
        format!(
            r#"{{"id":"{id}","message":{{"to":"{to}","data":"{padding}","request":{{"method":"{job}"}}}},"from":"Work"}}"#
        )
    }

    pub(super) fn decode(packet: &[u8]) -> Self {
        serde_json::from_slice(packet).unwrap()
    }

    pub(super) fn job(&self) -> JobId {
        let request = self.message.request.as_deref().unwrap_or(&self.message);
        request.method.as_ref().unwrap().parse().unwrap()
    }

    /// For a reply: the id of its request.
    pub(super) fn request_id(&self) -> &str {
        self.message.to.as_ref().unwrap()
    }

    pub(super) fn is_error(&self) -> bool {
        self.message.error.is_some()
    }
}
