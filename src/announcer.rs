//! JavaScript bindings for the announcer.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use imqueue_membership::{Announcement, Scheme};
use imqueue_udp as udp;
use napi::Result;
use napi::bindgen_prelude::{FnArgs, Function};
use napi_derive::napi;

use crate::environment::{Environment, Owned};
use crate::error::{failed, invalid, unknown};

/// Options for an [`Announcer`], already validated by `lib/options.js`. See `index.d.ts` for
/// details.
#[napi(object, object_to_js = false)]
#[derive(Debug)]
pub struct AnnouncerOptions {
    /// The Redis host.
    pub host: String,
    /// The Redis port.
    pub port: u16,
    /// The fleet name.
    pub name: String,
    /// The broker's ID.
    pub id: String,
    /// The time between heartbeats, in seconds.
    pub interval: f64,
    /// `plain` or `tls`.
    pub transport: Option<String>,
    /// Where to send heartbeats, as `host` or `host:port`.
    pub destinations: Vec<String>,
    /// The path to the key file.
    pub key_file: Option<String>,
}

/// Announces one address until `stop` is called.
#[napi]
pub struct Announcer {
    native: Rc<Owned<udp::Announcer>>,
}

impl fmt::Debug for Announcer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Announcer").finish_non_exhaustive()
    }
}

#[napi]
impl Announcer {
    /// Sends a heartbeat immediately, and then at every interval.
    #[napi(constructor, catch_unwind)]
    pub fn new(environment: &Environment, options: AnnouncerOptions) -> Result<Self> {
        let AnnouncerOptions {
            name,
            id,
            host,
            port,
            ..
        } = options;
        let interval = Duration::from_secs_f64(options.interval);
        let parse_scheme =
            |name| Scheme::parse(name).ok_or_else(|| unknown("transport", name, "plain or tls"));
        let scheme = options.transport.as_deref().map(parse_scheme).transpose()?;
        let announcement =
            Announcement::new(&name, &id, &host, port, interval, scheme).map_err(invalid)?;
        let destinations = options
            .destinations
            .iter()
            .map(|destination| destination.parse())
            .collect::<std::result::Result<_, _>>()
            .map_err(invalid)?;
        let options = udp::AnnouncerOptions {
            announcement,
            destinations,
            interface: None,
            key_file: options.key_file.map(Into::into),
        };
        let native = udp::Announcer::start(options, environment.waker()).map_err(failed)?;
        Ok(Self {
            native: environment.own(native),
        })
    }

    /// Passes each pending log record to the callback.
    #[napi(
        catch_unwind,
        ts_args_type = "onLog: (level: 'info' | 'warn' | 'error', code: import('./lib/util/codes.js').LogCode, message: string) => void"
    )]
    pub fn take_notifications(
        &self,
        on_log: Function<'_, FnArgs<(&str, &str, &str)>, ()>,
    ) -> Result<()> {
        for record in self.native.with(udp::Announcer::take).unwrap_or_default() {
            let message = record.to_string();
            let level = record.level().as_str();
            let code = record.code().as_str();
            on_log.call((level, code, &*message).into())?;
        }
        Ok(())
    }

    /// Stops the heartbeats and sends `down`, then logs `announceStopped`.
    #[napi(catch_unwind)]
    pub fn stop(&self) {
        self.native.with(udp::Announcer::stop);
    }

    /// Releases the announcer. This doesn't send `down`, so call `stop` first if you need one.
    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.native.close();
    }
}
