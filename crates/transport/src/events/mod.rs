//! Makes an event that travels through several brokers arrive once, and in order. Does no I/O.
//!
//! A *stream* is one transport's events on one channel. The publisher numbers them (`channels.rs`)
//! and appends that ID to each payload (`id.rs`). The subscriber uses it to drop the extra copies
//! and restore the order (`inbox.rs`). `lag.rs` tells when it can't afford the extra copies. See
//! docs/protocol.md#events for the format.

mod channels;
mod id;
mod inbox;
mod lag;
mod state;
#[cfg(test)]
mod tests;
mod unconfirmed;

pub(crate) use channels::Channel;
pub(crate) use inbox::Inbox;
pub(crate) use lag::Lag;
pub(crate) use state::{Publishing, Subscribing};
pub(crate) use unconfirmed::EarlierEvents;

/// Returns the channel for an event's *spare* copy, which stock subscribers don't listen to.
///
/// It's a suffix, so that an ACL pattern such as `&imq:*` covers it. Users' channel names are UTF-8,
/// which never contains the byte 0xFF.
pub(crate) fn spare_channel(channel: &str) -> Vec<u8> {
    [channel.as_bytes(), b"\xffspare"].concat()
}
