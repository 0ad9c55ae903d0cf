//! Translates between identifiers and the names that users read, such as `Phoenix on node-2`.
//!
//! A name is shown only if it leads back to its object. Otherwise the identifier stays.

use ha_proto::control::{EventRecord, Spread, StatusReply};
use std::collections::{BTreeMap, BTreeSet};

/// Joins a backend and a machine. No identifier contains it.
const ON: &str = " on ";

/// The names of one configuration. The default leaves every identifier as it is.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// By `BACKEND/SERVER`.
    pub servers: Catalogue,
    pub services: Catalogue,
    /// Includes the groups, which commands accept in place of a backend.
    pub backends: Catalogue,
    pub virtual_ips: Catalogue,
}

/// The names of one kind of object.
#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    /// The names that each identifier may be shown by, the best first.
    names: BTreeMap<String, Vec<String>>,
    /// The identifiers that each name could mean.
    meanings: BTreeMap<String, BTreeSet<String>>,
    /// See [`Names::for_removal`].
    is_for_removal: bool,
}

/// The identifiers of all objects that have the requested name.
#[derive(Debug, PartialEq, Eq)]
pub struct Ambiguous(pub Vec<String>);

pub fn server_title(backend: &str, machine: &str) -> String {
    format!("{backend}{ON}{machine}")
}

pub fn is_server_title(text: &str) -> bool {
    text.to_lowercase().contains(ON)
}

/// The event in display names, or its text if the agent sent no other wording.
pub fn event_text(event: &EventRecord) -> &str {
    let mut wordings = [&event.headline, &event.display_text].into_iter();
    wordings
        .find(|text| !text.is_empty())
        .unwrap_or(&event.text)
}

impl Names {
    pub fn of(status: &StatusReply) -> Names {
        let mut names = Names::default();
        for frontend in &status.frontends {
            names
                .services
                .add(&frontend.name, status.service_name(&frontend.name));
            names
                .backends
                .add(&frontend.backend, status.backend_name(&frontend.backend));
        }
        for group in &status.groups {
            names.backends.add(&group.name, &group.name);
        }
        for vip in &status.virtual_ips {
            names
                .virtual_ips
                .add(&vip.name, status.virtual_ip_name(&vip.name));
        }
        for server in &status.servers {
            let backend_name = status.backend_name(&server.backend);
            names.add_server(&server.backend, backend_name, &server.server, &server.node);
        }
        names
    }

    /// Requires the exact letter case of any text that could be an identifier. Otherwise a repeated
    /// removal of `phoenix` would go on to remove another object that is named `Phoenix`.
    pub fn for_removal(mut self) -> Names {
        for catalogue in [
            &mut self.servers,
            &mut self.services,
            &mut self.backends,
            &mut self.virtual_ips,
        ] {
            catalogue.is_for_removal = true;
        }
        self
    }

    /// `node` is empty for a server that is not on a node.
    pub fn add_server(&mut self, backend: &str, backend_name: &str, server: &str, node: &str) {
        self.backends.add(backend, backend_name);
        let path = format!("{backend}/{server}");
        for machine in [node, server].into_iter().filter(|name| !name.is_empty()) {
            let title = server_title(backend_name, machine);
            if backend_name == backend {
                // Without a display name, only the problems call the server by this title.
                self.servers.accept(&path, &title);
            } else {
                self.servers.add(&path, &title);
            }
        }
    }

    pub fn server<'a>(&'a self, path: &'a str) -> &'a str {
        self.servers.name(path)
    }

    pub fn service<'a>(&'a self, frontend: &'a str) -> &'a str {
        self.services.name(frontend)
    }

    pub fn backend<'a>(&'a self, backend: &'a str) -> &'a str {
        self.backends.name(backend)
    }

    /// A copy whose sentences have the names of its backends.
    pub fn in_spread(&self, spread: &Spread) -> Spread {
        let backends = spread.backends.iter().map(|id| self.backend(id).to_owned());
        Spread {
            backends: backends.collect(),
            ..spread.clone()
        }
    }

    /// Puts the names into a message for display. Stored texts have only identifiers. A command
    /// between backticks stays as it is, so that it can be pasted.
    pub fn in_text(&self, message: &str) -> String {
        let mut shown = String::with_capacity(message.len());
        let mut is_command = false;
        let is_separator = |c: char| !c.is_alphanumeric() && !"-_./".contains(c);
        for piece in message.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator).trim_end_matches('.');
            if is_command {
                shown.push_str(word);
            } else {
                self.push_word(&mut shown, word);
            }
            shown.push_str(&piece[word.len()..]);
            is_command ^= piece.ends_with('`');
        }
        shown
    }

    /// An identifier such as `best` can be an ordinary word, so it counts only after its noun. The
    /// name replaces that noun too.
    fn push_word(&self, shown: &mut String, word: &str) {
        let previous = shown
            .strip_suffix(' ')
            .and_then(|text| text.rsplit(' ').next());
        let (name, noun) = match previous {
            Some("backend") => (self.backend(word), "backend "),
            Some("frontend") => (self.service(word), "frontend "),
            Some("server") => (self.server(word), "server "),
            _ => (self.server(word), ""),
        };
        if name != word {
            shown.truncate(shown.len() - noun.len());
        }
        shown.push_str(name);
    }
}

impl Catalogue {
    pub fn add(&mut self, identifier: &str, name: &str) {
        let names = self.names.entry(identifier.to_owned()).or_default();
        if !names.iter().any(|known| known == name) {
            names.push(name.to_owned());
        }
        self.accept(identifier, name);
    }

    /// Makes `name` known without showing it.
    fn accept(&mut self, identifier: &str, name: &str) {
        self.names.entry(identifier.to_owned()).or_default();
        let meanings = self.meanings.entry(name.to_owned()).or_default();
        meanings.insert(identifier.to_owned());
    }

    pub fn name<'a>(&'a self, identifier: &'a str) -> &'a str {
        let mut names = self.names.get(identifier).into_iter().flatten();
        let name = names.find(|name| self.identifier(name) == Ok(identifier));
        name.map_or(identifier, String::as_str)
    }

    /// The identifier that a user means by `text`. An identifier wins over a name, and a name over
    /// one in another letter case. An unknown text is returned unchanged.
    pub fn identifier<'a>(&'a self, text: &'a str) -> Result<&'a str, Ambiguous> {
        if self.names.contains_key(text) {
            return Ok(text);
        }
        let meanings = match self.meanings.get(text) {
            Some(exact) => exact.iter().collect(),
            None if self.is_for_removal && is_identifier(text) => BTreeSet::new(),
            None => self.meanings_in_any_case(text),
        };
        match meanings.first() {
            Some(only) if meanings.len() == 1 => Ok(only),
            Some(_) => Err(Ambiguous(meanings.into_iter().cloned().collect())),
            None => Ok(text),
        }
    }

    /// Identifiers count too, because `PRINT` may mean `print` as well as the object named `Print`.
    fn meanings_in_any_case(&self, text: &str) -> BTreeSet<&String> {
        // Unlike lower case, upper case makes `Straße` equal to `STRASSE`.
        let text = text.to_uppercase();
        let matches = |known: &String| known.to_uppercase() == text;
        let named = self.meanings.iter().filter(|(name, _)| matches(name));
        let identifiers = self.names.keys().filter(|known| matches(known));
        named
            .flat_map(|(_, meanings)| meanings)
            .chain(identifiers)
            .collect()
    }
}

fn is_identifier(text: &str) -> bool {
    text.split('/').all(ha_config::is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site() -> Names {
        let mut names = Names::default();
        for (server, node) in [("p-1", "n1"), ("p-10", "n2"), ("spare", "n2"), ("far", "")] {
            names.add_server("best", "Phoenix", server, node);
        }
        names.add_server("lpd", "lpd", "p-1", "n1");
        names
    }

    #[test]
    fn each_shown_name_leads_back_to_its_server() {
        let names = site();
        for (path, shown) in [
            ("best/p-1", "Phoenix on n1"),
            ("best/spare", "Phoenix on spare"),
            ("best/far", "Phoenix on far"),
            ("lpd/p-1", "lpd/p-1"),
            ("best/removed", "best/removed"),
        ] {
            assert_eq!(names.server(path), shown);
            assert_eq!(names.servers.identifier(shown), Ok(path));
        }
        assert_eq!(names.servers.identifier("lpd on n1"), Ok("lpd/p-1"));
        let both = Ambiguous(vec!["best/p-10".into(), "best/spare".into()]);
        assert_eq!(names.servers.identifier("Phoenix on n2"), Err(both));
    }

    #[test]
    fn an_identifier_wins_and_a_misleading_name_is_not_shown() {
        let mut services = Catalogue::default();
        for (identifier, name) in [("a", "b"), ("b", "Print"), ("c", "Print")] {
            services.add(identifier, name);
        }
        assert_eq!(services.identifier("b"), Ok("b"));
        assert!(services.identifier("Print").is_err());
        assert_eq!(["a", "b"].map(|id| services.name(id)), ["a", "b"]);
    }

    #[test]
    fn letter_case_matters_only_between_similar_names() {
        let mut services = Catalogue::default();
        for (identifier, name) in [
            ("a", "Scan"),
            ("b", "SCAN"),
            ("c", "Print"),
            ("print", "Büro Straße"),
        ] {
            services.add(identifier, name);
        }
        for (text, meaning) in [
            ("BÜRO STRASSE", Some("print")),
            ("Scan", Some("a")),
            ("scan", None),
            ("print", Some("print")),
            ("PRINT", None),
        ] {
            assert_eq!(services.identifier(text).ok(), meaning, "{text}");
        }
        assert!(is_server_title("PHOENIX ON N1"));
    }

    #[test]
    fn a_removed_identifier_does_not_lead_to_a_similar_name() {
        assert_eq!(site().backends.identifier("phoenix"), Ok("best"));
        let names = site().for_removal();
        assert_eq!(names.backends.identifier("phoenix"), Ok("phoenix"));
        assert_eq!(names.backends.identifier("Phoenix"), Ok("best"));
        assert_eq!(names.servers.identifier("best/P-1"), Ok("best/P-1"));
        assert_eq!(names.servers.identifier("phoenix on N1"), Ok("best/p-1"));
    }

    #[test]
    fn a_message_gets_names_outside_its_commands() {
        for (message, shown) in [
            ("server best/p-1 is DOWN", "Phoenix on n1 is DOWN"),
            (
                "(best/p-1), best/p-100, best/far.",
                "(Phoenix on n1), best/p-100, Phoenix on far.",
            ),
            ("backend best is “best”", "Phoenix is “best”"),
            (
                "`drain best/p-1` best/p-1",
                "`drain best/p-1` Phoenix on n1",
            ),
            ("server lpd/p-1: /best/p-1", "server lpd/p-1: /best/p-1"),
        ] {
            assert_eq!(site().in_text(message), shown);
        }
    }
}
