//! What a node's `agent.toml` needs for each label of a profile: facts, files and actions.

use crate::template::{Servers, Template};
use crate::{ProfileError, Setting, setting};
use toml_edit::{DocumentMut, Item, Table};

const ACTION: &str = "[[action]]";

/// The labels that need entries in `agent.toml`. The others only select backend servers.
const TEMPLATES: [(&str, &str); 3] = [
    ("management", include_str!("../labels/management.toml")),
    ("spoc", include_str!("../labels/spoc.toml")),
    ("repository", include_str!("../labels/repository.toml")),
];

/// The services that a node with one of these labels gets an action for, if its machine has them.
const SERVICES: [(&[&str], &str); 3] = [
    (
        &["dispatcher", "paragon"],
        include_str!("../services/terminal-server.toml"),
    ),
    (
        &["paragon"],
        include_str!("../services/spooler-controller.toml"),
    ),
    (&["print"], include_str!("../services/print-spooler.toml")),
];

/// The operating system of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Platform {
    Linux,
    Windows {
        /// The path of System32.
        system_dir: String,
    },
}

/// The part of `agent.toml` that belongs to a set of labels.
pub struct NodeTemplate {
    parts: Vec<Template>,
    /// The labels' optional services, each with one setting and one action.
    services: Vec<Template>,
    platform: Platform,
}

impl NodeTemplate {
    pub fn new(labels: &[String], platform: &Platform) -> NodeTemplate {
        let condition = match platform {
            Platform::Linux => "linux",
            Platform::Windows { .. } => "windows",
        };
        let used = TEMPLATES
            .iter()
            .filter(|(name, _)| labels.iter().any(|label| label == name));
        let services = SERVICES
            .iter()
            .filter(|(of, _)| labels.iter().any(|l| of.contains(&l.as_str())));
        let services = services.map(|(_, text)| Template::new(text, &[condition]));
        NodeTemplate {
            services: services
                .filter(|service| !service.settings().is_empty())
                .collect(),
            parts: used.map(|(_, t)| Template::new(t, &[condition])).collect(),
            platform: platform.clone(),
        }
    }

    /// Adds the optional services that are wanted, given their setting and the name of their action.
    #[must_use]
    pub fn with_services(mut self, is_wanted: impl Fn(&Setting, &str) -> bool) -> NodeTemplate {
        for service in std::mem::take(&mut self.services) {
            let (settings, actions) = (service.settings(), service.names_of(ACTION));
            let mut both = settings.iter().zip(actions);
            if both.any(|(setting, action)| is_wanted(setting, action)) {
                self.parts.push(service);
            }
        }
        self
    }

    /// Brings the service actions of an existing `agent.toml` up to this template: it permits their
    /// repair unless the file says otherwise, and adds those whose service `given` names.
    ///
    /// # Errors
    /// The file is no TOML, or a setting is invalid.
    pub fn update(
        &self,
        agent_toml: &str,
        given: &[(String, String)],
    ) -> Result<String, ProfileError> {
        let example = |setting: Setting| (setting.name.to_owned(), setting.example.to_owned());
        let is_given = |name: &str| given.iter().any(|(other, _)| other == name);
        let others = self
            .settings()
            .into_iter()
            .filter(|s| !is_given(s.name))
            .map(example);
        let planned = parse(&self.write(&Vec::from_iter(others.chain(given.to_vec())))?)?;
        let mut file = parse(agent_toml)?;
        let mut added = String::new();
        let actions = planned.get("action").and_then(Item::as_array_of_tables);
        for action in actions
            .into_iter()
            .flatten()
            .filter(|a| a.contains_key("repair"))
        {
            let is_same = |other: &&mut Table| {
                let has_same = |key| text(other, key) == text(action, key);
                other.contains_key("service") && (has_same("name") || has_same("service"))
            };
            let own = file
                .get_mut("action")
                .and_then(Item::as_array_of_tables_mut);
            if let Some(own) = own.and_then(|own| own.iter_mut().find(is_same)) {
                own.entry("repair").or_insert(toml_edit::value(true));
            } else if given
                .iter()
                .any(|(_, name)| text(action, "service") == Some(name))
            {
                added += &format!("\n{ACTION}\n{action}");
            }
        }
        Ok(format!("{file}{added}"))
    }

    pub fn settings(&self) -> Vec<Setting> {
        self.parts.iter().flat_map(Template::settings).collect()
    }

    /// Generates the TOML tables, each after an empty line.
    ///
    /// # Errors
    /// Lists every setting that is missing, unknown, repeated or invalid.
    pub fn write(&self, given: &[(String, String)]) -> Result<String, ProfileError> {
        let values = setting::values(&self.settings(), given, "this node")?;
        let render = |part: &Template| part.render(&values, &Servers::Nodes(Vec::new()));
        let text: String = self
            .parts
            .iter()
            .map(|p| format!("\n{}", render(p)))
            .collect();
        Ok(match &self.platform {
            Platform::Linux => text,
            Platform::Windows { system_dir } => text.replace("{system_dir}", system_dir),
        })
    }
}

fn parse(text: &str) -> Result<DocumentMut, ProfileError> {
    let parsed = text.parse::<DocumentMut>();
    parsed.map_err(|error| ProfileError(vec![error.to_string()]))
}

fn text<'a>(table: &'a Table, key: &str) -> Option<&'a str> {
    table.get(key)?.as_str()
}
