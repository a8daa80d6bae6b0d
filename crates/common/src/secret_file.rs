//! Reads a key or password file, however an editor or a shell saved it.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use icu_properties::props::{BinaryProperty, DefaultIgnorableCodePoint};

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Opens a file that will be read again later, to pick up changes.
///
/// # Errors
///
/// Fails if it isn't a regular file. A pipe would be empty the next time, or block forever.
pub fn open_regular_file(path: &Path) -> io::Result<File> {
    match fs::metadata(path)?.is_file() {
        true => File::open(path),
        false => Err(io::Error::other("it is not a regular file")),
    }
}

/// Decodes a file as UTF-8, or as its byte order mark says, and returns its trimmed lines.
pub fn secret_lines(bytes: &[u8]) -> Vec<String> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n");
    let lines = text.split(['\n', '\r']);
    lines.map(|line| trim_blanks(line).to_owned()).collect()
}

/// Trims whitespace, and the invisible characters that come with pasting text or joining files.
pub fn trim_blanks(text: &str) -> &str {
    text.trim_matches(|char: char| {
        char.is_whitespace() || matches!(char, '\u{200b}'..='\u{200f}' | '\u{feff}')
    })
}

/// Whether a character takes up no room on the screen, like a soft hyphen or a direction mark.
pub fn is_invisible(char: char) -> bool {
    DefaultIgnorableCodePoint::for_char(char)
}

/// Says why a trimmed line may not be the secret that its author meant, in words that follow
/// "line N". Guessing would give different programs different secrets.
pub fn secret_ambiguity(line: &str) -> Option<&'static str> {
    let is_binary = |char: char| char == '\u{fffd}' || (char.is_control() && char != '\t');
    let mut pairs = line.chars().zip(line.chars().skip(1));
    let starts_comment =
        |(a, b): (char, char)| (a.is_whitespace() && b == '#') || (a == '#' && b.is_whitespace());
    let unbracketed = line
        .trim_start_matches('[')
        .trim_end_matches([']', ',', ';']);
    // That prefix is a byte order mark that was read as Latin-1 and saved again.
    if line.contains(is_binary) || line.starts_with("ï»¿") {
        Some("is not text. Save the file as UTF-8")
    } else if pairs.any(starts_comment) {
        Some("has a comment. Remove it")
    } else if unbracketed.starts_with(QUOTES) && unbracketed.ends_with(QUOTES) {
        Some("has quotes around its value. Remove them")
    } else {
        None
    }
}
