//! Tests core's `readBatchSize` option.

use super::pace::take_batch_sizes;
use super::*;

fn granting(read_batch_size: usize, has_leases: bool) -> QueueOptions {
    QueueOptions {
        read_batch_size,
        ..options(has_leases)
    }
}

/// Starts a worker whose handlers never finish, and leaves it idle.
fn idle_worker(options: QueueOptions) -> Fleet {
    let mut fleet = Fleet::with(1, RoutingConfig::default(), 100_000);
    fleet.report(address(0), Membership::Up);
    fleet.has_paced_messages = true;
    fleet.read(QUEUE, options);
    fleet.run(3000);
    fleet
}

fn read_burst(fleet: &mut Fleet, queue: &str, packets: &[&str]) -> Vec<usize> {
    fleet.brokers[0].push(queue, packets);
    fleet.run(1500);
    take_batch_sizes(fleet)
}

#[test]
fn jobs_are_read_that_many_at_a_time_however_many_are_running() {
    for (size, has_leases, expected) in [
        (4, false, &[4; 100][..]),
        (50, false, &[50; 8]),
        (200, false, &[64, 200, 136]),
        (100, true, &[1, 4, 16, 64, 100, 100, 100, 15]),
    ] {
        let mut fleet = idle_worker(granting(size, has_leases));
        assert_eq!(read_burst(&mut fleet, QUEUE, &["a"; 400]), expected);
    }
}

#[test]
fn calls_keep_their_larger_batches_until_64_are_running() {
    let mut fleet = idle_worker(granting(4, true));
    fleet.has_paced_messages = false;
    let sizes = read_burst(&mut fleet, QUEUE, &["a"; 80]);
    assert_eq!(sizes, [1, 4, 8, 16, 32, 4, 4, 4, 4, 3]);
}

#[test]
fn replies_are_read_in_full_batches_from_the_first_one() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(REPLY_QUEUE, granting(64, false));
    assert_eq!(read_burst(&mut fleet, REPLY_QUEUE, &["a"; 128]), [64, 64]);
}

#[test]
fn a_batch_of_large_messages_may_exceed_the_limit_for_one() {
    let large = "a".repeat(90_000);
    for (has_leases, expected) in [(false, &[16, 16, 5][..]), (true, &[1, 4, 16, 16])] {
        let mut fleet = idle_worker(granting(16, has_leases));
        assert_eq!(read_burst(&mut fleet, QUEUE, &[&*large; 37]), expected);
    }
}

#[test]
fn concurrency_still_limits_the_handlers() {
    let mut fleet = idle_worker(QueueOptions {
        concurrency: Some(10),
        ..granting(64, false)
    });
    assert_eq!(read_burst(&mut fleet, QUEUE, &["a"; 100]), [10]);
    assert_eq!(fleet.brokers[0].requeues(), 0);
}

#[test]
fn blocking_handlers_are_only_requeued_once() {
    let mut fleet = idle_worker(granting(64, false));
    (fleet.starts_per_batch, fleet.batch_time) = (1, 100);
    let sizes = read_burst(&mut fleet, QUEUE, &["a"; 10]);
    assert_eq!(sizes, [10, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
}
