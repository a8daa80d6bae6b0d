//! Faults that the sender has to handle.

use super::*;

#[test]
fn a_host_with_a_broker_and_a_service_loses_no_call() {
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
fn a_reply_that_avoids_a_stalled_broker_survives_the_loss_of_its_new_host() {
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
fn a_crash_after_a_drain_loses_no_waiting_call() {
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
fn a_rollout_of_the_brokers_repeats_no_waiting_call() {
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
fn cleanup_spares_the_replies_of_a_client_that_one_broker_refuses() {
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
fn cleanup_deletes_the_replies_of_a_client_that_no_broker_sees_and_its_calls_are_sent_again() {
    Case {
        calls: calls(18, 3),
        faults: BROKERS
            .map(|broker| (Fault::RefuseClient(broker, seconds(90)), ms(0)))
            .into(),
        adjust: Some(|scenario| scenario.faults_overlap = true),
        expected_log: &[LogCode::CleanedUp, LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
fn nine_power_losses_lose_no_call_that_was_on_its_way() {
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
fn a_cut_of_less_than_10_s_repeats_no_call_that_had_started() {
    let duration = ms(9900);
    for fault in [
        Fault::CutBroker(BROKERS[0], duration),
        Fault::CutLink(CLIENT, BROKERS[0], Cut::Both, duration),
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
fn a_client_gives_up_a_broker_that_takes_its_requests_but_refuses_its_reader() {
    let faults = vec![(
        Fault::RefuseReplyReader(BROKERS[0], seconds(50)),
        seconds(1),
    )];
    Case {
        calls: calls(18, 5),
        faults,
        // Otherwise the services would move the replies.
        adjust: Some(|scenario| scenario.has_core_acl = true),
        expected_log: &[LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
fn a_drain_strands_no_reply_on_a_broker_that_the_client_cannot_reach() {
    let cut = Fault::CutLink(CLIENT, BROKERS[0], Cut::Both, seconds(150));
    Case {
        calls: calls(36, 18),
        faults: vec![(cut, seconds(14)), (Fault::Drain(BROKERS[1]), ms(0))],
        adjust: Some(|scenario| scenario.faults_overlap = true),
        ..Case::default()
    }
    .check();
}

#[test]
fn a_suspended_client_whose_replies_were_cleaned_up_sends_its_calls_again() {
    Case {
        calls: calls(30, 5),
        faults: vec![(Fault::SuspendClient(seconds(100)), seconds(1))],
        expected_log: &[LogCode::CleanedUp, LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
fn a_frozen_client_that_keeps_its_connections_repeats_no_call() {
    Case {
        calls: calls(18, 60),
        faults: vec![(Fault::FreezeProcess(CLIENT, seconds(40)), seconds(1))],
        forbidden_log: &[LogCode::CallsResent],
        ..Case::default()
    }
    .check();
}

#[test]
fn a_call_that_times_out_in_a_backlog_leaves_the_memory_of_its_client() {
    Case {
        adjust: Some(|scenario| (scenario.backlog, scenario.call_timeout) = (30, Some(seconds(3)))),
        ..Case::default()
    }
    .check();
}

#[test]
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
fn a_drain_strands_nothing_on_a_broker_that_one_side_misses() {
    for (hosts, miss) in [
        (&SERVICES[..], Miss::Undiscovered),
        (&[CLIENT], Miss::Unreachable),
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
fn nothing_moves_while_a_service_is_busy_blocked_or_being_deployed() {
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
