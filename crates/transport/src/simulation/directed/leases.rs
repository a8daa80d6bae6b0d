//! Tests the lease connection, and how long a reply holds its request's lease.

use imqueue_redis::keys;

use super::reading::{DEAD_LETTERS, LEASES, busy_fleet};
use super::*;

fn reply_and_finish(fleet: &mut Fleet) {
    fleet.send(Outgoing {
        answers: Some(fleet.started[0].0),
        ..job(REPLY_QUEUE, "reply")
    });
    fleet.finish(HandlerOutcome::Finished);
}

#[test]
fn third_failed_round_warns_unless_the_others_were_over_30s_ago() {
    let mut fleet = busy_fleet(true);
    for (pause, warnings) in [(0, 0), (0, 0), (30_000, 0), (0, 0), (0, 1)] {
        fleet.run(pause);
        fleet.brokers[0].server.close_connections("leases");
        fleet.run(1500);
        assert_eq!(fleet.logged(LogCode::LeasesStalled), warnings);
    }
}

#[test]
fn failed_rounds_cause_no_extra_warning_while_the_writer_is_down() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].server.refuses_connections.set(true);
    fleet.brokers[0].server.close_connections("");
    fleet.run(3000);
    assert_eq!(fleet.logged(LogCode::LeasesStalled), 0);
}

#[test]
fn lease_connection_leaves_a_replica_and_its_round_is_repeated() {
    for error in [
        "READONLY You can't write against a read only replica.",
        "MASTERDOWN Link with MASTER is down",
        "MOVED 3999 127.0.0.1:6381",
    ] {
        let mut fleet = busy_fleet(true);
        let connections = fleet.brokers[0].received("CLIENT SETNAME");
        fleet.brokers[0].server.reject_writes("leases", error);
        (0..3).for_each(|_| fleet.finish(HandlerOutcome::Finished));
        assert_eq!(fleet.started_packets(), ["a", "b", "c"]);
        assert_eq!(fleet.brokers[0].count_keys(LEASES), 0);
        assert_eq!(fleet.brokers[0].received("CLIENT SETNAME"), connections + 1);
    }
}

#[test]
fn leases_are_acknowledged_even_if_every_lease_connection_is_rejected_after_it_opens() {
    let mut fleet = busy_fleet(true);
    for index in 0..3 {
        fleet.transport.command(Command::HandlerFinished {
            message: fleet.started[index].0,
            outcome: HandlerOutcome::Finished,
            is_urgent: true,
        });
        for _ in 0..500 / TICK {
            fleet.brokers[0].server.reject_writes("leases", "READONLY");
            fleet.run(TICK);
        }
    }
    assert_eq!(fleet.started_packets(), ["a", "b", "c"]);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 0);
    assert!(fleet.logged(LogCode::LeasesStalled) > 0);
}

#[test]
fn only_a_rerouted_reply_holds_its_lease_until_the_client_takes_it_or_we_exit() {
    for (is_rerouted, exits) in [(false, false), (true, false), (true, true)] {
        let mut fleet = Fleet::new(2, OUTBOX);
        fleet.brokers[0].push(QUEUE, &["a"]);
        fleet.read(QUEUE, options(true));
        fleet.brokers[0].set_full(is_rerouted);
        reply_and_finish(&mut fleet);
        let target = usize::from(is_rerouted);
        assert_eq!(fleet.brokers[target].list(REPLY_QUEUE), ["reply"]);
        assert_eq!(
            fleet.brokers[0].count_keys(LEASES),
            usize::from(is_rerouted)
        );
        if exits {
            fleet.shut_down(false);
        } else {
            fleet.read(REPLY_QUEUE, options(false));
            fleet.run(800);
        }
        assert_eq!(fleet.brokers[0].count_keys(LEASES), 0);
        assert_eq!(
            (fleet.started.len(), fleet.brokers[0].list(QUEUE).len()),
            (1, 0)
        );
    }
}

#[test]
fn blocked_reply_gives_up_its_lease_only_if_that_makes_room() {
    for (error, leases) in [("OOM", 0), ("MISCONF", 1)] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].push(QUEUE, &["a"]);
        fleet.read(QUEUE, options(true));
        fleet.brokers[0].reject("LPUSH", error);
        fleet.brokers[0].reject("EVAL", error);
        reply_and_finish(&mut fleet);
        fleet.run(2000);
        assert_eq!(fleet.brokers[0].count_keys(LEASES), leases);
        assert_eq!(fleet.logged(LogCode::RepliesBlocked), 1);
        fleet.brokers[0].overrides.take();
        fleet.run(1200);
        assert_eq!(fleet.brokers[0].list(REPLY_QUEUE), ["reply"]);
    }
}

#[test]
fn messages_that_we_requeued_survive_the_loss_of_their_broker() {
    let mut fleet = Fleet::new(2, OUTBOX);
    fleet.read(QUEUE, options(true));
    fleet.is_blocked = true;
    fleet.brokers[0].push(QUEUE, &["a"]);
    fleet.run(3000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
    fleet.brokers[0].server.program().kill();
    fleet.is_blocked = false;
    fleet.run(1000);
    assert_eq!(fleet.started_packets(), ["a"]);
}

#[test]
fn requeued_calls_leave_a_silent_broker_sooner_than_requeued_jobs() {
    let request = r#"{"id":"1","message":{"from":"WorkClient-1:client","method":"run"},"from":"WorkClient-1:client"}"#;
    for (packet, is_call) in [(request, true), (r#"{"id":"1","message":{}}"#, false)] {
        let mut fleet = Fleet::new(2, OUTBOX);
        fleet.read(QUEUE, options(true));
        fleet.is_blocked = true;
        fleet.brokers[0].push(QUEUE, &[packet]);
        fleet.run(3000);
        fleet.brokers[0].set_frozen(true);
        fleet.run(2500);
        assert_eq!(fleet.stats().outbox.redelivered, u64::from(is_call));
        fleet.run(4000);
        assert_eq!(fleet.stats().outbox.redelivered, 1);
    }
}

#[test]
fn failed_job_follows_its_schedule_and_becomes_a_dead_letter_even_on_a_full_broker() {
    let schedules: [&[u64]; 3] = [&[], &[0, 4000], &[3000, 2000, 8000, 3000, 3000, 40_000]];
    for delays in schedules {
        let mut fleet = Fleet::new(1, OUTBOX);
        fleet.brokers[0].push(QUEUE, &["a"]);
        let retry_delays = delays.iter().copied().map(ms).collect();
        fleet.read(
            QUEUE,
            QueueOptions {
                retry_delays,
                ..options(true)
            },
        );
        fleet.brokers[0].set_full(true);
        for (retries, delay) in delays.iter().enumerate() {
            fleet.finish(HandlerOutcome::Failed("{}".into()));
            if *delay > 0 {
                fleet.run(delay - 500);
                assert_eq!(fleet.started.len(), retries + 1, "too early: {delays:?}");
            }
            fleet.run(delay / 4 + 1500);
            assert_eq!(fleet.started.len(), retries + 2, "too late: {delays:?}");
        }
        fleet.finish(HandlerOutcome::Failed("{}".into()));
        fleet.run(1500);
        assert_eq!(fleet.started.len(), delays.len() + 1);
        assert_eq!(fleet.brokers[0].list(DEAD_LETTERS), ["a"]);
    }
}

#[test]
fn message_that_times_out_runs_five_times_whatever_the_retry_delays_are() {
    for retry_delays in [Vec::new(), vec![seconds(3600); 10]] {
        let mut fleet = Fleet::new(1, OUTBOX);
        fleet.brokers[0].push(QUEUE, &["a"]);
        fleet.read(
            QUEUE,
            QueueOptions {
                handler_timeout: ms(100),
                retry_delays,
                ..options(true)
            },
        );
        fleet.run(110_000);
        assert_eq!(fleet.started.len(), 5);
        assert_eq!(fleet.brokers[0].list(DEAD_LETTERS), ["a"]);
    }
}

#[test]
fn failed_job_goes_to_the_back_of_its_queue_if_scripts_are_forbidden() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].reject("EVAL", FORBIDDEN);
    fleet.finish(HandlerOutcome::Failed("{}".into()));
    assert_eq!(fleet.brokers[0].list(QUEUE), ["c", "a"]);
}

/// Starts a job from the first of two brokers, and then lets `prepare` break them.
fn reschedule(delay: Option<u64>, prepare: impl Fn(&Redis)) -> Fleet {
    let mut fleet = Fleet::new(2, OUTBOX);
    fleet.brokers[0].push(QUEUE, &["a"]);
    let reader = fleet.read(QUEUE, options(true));
    fleet.request(Request::Close(reader), 1000).unwrap();
    fleet.brokers.iter().for_each(prepare);
    fleet.send(Outgoing {
        answers: Some(fleet.started[0].0),
        delay: delay.map(ms),
        ..job(QUEUE, "again")
    });
    fleet.finish(HandlerOutcome::Finished);
    fleet
}

#[test]
fn rescheduled_job_replaces_its_lease_even_if_every_broker_is_full() {
    for (delay, key) in [(None, QUEUE), (Some(60_000), "imq:Work:delayed")] {
        let fleet = reschedule(delay, |broker| broker.set_full(true));
        assert_eq!(fleet.brokers[0].count_keys(key), 1);
        assert_eq!(fleet.brokers[0].count_keys(LEASES), 0);
    }
}

#[test]
fn rescheduled_job_keeps_its_lease_until_a_broker_accepts_it() {
    let mut fleet = reschedule(None, |broker| broker.reject("LPUSH", "MISCONF"));
    fleet.run(3000);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 1);
    fleet.brokers[1].overrides.take();
    fleet.run(10_000);
    assert_eq!(fleet.brokers[1].list(QUEUE), ["again"]);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 0);
}

#[test]
fn fifth_failure_makes_a_dead_letter_and_tells_the_caller() {
    let request = r#"{"id":"1","message":{"from":"WorkClient-1:client","method":"run"},"from":"WorkClient-1:client"}"#;
    let mut fleet = Fleet::new(1, None);
    let count = format!(
        "{QUEUE}:failures:{}",
        sha1_smol::Sha1::from(request).digest()
    );
    fleet.brokers[0].execute("SET", (count, 4, "PX", 60_000));
    fleet.brokers[0].push(QUEUE, &[request]);
    fleet.read(
        QUEUE,
        QueueOptions {
            handler_timeout: ms(100),
            ..options(true)
        },
    );
    fleet.run(600);
    assert_eq!(fleet.brokers[0].list(DEAD_LETTERS), [request]);
    assert!(fleet.brokers[0].list(REPLY_QUEUE)[0].contains("ERR_DEAD_LETTER"));
    assert_eq!(fleet.logged(LogCode::DeadLetter), 1);
}

#[test]
fn expired_reply_is_requeued_without_a_failure_but_a_consumer_gets_to_show_its_heartbeat() {
    let mut fleet = busy_fleet(true);
    let unindexed = keys::lease_id(&keys::consumer_id(7), 1);
    for (queue, id) in [(REPLY_QUEUE, "stock"), (QUEUE, &unindexed)] {
        fleet.brokers[0].push(&format!("{queue}:worker:{id}:{START_UNIX_MS}"), &["x"]);
    }
    fleet.run(4000);
    assert_eq!(fleet.brokers[0].list(REPLY_QUEUE), ["x"]);
    assert_eq!(fleet.brokers[0].count_keys("*:failures:*"), 0);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["b", "c"]);
    fleet.run(6000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["x", "b", "c"]);
}

#[test]
fn forbidden_acknowledgment_is_repeated_without_running_the_message_again() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].reject("DEL", FORBIDDEN);
    fleet.finish(HandlerOutcome::Finished);
    fleet.brokers[0].overrides.take();
    fleet.run(1500);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 1);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["c"]);
}

#[test]
fn message_popped_after_a_stop_is_requeued_and_no_keys_are_left() {
    for has_leases in [false, true] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].reject("CLIENT UNBLOCK", FORBIDDEN);
        let reader = fleet.read(QUEUE, options(has_leases));
        fleet.run(1000);
        fleet.begin(Request::Close(reader));
        fleet.run(30);
        fleet.brokers[0].push(QUEUE, &["a"]);
        fleet.settle();
        assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
        assert_eq!(fleet.brokers[0].count_keys("imq:Work:*"), 0);
    }
}

#[test]
fn unleased_message_is_sent_again_if_its_requeue_is_rejected_and_logged_if_never_confirmed() {
    for is_unconfirmed in [false, true] {
        let mut fleet = Fleet::new(1, None);
        fleet.read(QUEUE, options(false));
        fleet.is_blocked = true;
        fleet.brokers[0].push(QUEUE, &["a"]);
        let requeue = format!("EVAL {}", scripts::PUSH_FRONT.code()).leak();
        fleet.brokers[0].reject(requeue, if is_unconfirmed { "NOAUTH" } else { "BUSY" });
        fleet.run(if is_unconfirmed { 305_000 } else { 2500 });
        fleet.is_blocked = false;
        fleet.run(3000);
        assert_eq!(fleet.started.is_empty(), is_unconfirmed);
        assert_eq!(
            fleet.logged(LogCode::RequeueFailed),
            usize::from(is_unconfirmed)
        );
        assert!(
            !fleet.transport.send(job(REPLY_QUEUE, "b")),
            "there's no backpressure"
        );
    }
}

#[test]
fn lease_is_logged_as_lost_when_its_broker_stays_away() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].server.program().kill();
    fleet.run(6000);
    assert_eq!(fleet.logged(LogCode::LeaseLost), 1);
}

#[test]
fn shutdown_returns_its_leases_even_if_the_first_round_fails() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].server.close_connections("leases");
    fleet.shut_down(false);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a", "b", "c"]);
    assert_eq!(fleet.logged(LogCode::LeasesNotReturned), 0);
}

#[test]
fn stop_returns_only_after_the_last_pop_has_finished() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].reject("CLIENT UNBLOCK", FORBIDDEN);
    let reader = fleet.read(QUEUE, options(true));
    fleet.request(Request::Close(reader), 1200).unwrap();
    assert_eq!(fleet.brokers[0].count_keys("imq:Work:*"), 0);
}

#[test]
fn reply_lost_with_its_connection_is_delivered_after_reconnecting() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(REPLY_QUEUE, options(true));
    fleet.brokers[0].server.mute_connections("reader");
    fleet.brokers[0].push(REPLY_QUEUE, &["a"]);
    fleet.settle();
    assert!(fleet.delivered.is_empty());
    fleet.brokers[0].server.close_connections("reader");
    fleet.run(1500);
    assert_eq!(fleet.delivered, ["a"]);
}

#[test]
fn timeout_warning_states_the_limit_in_milliseconds() {
    let mut fleet = Fleet::new(1, None);
    let mut options = options(false);
    options.handler_timeout = seconds(2);
    fleet.brokers[0].push(QUEUE, &["a"]);
    fleet.read(QUEUE, options);
    fleet.run(2500);
    assert_eq!(fleet.logged(LogCode::HandlerTimeout), 1);
    assert!(format!("{:?}", fleet.notifications).contains("(2000 ms)"));
}
