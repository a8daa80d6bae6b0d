//! Reads the lines of a key or password file, however an editor or a shell saved it.

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Decodes a file as UTF-8, or as its byte order mark says, and returns its trimmed lines.
pub fn secret_lines(bytes: &[u8]) -> Vec<String> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n");
    let lines = text.split(['\n', '\r']);
    lines.map(|line| trim_blanks(line).to_owned()).collect()
}

/// Trims whitespace, and the invisible characters that come with pasting text or joining files.
pub fn trim_blanks(text: &str) -> &str {
    text.trim_matches(|char: char| char.is_whitespace() || matches!(char, '\u{200b}' | '\u{feff}'))
}

/// Says why a trimmed line may not be the secret that its author meant, in words that follow
/// "line N". Guessing would give different programs different secrets.
pub fn secret_ambiguity(line: &str) -> Option<&'static str> {
    let is_binary = |char: char| char == '\u{fffd}' || (char.is_control() && char != '\t');
    let mut later_words = line.split_whitespace().skip(1);
    if line.contains(is_binary) {
        Some("is not text. Save the file as UTF-8")
    } else if later_words.any(|word| word.starts_with('#')) {
        Some("has a comment after its value. Remove the comment")
    } else if line.starts_with(QUOTES) && line.trim_end_matches([',', ';']).ends_with(QUOTES) {
        Some("has quotes around its value. Remove them")
    } else {
        None
    }
}
