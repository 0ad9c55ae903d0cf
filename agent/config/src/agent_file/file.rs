//! `[[file]]`: local files that hooks edit or consistency checks compare.

use super::platform::is_absolute;
use crate::problems::Checker;
use crate::values::{NAME_REMEDY, is_name};
use ha_hook_files::Editor;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use toml::Spanned;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileConfig {
    pub name: String,
    pub path: PathBuf,
    /// The format of the node list; `None`: the file is only compared.
    pub editor: Option<Editor>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawFile {
    /// Unique on the node.
    pub name: Spanned<String>,
    /// Absolute path.
    pub path: Spanned<std::path::PathBuf>,
    /// Lines that a hook writes for each node: `["serverIP{n}={address}"]`.
    pub numbered: Option<Spanned<Vec<String>>>,
    /// In place of `numbered`: one key with all nodes, separated by commas: `"servers={address}"`.
    pub list: Option<Spanned<String>>,
}

pub(crate) fn parse_all(checker: &mut Checker<'_>, raw: &[RawFile]) -> Vec<FileConfig> {
    let mut names = BTreeSet::new();
    let files = raw.iter().filter_map(|raw| {
        let (at, name) = (raw.name.span().start, raw.name.get_ref());
        if !is_name(name) {
            checker.problem(at, "file.name", format!("{name:?}"), NAME_REMEDY);
        } else if !names.insert(name) {
            let found = format!("{name:?} a second time");
            checker.problem(at, "file.name", found, "give each one a unique name");
        }
        if !is_absolute(raw.path.get_ref()) {
            let found = format!("{:?}", raw.path.get_ref());
            let remedy = "write an absolute path";
            checker.problem(raw.path.span().start, "file.path", found, remedy);
        }
        let editor = match (&raw.numbered, &raw.list) {
            (Some(lines), None) => Editor::numbered(lines.get_ref()).map(Some),
            (None, Some(line)) => Editor::list(line.get_ref()).map(Some),
            (None, None) => Ok(None),
            (Some(_), Some(_)) => {
                let remedy = "keep one format: numbered = [\"serverIP{n}={address}\"], or list = \"servers={address}\"";
                checker.problem(at, "file", "both `numbered` and `list`", remedy);
                return None;
            }
        };
        match editor {
            Ok(editor) => Some(FileConfig {
                name: name.clone(),
                path: raw.path.get_ref().clone(),
                editor,
            }),
            Err(why) => {
                let remedy = "write a template, for example numbered = [\"serverIP{n}={address}\"]";
                checker.problem(at, "file", why, remedy);
                None
            }
        }
    });
    files.collect()
}
