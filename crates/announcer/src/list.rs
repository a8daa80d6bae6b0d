//! Splits comma-separated flag values. The manager's lists follow the same rules, and
//! `__test__/support/fixtures/broker-lists.json` holds both parsers to them.

use imqueue_common::trim_blanks;

/// Parses each entry that isn't empty. An error gives the entry's position, but never its text,
/// which may contain a password.
pub(crate) fn parse<T>(
    list: &str,
    parse_entry: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let entries = list.split(',').map(trim_blanks).zip(1..);
    entries
        .filter(|(entry, _)| !entry.is_empty())
        .map(|(entry, number)| {
            let hint = likely_mistake(entry);
            parse_entry(entry).map_err(|problem| format!("entry {number}: {problem}{hint}"))
        })
        .collect()
}

/// Explains an invalid entry that comes from another list syntax.
fn likely_mistake(entry: &str) -> &'static str {
    if entry.contains(['"', '\'', '“', '”']) {
        ". Remove the quotes"
    } else if entry.split_whitespace().any(|word| word.starts_with('#')) {
        ". Remove the comment"
    } else if entry.contains(|char: char| char == ';' || char.is_whitespace()) {
        ". Separate entries with commas, not semicolons, spaces or line breaks"
    } else {
        ""
    }
}
