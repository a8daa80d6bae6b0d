//! Runs the parser against the fixtures shared by every implementation of the wire format.

use std::fs;
use std::time::Duration;

use imqueue_membership::{Datagram, DatagramKind, Scheme};
use serde::Deserialize;

const TABLE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../__test__/support/fixtures/datagrams.json"
);

/// The expected number of rows, so that missing fixtures fail the test.
const ROWS: usize = 89;

#[derive(Deserialize)]
struct Row {
    title: String,
    hex: String,
    text: Option<String>,
    expected: Option<Expected>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Expected {
    r#type: String,
    name: String,
    id: String,
    host: String,
    port: u16,
    interval_ms: u64,
    transport: Option<String>,
}

impl Expected {
    fn datagram(&self) -> Datagram<'_> {
        Datagram {
            name: self.name.as_str().into(),
            id: self.id.as_str().into(),
            kind: if self.r#type == "up" {
                DatagramKind::Up
            } else {
                DatagramKind::Down
            },
            host: self.host.as_str().into(),
            port: self.port,
            interval: Duration::from_millis(self.interval_ms),
            scheme: self.transport.as_deref().and_then(Scheme::parse),
        }
    }
}

#[test]
fn every_fixture_parses_as_expected() {
    for row in rows() {
        let bytes = row.bytes();
        if let Some(text) = &row.text {
            assert_eq!(text.as_bytes(), bytes, "{}: text and hex differ", row.title);
        }
        let read = Datagram::parse(&bytes);
        let expected = row.expected.as_ref().map(Expected::datagram);
        assert_eq!(
            read.as_ref().ok(),
            expected.as_ref(),
            "{}: {read:?}",
            row.title
        );
    }
}

impl Row {
    fn bytes(&self) -> Vec<u8> {
        let byte =
            |offset| u8::from_str_radix(&self.hex[offset..offset + 2], 16).expect("two hex digits");
        (0..self.hex.len()).step_by(2).map(byte).collect()
    }
}

fn rows() -> Vec<Row> {
    let table = fs::read_to_string(TABLE).expect("the fixture table is in the repository");
    let rows: Vec<Row> = serde_json::from_str(&table).expect("the fixture table is a JSON array");
    assert_eq!(rows.len(), ROWS);
    rows
}
