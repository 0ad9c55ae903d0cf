//! `profile`: generates a cluster.toml from a built-in template, without contacting an agent.

use ha_config_profiles::{NodeTemplate, Platform, Profile, ProfileError, Setting};
use serde_json::json;

use crate::args::ProfileCommand;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note};
use crate::table::Table;

pub(super) fn run(out: &Output, command: ProfileCommand) -> Result<Exit, Failure> {
    match command {
        ProfileCommand::List => list(out)?,
        ProfileCommand::Show { name } => show(out, find(&name)?)?,
        ProfileCommand::New {
            name,
            set,
            failover_only,
            hooks,
        } => {
            let profile = find(&name)?.failover_only(failover_only);
            write(out, profile.with_hooks(hooks), &set)?;
        }
    }
    Ok(Exit::Done)
}

fn find(name: &str) -> Result<Profile, Failure> {
    ha_config_profiles::find(name).map_err(|wrong| Failure::new(Exit::NotFound, wrong.to_string()))
}

fn list(out: &Output) -> Result<(), Failure> {
    let all = ha_config_profiles::all();
    if out.is_json() {
        let all: Vec<_> = all
            .iter()
            .map(|p| json!({ "name": p.name, "about": p.about() }))
            .collect();
        return out.json(&all);
    }
    let mut table = Table::new(&["PROFILE", "DESCRIPTION"]);
    for profile in all {
        table.row([profile.name, profile.about()].map(Into::into));
    }
    out.table(&table, "no profiles")
}

fn show(out: &Output, profile: Profile) -> Result<(), Failure> {
    let settings = profile.settings();
    let labels = profile
        .labels()
        .into_iter()
        .map(|label| (label, label_settings(label)));
    if out.is_json() {
        let list = |settings: &[Setting]| -> Vec<_> {
            let one = |s: &Setting| json!({ "name": s.name, "default": s.default, "example": s.example, "meaning": s.meaning });
            settings.iter().map(one).collect()
        };
        let labels: Vec<_> = labels
            .map(|(name, settings)| json!({ "name": name, "default": profile.default_labels().contains(&name), "settings": list(&settings) }))
            .collect();
        return out.json(
            &json!({ "name": profile.name, "about": profile.about(), "settings": list(&settings), "labels": labels }),
        );
    }
    let mut table = Table::new(&["SETTING", "DEFAULT", "EXAMPLE", "DESCRIPTION"]);
    for s in &settings {
        let default = s.default.unwrap_or("(required)");
        table.row([s.name, default, s.example, s.meaning].map(Into::into));
    }
    out.line(profile.about())?;
    out.table(&table, "no settings")?;
    out.line(&format!(
        "\n`ha-agent setup --profile {}` needs no `nodes`. Its --labels are {} (default: {}).",
        profile.name,
        profile.labels().join(", "),
        profile.default_labels().join(",")
    ))?;
    for (label, settings) in labels {
        for s in settings {
            let default = s.default.map_or_else(
                || format!("required, such as {}", s.example),
                |d| format!("default: {d}"),
            );
            out.line(&format!(
                "  {label}: --set {}: {} ({default})",
                s.name, s.meaning
            ))?;
        }
    }
    out.line("With --failover-only, one server serves all clients, and `nodes` does not apply.")?;
    let examples = settings.iter().filter(|s| s.default.is_none());
    let given: Vec<_> = examples
        .map(|s| format!("--set {}={}", s.name, s.example))
        .collect();
    out.unfolded().line(&format!(
        "\nha-cli profile new {} {} --output-file cluster.toml",
        profile.name,
        given.join(" ")
    ))
}

/// The settings of a label on a node with this machine's operating system.
fn label_settings(label: &str) -> Vec<Setting> {
    let system_dir = String::new();
    let platform = match ha_os::WINDOWS {
        true => Platform::Windows { system_dir },
        false => Platform::Linux,
    };
    NodeTemplate::new(&[label.to_owned()], &platform).settings()
}

fn write(out: &Output, profile: Profile, set: &[(String, String)]) -> Result<(), Failure> {
    let text = profile.write(set).map_err(|wrong: ProfileError| {
        Failure::new(Exit::Usage, wrong.to_string())
            .remedy(format!("see `ha-cli profile show {}`", profile.name))
    })?;
    if out.is_json() {
        return out.json(&json!({ "profile": profile.name, "text": text }));
    }
    out.document(&text)?;
    let hooks = profile.with_hooks(true).hooks().join(", ");
    if !profile.hooks().is_empty() {
        note(&format!(
            "note: the hooks ({hooks}) need settings in each node's agent.toml: see docs/applications/dispatcher-suite.md#adding-the-hooks-later"
        ));
    } else if !hooks.is_empty() {
        note(&format!(
            "note: the file lacks the profile's hooks ({hooks}), which update the lists of servers in the application's files: add --hooks to include them"
        ));
    }
    note(
        "next: review the file, then run `ha-agent init --cluster FILE` on the first \
         node, or `ha-cli apply FILE` on an existing cluster",
    );
    Ok(())
}
