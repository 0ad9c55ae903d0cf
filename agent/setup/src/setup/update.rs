//! `--update`: gives an installed node the service actions and repairs that its labels now have.

use super::error::{PlanError, SetupError, SystemError, about};
use super::grants::{POLKIT_RULE, polkit_rule};
use super::node::{Layout, origin, repaired_services};
use super::options::Options;
use super::terminal::{Terminal, note};
use super::{Report, platform, survey, undo};
use ha_config::AgentConfig;
use ha_config_profiles::{NodeTemplate, Platform, SettingKind};
use ha_os::fs::FileMode;
use ha_os::service::{self, Status};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

pub(super) fn run(
    options: &Options,
    layout: &Layout,
    agent_toml: Option<String>,
    terminal: Terminal,
) -> Result<Report, SetupError> {
    let path = &layout.config;
    let old_text = agent_toml.ok_or_else(|| SetupError::NothingToUpdate(path.clone()))?;
    let old = AgentConfig::parse("agent.toml", &old_text)?;
    let text = updated(options, layout, &old, &old_text)?;
    let new = AgentConfig::parse("the updated agent.toml", &text)?;
    let mut added = repaired_services(&new);
    added.retain(|service| !repaired_services(&old).contains(service));
    let report = |result: &str, text: String| Report {
        text,
        json: json!({ "result": result, "changed": result == "done", "name": new.name, "repairs": added }),
        has_failed: false,
    };
    let (name, list) = (&new.name, added.join(", "));
    if added.is_empty() {
        return Ok(report(
            "unchanged",
            format!("{name} is up to date; nothing was changed"),
        ));
    }
    let mut steps = vec![format!(
        "let the agent repair {list} by itself ({})",
        path.display()
    )];
    let mut rule = None;
    if layout.platform == Platform::Linux && units(&new) != units(&old) {
        rule = new_rule(&old_text, &old, &new)?;
        steps.push(match rule {
            Some(_) => format!("let the service start and stop them ({POLKIT_RULE})"),
            None => "keep your own polkit rules, which must let the agent start and stop them"
                .to_owned(),
        });
    }
    let is_running = service::query().is_ok_and(|status| status == Status::Running);
    if is_running {
        steps.push("restart the agent, which first hands over the virtual IP".to_owned());
    }
    let numbered = steps
        .iter()
        .zip(1..)
        .map(|(step, number)| format!("{number:>2}. {step}\n"));
    let summary: String = numbered.collect();
    if options.dry_run {
        return Ok(report(
            "planned",
            format!("{summary}dry run: nothing was changed"),
        ));
    }
    note(&summary);
    if !options.yes {
        terminal.confirm()?;
    }
    if let Some(rule) = rule {
        undo::write(Path::new(POLKIT_RULE), rule.as_bytes(), FileMode::Readable)?;
    }
    // A write in place keeps the file's owner and permissions.
    std::fs::write(path, text).map_err(about(path))?;
    if is_running {
        let restarted = service::stop().and_then(|()| service::start());
        if let Err(error) = restarted {
            // The next run must find its work undone.
            std::fs::write(path, old_text).map_err(about(path))?;
            if service::start().is_err() {
                note("warning: the agent is not running: start the service ha-agent");
            }
            return Err(SystemError::from(error).into());
        }
    }
    Ok(report("done", format!("{name} now repairs {list}")))
}

fn updated(
    options: &Options,
    layout: &Layout,
    old: &AgentConfig,
    text: &str,
) -> Result<String, SetupError> {
    let labels = Vec::from_iter(old.node_labels.labels.iter().cloned());
    let template = NodeTemplate::new(&labels, &layout.platform).with_services(|_, _| true);
    let mut given = options.set.clone();
    for setting in template
        .settings()
        .iter()
        .filter(|s| s.kind == SettingKind::Service)
    {
        let at = given.iter().position(|(key, _)| key == setting.name);
        let named = at.map(|at| given.remove(at).1);
        let found = match &named {
            Some(name) => platform::service_name(name),
            None => survey::default_service(setting, layout),
        };
        match (found, named) {
            (Some(found), named) => {
                // The first setup writes a unit's name as it was given, and Windows' name resolved.
                let written = named.or(setting.default.map(str::to_owned));
                let written = written.filter(|_| layout.platform == Platform::Linux);
                given.push((setting.name.to_owned(), written.unwrap_or(found)));
            }
            (None, Some(name)) => {
                let missing = vec![format!("the service {name:?}")];
                return Err(PlanError::MissingApplication { missing }.into());
            }
            (None, None) if setting.default.is_some() => note(&format!(
                "note: setup has not found {}: if agent.toml lacks it, add `--set {}=NAME`",
                setting.meaning, setting.name
            )),
            (None, None) => {}
        }
    }
    Ok(template.update(text, &given)?)
}

fn units(config: &AgentConfig) -> BTreeSet<String> {
    let services = config.actions.iter().filter_map(|a| a.service.as_deref());
    services.filter_map(platform::service_name).collect()
}

/// `None` if an administrator has arranged the permissions.
fn new_rule(
    old_text: &str,
    old: &AgentConfig,
    new: &AgentConfig,
) -> Result<Option<String>, SetupError> {
    if !survey::has_polkit() {
        let list = Vec::from_iter(units(new)).join(", ");
        return Err(PlanError::NoPolkit { list }.into());
    }
    let rule_for = |config| polkit_rule(&units(config).iter().map(String::as_str).collect());
    let existing = survey::read_if_exists(Path::new(POLKIT_RULE))?;
    let is_generated =
        origin(old_text).is_some() && existing.is_none_or(|rule| rule == rule_for(old));
    Ok(is_generated.then(|| rule_for(new)))
}
