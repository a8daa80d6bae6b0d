//! Safety: a sender's outbox accounts for every message it holds in memory, and none remain at the
//! end of a run.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use tokio::time::sleep;

use crate::Stats;
use crate::packet::Marker;
use crate::simulation::history::{Kind, Message};
use crate::simulation::process::{Process, Processes};
use crate::simulation::{now, seconds};

const SAMPLE_INTERVAL: Duration = seconds(1);

/// A router frees a message within 250 ms after it leaves the outbox. If the process is frozen
/// between two samples, the message shows up in both.
const MAX_SIGHTINGS: usize = 2;

/// Tracks one transport's memory use across samples.
#[derive(Default)]
struct Watch {
    pending: Option<mpsc::Receiver<Stats>>,
    /// The number of consecutive samples in which each message was still held after leaving the
    /// outbox.
    sightings: BTreeMap<(u64, Marker), usize>,
}

/// Samples every process throughout the run, storing the latest sample in [`Process::stats`].
pub(in crate::simulation) async fn watch_memory(processes: Rc<Processes>) {
    let mut watches = BTreeMap::<u32, Watch>::new();
    loop {
        sleep(SAMPLE_INTERVAL).await;
        for process in processes.living() {
            let watch = watches.entry(process.pid).or_default();
            if let Some(stats) = watch
                .pending
                .as_ref()
                .and_then(|answer| answer.try_recv().ok())
            {
                let count = |id: &(u64, Marker)| (*id, 1 + watch.sightings.get(id).unwrap_or(&0));
                watch.sightings = stats.uncounted_messages.iter().map(count).collect();
                if watch
                    .sightings
                    .values()
                    .any(|count| *count == MAX_SIGHTINGS + 1)
                {
                    let problem =
                        format!("{} keeps a packet that has left its outbox", process.name());
                    processes.world.violate(problem);
                }
                process.stats.replace(stats);
                watch.pending = None;
            }
            if watch.pending.is_none() {
                watch.pending = process.ask_for_stats();
            }
        }
    }
}

/// Describes any room or messages that a process still holds, other than its in-flight calls.
pub(in crate::simulation) fn leaked_messages(
    processes: &Processes,
    process: &Process,
) -> Option<String> {
    let is_in_flight_call = |message: &&Message| {
        message.sender_pid == process.pid
            && matches!(message.kind, Kind::Call | Kind::InnerCall)
            && message.done_at.or(message.rejected_at).is_none()
            && message
                .timeout
                .is_none_or(|timeout| now() < message.sent_at + message.delay + timeout)
    };
    let in_flight_calls = processes
        .world
        .history
        .borrow()
        .messages
        .iter()
        .filter(is_in_flight_call)
        .count();
    let stats = process.stats.borrow();
    if let bytes @ 1.. = stats.reserved_bytes {
        let name = process.name();
        return Some(format!(
            "{name} still counts {bytes} bytes against its allowance"
        ));
    }
    let (copies, remembered) = (stats.outbox.messages, stats.remembered_messages);
    (copies > in_flight_calls || remembered > 0).then(|| {
        format!(
            "{} has {copies} messages in its outbox and {remembered} in its backlogs, for {in_flight_calls} in-flight calls",
            process.name()
        )
    })
}
