//! The edits of `cluster.toml` that the web UI's forms and `ha-cli` share. No I/O.
//!
//! ```text
//!   Job + text --form--> fields with their current values
//!   Job + text + Values --edit--> new text and secret, or errors by field
//! ```
//!
//! An edit writes only the fields whose values changed. If there is one, it also gives all keys
//! their current names. Both functions parse the file, which is slow for a large one.

#![forbid(unsafe_code)]

mod backup;
mod channel;
mod check;
mod comments;
mod directory;
mod draft;
mod form;
mod lines;
mod owner_probe;
mod periodic_test;
mod ports;
mod server;
mod service;
mod service_name;
mod setting;
mod summary;
mod template;
mod tree;

pub use backup::interval_label;
pub use channel::{
    ChannelKind, NewSecret, PROXY_PASSWORD, REPEATED_PASSPHRASE, SECRET_FIELDS, SEVERITIES,
};
pub use directory::GroupSids;
pub use draft::Members;
pub use form::{EditError, EditForm, Field, Input, Place, Values};
pub use lines::{changed_lines, diff_lines, with_endings_of};
pub use setting::{SPLIT_BRAIN_RISK, Setting, TimingStep, policy_label, timing_label};
pub use template::BLANK_PROFILE;

use draft::Draft;
use form::Filled;
use ha_config::{parse_cluster, with_current_keys};
use ha_core::model::directory::Directory;
use tree::FreeComments;

/// The file's name in messages.
pub const FILE: &str = "cluster.toml";

/// An edit and its object. A service has the name of its frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    AddService {
        profile: String,
    },
    ChangeService(String),
    RemoveService(String),
    AddPorts(String),
    RemovePorts(String),
    AddServer {
        backend: String,
    },
    ChangeServer {
        backend: String,
        name: String,
    },
    RemoveServer {
        backend: String,
        name: String,
    },
    ChangeCheck {
        backend: String,
        server: Option<String>,
    },
    AddChannel(ChannelKind),
    ChangeChannel(String),
    RemoveChannel(String),
    ChangeSetting(Setting),
}

/// The result of an edit, which the parser accepts.
pub struct Edited {
    pub text: String,
    /// The difference to show, as from [`changed_lines`].
    pub lines: Vec<(char, String)>,
    /// The change in the words of the form. As in the agent's list of changes, `+ `, `- ` and `~ `
    /// begin the lines that add, remove and change something.
    pub summary: Vec<String>,
    pub secrets: Vec<NewSecret>,
    /// The directory of the new text, for a test sign-in.
    pub directory: Option<Box<Directory>>,
    notes: Vec<String>,
}

impl Edited {
    /// The edit's notes and those of the agent, which cannot know that the new secret will be set.
    pub fn notes_with(&self, of_agent: &[String]) -> Vec<String> {
        let applies = |note: &&String| self.secrets.iter().all(|s| !s.is_named_in(note));
        self.notes
            .iter()
            .chain(of_agent.iter().filter(applies))
            .cloned()
            .collect()
    }
}

impl Job {
    /// Returns the fields of this job for the configuration `text`.
    ///
    /// # Errors
    /// The object does not exist, or the text is invalid.
    pub fn form(&self, text: &str, members: &Members) -> Result<EditForm, EditError> {
        self.form_of(&mut open(text, members)?)
    }

    /// Edits `text`. `random` makes the name of a new secret unique.
    ///
    /// # Errors
    /// The input or the resulting configuration is invalid.
    pub fn edit(
        &self,
        text: &str,
        members: &Members,
        values: &Values,
        random: u32,
    ) -> Result<Edited, Vec<EditError>> {
        let mut draft = open(text, members).map_err(|error| vec![error])?;
        let form = self.form_of(&mut draft).map_err(|error| vec![error])?;
        let before = draft.document.to_string();
        let comments = FreeComments::of(&mut draft.document, text);
        let input = form.fill(values)?;
        let secrets = self
            .write(&mut draft, &input, random)
            .map_err(|error| vec![error])?;
        comments.restore(&mut draft.document);
        let new = match draft.document.to_string() {
            same if same == before => text.to_owned(),
            new => lines::with_endings_of(text, &comments::keep(&before, new)),
        };
        let parsed = parse_cluster(FILE, &new).map_err(|problems| {
            let all = problems.0.iter();
            Vec::from_iter(all.map(|p| form.locate(&p.key, &p.found, &p.remedy)))
        })?;
        let moved = match self {
            _ if !input.is_changed("port") => None,
            Job::AddServer { backend } => Some((backend, input.get("name"))),
            Job::ChangeServer { backend, name } => Some((backend, name.as_str())),
            _ => None,
        };
        let note = moved.and_then(|(backend, name)| {
            server::check_port_note(&draft.config, &parsed.config, backend, name)
        });
        draft.notes.extend(note);
        let summary = summary::of(self, &form, &input, (&draft.config, &parsed.config));
        let lines = changed_lines(text, &new);
        Ok(Edited {
            text: new,
            lines,
            summary,
            secrets,
            directory: parsed.config.directory,
            notes: [form.notes, draft.notes].concat(),
        })
    }

    pub fn concerns_channel(&self) -> bool {
        matches!(
            self,
            Job::AddChannel(_) | Job::ChangeChannel(_) | Job::RemoveChannel(_)
        )
    }

    fn form_of(&self, draft: &mut Draft) -> Result<EditForm, EditError> {
        let removal = |what: String| EditForm::new(format!("Remove {what}"), Vec::new());
        Ok(match self {
            Job::AddService { profile } => template::form(draft, profile)?,
            Job::ChangeService(name) => service::form(draft, name)?,
            Job::RemoveService(name) => removal(format!(
                "service {}",
                draft.config.display_names.service_name(name)
            )),
            Job::AddPorts(name) | Job::RemovePorts(name) => EditForm::new(
                format!("Change the ports of {name}"),
                vec![service::ports_field()],
            ),
            Job::AddServer { backend } => server::new_form(draft, backend)?,
            Job::ChangeServer { backend, name } => server::form(draft, backend, name)?,
            Job::RemoveServer { backend, name } => removal(format!("server {backend}/{name}")),
            Job::ChangeCheck { backend, server } => check::form(draft, backend, server.as_deref())?,
            Job::ChangeSetting(setting) => setting.form(draft)?,
            Job::AddChannel(kind) => periodic_test::offer_for_new(channel::new_form(*kind), *kind),
            Job::ChangeChannel(name) => {
                periodic_test::offer(channel::form(draft, name)?, draft, name)?
            }
            Job::RemoveChannel(name) => removal(format!("channel {name}")),
        })
    }

    fn write(
        &self,
        draft: &mut Draft,
        input: &Filled,
        random: u32,
    ) -> Result<Vec<NewSecret>, EditError> {
        match self {
            Job::AddService { profile } => template::add(draft, profile, input)?,
            Job::ChangeService(name) => service::change(draft, name, input)?,
            Job::RemoveService(name) => service::remove(draft, name)?,
            Job::AddPorts(name) => service::add_ports(draft, name, input)?,
            Job::RemovePorts(name) => service::remove_ports(draft, name, input)?,
            Job::AddServer { backend } => server::add(draft, backend, input)?,
            Job::ChangeServer { backend, name } => server::change(draft, backend, name, input)?,
            Job::RemoveServer { backend, name } => server::remove(draft, backend, name)?,
            Job::ChangeCheck { backend, server } => {
                check::change(draft, backend, server.as_deref(), input)?
            }
            Job::ChangeSetting(setting) => return setting.change(draft, input, random),
            Job::AddChannel(kind) => {
                let secret = channel::add(draft, *kind, input, random)?;
                periodic_test::write(draft, input.get("name"), input)?;
                return Ok(secret);
            }
            Job::ChangeChannel(name) => {
                periodic_test::write(draft, name, input)?;
                return channel::change(draft, name, input, random);
            }
            Job::RemoveChannel(name) => channel::remove(draft, name)?,
        }
        Ok(Vec::new())
    }
}

/// Validates the input for [`Setting::Directory`] before any password is sent. Returns the settings
/// to test, without mappings, and the group names that the test must look up.
///
/// # Errors
/// The input or the resulting configuration is invalid.
pub fn plan_directory_test(
    text: &str,
    members: &Members,
    values: &Values,
) -> Result<(Directory, Vec<String>), Vec<EditError>> {
    let draft = open(text, members).map_err(|error| vec![error])?;
    let form = directory::form(&draft);
    let placeholders = directory::placeholders(&draft, &form.fill(values)?);
    let names = placeholders.keys().cloned().collect();
    let edited =
        Job::ChangeSetting(Setting::Directory(placeholders)).edit(text, members, values, 0)?;
    let mut settings = edited
        .directory
        .ok_or_else(|| vec![Place::Field("domain").error("a value is required")])?;
    settings.groups.clear();
    Ok((*settings, names))
}

fn open<'a>(text: &str, members: &'a Members) -> Result<Draft<'a>, EditError> {
    let invalid = |why: String| {
        Place::Form.error(format!(
            "the active configuration cannot be read ({why}): correct it with `ha-cli config edit`"
        ))
    };
    Ok(Draft {
        config: parse_cluster(FILE, text)
            .map_err(|why| invalid(why.to_string()))?
            .config,
        document: with_current_keys(text)
            .parse()
            .map_err(|why: toml_edit::TomlError| invalid(why.message().to_owned()))?,
        members,
        notes: Vec::new(),
    })
}
