//! Faults that the sender has to handle.

use super::*;

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn calls_survive_losing_a_broker_and_a_service_together() {
    for downtime in [seconds(2), seconds(60)] {
        let fault = Fault::LoseHost(SERVICES[0], BROKERS[0], Data::Nothing, downtime);
        Case {
            calls: calls(18, 10),
            faults: vec![(fault, seconds(1))],
            expected_log: &[LogCode::CallsResent],
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn rerouted_reply_survives_the_loss_of_its_new_broker() {
    for service in SERVICES {
        let faults = vec![
            (Fault::FreezeProcess(CLIENT, seconds(7)), ms(0)),
            (Fault::FreezeBroker(BROKERS[0], ms(3500)), seconds(4)),
            (
                Fault::LoseHost(service, BROKERS[1], Data::Nothing, seconds(20)),
                ms(0),
            ),
        ];
        Case {
            calls: calls(36, 4),
            faults,
            adjust: Some(|scenario| scenario.faults_overlap = true),
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn queued_calls_survive_a_crash_after_a_drain() {
    let crash = Fault::RestartBroker(BROKERS[1], Data::Nothing, seconds(30));
    Case {
        faults: vec![(Fault::Drain(BROKERS[0]), seconds(5)), (crash, seconds(1))],
        adjust: Some(|scenario| scenario.backlog = 60),
        expected_log: &[LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn broker_rollout_does_not_resend_queued_calls() {
    Case {
        faults: BROKERS
            .map(|broker| (Fault::Drain(broker), seconds(3)))
            .into(),
        adjust: Some(|scenario| scenario.backlog = 60),
        forbidden_log: &[LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn cleanup_keeps_replies_if_another_broker_sees_the_client() {
    let settings: [fn(&mut Scenario); 2] = [|_| {}, |scenario| scenario.at_least_once = false];
    for adjust in settings {
        Case {
            calls: calls(18, 3),
            faults: vec![(Fault::RefuseClient(BROKERS[0], seconds(90)), seconds(1))],
            adjust: Some(adjust),
            forbidden_log: &[LogCode::CleanedUp],
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn calls_are_resent_after_cleanup_deletes_their_replies() {
    Case {
        calls: calls(18, 3),
        faults: BROKERS
            .map(|broker| (Fault::RefuseClient(broker, seconds(90)), ms(0)))
            .into(),
        adjust: Some(|scenario| {
            scenario.faults_overlap = true;
            // The outage leaves a backlog with jobs in it. At core's pace, that would delay the
            // services' own calls.
            scenario.concurrency = Some(1_000_000);
        }),
        expected_log: &[LogCode::CleanedUp, LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn in_flight_calls_survive_repeated_power_losses() {
    let faults = vec![
        (
            Fault::PowerLoss(BROKERS[0], Data::Nothing, ms(200)),
            seconds(4)
        );
        9
    ];
    Case {
        faults,
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn partition_under_ten_seconds_does_not_resend_running_calls() {
    let duration = ms(9900);
    for fault in [
        Fault::CutBroker(BROKERS[0], duration),
        Fault::CutLink(CLIENT, BROKERS[0], Direction::Both, duration),
        Fault::RefuseClient(BROKERS[0], duration),
    ] {
        Case {
            calls: calls(18, 30),
            faults: vec![(fault, seconds(1))],
            forbidden_log: &[LogCode::CallsResent],
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn calls_are_resent_if_the_reply_connection_is_refused() {
    let faults = vec![(
        Fault::RefuseReplyReader(BROKERS[0], seconds(50)),
        seconds(1),
    )];
    Case {
        calls: calls(18, 5),
        faults,
        // Stop the services from moving their replies to another broker.
        adjust: Some(|scenario| scenario.has_core_acl = true),
        expected_log: &[LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn drain_does_not_strand_replies_on_an_unreachable_broker() {
    let cut = Fault::CutLink(CLIENT, BROKERS[0], Direction::Both, seconds(150));
    Case {
        calls: calls(36, 18),
        faults: vec![(cut, seconds(14)), (Fault::Drain(BROKERS[1]), ms(0))],
        adjust: Some(|scenario| scenario.faults_overlap = true),
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn suspended_client_resends_calls_after_cleanup() {
    Case {
        calls: calls(30, 5),
        faults: vec![(Fault::SuspendClient(seconds(100)), seconds(1))],
        expected_log: &[LogCode::CleanedUp, LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn frozen_client_with_open_connections_does_not_resend_calls() {
    Case {
        calls: calls(18, 60),
        faults: vec![(Fault::FreezeProcess(CLIENT, seconds(40)), seconds(1))],
        forbidden_log: &[LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn timed_out_call_leaves_the_outbox_while_still_queued() {
    Case {
        adjust: Some(|scenario| (scenario.backlog, scenario.call_timeout) = (30, Some(seconds(3)))),
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn scheduled_jobs_survive_restarts_with_and_without_data() {
    for data in [Data::All, Data::Nothing] {
        let restart = |broker| (Fault::RestartBroker(broker, data, seconds(2)), seconds(3));
        Case {
            faults: BROKERS.map(restart).into(),
            adjust: Some(|scenario| scenario.scheduled = 24),
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn drain_does_not_strand_messages_on_a_partially_reachable_broker() {
    for (hosts, miss) in [
        (&SERVICES[..], MissCause::Undiscovered),
        (&[CLIENT], MissCause::Unreachable),
    ] {
        let missed = Fault::MissBroker(hosts, BROKERS[0], miss, seconds(120));
        Case {
            calls: calls(36, 20),
            faults: vec![(missed, seconds(14)), (Fault::Drain(BROKERS[1]), ms(0))],
            adjust: Some(|scenario| (scenario.faults_overlap, scenario.scheduled) = (true, 12)),
            expected_log: &[LogCode::QueueUnread],
            forbidden_log: &[LogCode::CallsResent],
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn busy_blocked_or_restarting_services_still_count_as_readers() {
    Case {
        faults: [
            vec![(Fault::BlockEventLoop(seconds(15)), seconds(1))],
            rollouts(2),
        ]
        .concat(),
        adjust: Some(|scenario| scenario.backlog = 60),
        forbidden_log: &[LogCode::QueueUnread],
        ..Case::default()
    }
    .check();
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn drained_scheduled_messages_run_once_if_their_new_broker_restarts() {
    for data in [Data::All, Data::Nothing] {
        Case {
            faults: vec![
                (Fault::Drain(BROKERS[0]), seconds(5)),
                (
                    Fault::RestartBroker(BROKERS[1], data, seconds(3)),
                    seconds(3),
                ),
            ],
            adjust: Some(|scenario| scenario.scheduled = 24),
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn cleared_messages_stay_deleted_through_a_restart_and_a_drain() {
    let adjustments: [fn(&mut Scenario); 2] = [
        |scenario| scenario.cleared_by = Some(CLIENT),
        |scenario| scenario.cleared_by = Some(SERVICES[0]),
    ];
    for adjust in adjustments {
        Case {
            faults: vec![
                (
                    Fault::RestartBroker(BROKERS[1], Data::All, seconds(3)),
                    seconds(3),
                ),
                (Fault::Drain(BROKERS[0]), seconds(3)),
            ],
            adjust: Some(adjust),
            ..Case::default()
        }
        .check();
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn small_outbox_keeps_its_resolved_jobs_while_every_broker_fails() {
    let outages: [fn(&'static str) -> Fault; 4] = [
        |broker| Fault::RestartBroker(broker, Data::All, seconds(45)),
        |broker| Fault::FreezeBroker(broker, seconds(45)),
        |broker| Fault::CutBroker(broker, seconds(45)),
        |broker| Fault::FullBroker(broker, seconds(45)),
    ];
    for (outage, seed) in outages.into_iter().cycle().zip(0..12) {
        let report = run::run(Scenario {
            seed,
            has_heartbeats: seed % 3 == 0,
            ..Scenario::overflowing(outage)
        });
        if let Some(failure) = report.failure {
            panic!("{failure}");
        }
        assert!(
            report.log_codes.contains(&LogCode::JobsRefused),
            "seed {seed}"
        );
    }
}
