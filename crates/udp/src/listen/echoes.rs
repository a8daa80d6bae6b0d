//! Detects a firewall that drops the relay's copies.
//!
//! Sending still succeeds in that case. But a copy goes to every process on the port, including
//! this one, so we can tell from the missing *echo*.

use std::mem;
use std::time::{Duration, Instant};

use super::reader::ReadSummary;

/// How many echoes must go missing in a row. The copies from one read count as one, since a single
/// hiccup could lose them all.
const MIN_MISSES: u32 = 5;

/// How long echoes must keep going missing. A busy port is read many times per millisecond, and
/// the kernel can take longer than that to deliver a copy.
const MIN_SILENCE: Duration = Duration::from_secs(3);

/// Checks that the copies sent during one read come back by the end of the next.
#[derive(Debug, Default)]
pub(super) struct EchoWatch {
    /// Whether the current read has sent a copy that hasn't come back yet.
    has_sent: bool,
    /// The same, for the previous read.
    is_due: bool,
    /// When the current run of misses began, and its length.
    misses: Option<(Instant, u32)>,
}

impl EchoWatch {
    pub(super) fn sent(&mut self) {
        self.has_sent = true;
    }

    pub(super) fn received(&mut self) {
        *self = Self::default();
    }

    /// Returns `true` if this read missed an echo, and that has gone on for too long to be chance.
    pub(super) fn finish_reading(&mut self, summary: ReadSummary) -> bool {
        if summary.drops > 0 {
            // A flood may have crowded out the echo. A pause is harmless, since the echo waits in
            // the socket until the next read.
            *self = Self::default();
        }
        let was_due = mem::replace(&mut self.is_due, mem::take(&mut self.has_sent));
        if !was_due {
            return false;
        }
        let (since, count) = self.misses.get_or_insert((summary.read_until, 0));
        *count = count.saturating_add(1);
        *count >= MIN_MISSES && summary.read_until - *since >= MIN_SILENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one read per letter, `ms` apart, and returns the positions of those that raise the
    /// alarm. `.` is an idle read, and all others send a copy: `s` does only that, `e` receives an
    /// echo first, and `d` also finds kernel drops.
    fn alarms(ms: u64, reads: &str) -> Vec<u64> {
        let (mut watch, start) = (EchoWatch::default(), Instant::now());
        let alarms = (0..).zip(reads.chars()).filter(|&(index, read)| {
            if read == 'e' {
                watch.received();
            }
            if read != '.' {
                watch.sent();
            }
            watch.finish_reading(ReadSummary {
                read_until: start + Duration::from_millis(ms * index),
                has_gap: false,
                drops: u64::from(read == 'd'),
            })
        });
        alarms.map(|(index, _)| index).collect()
    }

    #[test]
    fn reports_missing_echoes_until_one_arrives() {
        assert_eq!(alarms(1000, "sssssssess"), [5, 6]);
    }

    #[test]
    fn only_counts_reads_that_expect_an_echo() {
        assert_eq!(alarms(500, "s...s...s...s...s......."), [17]);
    }

    #[test]
    fn a_busy_port_waits_three_seconds() {
        assert_eq!(alarms(1, &"s".repeat(3002)), [3001]);
    }

    #[test]
    fn an_echo_or_a_flood_restarts_the_count() {
        for reads in ["sssse", "sssssd"] {
            assert!(alarms(1000, &reads.repeat(10)).is_empty(), "{reads}");
        }
    }
}
