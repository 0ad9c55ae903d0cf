//! `config edit`: opens the active configuration in a text editor and applies the result.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ha_config_edit::changed_lines;
use ha_os::{WINDOWS, process};
use ha_proto::control::ConfigVersion;

use super::config::{print_lines, read, report, report_result, stored};
use super::{Context, confirm};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::note;

/// An editor that exits this soon may have handed the file to a window that is already open.
const HANDED_OVER: Duration = Duration::from_secs(2);

pub(super) async fn run(ctx: &mut Context, yes: bool) -> Result<Exit, Failure> {
    if !confirm::given(yes) && !confirm::is_interactive(ctx) {
        return Err(Failure::new(Exit::Usage, "`config edit` needs a terminal")
            .remedy("in a script, use `ha-cli config show --output-file FILE` and `ha-cli apply FILE --yes`"));
    }
    let base = active(ctx).await?;
    let mut file = tempfile::Builder::new()
        .prefix("cluster-")
        .suffix(".toml")
        .tempfile()?;
    file.write_all(base.text.as_bytes())?;
    let path = file.into_temp_path().keep().map_err(Failure::unexpected)?;
    if !ctx.out.is_json() {
        note(&format!(
            "editing version {} in {}",
            base.version,
            path.display()
        ));
    }
    let result = edit(ctx, &path, &base, yes).await;
    if result.is_ok() || is_unchanged(&path, &base) {
        std::fs::remove_file(&path).ok();
        return result;
    }
    let (mut version, mut step) = (base.version, "");
    if let Some(now) = active(ctx).await.ok().filter(|now| now.version != version) {
        if !ctx.out.is_json() {
            ctx.out.line(&format!(
                "changes since version {version}, most recently by {}:",
                now.by
            ))?;
        }
        print_lines(ctx, &changed_lines(&base.text, &now.text))?;
        (version, step) = (
            now.version,
            "add the changes of the newer version to it and ",
        );
    }
    let path = path.display();
    let remedy = format!(
        "your text is kept in {path}: to continue, {step}run `ha-cli apply \"{path}\" --expect-version {version}`"
    );
    result.map_err(|failure| failure.remedy(remedy))
}

async fn active(ctx: &mut Context) -> Result<ConfigVersion, Failure> {
    let version = ctx.cluster.status().await?.config_version;
    stored(ctx, version).await
}

fn is_unchanged(path: &Path, base: &ConfigVersion) -> bool {
    read(path).is_ok_and(|(text, _)| text.lines().eq(base.text.lines()))
}

async fn edit(
    ctx: &mut Context,
    path: &Path,
    base: &ConfigVersion,
    yes: bool,
) -> Result<Exit, Failure> {
    loop {
        let (began, before) = (clock::now(), read(path));
        open_editor(path).await?;
        if clock::now() - began < HANDED_OVER
            && read(path) == before
            && confirm::is_interactive(ctx)
        {
            confirm::require(ctx, false, "Save the file in the editor. Continue?").await?;
        }
        match apply(ctx, path, base, yes).await {
            // HA_ASSUME_YES would answer the question for ever.
            Err(failure)
                if failure.exit == Exit::Invalid
                    && confirm::is_interactive(ctx)
                    && !confirm::given(yes) =>
            {
                confirm::require(ctx, false, "Edit the file again?")
                    .await
                    .map_err(|_| failure)?;
            }
            result => return result,
        }
    }
}

async fn apply(
    ctx: &mut Context,
    path: &Path,
    base: &ConfigVersion,
    yes: bool,
) -> Result<Exit, Failure> {
    let (text, name) = read(path)?;
    let planned = ctx
        .cluster
        .diff(text.clone(), name.clone(), base.version)
        .await?;
    if planned.reply.version != base.version {
        let message = format!(
            "version {} was applied while you edited version {}; nothing was changed",
            planned.reply.version, base.version
        );
        return Err(Failure::new(Exit::Refused, message));
    }
    if !planned.reply.problems.is_empty() || is_unchanged(path, base) {
        return report(ctx, &planned);
    }
    if planned.reply.changes.is_empty() {
        return Err(Failure::new(
            Exit::Refused,
            "no setting changed: the cluster stores comments and layout only together with a changed setting",
        ));
    }
    if !ctx.out.is_json() {
        print_lines(ctx, &changed_lines(&base.text, &text))?;
        report(ctx, &planned)?;
    }
    confirm::require(ctx, yes, "Apply?").await?;
    let applied = ctx.cluster.apply(text, name, base.version).await?;
    report_result(ctx, &applied)
}

async fn open_editor(path: &Path) -> Result<(), Failure> {
    let mut chosen = ["VISUAL", "EDITOR"]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok());
    let chosen = chosen.find(|editor| !editor.trim().is_empty());
    let editor = chosen
        .as_deref()
        .unwrap_or(if WINDOWS { "notepad.exe" } else { "vi" });
    let mut command = Command::new(editor);
    command.arg(path);
    // The variable is a path, which can have spaces, or else a command line such as `code --wait`.
    if chosen.is_some() && !Path::new(editor).is_file() {
        let file = if WINDOWS {
            "%HA_EDIT_FILE%"
        } else {
            "$HA_EDIT_FILE"
        };
        command = process::shell(&format!("{editor} \"{file}\""));
        command.env("HA_EDIT_FILE", path);
    }
    let why = match tokio::process::Command::from(command).status().await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(
        Exit::Usage,
        format!("the editor `{editor}` failed ({why}); nothing was changed"),
    )
    .remedy("name your editor in the environment variable VISUAL or EDITOR"))
}
