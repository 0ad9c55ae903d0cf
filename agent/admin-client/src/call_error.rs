//! The failure of a request to the Control API.

use std::fmt;

#[derive(Clone, Debug)]
pub struct CallError {
    pub message: String,
    /// No leader answered. The request, or an earlier attempt, may have taken effect.
    pub is_transient: bool,
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CallError {}
