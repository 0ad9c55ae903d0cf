//! The named sections of the input, their dependencies, and the choice of those to import.

use crate::position::LineId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The number of names that an error lists.
const NAMES_SHOWN: usize = 20;
/// `cluster.toml` allows 1024 frontends and 1024 backends.
pub(crate) const SECTIONS_MAX: usize = 2048;

/// The sections to import, each as `NAME` or `KEYWORD/NAME`. The default is all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub only: Vec<String>,
    /// Overrides `only`.
    pub skip: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    #[error("no section is named `{name}`; the input has {}", listed(.known))]
    Unknown { name: String, known: Vec<String> },
    #[error("cannot leave out {section}, because {user} uses it")]
    InUse {
        section: SectionName,
        user: SectionName,
    },
    #[error("the selected sections contain no frontend, virtual server or VRRP instance")]
    Empty,
}

fn listed(names: &[String]) -> String {
    match names {
        [] => "no named sections".to_owned(),
        _ => ha_core::base::text::listed(names, NAMES_SHOWN),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SectionName {
    /// The first word of the header, such as `frontend`.
    pub keyword: String,
    pub name: String,
}

impl SectionName {
    fn matches(&self, text: &str) -> bool {
        text == self.name || text.split_once('/') == Some((&self.keyword, &self.name))
    }
}

impl fmt::Display for SectionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.keyword, self.name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Accepts clients.
    Service,
    /// Provides the services' addresses, so `only` keeps all instances unless it names one.
    Instance,
    /// Follows the sections that use it, like a backend.
    Part,
}

#[derive(Clone, Debug)]
struct Section {
    name: SectionName,
    role: Role,
    last: LineId,
    uses: BTreeSet<LineId>,
    users: BTreeSet<LineId>,
    is_left_out: bool,
    is_refused: bool,
}

/// The sections, each identified by its header line.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outline {
    selection: Selection,
    sections: BTreeMap<LineId, Section>,
}

impl Outline {
    pub(crate) fn new(selection: Selection) -> Outline {
        Outline {
            selection,
            sections: BTreeMap::new(),
        }
    }

    pub(crate) fn add(
        &mut self,
        keyword: &str,
        name: &str,
        role: Role,
        (head, last): (LineId, LineId),
    ) {
        let section = Section {
            name: SectionName {
                keyword: keyword.to_owned(),
                name: name.to_owned(),
            },
            role,
            last,
            uses: BTreeSet::new(),
            users: BTreeSet::new(),
            is_left_out: false,
            is_refused: false,
        };
        self.sections.insert(head, section);
    }

    /// Records that `user` does not work without `used`.
    pub(crate) fn link(&mut self, user: LineId, used: LineId) {
        if user != used && [user, used].iter().all(|at| self.sections.contains_key(at)) {
            self.sections
                .entry(user)
                .and_modify(|s| s.uses.extend([used]));
            self.sections
                .entry(used)
                .and_modify(|s| s.users.extend([user]));
        }
    }

    /// The header of the section that contains a line.
    pub(crate) fn section_of(&self, at: LineId) -> Option<LineId> {
        let (head, section) = self.sections.range(..=at).next_back()?;
        (at <= section.last).then_some(*head)
    }

    pub(crate) fn mark_refused(&mut self, head: LineId) {
        self.sections
            .entry(head)
            .and_modify(|s| s.is_refused = true);
    }

    /// Whether one of the section's lines, own or inherited, is refused.
    pub(crate) fn is_refused(&self, head: LineId) -> bool {
        self.sections.get(&head).is_some_and(|s| s.is_refused)
    }

    pub(crate) fn is_left_out(&self, at: LineId) -> bool {
        self.section_of(at)
            .is_some_and(|head| self.sections[&head].is_left_out)
    }

    pub(crate) fn left_out(&self) -> impl Iterator<Item = &SectionName> {
        self.sections
            .values()
            .filter(|s| s.is_left_out)
            .map(|s| &s.name)
    }

    pub(crate) fn has_services(&self) -> bool {
        self.sections.values().any(|s| s.role == Role::Service)
    }

    /// The first selected section beyond [`SECTIONS_MAX`] of its role. No cluster can hold such an
    /// input, so import does not spend time on converting it.
    pub(crate) fn first_excess(&self) -> Option<LineId> {
        [Role::Service, Role::Instance, Role::Part]
            .into_iter()
            .find_map(|role| {
                let mut selected = self
                    .sections
                    .iter()
                    .filter(|(_, s)| s.role == role && !s.is_left_out);
                selected.nth(SECTIONS_MAX).map(|(at, _)| *at)
            })
    }

    fn is_skipped(&self, section: &Section) -> bool {
        self.selection
            .skip
            .iter()
            .any(|text| section.name.matches(text))
    }

    /// The sections for which `start` holds, and all that `next` leads to from them.
    fn reachable(
        &self,
        start: impl Fn(LineId, &Section) -> bool,
        next: fn(&Section) -> &BTreeSet<LineId>,
    ) -> BTreeSet<LineId> {
        let first = self.sections.iter().filter(|(at, s)| start(**at, s));
        let mut pending: Vec<LineId> = first.map(|(at, _)| *at).collect();
        let mut found = BTreeSet::new();
        while let Some(at) = pending.pop() {
            if found.insert(at) {
                pending.extend(next(&self.sections[&at]));
            }
        }
        found
    }

    /// Decides which of the sections so far are left out.
    pub(crate) fn select(&mut self) {
        let only = &self.selection.only;
        let is_named = |s: &Section| only.iter().any(|text| s.name.matches(text));
        let names_instance = self
            .sections
            .values()
            .any(|s| s.role == Role::Instance && is_named(s));
        let behind_skipped = self.reachable(|_, s| self.is_skipped(s), |s| &s.uses);
        let is_wanted = |at, s: &Section| match s.role {
            _ if self.is_skipped(s) => false,
            _ if is_named(s) => true,
            Role::Instance => !names_instance,
            Role::Service => only.is_empty(),
            Role::Part => only.is_empty() && !behind_skipped.contains(&at),
        };
        let kept = self.reachable(is_wanted, |s| &s.uses);
        for (at, section) in &mut self.sections {
            section.is_left_out = !kept.contains(at);
        }
    }

    /// Checks the selection, once all files are read.
    pub(crate) fn check(&self) -> Result<(), SelectionError> {
        let all = || self.sections.values();
        let mut names = self.selection.only.iter().chain(&self.selection.skip);
        if let Some(name) = names.find(|text| !all().any(|s| s.name.matches(text))) {
            return Err(SelectionError::Unknown {
                name: name.clone(),
                known: all().map(|s| s.name.to_string()).collect(),
            });
        }
        for section in all().filter(|s| self.is_skipped(s)) {
            let mut users = section.users.iter().map(|at| &self.sections[at]);
            if let Some(user) = users.find(|s| !s.is_left_out && !self.is_skipped(s)) {
                return Err(SelectionError::InUse {
                    section: section.name.clone(),
                    user: user.name.clone(),
                });
            }
        }
        if all().any(|s| s.is_left_out) && all().all(|s| s.is_left_out || s.role == Role::Part) {
            return Err(SelectionError::Empty);
        }
        Ok(())
    }

    /// The names to skip so that no refused section remains.
    pub(crate) fn obstacles(&self) -> Vec<String> {
        let affected = self.reachable(|_, s| s.is_refused && !s.is_left_out, |s| &s.users);
        let is_kept = |at: &&LineId| !self.sections[*at].is_left_out;
        let others = self
            .sections
            .iter()
            .filter(|(at, _)| !affected.contains(at));
        let other_names: BTreeSet<&str> = others.map(|(_, s)| s.name.name.as_str()).collect();
        let follows = |s: &Section| s.role == Role::Part && s.users.iter().any(|at| is_kept(&at));
        let sections = affected.iter().filter(is_kept).map(|at| &self.sections[at]);
        let unambiguous = |Section { name, .. }: &Section| {
            // A leading `-` would read as an option.
            match other_names.contains(name.name.as_str()) || name.name.starts_with('-') {
                true => name.to_string(),
                false => name.name.clone(),
            }
        };
        sections.filter(|s| !follows(s)).map(unambiguous).collect()
    }
}
