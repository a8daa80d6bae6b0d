//! Tests what senders are told, and how their messages wait or move.

use super::*;

pub(super) fn tracked(packet: &str) -> Outgoing {
    Outgoing {
        tracking: Tracking::Lazy,
        ..job(QUEUE, packet)
    }
}

pub(super) fn delayed(packet: &str, delay: u64) -> Outgoing {
    Outgoing {
        delay: Some(ms(delay)),
        ..job(QUEUE, packet)
    }
}

pub(super) fn add_reader(redis: &Redis, queue: &str) {
    let key = imqueue_redis::keys::presence_key(queue);
    redis.execute("SET", (key, "", "PX", 60_000));
}

#[test]
fn send_and_flush_wait_for_the_first_broker() {
    let mut fleet = Fleet::undiscovered(1, None);
    let seq = fleet.send(tracked("a"));
    let flush = fleet.begin(Request::Flush(None));
    fleet.settle();
    assert!(fleet.accepted.is_empty() && fleet.result(flush).is_none());
    fleet.report(address(0), Membership::Up);
    assert_eq!(fleet.accepted, [seq]);
    assert_eq!(fleet.confirmed, [seq]);
    assert_eq!(fleet.result(flush), Some(Ok(0)));
}

#[test]
fn send_waits_while_over_16_megabytes_are_unwritten_unless_it_is_a_call_with_a_timeout() {
    let fleet = Fleet::new(1, None);
    let call = |timeout| Outgoing {
        call: Some(CallOptions { timeout }),
        ..job(QUEUE, "a")
    };
    let messages = [
        job(REPLY_QUEUE, &"x".repeat(16_000_000)),
        call(None),
        call(None),
        call(Some(seconds(1))),
    ];
    assert_eq!(
        messages.map(|message| fleet.transport.send(message)),
        [false, false, true, false]
    );
}

#[test]
fn send_of_a_job_resolves_once_it_is_written_without_waiting_for_redis() {
    for outbox in [None, OUTBOX] {
        let mut fleet = Fleet::new(1, outbox);
        fleet.brokers[0].set_frozen(true);
        let seqs =
            [job(QUEUE, "a"), tracked("b"), delayed("c", 100_000)].map(|job| fleet.send(job));
        assert!(fleet.unawaited.is_empty());
        fleet.run(TICK);
        assert_eq!(fleet.accepted, seqs);
        fleet.brokers[0].set_frozen(false);
        fleet.settle();
        assert_eq!(fleet.brokers[0].received("LPUSH"), 1);
    }
}

#[test]
fn send_of_a_job_that_no_outage_had_blocked_never_rejects() {
    for outbox in [None, OUTBOX] {
        let mut fleet = Fleet::new(1, outbox);
        fleet.brokers[0].set_frozen(true);
        fleet.send(job(REPLY_QUEUE, &"x".repeat(2_000_000)));
        let seq = fleet.send(job(QUEUE, "a"));
        fleet.shut_down(false);
        assert!(fleet.accepted.contains(&seq));
        assert_eq!(fleet.failed, []);
    }
}

#[test]
fn job_that_an_outage_catches_unwritten_is_kept_and_its_send_resolves_after_send_timeout() {
    for (outbox, filler) in [
        (None, 0),
        (OUTBOX, 0),
        (None, 2_000_000),
        (OUTBOX, 2_000_000),
    ] {
        let mut fleet = Fleet::new(1, outbox);
        let seq = if filler > 0 {
            // This fills the broker's window.
            fleet.brokers[0].set_frozen(true);
            fleet.send(job(REPLY_QUEUE, &"x".repeat(filler)));
            fleet.send(job(QUEUE, "a"))
        } else {
            let banned = Command::SetBroker(address(0), Membership::Banned);
            fleet.transport.command(banned);
            fleet.send(job(QUEUE, "a"))
        };
        fleet.run(29_000);
        assert!(!fleet.accepted.contains(&seq));
        fleet.run(20_000);
        assert!(fleet.accepted.contains(&seq));

        fleet.brokers[0].set_frozen(false);
        fleet.report(address(0), Membership::Up);
        fleet.run(1000);
        assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
        assert_eq!(fleet.failed, []);
    }
}

#[test]
fn shutdown_fails_unsent_messages_but_never_rejects_the_send_of_a_reply() {
    let mut fleet = Fleet::new(0, None);
    let [job, reply] = [QUEUE, REPLY_QUEUE].map(|queue| fleet.send(job(queue, "a")));
    fleet.shut_down(false);
    assert!(fleet.failed.contains(&(job, Failure::NoBroker)));
    assert_eq!(fleet.accepted, [reply]);
}

#[test]
fn write_whose_reply_is_lost_fails_as_unknown_and_is_not_repeated() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].server.drops_replies.set(true);
    let seq = fleet.send(tracked("a"));
    fleet.settle();
    fleet.brokers[0].server.drops_replies.set(false);
    fleet.run(1000);
    assert_eq!(fleet.failed, [(seq, Failure::OutcomeUnknown)]);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
}

#[test]
fn call_is_confirmed_by_its_first_reply_and_later_replies_are_dropped() {
    let mut fleet = Fleet::new(1, OUTBOX);
    let call = Outgoing {
        call: Some(CallOptions { timeout: None }),
        ..tracked("a")
    };
    let id = call.id.clone().unwrap();
    let seq = fleet.send(call);
    fleet.settle();
    assert!(fleet.confirmed.is_empty());
    assert_eq!(
        [&id, &id, "no UUID", "no UUID"].map(|id| fleet.transport.claim_reply(id)),
        [true, false, true, true]
    );
    fleet.settle();
    assert_eq!(fleet.confirmed, [seq]);
}

#[test]
fn sender_moves_each_delayed_message_when_it_is_due() {
    let mut fleet = Fleet::new(1, None);
    fleet.send(delayed("late", 1000));
    fleet.run(100);
    fleet.send(delayed("early", 400));
    for (time, count) in [(380, 0), (100, 1), (400, 1), (100, 2)] {
        fleet.run(time);
        assert_eq!(fleet.brokers[0].list(QUEUE), ["early", "late"][..count]);
    }
    // By now the queue's timer has stopped, so this needs a new one.
    fleet.send(delayed("last", 100));
    fleet.settle();
    assert_eq!(fleet.brokers[0].list(QUEUE).len(), 3);
    assert_eq!(fleet.brokers[0].received("EVAL"), 3);
}

#[test]
fn clear_deletes_earlier_messages_for_good_but_not_later_ones() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.send(job(QUEUE, "a"));
    fleet.send(delayed("b", 500));
    fleet.begin(Request::Clear(QUEUE.into()));
    fleet.send(job(QUEUE, "c"));
    fleet.run(2000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["c"]);
}

#[test]
fn small_jobs_wait_for_a_full_broker_and_others_fail() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.brokers[0].set_full(true);
    fleet.send(job(QUEUE, "a"));
    let watched = fleet.send(tracked("b"));
    let large = fleet.send(tracked(&"x".repeat(300_000)));
    let call = fleet.send(Outgoing {
        call: Some(CallOptions { timeout: None }),
        ..tracked("c")
    });
    assert_eq!(fleet.request(Request::Flush(None), 500), Ok(2));
    assert_eq!(
        fleet.failed,
        [large, call].map(|seq| (seq, Failure::NoBroker))
    );
    assert_eq!(fleet.logged(LogCode::JobsBlocked), 1);
    fleet.brokers[0].commands.take();
    fleet.run(2500);
    assert_eq!(
        fleet.brokers[0].received("LPUSH"),
        2,
        "one attempt per second"
    );
    fleet.brokers[0].set_full(false);
    fleet.run(1200);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a", "b"]);
    assert_eq!(fleet.confirmed, [watched]);
}

#[test]
fn closing_a_sender_with_a_grace_period_only_stops_waiting_once_nothing_is_confirmed() {
    let mut fleet = Fleet::new(2, None);
    fleet.run(100);
    for broker in &fleet.brokers {
        broker.set_frozen(true);
    }
    for packet in ["a", "b"] {
        fleet.send(job(QUEUE, packet));
        fleet.run(TICK);
    }
    let request = fleet.begin(Request::CloseSender(1, seconds(2)));
    fleet.run(1500);
    fleet.brokers[0].set_frozen(false);
    fleet.run(1900);
    assert_eq!(fleet.result(request), None);
    fleet.run(300);
    assert_eq!(fleet.result(request), Some(Ok(1)));
}

#[test]
fn closing_a_sender_gives_up_on_its_parked_jobs_only() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.brokers[0].set_full(true);
    fleet.send(job(QUEUE, "a"));
    fleet.send(Outgoing {
        sender: 2,
        ..job(QUEUE, "b")
    });
    fleet.request(Request::CloseSender(1, ms(0)), 6000).unwrap();
    fleet.brokers[0].set_full(false);
    fleet.run(1200);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["b"]);
}

#[test]
fn stranded_messages_move_only_if_their_queue_is_read_elsewhere_and_not_here() {
    let mut fleet = Fleet::undiscovered(2, OUTBOX);
    fleet.report(address(0), Membership::Up);
    fleet.transport.command(Command::DiscoveryFinished);
    for queue in [QUEUE, "imq:Busy", "imq:Down"] {
        fleet.send(job(queue, "a"));
        fleet.send(job(queue, "b"));
    }
    fleet.settle();
    fleet.report(address(1), Membership::Up);
    for (index, queue) in [(1, QUEUE), (0, "imq:Busy"), (1, "imq:Busy")] {
        add_reader(&fleet.brokers[index], queue);
    }
    fleet.run(4000);
    assert_eq!(fleet.brokers[1].list(QUEUE), ["a", "b"]);
    assert_eq!(
        [QUEUE, "imq:Busy", "imq:Down"].map(|queue| fleet.brokers[0].list(queue).len()),
        [0, 2, 2]
    );
    assert_eq!(fleet.logged(LogCode::QueueUnread), 1);

    // The outbox has to follow the messages to their new broker.
    fleet.brokers[1].server.program().kill();
    fleet.run(3000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a", "b"]);
}

#[test]
fn missing_presence_key_is_ignored_if_redis_may_have_evicted_it() {
    for (policy, moved) in [
        ("maxmemory_policy:volatile-lru", 0),
        ("maxmemory_policy:noeviction", 1),
    ] {
        let mut fleet = Fleet::undiscovered(2, OUTBOX);
        fleet.send(job(QUEUE, "a"));
        (0..2).for_each(|index| fleet.report(address(index), Membership::Up));
        add_reader(&fleet.brokers[1], QUEUE);
        fleet.brokers[0].set_full(true);
        fleet.brokers[0].answer("INFO memory", policy);
        fleet.run(4000);
        assert_eq!(fleet.brokers[1].list(QUEUE).len(), moved);
    }
}

#[test]
fn delayed_message_is_redelivered_after_a_restart_only_if_it_was_lost() {
    for (is_lost, writes) in [(false, 1), (true, 2)] {
        let mut fleet = Fleet::new(1, OUTBOX);
        fleet.send(delayed("a", 100_000));
        fleet.settle();
        fleet.brokers[0].server.program().kill();
        fleet.settle();
        if is_lost {
            fleet.brokers[0].server.database.take();
        }
        fleet.sim.bounce(BROKERS[0]);
        fleet.run(2000);
        assert_eq!(fleet.brokers[0].received("ZADD imq:Work:delayed"), writes);
        assert_eq!(fleet.stats().remembered_messages, 1);
    }
}

#[test]
fn rejected_polls_are_logged() {
    for (error, code) in [
        (FORBIDDEN, LogCode::CommandForbidden),
        ("BUSY", LogCode::PollRejected),
    ] {
        let mut fleet = Fleet::new(1, OUTBOX);
        fleet.brokers[0].reject("LLEN", error);
        fleet.send(job(QUEUE, "a"));
        fleet.run(1000);
        assert!(fleet.logged(code) > 0);
    }
}

#[test]
fn reply_is_forced_into_a_full_broker() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].set_full(true);
    fleet.send(job(REPLY_QUEUE, "a"));
    fleet.settle();
    assert_eq!(fleet.brokers[0].list(REPLY_QUEUE), ["a"]);
}
