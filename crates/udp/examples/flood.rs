//! Sends RATE datagrams per second to this machine, for `bench/discovery.js` and
//! `__test__/system/stress/flood.quiet.spec.js`.
//!
//! Usage: `flood KIND ADDRESS:PORT RATE SECONDS [ID@HOST:PORT]...`, where the trailing arguments
//! are the brokers to attack. It only sends to loopback addresses, and prints its totals as a line
//! of JSON.

#![expect(
    clippy::print_stdout,
    reason = "the parent process reads the result from stdout"
)]

use std::env;
use std::error::Error;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [kind, target, rate, seconds, brokers @ ..] = args.as_slice() else {
        return Err("usage: flood KIND ADDRESS:PORT RATE SECONDS [ID@HOST:PORT]...".into());
    };
    let target: SocketAddrV4 = target.parse()?;
    if !target.ip().is_loopback() {
        return Err(format!("{target} is not on the loopback interface").into());
    }
    let brokers = brokers
        .iter()
        .map(|broker| broker.split_once('@').ok_or("a broker is ID@HOST:PORT"))
        .collect::<Result<Vec<_>, _>>()?;
    let mut datagrams = Datagrams::new(kind, brokers)?;
    let duration = Duration::from_secs_f64(seconds.parse()?).min(MAX_DURATION);
    let flood = flood(&mut datagrams, target, rate.parse()?, duration)?;
    println!(
        r#"{{"sent":{},"failed":{},"seconds":{:.3}}}"#,
        flood.sent,
        flood.failed,
        flood.time.as_secs_f64()
    );
    Ok(())
}

/// A hard limit on how long a flood can run.
const MAX_DURATION: Duration = Duration::from_secs(600);

/// The size limit for random datagrams, since most real ones are smaller than this.
const NOISE_LENGTH: usize = 1400;

/// How long to sleep when we're ahead of the target rate.
const IDLE_SLEEP: Duration = Duration::from_micros(500);

struct Flood {
    sent: u64,
    failed: u64,
    time: Duration,
}

/// Sends at a steady `rate`, or as fast as possible if the machine can't keep up.
fn flood(
    datagrams: &mut Datagrams<'_>,
    target: SocketAddrV4,
    rate: f64,
    duration: Duration,
) -> Result<Flood, Box<dyn Error>> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_broadcast(true)?;
    let start = Instant::now();
    let mut sent = 0;
    let mut failed = 0;
    loop {
        let time = start.elapsed();
        if time >= duration {
            return Ok(Flood { sent, failed, time });
        }
        let due = (time.as_secs_f64() * rate) as u64;
        if sent + failed >= due {
            thread::sleep(IDLE_SLEEP);
            continue;
        }
        // Recheck the clock at least every 1,000 datagrams.
        for _ in 0..(due - sent - failed).min(1000) {
            match socket.send_to(datagrams.next(), target) {
                Ok(_) => sent += 1,
                Err(_) => failed += 1,
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Traffic {
    /// `up` with an invalid signature for the given key ID.
    BadSignature(u16),
    /// `down` with a real broker's ID but the wrong address.
    ElsewhereDown,
    /// Datagrams that aren't valid announcements.
    Garbage,
    /// Valid heartbeats, cycling through the given number of brokers.
    Heartbeats(usize),
    /// `up` from fake brokers, each with a new ID and address.
    Invented,
    /// Alternating `up` and `down` for one address, always with the same ID.
    PairsOfOne,
    /// Alternating `up` and `down` for one address, with a new ID for each pair.
    PairsOfMany,
    /// `down` with a real broker's address but a fake ID.
    UnknownDown,
    /// `up` with a real broker's address but a fake ID, which looks like a restart.
    Usurped,
}

/// Generates the flood's datagrams.
struct Datagrams<'a> {
    kind: Traffic,
    brokers: Vec<(&'a str, &'a str)>,
    count: usize,
    noise: Vec<u8>,
    bytes: Vec<u8>,
}

impl<'a> Datagrams<'a> {
    fn new(kind: &str, brokers: Vec<(&'a str, &'a str)>) -> Result<Self, Box<dyn Error>> {
        let (name, argument) = kind.split_once(':').unwrap_or((kind, ""));
        let kind = match name {
            "bad-signature" => Traffic::BadSignature(u16::from_str_radix(argument, 16)?),
            "elsewhere-down" => Traffic::ElsewhereDown,
            "garbage" => Traffic::Garbage,
            "heartbeats" => Traffic::Heartbeats(argument.parse()?),
            "invented" => Traffic::Invented,
            "pairs-of-one" => Traffic::PairsOfOne,
            "pairs-of-many" => Traffic::PairsOfMany,
            "unknown-down" => Traffic::UnknownDown,
            "usurped" => Traffic::Usurped,
            other => return Err(format!("unknown kind {other}").into()),
        };
        let needs_brokers = matches!(
            kind,
            Traffic::ElsewhereDown | Traffic::UnknownDown | Traffic::Usurped
        );
        if needs_brokers && brokers.is_empty() {
            return Err("this kind needs brokers".into());
        }
        Ok(Self {
            kind,
            brokers,
            count: 0,
            noise: noise(),
            bytes: Vec::new(),
        })
    }

    fn next(&mut self) -> &[u8] {
        let number = self.count;
        self.count += 1;
        self.bytes.clear();
        match self.kind {
            Traffic::BadSignature(key) => {
                self.up(number % 1000);
                self.write(format_args!("\tplain\t{key:04x}:1800000000000:{:A<22}", ""));
            }
            Traffic::Garbage => self.garbage(number),
            Traffic::Heartbeats(brokers) => self.up(number % brokers),
            Traffic::Invented => self.up(number),
            Traffic::PairsOfOne => self.pair(number, 0),
            Traffic::PairsOfMany => self.pair(number, number / 2),
            Traffic::ElsewhereDown | Traffic::UnknownDown | Traffic::Usurped => self.forged(number),
        }
        &self.bytes
    }

    fn up(&mut self, number: usize) {
        let [_, a, b, c] = (number as u32 & 0x00ff_ffff).to_be_bytes();
        self.write(format_args!(
            "imq-broker\tinvented-{number}\tup\t10.{a}.{b}.{c}:6379\t1"
        ));
    }

    fn pair(&mut self, number: usize, id: usize) {
        if number.is_multiple_of(2) {
            self.write(format_args!("imq-broker\tpair-{id}\tup\t10.0.0.1:6379\t1"));
        } else {
            self.write(format_args!("imq-broker\tpair-{id}\tdown\t10.0.0.1:6379"));
        }
    }

    fn forged(&mut self, number: usize) {
        let (id, address) = self.brokers[number % self.brokers.len()];
        match self.kind {
            Traffic::ElsewhereDown => {
                self.write(format_args!(
                    "imq-broker\t{id}\tdown\t10.0.0.2:{}",
                    1 + number % 65_535
                ));
            }
            Traffic::Usurped => {
                self.write(format_args!(
                    "imq-broker\tforged-{number}\tup\t{address}\t1"
                ));
            }
            _ => self.write(format_args!("imq-broker\tforged-{number}\tdown\t{address}")),
        }
    }

    /// Generates malformed announcements, other protocols' datagrams and random bytes.
    fn garbage(&mut self, number: usize) {
        match number % 16 {
            0 => {}
            1 => self.bytes.resize(64, b'\t'),
            2 => self.bytes.resize(512, 0),
            3 => self.write(format_args!("imq-broker\tid\tup\t10.0.0.1:6379\t-1")),
            4 => self.write(format_args!("imq-broker\tid\tup\t10.0.0.1:6379\tInfinity")),
            5 => self.write(format_args!("imq-broker\tid\tup\t10.0.0.1:6379\tsoon")),
            6 => self.write(format_args!("imq-broker\tid\tup\t0.0.0.0:6379\t1")),
            7 => self.write(format_args!("imq-broker\tid\tup\t10.0.0.1:65536\t1")),
            8 => self.write(format_args!("imq-broker\tid\tsideways\t10.0.0.1:6379\t1")),
            9 => self.write(format_args!("imq-broker\t\tup\t10.0.0.1:6379\t1")),
            10 => self.write(format_args!("imq-broker\ta\0b\tup\t10.0.0.1:6379\t1")),
            11 => self.write(format_args!("\tid\tup\t10.0.0.1:6379\t1")),
            12 => self.write(format_args!("{:300}\tid\tup\t10.0.0.1:6379\t1", "name")),
            // An mDNS query for _services._dns-sd._udp.local.
            13 => self.bytes.extend_from_slice(
                b"\0\0\0\0\0\x01\0\0\0\0\0\0\x09_services\x07_dns-sd\x04_udp\x05local\0\0\x0c\0\x01",
            ),
            _ => {
                let [length, offset] = [NOISE_LENGTH, self.noise.len() - NOISE_LENGTH]
                    .map(|limit| number.wrapping_mul(0x9e37_79b1) % limit);
                self.bytes
                    .extend_from_slice(&self.noise[offset..offset + length]);
            }
        }
    }

    fn write(&mut self, text: std::fmt::Arguments<'_>) {
        self.bytes
            .write_fmt(text)
            .expect("writing to memory cannot fail");
    }
}

/// Generates deterministic pseudorandom bytes using xorshift.
fn noise() -> Vec<u8> {
    let mut state = 1_u64;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    std::iter::repeat_with(next).take(1 << 16).collect()
}
