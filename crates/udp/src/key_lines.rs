//! Finds the keys in a key file, and the lines that are probably not the keys that were meant.

use imqueue_common::{is_invisible, secret_ambiguity, secret_lines};
use imqueue_membership::{KeyError, Keys};

/// Returns a file's valid keys, and a description of its first invalid or ambiguous line.
///
/// `in_use` is the last result. Those keys stay valid if they're on an ambiguous line, unless
/// they've been commented out, so that an edit like adding quotes doesn't revoke them.
pub(crate) fn find_keys(bytes: &[u8], in_use: &[String]) -> (Vec<String>, Option<String>) {
    let (lines, mut keys, mut problem) = (secret_lines(bytes), Vec::new(), None);
    let displaced = Vec::from_iter(in_use.iter().filter(|key| !lines.contains(key)));
    for (line, number) in lines.iter().zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let value = line.split('#').next().unwrap_or_default();
        let mut kept = Vec::from_iter(displaced.iter().filter(|key| value.contains(**key)));
        kept.sort_by_key(|key| value.find(**key));
        let cause = if is_comment(line) {
            kept.clear();
            Some("looks like a comment or a heading. Start it with #")
        } else if in_use.contains(line) {
            None
        } else {
            let has_grown = !kept.is_empty();
            ambiguity(line).or(has_grown.then_some("adds text to a key that is in use"))
        };
        if let Some(cause) = cause {
            problem.get_or_insert_with(|| format!("line {number} {cause}"));
            keys.extend(kept.into_iter().map(ToString::to_string));
        } else if Keys::parse(line).1.is_some() {
            problem.get_or_insert_with(|| KeyError::Length(number).to_string());
        } else {
            keys.push(line.clone());
        }
    }
    (keys, problem)
}

/// Whether a line starts with another language's comment marker. A random key can too, but it has
/// digits and no spaces.
fn is_comment(line: &str) -> bool {
    let markers = ["//", "/*", ";", "--", "::", "<!--", "REM ", "rem ", "["];
    let has_digits = line.contains(|char: char| char.is_ascii_digit());
    markers.iter().any(|marker| line.starts_with(marker))
        && (line.contains(char::is_whitespace) || !has_digits)
        && !line.starts_with("[\"")
}

fn ambiguity(line: &str) -> Option<&'static str> {
    let is_assignment = line.split_once(['=', ':']).is_some_and(|(name, value)| {
        let is_name = |char: char| char.is_ascii_alphanumeric() || " _-".contains(char);
        let name = name.to_lowercase();
        name.chars().all(is_name)
            && (name.contains("key") || name.contains("secret"))
            && is_generated(value.trim_matches([' ', '"', '\'']), 16)
    });
    let words = || line.split([',', ';']).filter(|word| !word.is_empty());
    let is_list = line.contains([',', ';'])
        && (words().all(|word| is_generated(word, 16))
            || words().any(|word| is_generated(word, 32)));
    // Otherwise, a title or its underline would be a trusted key that anyone can guess.
    let has_space = line.contains(char::is_whitespace);
    let is_divider = !line.contains(char::is_alphanumeric);
    let has_invisible = line.contains(is_invisible);
    secret_ambiguity(line)
        .or(has_invisible
            .then_some("has a hidden character, which may come from pasting. Remove it"))
        .or(is_assignment.then_some("has a name before its key. Remove the name"))
        .or(is_divider.then_some("has no letters or digits, like a divider. Start it with #"))
        .or(has_space.then_some(
            "has a space, which a key can't contain. Put each key on its own line, and start any \
             other line with #",
        ))
        .or(is_list
            .then_some("has more than a key. Put each key on its own line, with nothing else"))
}

/// Whether `word` could be a whole key in hex or base64, as opposed to part of one with punctuation.
fn is_generated(word: &str, min_len: usize) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=_-".contains(&byte);
    word.len() >= min_len && word.bytes().all(is_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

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
            assert_eq!(
                find_keys(&bytes, &[]),
                (vec![KEY.to_owned()], None),
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn accepts_punctuation() {
        for key in [
            "Correct-Horse-Battery,of-course",
            "Xk3pQ9vLm2Zr8TbW4n,Yc7!hD5@sF1",
            "//3456789abcdef+123==",
            "it's#a\"key;with,punctuation'",
            "keyabcdefghijklmnopqrstuvwxyz=",
            "clé-de-la-flotte-d’été",
        ] {
            assert_eq!(find_keys(key.as_bytes(), &[]), (vec![key.to_owned()], None));
        }
    }

    /// Reads a file with a comment and `line`, in which `$` stands for the key.
    fn read(line: &str, in_use: &[&str]) -> (Vec<String>, String) {
        let text = format!("# keys\r\n{}", line.replace('$', KEY));
        let in_use = Vec::from_iter(in_use.iter().map(ToString::to_string));
        let (keys, problem) = find_keys(text.as_bytes(), &in_use);
        let problem = problem.expect(line);
        assert!(
            problem.starts_with("line 2 ") && !problem.contains("0123"),
            "{problem}"
        );
        (keys, problem)
    }

    #[test]
    fn names_an_ambiguous_line_and_only_keeps_a_key_that_was_in_use() {
        for (line, cause) in [
            ("\"$\"", "quotes"),
            ("'$',", "quotes"),
            ("“$”", "quotes"),
            ("[\"$\", \"fedcba9876543210\"]", "quotes"),
            ("$ # old", "a comment"),
            ("$\t#old", "a comment"),
            ("$# old", "a comment"),
            ("export IMQ_FLEET_KEY=$", "name before"),
            ("KEY1=\"$\"", "name before"),
            ("secret: $", "name before"),
            ("$,fedcba9876543210", "more than a key"),
            ("$;", "more than a key"),
            ("$ // old", "a space"),
            ("- $", "a space"),
            ("$\tproduction", "a space"),
            ("$\u{2060}", "a hidden character"),
            ("$\u{ad}", "a hidden character"),
            ("\u{202a}$\u{202c}", "a hidden character"),
            ("\0$", "not text"),
            ("ï»¿$", "not text"),
        ] {
            let (keys, problem) = read(line, &[]);
            assert!(
                keys.is_empty() && problem.contains(cause),
                "{line}: {problem}"
            );
            assert_eq!(read(line, &[KEY]).0, [KEY], "{line}");
        }
    }

    #[test]
    fn a_title_is_never_a_key() {
        for title in [
            "Production fleet keys",
            "Fleet keys",
            "Production\tfleet\tkeys",
            "Production\u{a0}fleet\u{a0}keys",
            "Keys (rotated 2027-01-05):",
            "本番フリートの鍵\u{3000}二〇二七年一月五日",
        ] {
            for in_use in [&[][..], &[KEY]] {
                let (keys, problem) = read(&format!("{title}\n$"), in_use);
                assert!(keys == [KEY] && problem.contains("a space"), "{title}");
            }
        }
    }

    #[test]
    fn a_divider_is_never_a_key() {
        for pattern in ["=", "*", "_", "~", "─", "=-", "* "] {
            let divider = pattern.repeat(20);
            for in_use in [&[][..], &[KEY]] {
                let (keys, problem) = read(&format!("{divider}\n$"), in_use);
                assert!(keys == [KEY] && problem.contains("divider"), "{divider}");
            }
        }
    }

    #[test]
    fn a_comment_is_never_a_key_and_revokes_the_one_in_it() {
        for line in [
            "// $",
            "; $ was stolen",
            "//production-fleet-keys",
            "/** production keys */",
            "<!-- production keys -->",
            "rem production fleet keys",
            "-----BEGIN FLEET KEY-----",
            "[imqueue-fleet-keys]",
        ] {
            let (keys, problem) = read(line, &[KEY]);
            assert!(keys.is_empty() && problem.contains("comment"), "{line}");
        }
    }

    #[test]
    fn an_edit_keeps_the_keys_in_use_that_come_before_any_comment() {
        const NEW: &str = "fedcba9876543210";
        for (line, expected) in [
            ("$#old", &[KEY][..]),
            ("$\\nanother-key-0123456789", &[KEY]),
            ("fedcba9876543210,$", &[NEW, KEY]),
            ("fedcba9876543210 # replaces $", &[NEW]),
        ] {
            assert_eq!(read(line, &[KEY, NEW]).0, expected, "{line}");
        }
        let longer = [KEY.to_owned(), format!("{KEY}-2")];
        let rotated = find_keys(longer[1].as_bytes(), &longer);
        assert_eq!(rotated, (vec![longer[1].clone()], None));
    }
}
