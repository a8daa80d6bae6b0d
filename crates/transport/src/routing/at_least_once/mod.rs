//! The routing rules that only apply with `atLeastOnce`.
//!
//! A broker can lose a message after confirming it, so the sender keeps a copy in its *outbox*
//! until the message is safe, and redelivers it if the broker is lost first. This is "upstream
//! backup" (Hwang et al., ICDE 2005). A job or reply is safe once a consumer has taken it, which we
//! find out by polling our *backlog* on that broker. A request is an *in-flight call* until it's
//! answered. Names like `poll_interval` refer to `RoutingConfig`.
//!
//! | When | The router | Where |
//! | --- | --- | --- |
//! | A job is sent | Keeps it until it's confirmed. If its *allowance* is full, `send()` waits for the outcome | `allowance.rs` |
//! | A call or reply is sent, or a job is confirmed | Keeps a copy. If the outbox is full, evicts large copies and then the oldest | `outbox.rs`: `add` |
//! | A broker confirms a write | Adds the messages to a backlog, and polls it | `redelivery.rs`: `track`, `poll` |
//! | A reader requeues messages | Keeps copies, since their senders may have discarded theirs | `redelivery.rs`: `adopt` |
//! | A job or reply leaves its queue | Discards the copy if the broker still responds `poll_interval` later | `backlog.rs`: `release` |
//! | A call is answered or times out, or its client is destroyed | Discards the copy | `in_flight_calls.rs`: `on_answered`, `discard_calls` |
//! | This process clears a queue, or a delayed message vanishes early without a drain | Discards the copies | `../router.rs`: `clear`; `redelivery.rs`: `on_poll_result` |
//! | The writer closes during a write | Redelivers the batch, up to `max_losses` times in a row. Small unconfirmed jobs have no limit | `../failures.rs`: `on_unknown` |
//! | A broker is hung, and another one works | Redelivers its overdue writes and its backlogs, except for calls that may have started. Confirmed jobs wait for `write_timeout` | `redelivery.rs`: `redeliver_if_hung` |
//! | A broker is disconnected for `reconnect_within`, and another is connected | Redelivers its backlogs, except for calls that may have started | `redelivery.rs`: `tick_redelivery` |
//! | A broker is dropped, becomes a replica or syncs as one | Redelivers its backlogs, with the same exception if it was dropped for not replying | `redelivery.rs`: `lose_backlogs` |
//! | A delayed message isn't due soon when its backlog is lost, or vanishes in a drain | Searches every broker, and only redelivers it if it may be lost | `unverified.rs`: `begin_search`, `on_not_found` |
//! | A different Redis answers at an address, or replies are unreadable for `resend_after` | Resends that Redis's in-flight calls, unless a drain emptied it | `in_flight_calls.rs`: `identify`, `watch_outages` |
//! | A broker is being drained | Resends its in-flight calls if any other broker is then lost | `in_flight_calls.rs`: `on_drain_state`, `resend` |
//! | A reply is stored on a different broker than its request | Flags it as *rerouted*, so the lease is held until the client takes it | `in_flight_calls.rs`: `record_rerouted_replies` |
//! | No broker is available, or all of them reject a reply or redelivery | Keeps trying past `send_timeout` | `../failures.rs`: `may_wait`, `retry_one` |
//! | Every responding broker rejects an unconfirmed job's key | Fails the job, even if it's being redelivered | `../failures.rs`: `fail_jobs_for_bad_key` |
//! | Every broker rejects a small job for any other reason | *Parks* it, and tries again after `retry_after` | `parked.rs`: `park`, `tick_parked` |
//! | A backlog stalls, and two lookups in a row only find readers elsewhere | Avoids that broker for that queue, and moves the *stranded* messages | `unread.rs`: `on_readers`; `stranded.rs`: `tick_stranded` |

pub(super) mod allowance;
pub(super) mod backlog;
pub(super) mod in_flight_calls;
pub(super) mod outbox;
pub(super) mod parked;
pub(super) mod redelivery;
pub(super) mod stranded;
pub(super) mod unread;
pub(super) mod unverified;
