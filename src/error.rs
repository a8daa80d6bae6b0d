//! Converts Rust errors to JavaScript errors.

use std::fmt::Display;

use napi::{Error, Status};

/// Wraps an error for an argument that passed validation in `lib/` but was rejected in Rust.
pub(crate) fn invalid(cause: impl Display) -> Error {
    Error::new(Status::InvalidArg, cause.to_string())
}

/// Wraps an error from an operation that failed despite valid arguments.
pub(crate) fn failed(cause: impl Display) -> Error {
    Error::new(Status::GenericFailure, cause.to_string())
}

/// An [`invalid`] error for an option whose value isn't one of the `expected` names.
pub(crate) fn unknown(option: &str, value: &str, expected: &str) -> Error {
    invalid(format!("{option} must be {expected}, got {value:?}"))
}
