//! Tests how tokens are requested, reused and renewed.

use super::connections::NEW_READER;
use super::events::{publish, subscribe};
use super::sending::tracked;
use super::*;

fn token(password: &str) -> Credentials {
    Credentials {
        user: Some("app".into()),
        password: password.into(),
        lifetime: Some(seconds(8)),
    }
}

fn protected_address() -> BrokerAddress {
    let query = CredentialsQuery {
        host: BROKERS[0].into(),
        port: Server::PORT,
        server_name: BROKERS[0].into(),
    };
    BrokerAddress {
        auth: Auth::Provided(query),
        ..address(0)
    }
}

fn authenticated_fleet() -> Fleet {
    let mut fleet = Fleet::undiscovered(1, None);
    fleet.brokers[0].answer("AUTH", "OK");
    fleet.credentials = Some(Ok(token("first")));
    fleet.report(protected_address(), Membership::Up);
    fleet
}

/// Reads as fast as jobs arrive, although no handler finishes.
fn unpaced(has_leases: bool) -> QueueOptions {
    QueueOptions {
        concurrency: Some(1000),
        ..options(has_leases)
    }
}

/// Runs until the broker meets `condition`, which must be within a token's lifetime.
#[track_caller]
fn run_until(fleet: &mut Fleet, condition: impl Fn(&Redis) -> bool) {
    assert!((0..8000 / TICK).any(|_| {
        fleet.run(TICK);
        condition(&fleet.brokers[0])
    }));
}

#[test]
fn token_is_renewed_halfway_through_each_lifetime_without_reconnecting() {
    let mut fleet = authenticated_fleet();
    fleet.credentials = Some(Ok(token("second")));
    for (time, renewals) in [(3600, 0), (500, 1), (3500, 1), (600, 2)] {
        fleet.run(time);
        assert_eq!(fleet.brokers[0].received("AUTH app second"), renewals);
    }
    assert_eq!(fleet.brokers[0].received("CLIENT SETNAME"), 1);
}

#[test]
fn last_token_stands_in_for_a_slow_or_failing_provider_until_it_expires() {
    for credentials in [None, Some(Err("threw".into()))] {
        let mut fleet = authenticated_fleet();
        fleet.credentials = credentials;
        fleet.brokers[0].server.close_connections("");
        fleet.run(1300);
        assert_eq!(fleet.states(), [BrokerState::Ready]);
        fleet.run(7000);
        assert!(fleet.logged(LogCode::CredentialsFailed) > 0);
        fleet.brokers[0].server.close_connections("");
        fleet.run(1300);
        assert_eq!(fleet.states(), [BrokerState::Disconnected]);
    }
}

#[test]
fn rejected_token_is_neither_logged_nor_reused() {
    for is_renewal in [true, false] {
        let mut fleet = authenticated_fleet();
        fleet.credentials = Some(Ok(token("secret-token")));
        fleet.brokers[0].reject("AUTH", "WRONGPASS secret-token");
        if !is_renewal {
            fleet.brokers[0].server.close_connections("");
        }
        fleet.run(4200);
        assert_eq!(
            fleet.logged(LogCode::CredentialsRejected),
            usize::from(is_renewal)
        );
        assert_eq!(fleet.states() == [BrokerState::Ready], is_renewal);
        assert!(!format!("{:?}", fleet.notifications).contains("secret-token"));

        fleet.credentials = Some(Err("threw".into()));
        fleet.settle();
        fleet.brokers[0].commands.take();
        fleet.brokers[0].server.close_connections("");
        fleet.run(2200);
        assert_eq!(fleet.brokers[0].received("AUTH"), 0);
    }
}

/// Sends a job in every tick, for long enough that each connection renews its token twice.
fn send_through_renewals(fleet: &mut Fleet) -> Vec<String> {
    let jobs = Vec::from_iter((0..7000 / TICK).map(|number| number.to_string()));
    for packet in &jobs {
        fleet.send(job(QUEUE, packet));
        fleet.run(TICK);
    }
    fleet.settle();
    jobs
}

#[test]
fn rejected_renewal_keeps_replies_in_step_even_if_redis_drops_its_own() {
    for (rejection, hello_error) in [
        ("WRONGPASS", None),
        ("ERR the token has expired", None),
        ("WRONGPASS", Some("ERR unknown command 'HELLO'")),
        ("ERR invalid password", Some("ERR unknown command `hello`")),
    ] {
        for has_leases in [false, true] {
            let mut fleet = authenticated_fleet();
            fleet.read(QUEUE, unpaced(has_leases));
            let connections = fleet.brokers[0].received("CLIENT SETNAME");
            fleet.brokers[0].reject("AUTH", rejection);
            hello_error.inspect(|error| fleet.brokers[0].reject("HELLO", error));

            let jobs = send_through_renewals(&mut fleet);
            assert!(fleet.brokers[0].server.dropped_auth_replies.get() > 0);
            assert_eq!(fleet.started_packets(), jobs);
            assert_eq!(fleet.brokers[0].received("CLIENT SETNAME"), connections);
            assert_eq!(
                fleet.logged(LogCode::CredentialsRejected),
                fleet.brokers[0].received("HELLO")
            );
        }
    }
}

#[test]
fn sender_confirms_exactly_the_jobs_that_were_stored_after_a_rejected_renewal() {
    let mut fleet = authenticated_fleet();
    fleet.brokers[0].reject("AUTH", "WRONGPASS");
    fleet.brokers[0].reject("LPUSH imq:Bad", "WRONGTYPE");
    let mut stored = Vec::new();
    for time in (0..5000).step_by(TICK as usize) {
        // Let the AUTH pile up behind other commands.
        fleet.brokers[0].set_frozen((3700..4000).contains(&time));
        let [good, _bad] = [QUEUE, "imq:Bad"].map(|queue| {
            fleet.send(Outgoing {
                key: queue.into(),
                ..tracked("a")
            })
        });
        stored.push(good);
        fleet.run(TICK);
    }
    fleet.settle();
    assert!(fleet.brokers[0].server.dropped_auth_replies.get() > 0);
    assert_eq!(fleet.confirmed, stored);
    assert_eq!(fleet.brokers[0].list(QUEUE).len(), stored.len());
}

#[test]
fn unfamiliar_error_from_hello_closes_the_connection_whatever_auth_returned() {
    // An idle writer gets both replies.
    for rejection in [None, Some("WRONGPASS"), Some("ERR no")] {
        let mut fleet = authenticated_fleet();
        fleet.brokers[0].reject("HELLO", "ERR not supported");
        rejection.inspect(|error| fleet.brokers[0].reject("AUTH", error));
        run_until(&mut fleet, |broker| broker.received("HELLO") > 0);
        fleet.brokers[0].answer("AUTH", "OK");
        fleet.run(1000);
        assert_eq!(fleet.brokers[0].server.dropped_auth_replies.get(), 0);
        assert_eq!(fleet.brokers[0].received("CLIENT SETNAME"), 2);
    }
}

#[test]
fn sender_never_confirms_a_refused_job_if_hello_gets_no_reply() {
    let mut fleet = authenticated_fleet();
    fleet.brokers[0].server.ignores_hello.set(true);
    fleet.brokers[0].reject("LPUSH imq:Bad", "WRONGTYPE");
    let mut refused = Vec::new();
    for _ in 0..5000 / TICK {
        let [bad, _good] = ["imq:Bad", QUEUE].map(|queue| {
            fleet.send(Outgoing {
                key: queue.into(),
                ..tracked("a")
            })
        });
        refused.push(bad);
        fleet.run(TICK);
    }
    fleet.settle();
    assert_eq!(fleet.brokers[0].received("HELLO"), 1);
    assert!(!fleet.confirmed.iter().any(|job| refused.contains(job)));
    assert_eq!(fleet.brokers[0].received("CLIENT SETNAME"), 2);
}

#[test]
fn reader_loses_no_leased_job_if_hello_gets_no_reply() {
    let mut fleet = authenticated_fleet();
    fleet.read(QUEUE, unpaced(true));
    fleet.brokers[0].server.ignores_hello.set(true);
    let jobs = Vec::from_iter((0..5000 / TICK).map(|number| number.to_string()));
    for packet in &jobs {
        fleet.brokers[0].push(QUEUE, &[packet]);
        fleet.run(TICK);
    }
    assert_eq!(fleet.brokers[0].received(NEW_READER), 2);
    fleet.brokers[0].server.ignores_hello.set(false);
    fleet.run(20_000);
    assert_eq!(fleet.started.len(), jobs.len());
}

#[test]
fn reader_reconnects_if_a_dropped_rejection_is_followed_by_an_unfamiliar_error() {
    let mut fleet = authenticated_fleet();
    fleet.read(QUEUE, unpaced(true));
    fleet.brokers[0].reject("HELLO", "ERR not supported");
    fleet.brokers[0].reject("AUTH", "WRONGPASS");
    // The AUTH waits behind a blocking pop, so Redis drops its reply.
    run_until(&mut fleet, |broker| {
        broker.server.dropped_auth_replies.get() > 0
    });
    fleet.brokers[0].answer("AUTH", "OK");
    fleet.brokers[0].push(QUEUE, &["a", "b", "c"]);
    // A reader that's out of step reconnects too, but only after a timeout.
    fleet.settle();
    assert_eq!(fleet.brokers[0].received(NEW_READER), 2);
    fleet.run(3000);
    assert_eq!(fleet.started.len(), 3);
}

#[test]
fn credentials_are_never_resent_to_an_address_that_left_dns() {
    let mut fleet = authenticated_fleet();
    fleet.report(protected_address(), Membership::Unlisted);
    fleet.brokers[0].server.close_connections("");
    fleet.run(1000);
    assert_eq!(fleet.brokers[0].received("AUTH"), 1);
    assert_eq!(fleet.states(), []);
}

#[test]
fn revoked_session_authenticates_again() {
    let mut fleet = authenticated_fleet();
    fleet.brokers[0].reject("LLEN", "NOAUTH");
    fleet.begin(Request::Length(QUEUE.into()));
    fleet.run(500);
    assert_eq!(fleet.brokers[0].received("AUTH"), 2);
}

#[test]
fn subscription_uses_resp3_and_renews_its_token_between_events() {
    let mut fleet = authenticated_fleet();
    fleet.brokers[0].reject("HELLO 3", "NOPROTO");
    subscribe(&mut fleet);
    fleet.credentials = Some(Ok(token("second")));
    for payload in ["a", "b"] {
        fleet.begin(publish(payload, false));
        fleet.run(4200);
    }
    assert_eq!(fleet.delivered, ["a", "b"]);
    assert_eq!(fleet.brokers[0].received("HELLO 3"), 1);
    assert_eq!(
        fleet.brokers[0].received("AUTH app second"),
        4,
        "twice per connection"
    );
}

#[test]
fn reconnect_uses_the_latest_security_settings() {
    for (uses_tls, logins) in [(false, 1), (true, 0)] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].answer("AUTH", "OK");
        let auth = Auth::Fixed(token("new"));
        // TLS isn't set up, and plain text must not be a fallback.
        fleet.report(
            BrokerAddress {
                auth,
                uses_tls,
                ..address(0)
            },
            Membership::Up,
        );
        fleet.brokers[0].server.close_connections("");
        fleet.settle();
        assert_eq!(fleet.brokers[0].received("AUTH app new"), logins);
    }
}

#[test]
fn simultaneous_connections_each_get_a_token() {
    let mut fleet = authenticated_fleet();
    fleet.read(QUEUE, options(true));
    assert_eq!(fleet.brokers[0].received("AUTH"), 3);
    assert_eq!(fleet.logged(LogCode::CredentialsFailed), 0);
}
