//! Screens a key file for lines that are valid keys, but probably not the ones that were meant.

use imqueue_common::{secret_ambiguity, secret_lines};

/// The shortest valid key.
const MIN_KEY_LEN: usize = 16;

/// Returns the file's text without its comments and ambiguous lines, and a description of the first
/// such line. Line numbers don't change.
///
/// `previous` is the last result. If an ambiguous line contains keys from it, the first stays in
/// use, so that an edit like adding a comment doesn't revoke it.
pub(crate) fn screen(bytes: &[u8], previous: &str) -> (String, Option<String>) {
    let mut problem = None;
    let mut lines = secret_lines(bytes);
    for (line, number) in lines.iter_mut().zip(1..) {
        if line.starts_with('#') {
            line.clear();
        } else if let Some(cause) = ambiguity(line) {
            problem.get_or_insert_with(|| format!("line {number} {cause}"));
            let mut keys = previous.lines();
            let kept = keys.find(|key| key.len() >= MIN_KEY_LEN && line.contains(key));
            *line = kept.unwrap_or_default().to_owned();
        }
    }
    (lines.join("\n"), problem)
}

fn ambiguity(line: &str) -> Option<&'static str> {
    let is_separator = |char: char| char.is_whitespace() || matches!(char, ',' | ';');
    let words: Vec<_> = line
        .split(is_separator)
        .filter(|word| !word.is_empty())
        .collect();
    let is_marker = |word: &&str| word.starts_with("//") || matches!(*word, "--" | "/*" | "REM");
    let is_assignment = line.split_once(['=', ':']).is_some_and(|(name, value)| {
        let is_name = |char: char| char.is_ascii_alphabetic() || " _-".contains(char);
        name.chars().all(is_name)
            && name.to_lowercase().contains("key")
            && value.len() >= MIN_KEY_LEN
    });
    secret_ambiguity(line).or(match words[..] {
        [] => None,
        [first, _, ..] if is_marker(&first) || line.starts_with(';') => {
            Some("looks like a comment. Start it with #")
        }
        _ if is_assignment => Some("has a name before its key. Remove the name"),
        _ if line.contains(is_separator) && words.iter().any(|word| is_generated(word)) => {
            Some("has more than a key. Put each key on its own line, with nothing else")
        }
        _ => None,
    })
}

/// Whether `word` could be a whole key in hex or base64, as opposed to part of a passphrase.
fn is_generated(word: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=_-".contains(&byte);
    word.len() >= MIN_KEY_LEN
        && word.bytes().all(is_digit)
        && word.bytes().any(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123";

    fn keys(bytes: &[u8], previous: &str) -> (Vec<String>, Option<String>) {
        let (text, problem) = screen(bytes, previous);
        let keys = text.lines().filter(|line| !line.is_empty());
        (keys.map(str::to_owned).collect(), problem)
    }

    #[test]
    fn reads_the_same_key_however_the_file_was_saved() {
        let utf16 = |text: &str, to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(to_bytes).collect()
        };
        let marked = format!("\u{feff}# the keys of our fleet\r\n{KEY}\r\n");
        for bytes in [
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            marked.into_bytes(),
            format!("\u{feff}{KEY}").into_bytes(),
            format!("# the keys of our fleet\r{KEY}\r").into_bytes(),
            format!("\n\u{feff}# a file that was appended\n\u{a0}{KEY}\u{200b} \t").into_bytes(),
            [b"# caf\xe9 in Latin-1 # \"quoted\"\n", KEY.as_bytes()].concat(),
        ] {
            assert_eq!(keys(&bytes, ""), (vec![KEY.to_owned()], None), "{bytes:?}");
        }
    }

    #[test]
    fn accepts_passphrases_and_punctuation() {
        for key in [
            "a key with spaces in it",
            "Correct-Horse-Battery, of course",
            "//3456789abcdef+123==",
            "it's#a\"key;with,punctuation'",
            "keyabcdefghijklmnopqrstuvwxyz=",
            "clé de la flotte d’été",
        ] {
            assert_eq!(keys(key.as_bytes(), ""), (vec![key.to_owned()], None));
        }
    }

    #[test]
    fn names_an_ambiguous_line_and_only_keeps_a_key_that_was_in_use() {
        for (line, cause) in [
            ("\"$\"", "quotes"),
            ("'$',", "quotes"),
            ("“$”", "quotes"),
            ("$ # old", "comment after"),
            ("$\t#old", "comment after"),
            ("// the old key: $", "looks like a comment"),
            ("; the old key: $", "looks like a comment"),
            ("export IMQ_FLEET_KEY=$", "name before"),
            ("key: $", "name before"),
            ("$,fedcba9876543210", "more than a key"),
            ("$;", "more than a key"),
            ("$ // old", "more than a key"),
            ("- $", "more than a key"),
            ("\0$", "not text"),
        ] {
            let text = format!("# keys\r\n{}", line.replace('$', KEY));
            let (new, problem) = keys(text.as_bytes(), "");
            let problem = problem.expect(line);
            assert!(new.is_empty() && problem.starts_with("line 2 "), "{line}");
            assert!(
                problem.contains(cause) && !problem.contains("0123"),
                "{problem}"
            );
            assert_eq!(keys(text.as_bytes(), KEY).0, [KEY], "{line}");
        }
    }
}
