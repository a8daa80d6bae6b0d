//! Turns Redis's error for `AUTH` into one that's safe and useful to log.

use imqueue_common::is_invisible;

use crate::RedisErrorKind;

/// Removes the password from an `AUTH` error, and points out a hidden character in the credentials.
pub fn describe_auth_error(error: &str, user: Option<&str>, password: &str) -> String {
    let text = without_password(error, password);
    let credentials = [
        ("password", password),
        ("username", user.unwrap_or_default()),
    ];
    match credentials
        .iter()
        .find(|(_, value)| has_hidden_character(value))
    {
        Some((name, _)) if RedisErrorKind::of(error) == RedisErrorKind::PasswordWrong => format!(
            "{}. The {name} has a hidden character, such as a line ending or a byte order mark",
            text.trim_end_matches('.')
        ),
        _ => text,
    }
}

/// Some servers echo a command's arguments.
fn without_password(error: &str, password: &str) -> String {
    const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair";
    // Only match the start, since the server may truncate the password or escape part of it.
    let start = String::from_iter(password.chars().take(4));
    if error.starts_with(WRONG_PASSWORD) {
        format!("{WRONG_PASSWORD} or user is disabled.")
    } else if RedisErrorKind::of(error) == RedisErrorKind::UnknownCommand {
        "ERR unknown command 'AUTH'".into()
    } else if !start.is_empty() && error.contains(&start) {
        "ERR authentication failed. The reply is hidden because it may contain the password".into()
    } else {
        error.into()
    }
}

/// Whether a value has something that an editor doesn't show, and that `$(cat file)` keeps. UTF-16's
/// byte order mark arrives as U+FFFD.
fn has_hidden_character(value: &str) -> bool {
    let is_hidden = |char: char| {
        char.is_control()
            || (char.is_whitespace() && char != ' ')
            || is_invisible(char)
            || char == char::REPLACEMENT_CHARACTER
    };
    value.contains(is_hidden) || value.trim() != value
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const REJECTION: &str = "WRONGPASS invalid username-password pair or user is disabled.";

    #[test]
    fn points_out_the_same_hidden_characters_as_the_cli() {
        let json = include_str!("../../../__test__/support/fixtures/hidden-characters.json");
        let examples: BTreeMap<String, Vec<String>> = serde_json::from_str(json).unwrap();
        for value in &examples["hidden"] {
            let text = describe_auth_error(REJECTION, Some("me"), value);
            assert!(
                text.contains("password has a hidden character"),
                "{value:?}"
            );
            assert_eq!(RedisErrorKind::of(&text), RedisErrorKind::PasswordWrong);
            let text = describe_auth_error(REJECTION, Some(value), "secret");
            assert!(
                text.contains("username has a hidden character"),
                "{value:?}"
            );
        }
        for value in &examples["visible"] {
            assert_eq!(describe_auth_error(REJECTION, None, value), REJECTION);
        }
    }

    #[test]
    fn does_not_blame_the_password_for_another_error() {
        let error = "ERR max number of clients reached";
        assert_eq!(describe_auth_error(error, None, "secret\r"), error);
    }
}
