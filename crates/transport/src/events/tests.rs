use std::time::Duration;

use super::channels::Channels;
use super::id::EventId;
use super::inbox::MAX_GAPS;
use super::lag::Backlogs;
use super::{Inbox, Lag, spare_channel};

const TICK: Duration = Duration::from_millis(50);
const LIMIT: Duration = Duration::from_millis(300);

fn payload(stream: u64, number: u64, has_copies: bool) -> Vec<u8> {
    let mut payload = number.to_string();
    let id = EventId {
        stream,
        number,
        has_copies,
    };
    id.append_to(&mut payload);
    payload.into_bytes()
}

fn take(inbox: &mut Inbox) -> Vec<u64> {
    let number = |event: &[u8]| str::from_utf8(event).unwrap().parse().unwrap();
    Vec::from_iter(inbox.ready.drain(..).map(|(_, event)| number(&event)))
}

/// Receives one copy of each of these events, and returns those that are delivered.
fn receive(inbox: &mut Inbox, numbers: &[u64]) -> Vec<u64> {
    for number in numbers {
        inbox.receive(1, 0, &payload(7, *number, true), false);
    }
    take(inbox)
}

fn wait(inbox: &mut Inbox, ticks: usize) -> Vec<u64> {
    (0..ticks).for_each(|_| inbox.tick(TICK, LIMIT));
    take(inbox)
}

#[test]
fn id_has_the_documented_format() {
    let (stream, number) = ("\r".repeat(24), format!("{}\t\n\r", " ".repeat(21)));
    let expected = format!("27\r\t\r{stream}{number}\t");
    assert_eq!(payload(u64::MAX, 27, true), expected.as_bytes());

    let id = EventId {
        stream: (1 << 48) - 1,
        number: 27,
        has_copies: true,
    };
    assert_eq!(EventId::split(expected.as_bytes()), Some((&b"27"[..], id)));
    assert_eq!(spare_channel("imq:News"), b"imq:News\xffspare");
}

#[test]
fn events_without_an_id_are_delivered_unchanged_every_time() {
    let padded = ["", " ", "\n", "\r\n", "\t"].map(|padding| format!("1{}", padding.repeat(60)));
    let marked = format!("1\r\t\r{}x", " ".repeat(48));
    for event in padded.iter().chain([&marked, &String::new()]) {
        let mut inbox = Inbox::default();
        inbox.receive(1, 0, event.as_bytes(), false);
        inbox.receive(1, 0, event.as_bytes(), false);
        assert_eq!(inbox.ready, vec![(1, event.clone().into()); 2]);
    }
}

#[test]
fn each_receiver_gets_one_copy_of_each_streams_event() {
    let mut inbox = Inbox::default();
    for (receiver, stream) in [(1, 7), (2, 7), (1, 8)].repeat(3) {
        inbox.receive(receiver, 0, &payload(stream, 0, true), false);
    }
    let receivers = inbox.ready.iter().map(|(receiver, _)| *receiver);
    assert_eq!(Vec::from_iter(receivers), [1, 2, 1]);
}

#[test]
fn early_events_wait_for_the_ones_before_them() {
    let mut inbox = Inbox::default();
    assert_eq!(receive(&mut inbox, &[0, 3, 4, 6, 1]), [0, 1]);
    assert!(inbox.early_bytes() > 0);
    assert_eq!(receive(&mut inbox, &[2, 3, 4]), [2, 3, 4]);
    assert_eq!(receive(&mut inbox, &[5, 6]), [5, 6]);
    assert_eq!(inbox.early_bytes(), 0);
}

#[test]
fn early_event_stops_waiting_once_no_copy_of_it_is_left_to_arrive() {
    let mut inbox = Inbox::default();
    assert_eq!(receive(&mut inbox, &[5, 6, 8, 5]), [5, 6]);
    let is_early = inbox.receive(1, 0, &payload(7, 10, false), false);
    assert!(!is_early);
    assert_eq!(take(&mut inbox), [8, 10]);
}

#[test]
fn early_events_only_time_out_without_progress_and_while_reading() {
    let mut inbox = Inbox::default();
    receive(&mut inbox, &[5, 9]);
    assert_eq!(wait(&mut inbox, 6), [0; 0]);
    assert_eq!(receive(&mut inbox, &[0]), [0]);
    assert_eq!(wait(&mut inbox, 6), [0; 0]);
    inbox.on_paused();
    assert_eq!(wait(&mut inbox, 1), [0; 0]);
    assert_eq!(wait(&mut inbox, 1), [5, 9]);
}

#[test]
fn skipped_events_are_delivered_once_if_they_turn_up() {
    let mut inbox = Inbox::default();
    assert_eq!(receive(&mut inbox, &[3, 3, 6, 6]), [3, 6]);
    let late = [1, 0, 1, 2, 3, 4, 5, 6, 0, 2, 4, 5];
    assert_eq!(receive(&mut inbox, &late), [1, 0, 2, 4, 5]);
}

#[test]
fn only_the_newest_gaps_are_remembered() {
    let mut inbox = Inbox::default();
    let end = 2 * (MAX_GAPS as u64 + 42);
    for number in (1..end).step_by(2) {
        receive(&mut inbox, &[number, number]);
    }
    let skipped = Vec::from_iter((0..end).step_by(2));
    assert_eq!(receive(&mut inbox, &skipped), skipped[42..]);
}

#[test]
fn new_subscriber_starts_with_the_first_event_that_it_sees() {
    let mut inbox = Inbox::default();
    inbox.receive(1, 0, &payload(7, 500, true), true);
    assert_eq!(receive(&mut inbox, &[498, 499, 501]), [500, 501]);
}

#[test]
fn closing_a_receiver_releases_only_its_own_early_events() {
    let mut inbox = Inbox::default();
    receive(&mut inbox, &[4]);
    inbox.close(2);
    assert_eq!(take(&mut inbox), [0; 0]);
    inbox.close(1);
    assert_eq!(take(&mut inbox), [4]);
}

#[test]
fn late_copy_is_recognized_after_any_number_of_events_on_10000_channels() {
    let mut inbox = Inbox::default();
    for is_late in [false, true] {
        for number in 0..20 {
            for receiver in 0..10_000 {
                inbox.receive(receiver, 0, &payload(7, number, true), false);
            }
        }
        assert_eq!(take(&mut inbox).len(), if is_late { 0 } else { 200_000 });
    }
}

#[test]
fn busy_streams_are_remembered_while_idle_ones_are_forgotten() {
    let (mut inbox, mut channels) = (Inbox::default(), Channels::default());
    let mut publish = |channel: &str| {
        let id = channels.get(channel).next_id(true);
        let is_early = inbox.receive(1, 0, &payload(id.stream, id.number, true), false);
        assert!(!is_early);
        id.number
    };
    publish("idle");
    for number in 0..100 {
        assert_eq!(publish("busy"), number);
        for other in 0..1100 {
            publish(&format!("{number}:{other}"));
        }
    }
    assert_eq!(publish("idle"), 0);
}

#[test]
fn early_event_keeps_waiting_if_all_of_its_copies_came_through_other_brokers() {
    let mut inbox = Inbox::default();
    assert_eq!(receive(&mut inbox, &[0]), [0]);
    let waits = [1, 2].map(|broker| inbox.receive(1, broker, &payload(7, 2, true), false));
    assert_eq!((waits, take(&mut inbox)), ([true, false], vec![]));
    assert_eq!(receive(&mut inbox, &[1]), [1, 2]);
}

/// Returns a connection whose first PING took 400 ms, and which sends another after one second.
fn distant_connection() -> Lag {
    let mut lag = Lag::new(LIMIT);
    assert!(lag.needs_ping() && lag.begin_ping(Duration::ZERO));
    lag.on_reply(Duration::from_millis(400));
    assert!(!lag.needs_ping() && lag.begin_ping(Duration::from_secs(1)));
    lag
}

#[test]
fn connection_is_behind_if_events_delay_a_ping_or_pile_up_ahead_of_it() {
    for (sizes, ms, is_behind) in [
        (&[1, 1][..], 1650, false),
        (&[1, 1], 1750, true),
        (&[100_000_000], 9000, false),
        (&[100_000_000, 1], 1001, false),
        (&[1, 9_000_000], 1001, true),
    ] {
        let mut lag = distant_connection();
        for bytes in sizes {
            lag.on_event(*bytes, Duration::from_millis(ms));
        }
        assert_eq!(lag.is_behind, is_behind, "{sizes:?} at {ms} ms");
    }
}

#[test]
fn connection_has_caught_up_once_a_ping_is_well_within_the_limit() {
    let mut lag = distant_connection();
    for (replied_at, is_behind) in [(1800, true), (2400, true), (2900, false)] {
        let now = Duration::from_millis(replied_at);
        (0..2).for_each(|_| lag.on_event(1, now));
        lag.on_reply(now);
        assert_eq!((lag.is_behind, lag.needs_ping()), (is_behind, is_behind));
        lag.begin_ping(now);
    }
}

#[test]
fn link_counts_as_full_from_when_two_brokers_have_a_backlog_until_none_has() {
    let mut backlogs = Backlogs::default();
    for (broker, receiver, is_behind, is_link_full) in [
        (0, 1, true, false),
        (0, 2, true, false),
        (1, 1, true, true),
        (0, 1, false, true),
        (0, 2, false, true),
        (1, 1, false, false),
        (1, 1, true, false),
    ] {
        backlogs.set(broker, receiver, is_behind);
        assert_eq!(backlogs.is_link_full, is_link_full);
    }
}
