//! Tells from `INFO` when replication may have discarded our writes.

use crate::client::resp::Reply;

#[derive(Debug, Default, Eq, PartialEq)]
enum Role {
    #[default]
    Primary,
    /// A replica that's connecting to its primary, or syncing with it.
    Unsynced,
    Synced,
}

/// Where a Redis gets its data.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    role: Role,
    /// The replication ID, which names the data's history.
    id: String,
    /// The ID that the data had before the last promotion. A primary also changes its ID when it
    /// gets its first replica, but then it has no former one.
    former_id: Option<String>,
}

impl Replication {
    /// Returns `None` if the reply has no role, as when an ACL forbids `INFO`.
    pub(crate) fn from_info(info: &Reply) -> Option<Self> {
        let role = match info.info_field("role")? {
            "slave" if info.info_field("master_link_status") == Some("up") => Role::Synced,
            "slave" => Role::Unsynced,
            _ => Role::Primary,
        };
        let is_set = |id: &&str| id.bytes().any(|digit| digit != b'0');
        Some(Self {
            role,
            id: info.info_field("master_replid").unwrap_or_default().into(),
            former_id: info
                .info_field("master_replid2")
                .filter(is_set)
                .map(Into::into),
        })
    }

    /// Whether writes that the same Redis accepted in the `earlier` state must be sent again. A
    /// demotion dooms them, and a full sync deletes them. `INFO` can't tell it from a partial one.
    pub(crate) fn may_discard_writes_since(&self, earlier: &Self) -> bool {
        let has_new_id = self.id != earlier.id;
        match self.role {
            Role::Unsynced => earlier.role == Role::Primary,
            Role::Synced => earlier.role != Role::Synced || has_new_id,
            // It followed a history that we never saw, and was then promoted.
            Role::Primary => {
                has_new_id && self.former_id.as_ref().is_some_and(|id| *id != earlier.id)
            }
        }
    }
}
