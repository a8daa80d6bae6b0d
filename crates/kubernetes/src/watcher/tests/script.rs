//! A scripted API that logs every request and event.

use std::collections::VecDeque;
use std::future;
use std::sync::{Arc, Mutex};

use super::*;
use crate::backoff;
use crate::event::PodsEvent;
use crate::pod::Pod;

/// The response to one request.
pub(super) enum Step {
    List(Result<&'static [&'static str], Failure>),
    /// A watch that delivers these events, each the given number of milliseconds after the last.
    Watch(Vec<(u64, WatchUpdate)>, End),
    WatchFails(Failure),
}

/// What a watch does after its last event. Delays are in milliseconds.
#[derive(Clone)]
pub(super) enum End {
    After(u64),
    FailsAfter(u64, Failure),
    Never,
}

pub(super) struct Script {
    steps: VecDeque<Step>,
    log: Log,
}

/// A test's log. Each line starts with the elapsed milliseconds.
#[derive(Clone)]
pub(super) struct Log {
    started_at: Instant,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Log {
    fn new() -> Self {
        let lines = Arc::default();
        Self {
            started_at: Instant::now(),
            lines,
        }
    }

    fn record(&self, text: &str) {
        let line = format!("{} {text}", self.started_at.elapsed().as_millis());
        self.lines.lock().unwrap().push(line);
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().clone()
    }
}

pub(super) struct ScriptedEvents(VecDeque<(u64, WatchUpdate)>, End);

impl Script {
    /// Returns the next step, or hangs if there are none left.
    async fn step(&mut self, asked: &str) -> Step {
        self.log.record(asked);
        match self.steps.pop_front() {
            Some(step) => step,
            None => future::pending().await,
        }
    }
}

impl Source for Script {
    type Watch = ScriptedEvents;

    async fn list(&mut self) -> Result<Listing, Failure> {
        match self.step("list").await {
            Step::List(pods) => Ok(Listing {
                pods: pods?.iter().map(|name| pod(name)).collect(),
                version: "1".into(),
            }),
            _ => panic!("a list was not expected"),
        }
    }

    async fn watch(&mut self, version: &str) -> Result<ScriptedEvents, Failure> {
        match self.step(&format!("watch {version}")).await {
            Step::Watch(events, end) => Ok(ScriptedEvents(events.into(), end)),
            Step::WatchFails(failure) => Err(failure),
            Step::List(_) => panic!("a watch was not expected"),
        }
    }

    fn scope(&self) -> String {
        "namespace prod".into()
    }
}

impl Events for ScriptedEvents {
    async fn next(&mut self) -> Result<Option<WatchUpdate>, Failure> {
        if let Some((after, _)) = self.0.front() {
            time::sleep(Duration::from_millis(*after)).await;
            return Ok(self.0.pop_front().map(|(_, event)| event));
        }
        match self.1.clone() {
            End::After(ms) => time::sleep(Duration::from_millis(ms)).await,
            End::FailsAfter(ms, failure) => {
                time::sleep(Duration::from_millis(ms)).await;
                return Err(failure);
            }
            End::Never => future::pending().await,
        }
        Ok(None)
    }
}

/// A pod with the address `10.0.0.NAME`.
pub(super) fn pod(name: &str) -> Pod {
    let address = format!("10.0.0.{name}").parse().ok();
    Pod {
        name: name.into(),
        addresses: address.into_iter().collect(),
    }
}

pub(super) fn added(after: u64, name: &str, version: &str) -> (u64, WatchUpdate) {
    let change = Some(PodChange::Applied(pod(name)));
    (
        after,
        WatchUpdate {
            version: version.into(),
            change,
        },
    )
}

pub(super) fn unreachable() -> Failure {
    Failure::Unreachable("refused".into())
}

pub(super) fn forbidden(verb: Verb) -> Failure {
    Failure::Forbidden {
        verb,
        namespace: "prod".into(),
        message: "no".into(),
    }
}

pub(super) fn status(code: u16, retry_after: Option<u32>) -> Failure {
    Failure::status(code, "no".into()).with_retry_after(retry_after.unwrap_or(0))
}

/// Creates a watcher for a scripted API, and a log of its requests and events.
pub(super) fn watcher(
    options: &PodsOptions,
    steps: impl Into<VecDeque<Step>>,
) -> (Watcher<Script>, Log) {
    let log = Log::new();
    let events = log.clone();
    let on_event = move |event| match event {
        PodsEvent::Changed(addresses) => {
            let texts: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            events.record(&format!("[{}]", texts.join(" ").replace("10.0.0.", "")));
        }
        PodsEvent::LogRecord { message, .. } => {
            let start: Vec<_> = message.split(' ').take(4).collect();
            events.record(&start.join(" "));
        }
    };
    let state = WatchState::new(options, backoff::exact, Box::new(on_event), Arc::default());
    let steps = steps.into();
    let script = Script {
        steps,
        log: log.clone(),
    };
    (Watcher::new(script, state), log)
}

pub(super) async fn run_for(seconds: u64, watcher: &mut Watcher<Script>) {
    let end = Duration::from_secs(seconds);
    assert!(time::timeout(end, watcher.run()).await.is_err());
}

/// Runs a script for `seconds` of virtual time, and returns its log.
pub(super) async fn scenario(
    seconds: u64,
    options: PodsOptions,
    steps: impl Into<VecDeque<Step>>,
) -> Vec<String> {
    let (mut watcher, log) = watcher(&options, steps);
    run_for(seconds, &mut watcher).await;
    log.lines()
}
