//! The roles of users.

use serde::Serialize;

/// A user's permission level. Each includes the previous ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Access {
    /// Read-only access.
    #[default]
    Viewer,
    /// Can also drain, start and end maintenance, and move the VIP.
    Operator,
    /// Can also change the configuration, membership and users.
    Admin,
}

impl Access {
    /// All levels, lowest first.
    pub const ALL: [Access; 3] = [Access::Viewer, Access::Operator, Access::Admin];

    /// The level's name in commands and certificates.
    pub const fn word(self) -> &'static str {
        match self {
            Access::Viewer => "viewer",
            Access::Operator => "operator",
            Access::Admin => "admin",
        }
    }

    /// Parses a level's name.
    pub fn from_word(word: &str) -> Option<Access> {
        Access::ALL.into_iter().find(|a| a.word() == word)
    }
}
