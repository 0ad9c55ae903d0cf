//! What follows from an accepted import: the application's profile, and the setup command.

use std::collections::BTreeSet;
use std::path::Path;

use ha_config::parse_cluster;
use ha_config_profiles::{Profile, SettingKind};
use ha_core::model::{ClusterConfig, OnQuorumLoss};
use ha_import::{Adoption, ProfileMatch};

use super::rerun;
use crate::exit::{Exit, Failure};

const REMEDY: &str = "import without --profile, and compare the result with `ha-cli profile new`";

pub(super) struct Site {
    /// The text of `cluster.toml`.
    pub cluster: String,
    pub profile: Option<Profile>,
    /// Whether `cluster` has the profile's settings.
    pub has_adopted: bool,
    /// What those settings change. Empty if the file cannot take them.
    pub changes: Vec<String>,
    pub on_quorum_loss: OnQuorumLoss,
    pub setup: String,
}

/// A profile whose frontends the site has.
struct Candidate {
    profile: Profile,
    /// The configuration that setup would generate, with example values.
    text: String,
    config: ClusterConfig,
    found: ProfileMatch,
}

impl Site {
    /// `wanted` is the value of `--profile`, and `file` is where the result is saved.
    pub(super) fn new(
        imported: &str,
        wanted: Option<&str>,
        file: Option<&Path>,
    ) -> Result<Site, Failure> {
        let parsed = parse_cluster("the imported file", imported);
        let config = parsed
            .map_err(|why| Failure::new(Exit::Invalid, why.to_string()))?
            .config;
        let mut site = Site {
            cluster: imported.to_owned(),
            profile: None,
            has_adopted: false,
            changes: Vec::new(),
            on_quorum_loss: config.on_quorum_loss,
            setup: String::new(),
        };
        let mut labels = String::new();
        if let Some(name) = wanted {
            let candidate = Candidate::named(name, &config)?;
            let adoption = candidate.adopt(imported)?;
            site.cluster = candidate.profile.with_origin(&adoption.cluster);
            site.profile = Some(candidate.profile);
            site.has_adopted = true;
            site.changes = adoption.changes;
            labels = candidate.first_labels();
        } else if let Some(candidate) = Candidate::best(&config) {
            site.profile = Some(candidate.profile);
            site.changes = candidate
                .adopt(imported)
                .map_or_else(|_| Vec::new(), |a| a.changes);
        }
        site.setup = setup_command(site.profile, &labels, file);
        Ok(site)
    }
}

impl Candidate {
    fn of(profile: Profile, site: &ClusterConfig) -> Option<Candidate> {
        let settings = profile.settings_by_label();
        // Such a profile has no ports of its own.
        if settings.iter().any(|s| s.kind == SettingKind::Ports) {
            return None;
        }
        let examples = settings
            .iter()
            .map(|s| (s.name.to_owned(), s.example.to_owned()));
        let text = profile.write_by_label(&Vec::from_iter(examples)).ok()?;
        let config = parse_cluster(profile.name, &text).ok()?.config;
        let found = ProfileMatch::find(site, &config)?;
        Some(Candidate {
            profile,
            text,
            config,
            found,
        })
    }

    fn best(site: &ClusterConfig) -> Option<Candidate> {
        let profiles = ha_config_profiles::all().iter();
        profiles
            .filter_map(|profile| Candidate::of(*profile, site))
            .filter(|candidate| candidate.found.distinctive_ports > 0)
            .max_by_key(|candidate| candidate.found.distinctive_ports)
    }

    fn named(name: &str, site: &ClusterConfig) -> Result<Candidate, Failure> {
        let profile = ha_config_profiles::find(name);
        let profile = profile.map_err(|why| Failure::new(Exit::Usage, why.to_string()))?;
        Candidate::of(profile, site).ok_or_else(|| {
            let message = format!(
                "the profile {name} does not fit: each of its services needs frontends with only its ports and with a backend of their own, on one virtual IP"
            );
            Failure::new(Exit::Usage, message).remedy(REMEDY)
        })
    }

    fn adopt(&self, imported: &str) -> Result<Adoption, Failure> {
        let name = self.profile.name;
        // The example of a key or a port must not reach the file.
        let mut settings = self.profile.settings_by_label().into_iter();
        if let Some(missing) =
            settings.find(|s| s.default.is_none() && s.kind != SettingKind::Address)
        {
            let message = format!(
                "the profile {name} needs {}, which import does not know",
                missing.name
            );
            return Err(Failure::new(Exit::Usage, message).remedy(REMEDY));
        }
        self.found.adopt(imported, &self.text).map_err(|why| {
            let message =
                format!("the settings of the profile {name} do not suit the file:\n{why}");
            Failure::new(Exit::Invalid, message).remedy(REMEDY)
        })
    }

    /// The labels of the first node, or nothing for the default ones. A hook fails while it has no
    /// node to list, so the cluster begins on such a node.
    fn first_labels(&self) -> String {
        let mut labels = self.profile.default_labels();
        let listed = BTreeSet::from_iter(self.config.hooks.iter().map(|hook| hook.of.as_str()));
        let added = Vec::from_iter(listed.into_iter().filter(|label| !labels.contains(label)));
        if added.is_empty() {
            return String::new();
        }
        labels.extend(added);
        labels.join(",")
    }
}

fn setup_command(profile: Option<Profile>, labels: &str, file: Option<&Path>) -> String {
    let file = file.unwrap_or(Path::new("cluster.toml")).to_string_lossy();
    let mut words = vec!["ha-agent", "setup"];
    if let Some(profile) = profile {
        words.extend(["--profile", profile.name]);
    }
    words.extend(["--cluster", &file]);
    if !labels.is_empty() {
        words.extend(["--labels", labels]);
    }
    rerun::command(&words)
}
