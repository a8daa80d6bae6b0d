//! Faults that the consumer has to handle.

use super::*;

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn rollout_with_long_handlers_does_not_delay_quick_calls() {
    Case {
        calls: calls(12, 30),
        faults: rollouts(1),
        forbidden_log: &[LogCode::LeasesRecovered, LogCode::LeaseLost],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn paced_services_work_off_a_burst_and_survive_a_rollout() {
    Case {
        // The long calls take both services past the limit, and the blocking ones pile up.
        calls: [calls(160, 30), vec![Work::Blocks(ms(40)); 80]].concat(),
        faults: rollouts(1),
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn repeated_broker_partitions_do_not_count_as_failures() {
    let faults = vec![(Fault::CutBroker(BROKERS[0], seconds(8)), seconds(9)); 2];
    Case {
        calls: calls(18, 30),
        faults,
        forbidden_log: &[LogCode::LeasesRecovered],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn hung_calls_become_dead_letters_despite_rollouts() {
    Case {
        calls: vec![Work::Hangs; 2],
        faults: rollouts(2),
        adjust: Some(|scenario| scenario.handler_timeout = seconds(30)),
        expected_log: &[LogCode::HandlerTimeout, LogCode::DeadLetter],
        dead_letters: 2,
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn long_calls_survive_broker_and_service_rollouts() {
    let drains = BROKERS.map(|broker| (Fault::Drain(broker), seconds(3)));
    let faults = [drains.into(), rollouts(1)].concat();
    Case {
        calls: calls(30, 90),
        faults,
        forbidden_log: &[LogCode::LeaseLost, LogCode::LeasesNotReturned],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn broker_rollout_does_not_repeat_running_calls() {
    let faults = BROKERS
        .map(|broker| (Fault::Drain(broker), seconds(3)))
        .into();
    Case {
        calls: calls(30, 60),
        faults,
        forbidden_log: &[LogCode::LeaseLost],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn clean_restarts_never_create_dead_letters() {
    let kills = vec![(Fault::RolloutWithKill(seconds(7)), seconds(3)); 4];
    Case {
        calls: calls(3, 300),
        faults: [rollouts(6), kills].concat(),
        forbidden_log: &[LogCode::DeadLetter],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn repeated_crashes_do_not_delay_new_calls() {
    let crashes = |pause| SERVICES.into_iter().zip([Duration::ZERO, pause]);
    let faults = crashes(seconds(8))
        .chain(crashes(seconds(8)))
        .map(|(host, pause)| (Fault::Crash(host, Death::Killed), pause));
    Case {
        calls: calls(20, 30),
        faults: faults.collect(),
        expected_log: &[LogCode::LeasesRecovered],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn only_the_poison_message_becomes_a_dead_letter() {
    for death in [
        Death::Killed,
        Death::ExitWithError,
        Death::ShutdownAfterException,
    ] {
        let faults = vec![(Fault::Poison(death), seconds(1))];
        Case {
            calls: calls(20, 3),
            faults,
            expected_log: &[LogCode::DeadLetter],
            dead_letters: 1,
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn clock_skew_does_not_take_leases_from_live_consumers() {
    let faults = vec![(Fault::ClockSkew(SERVICES[0], 600_000), seconds(1))];
    Case {
        calls: calls(10, 40),
        faults,
        forbidden_log: &[LogCode::LeasesRecovered],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn leases_survive_when_the_lease_connection_is_refused() {
    let faults = vec![(Fault::MaxClients(BROKERS[0], seconds(20)), seconds(1))];
    Case {
        calls: calls(10, 15),
        faults,
        forbidden_log: &[LogCode::LeasesRecovered],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn blocked_event_loop_requeues_unstarted_messages() {
    let faults = vec![(Fault::BlockEventLoop(seconds(60)), seconds(1))];
    Case {
        faults: faults.clone(),
        ..Case::default()
    }
    .check();
    Case {
        faults,
        adjust: Some(default_mode),
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn crash_recovery_works_under_the_core_acl() {
    Case {
        calls: calls(5, 10),
        faults: vec![(Fault::Poison(Death::Killed), seconds(1))],
        adjust: Some(|scenario| (scenario.has_core_acl, scenario.at_least_once) = (true, false)),
        expected_log: &[LogCode::DeadLetter],
        forbidden_log: &[LogCode::LeaseFailed],
        dead_letters: 1,
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn lost_lease_is_logged() {
    for fault in [
        Fault::RestartBroker(BROKERS[0], Data::Nothing, ms(500)),
        Fault::FreezeProcess(SERVICES[0], seconds(9)),
    ] {
        Case {
            calls: calls(18, 40),
            faults: vec![(fault, seconds(1))],
            expected_log: &[LogCode::LeaseLost],
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn unanswered_pop_is_recovered_before_its_lease_expires() {
    Case {
        faults: vec![(Fault::SwallowReplies(BROKERS[0], ":reader:"), seconds(1))],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn crash_recovery_handles_multiple_pages_of_leases() {
    Case {
        calls: calls(150, 10),
        faults: vec![(Fault::Crash(SERVICES[0], Death::Killed), seconds(1))],
        expected_log: &[LogCode::LeasesRecovered],
        forbidden_log: &[LogCode::LeasesStalled],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn unanswered_pop_is_logged_in_the_default_mode() {
    Case {
        faults: vec![(Fault::SwallowReplies(BROKERS[0], ":reader:"), seconds(70))],
        adjust: Some(default_mode),
        expected_log: &[LogCode::PopUnanswered],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn drain_and_rollout_do_not_log_unanswered_pops() {
    Case {
        faults: [vec![(Fault::Drain(BROKERS[0]), seconds(3))], rollouts(1)].concat(),
        adjust: Some(default_mode),
        forbidden_log: &[LogCode::PopUnanswered],
        ..Case::default()
    }
    .check();
}
