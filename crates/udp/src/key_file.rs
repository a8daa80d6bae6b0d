//! The fleet's key file.

use std::fmt;
use std::io::Read;
use std::mem;
use std::path::{Path, PathBuf};

use imqueue_common::open_regular_file;
use imqueue_membership::Keys;
use thiserror::Error;

use crate::key_lines::find_keys;

/// Files of this size or larger are rejected, since they're unlikely to be key files.
const MAX_SIZE: u64 = 64 * 1024;

/// Keys loaded from a file. Call [`refresh`](Self::refresh) to pick up changes.
pub struct KeyFile {
    path: PathBuf,
    /// The file's contents as of the last load, or `None` before the first.
    bytes: Option<Vec<u8>>,
    /// The lines that `keys` was parsed from.
    lines: Vec<String>,
    /// Whether a key was missing on the last read. We wait for a second read before revoking it, in
    /// case the file was only partly written.
    is_removal_pending: bool,
    keys: Keys,
}

/// A problem with a key file. The message omits both the keys and the path, in case a key was
/// passed as the path by mistake.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("the key file: {0}")]
pub struct KeyFileError(String);

impl KeyFile {
    /// Creates an empty `KeyFile` without reading it.
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            bytes: None,
            lines: Vec::new(),
            is_removal_pending: false,
            keys: Keys::default(),
        }
    }

    /// Checks that a key file is readable and every line is valid.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, isn't a regular file, is 64 KiB or larger, has no keys, or
    /// contains an invalid line.
    pub fn check(path: &Path) -> Result<(), KeyFileError> {
        let mut result = Ok(());
        Self::new(path).refresh(|error| result = Err(error));
        result
    }

    /// Rereads the file and returns whether new contents were loaded. Any problem is passed to
    /// `report`. Invalid lines are skipped, and if the file is unreadable or has no keys, the
    /// previous keys stay in use.
    ///
    /// Removing a key takes two refreshes, in case the first one caught the file partly written.
    pub fn refresh(&mut self, report: impl FnOnce(KeyFileError)) -> bool {
        let problem = |problem: &dyn fmt::Display| KeyFileError(problem.to_string());
        let mut bytes = Vec::new();
        let file = open_regular_file(&self.path);
        let size = file.and_then(|file| file.take(MAX_SIZE).read_to_end(&mut bytes));
        match size {
            Err(error) => report(problem(&error)),
            Ok(size) if size as u64 == MAX_SIZE => report(problem(&"it is too large")),
            Ok(_) => {
                if self.bytes.as_ref() == Some(&bytes) {
                    self.is_removal_pending = false;
                    return false;
                }
                let (lines, invalid_line) = find_keys(&bytes, &self.lines);
                let (keys, error) = Keys::parse(&lines.join("\n"));
                let error = invalid_line.or(error.map(|error| error.to_string()));
                if let (0, Some(error)) = (keys.ids().count(), &error) {
                    report(problem(&error));
                    return false;
                }
                let is_missing = |id| keys.ids().all(|other| other != id);
                let is_removal = self.keys.ids().any(is_missing);
                if is_removal && !mem::replace(&mut self.is_removal_pending, true) {
                    return false;
                }
                if let Some(error) = error {
                    report(problem(&error));
                }
                (self.keys, self.lines, self.bytes) = (keys, lines, Some(bytes));
                self.is_removal_pending = false;
                return true;
            }
        }
        false
    }

    /// Returns the most recently loaded keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }
}

/// Prints only the path, to keep secrets out of logs.
impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyFile").field(&self.path).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn reloads_on_change_and_keeps_the_previous_keys_on_error() {
        let path = std::env::temp_dir().join(format!("imqueue-keys-{}", std::process::id()));
        let mut file = KeyFile::new(&path);
        let mut read = |text: Option<&str>| {
            let mut problem = None;
            if let Some(text) = text {
                fs::write(&path, text).unwrap();
            }
            let has_changed = file.refresh(|error| problem = Some(error.to_string()));
            (has_changed, file.keys().ids().count(), problem)
        };
        let (has_changed, _, problem) = read(None);
        let problem = problem.unwrap();
        assert!(
            !has_changed && !problem.contains("imqueue-keys"),
            "{problem}"
        );
        assert_eq!(
            read(Some("0123456789abcdef\nfedcba9876543210")),
            (true, 2, None)
        );
        assert_eq!(read(None), (false, 2, None));

        // Deleting a line revokes its key even if another line is invalid, but it takes two reads
        // in case the first one caught a partial write.
        let (has_changed, count, problem) = read(Some(""));
        assert!(!has_changed && count == 2 && problem.is_some());
        assert_eq!(
            read(Some("0123456789abcdef\nfedcba9876543210")),
            (false, 2, None)
        );
        assert_eq!(read(Some("a secret\n0123456789abcdef")), (false, 2, None));
        let (has_changed, count, problem) = read(None);
        let problem = problem.unwrap();
        assert!(has_changed && count == 1, "{count}");
        assert!(
            problem.contains("line 1") && !problem.contains("secret"),
            "{problem}"
        );
        fs::remove_file(&path).unwrap();
        assert_eq!(read(None).1, 1);
        assert!(!format!("{file:?}").contains("0123"));

        fs::write(&path, "").unwrap();
        assert!(
            KeyFile::check(&path)
                .unwrap_err()
                .to_string()
                .contains("it contains no keys")
        );
        fs::remove_file(&path).unwrap();
    }
}
