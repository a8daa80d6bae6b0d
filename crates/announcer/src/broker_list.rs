//! Parses `drain --to`. Entries use the same syntax as the manager's `brokers` option, so they may
//! contain passwords. Errors therefore identify an entry by its position.

use std::collections::HashMap;
use std::net::IpAddr;

use imqueue_redis::{ConnectionAddr, InvalidUrl, RedisUrl};

use crate::address::host_and_port;
use crate::drain::{Credentials, ListEntry};
use crate::list;

const EXPECTED: &str = "expected host:port, dns+name:port, redis://user:password@host:port or rediss://... \
                        Percent-encode the user and the password: a comma is %2C";

/// Parses a comma-separated list, stopping at the first invalid entry.
pub(crate) fn parse(list: &str) -> Result<Vec<ListEntry>, String> {
    let entries = list::parse(list, parse_entry)?;
    if entries.is_empty() {
        return Err("expected a comma-separated list of brokers".into());
    }
    reject_conflicts(&entries)?;
    Ok(entries)
}

/// Returns `text` with a lowercase scheme, if it starts with `redis://` or `rediss://`.
fn as_redis_url(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let scheme = scheme.to_lowercase();
    matches!(&*scheme, "redis" | "rediss").then(|| format!("{scheme}://{rest}"))
}

/// Rejects a list that gives one broker conflicting credentials or schemes, since the result would
/// otherwise depend on the order of the entries.
fn reject_conflicts(entries: &[ListEntry]) -> Result<(), String> {
    let mut access_by_address = HashMap::new();
    for entry in entries {
        let access = (entry.uses_tls, &entry.credentials);
        let earlier = access_by_address.insert((&entry.host, entry.port, entry.is_dns), access);
        if earlier.is_some_and(|earlier| earlier != access) {
            let address = ConnectionAddr::Tcp(entry.host.clone(), entry.port);
            return Err(format!(
                "it lists {address} twice, with different credentials or schemes"
            ));
        }
    }
    Ok(())
}

/// Parses one entry. Errors never quote it, since it may contain a password.
fn parse_entry(text: &str) -> Result<ListEntry, String> {
    // The URL parser would skip tabs and line breaks, and join what's around them.
    if text.contains(char::is_control) {
        return Err(EXPECTED.into());
    }
    if let Some(url) = as_redis_url(text) {
        return parse_url(&url);
    }
    let name = text.strip_prefix("dns+");
    let (host, port) = parse_address(name.unwrap_or(text))?;
    if name.is_some() && host.parse::<IpAddr>().is_ok() {
        return Err(EXPECTED.into());
    }
    Ok(ListEntry {
        host,
        port,
        is_dns: name.is_some(),
        uses_tls: false,
        credentials: None,
        found: Vec::new(),
    })
}

fn parse_address(text: &str) -> Result<(String, u16), &'static str> {
    let is_valid =
        |(host, port): &(String, u16)| *port != 0 && !host.starts_with('.') && !host.contains("..");
    host_and_port(text, 0).ok().filter(is_valid).ok_or(EXPECTED)
}

fn parse_url(text: &str) -> Result<ListEntry, String> {
    let url: RedisUrl = text.parse().map_err(|error| match error {
        InvalidUrl::Malformed => EXPECTED.into(),
        other => other.to_string(),
    })?;
    let (host, port) = parse_address(&url.addr.to_string())?;
    let is_escape = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let has_empty_port = text
        .trim_end_matches('0')
        .trim_end_matches('/')
        .ends_with(':');
    if has_empty_port || !text.split('%').skip(1).all(is_escape) {
        return Err(EXPECTED.into());
    }
    let has_credentials = url.user.is_some() || url.password.is_some();
    let credentials = has_credentials.then(|| Credentials {
        user: url.user,
        // A `nopass` user accepts any password.
        password: url.password.unwrap_or_default(),
    });
    Ok(ListEntry {
        host,
        port,
        is_dns: false,
        uses_tls: url.uses_tls,
        credentials,
        found: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(entry: &ListEntry) -> String {
        let credentials = entry.credentials.as_ref().map(|credentials| {
            let user = credentials.user.as_deref().unwrap_or("default");
            format!(" as {user} with {:?}", credentials.password)
        });
        format!(
            "{}{} {}{}{}",
            if entry.is_dns { "all of " } else { "" },
            entry.host,
            entry.port,
            if entry.uses_tls { " by TLS" } else { "" },
            credentials.unwrap_or_default()
        )
    }

    #[test]
    fn parses_every_entry_format() {
        for (text, expected) in [
            ("a:1", "a 1"),
            ("dns+a.b:1", "all of a.b 1"),
            ("redis://a", "a 6379"),
            ("REDISS://a", "a 6379 by TLS"),
            ("redis://a:1/", "a 1"),
            ("rediss://[fd00::1]:1/0", "fd00::1 1 by TLS"),
            ("redis://:p%2C%40%2F@a", "a 6379 as default with \"p,@/\""),
            ("rediss://m%3Ae:p:w@a:1", "a 1 by TLS as m:e with \"p:w\""),
            ("redis://me@a", "a 6379 as me with \"\""),
        ] {
            let entries = parse(&format!("first:1, {text},")).unwrap();
            assert_eq!(describe(&entries[1]), expected);
        }
    }

    #[test]
    fn reads_lists_as_the_manager_does() {
        let fixture = include_str!("../../../__test__/support/fixtures/broker-lists.json");
        let fixture: serde_json::Value = serde_json::from_str(fixture).unwrap();
        for row in fixture["lists"].as_array().unwrap() {
            let text = row["text"].as_str().unwrap();
            match parse(text) {
                Ok(entries) => {
                    let brokers = Vec::from_iter(entries.iter().map(describe));
                    assert_eq!(row["brokers"], serde_json::json!(brokers), "{text:?}");
                }
                Err(error) => {
                    let cause = row["cause"].as_str().unwrap_or_default();
                    let is_expected = error.starts_with(&format!("entry {}:", row["entry"]));
                    assert!(is_expected && error.contains(cause), "{text:?}: {error}");
                }
            }
        }
    }

    #[test]
    fn error_gives_the_entry_position_and_reason() {
        for (text, expected) in [
            ("dns+b:x", "expected host:port"),
            ("redis://:pw@b:1/3", "only database 0"),
            ("redis://b?db=3", "a URL must have no query"),
            ("redis://b#x", "a URL must have no query"),
            ("redis://[::1]:0", "expected"),
            ("redis://dns+b:1", "expected"),
            ("redis://:p,w@b:1", "expected"),
            ("redis://:100%@b:1", "expected"),
            ("unix:///run/b", "expected"),
        ] {
            let error = parse(&format!("a:1,{text},redis://:pw@c")).err().unwrap();
            assert!(
                error.starts_with(&format!("entry 2: {expected}")),
                "{error}"
            );
        }
    }

    #[test]
    fn errors_hide_passwords_in_connection_strings() {
        for list in [
            "b:6380,password=SECRET",
            "b:6380,password=x@SECRET",
            "b:6380,password=x,y@SECRET",
            "redis://b,password=x@SECRET",
            "b:1:SECRET",
            "me:SECRET",
        ] {
            let error = parse(list).err().unwrap();
            assert!(!error.contains("SECRET"), "{error}");
        }
    }

    #[test]
    fn rejects_conflicting_entries_for_one_broker() {
        assert!(parse("a:1,redis://a:1,redis://:pw@a:2").is_ok());
        for list in ["a:1,redis://:pw@a:1", "redis://a:1,rediss://a:1"] {
            assert!(parse(list).err().unwrap().contains("a:1 twice"), "{list}");
        }
    }

    #[test]
    fn errors_never_leak_part_of_a_password() {
        let separators = ["", ",", "@", "/", "#", "?", ":", " ", "%", "]", "=", "://"];
        let forms = [
            "redis://me:PASSWORD@b:99999",
            "rediss://:PASSWORD@b/3",
            "http://me:PASSWORD@b",
            "redis:/me:PASSWORD@b",
            "me:PASSWORD@b:1",
            "redis://b?password=PASSWORD",
        ];
        for (start, form) in ["XX", "77"]
            .iter()
            .flat_map(|start| forms.map(|form| (start, form)))
        {
            for (first, second) in separators
                .iter()
                .flat_map(|first| separators.map(|second| (first, second)))
            {
                let entry = form.replace("PASSWORD", &format!("{start}{first}YY{second}ZZ"));
                let error = parse(&format!("a:1,{entry},c:1")).err().unwrap();
                let is_shown = [start, "YY", "ZZ"].iter().any(|part| error.contains(part));
                assert!(!is_shown, "{entry} gives {error}");
            }
        }
    }
}
