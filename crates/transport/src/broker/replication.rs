//! Tells from `INFO` when replication may have discarded our writes.

use crate::client::resp::Reply;

/// Where a Redis gets its data.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) enum Replication {
    #[default]
    Primary,
    /// A replica that's connecting to its primary, or syncing with it.
    Unsynced,
    /// A replica that follows the history with this replication ID.
    Synced(String),
}

impl Replication {
    /// Returns `None` if the reply has no role, as when an ACL forbids `INFO`.
    pub(crate) fn from_info(info: &Reply) -> Option<Self> {
        Some(match info.info_field("role")? {
            "slave" if info.info_field("master_link_status") == Some("up") => {
                Self::Synced(info.info_field("master_replid").unwrap_or_default().into())
            }
            "slave" => Self::Unsynced,
            _ => Self::Primary,
        })
    }

    /// Whether writes that Redis accepted in the `earlier` state must be sent again. A demotion
    /// dooms them, and a full sync deletes them. `INFO` can't tell a full sync from a partial one.
    pub(crate) fn may_discard_writes_since(&self, earlier: &Self) -> bool {
        match self {
            Self::Primary => false,
            Self::Unsynced => *earlier == Self::Primary,
            Self::Synced(_) => self != earlier,
        }
    }
}
