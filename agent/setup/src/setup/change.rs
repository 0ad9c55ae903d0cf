//! A change that setup makes outside the agent's own files, and its reversal.

use super::error::{SystemError, about};
use super::{platform, system};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The name of the service's user and of its group.
pub(super) const SERVICE_USER: &str = "ha-agent";

/// Later releases read this form from `setup-changes.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Change {
    Command {
        command: Vec<String>,
        undo: Vec<String>,
    },
    /// Changes the group from root to the service's.
    Group { path: PathBuf },
    /// Adds permissions for the group. With an ACL they go into its mask, and its entries stay.
    Mode { path: PathBuf, letters: String },
}

impl Change {
    /// The commands that make and reverse the change, without the [`Change::path`].
    fn commands(&self) -> [Vec<String>; 2] {
        let words = |program: &str, what: &str| [program, what, "--"].map(str::to_owned).into();
        match self {
            Change::Command { command, undo } => [command.clone(), undo.clone()],
            Change::Group { .. } => [SERVICE_USER, "0"].map(|group| words("chgrp", group)),
            Change::Mode { letters, .. } => {
                ['+', '-'].map(|sign| words("chmod", &format!("g{sign}{letters}")))
            }
        }
    }

    pub(super) fn path(&self) -> Option<&Path> {
        match self {
            Change::Command { .. } => None,
            Change::Group { path } | Change::Mode { path, .. } => Some(path),
        }
    }

    /// The command lines that make and reverse the change.
    pub(super) fn lines(&self) -> [String; 2] {
        self.commands().map(|mut words| {
            words.extend(self.path().map(|path| path.display().to_string()));
            words.join(" ")
        })
    }

    pub(super) fn make(&self) -> Result<(), SystemError> {
        let [command, _] = self.commands();
        self.run(command)
    }

    pub(super) fn reverse(&self) -> Result<(), SystemError> {
        let [_, undo] = self.commands();
        self.run(undo)
    }

    fn run(&self, mut command: Vec<String>) -> Result<(), SystemError> {
        let Some(path) = self.path() else {
            return system::run(&command).map(drop);
        };
        // The application's user can replace a part of the path with a link to any file.
        let (_open, pinned) = platform::pin(path).map_err(about(path))?;
        command.push(pinned);
        system::run(&command).map(drop).map_err(about(path))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, symlink};

    #[test]
    fn a_mode_is_restored_and_no_link_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        fs::write(at("file"), "").unwrap();
        symlink("file", at("link")).unwrap();
        symlink(".", at("here")).unwrap();
        let change = |name| Change::Mode {
            path: at(name),
            letters: "x".to_owned(),
        };
        let mode = || fs::metadata(at("file")).unwrap().mode();
        let before = mode();
        change("file").make().unwrap();
        assert!(change("link").reverse().is_err() && change("here/file").reverse().is_err());
        assert_eq!(mode(), before | 0o010);
        change("file").reverse().unwrap();
        assert_eq!(mode(), before);
    }
}
