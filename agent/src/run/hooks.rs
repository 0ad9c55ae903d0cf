//! Edits the managed configuration files on this machine. `ha_core::control::hooks` decides when,
//! and `ha_hook_files` how.

use ha_api::context::Context;
use ha_config::{AgentConfig, FileConfig};
use ha_core::base::sync::lock;
use ha_core::base::time::format_duration;
use ha_core::control::hooks::{self, HookReport, INSPECT_INTERVAL, NodeDetails};
use ha_core::control::mesh::{DigestReport, MeshReport};
use ha_core::model::Hook;
use ha_core::model::check::{CheckKind, Probe};
use ha_core::state::Facts;
use ha_core::state::labels::NodeLabels;
use ha_hook_files::{EditResult, NodeEntry, file};
use ha_trust::keyring::write_private;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

/// The file that lists, by hook, the entries that this agent manages.
const MANAGED_FILE: &str = "hooks.json";

/// This node's labels and its hook and check results, for its report.
#[derive(Clone, Default)]
pub struct SharedDetails(Arc<Mutex<NodeDetails>>);

impl SharedDetails {
    pub fn new(node_labels: NodeLabels) -> SharedDetails {
        SharedDetails(Arc::new(Mutex::new(NodeDetails {
            node_labels,
            ..NodeDetails::default()
        })))
    }

    pub fn read(&self) -> NodeDetails {
        self.details().clone()
    }

    fn set_hooks(&self, hooks: BTreeMap<String, HookReport>) {
        self.details().hooks = hooks;
    }

    pub(super) fn set_connectivity(&self, meshes: BTreeMap<String, MeshReport>) {
        self.details().cross_checks.meshes = meshes;
    }

    pub(super) fn set_copies(&self, copies: BTreeMap<String, DigestReport>) {
        self.details().cross_checks.copies = copies;
    }

    fn details(&self) -> MutexGuard<'_, NodeDetails> {
        lock(&self.0)
    }
}

/// The managed configuration files on this machine.
pub struct ManagedFiles {
    cx: Arc<Context>,
    details: SharedDetails,
    files: BTreeMap<String, FileConfig>,
    kept: PathBuf,
}

/// The number and error of each hook's last turn since the agent started.
type HookResults = BTreeMap<String, (u64, String)>;

enum TurnError {
    /// The machine's jobs did not end in time.
    Busy,
    Failed(String),
}

type ManagedEntries = BTreeMap<String, BTreeSet<String>>;

impl ManagedFiles {
    pub fn new(config: &AgentConfig, cx: Arc<Context>, details: SharedDetails) -> ManagedFiles {
        let named = config.files.iter().map(|f| (f.name.clone(), f.clone()));
        ManagedFiles {
            cx,
            details,
            files: named.collect(),
            kept: config.data_dir.join(MANAGED_FILE),
        }
    }

    /// Reports the state of the files periodically, and writes one when it is this node's turn.
    pub async fn run(self) {
        let this = Arc::new(self);
        let me = this.cx.member.id;
        let mut done = HookResults::new();
        // The hooks whose last turn here has stopped for running jobs.
        let mut busy = BTreeSet::new();
        // A file needs its repair even if no hook refers to it any more.
        let starting = this.clone();
        let repairing = tokio::task::spawn_blocking(move || {
            for error in starting
                .files
                .values()
                .filter_map(|f| starting.repair(f).err())
            {
                tracing::error!("{error}");
            }
        });
        repairing.await.ok();
        loop {
            this.cx.env.clock.rest(INSPECT_INTERVAL).await;
            let facts = this.cx.consensus.facts();
            let mine = facts.config.hooks.iter();
            let mine: Vec<Hook> = mine
                .filter(|hook| hooks::is_written_on(&facts, hook, me))
                .cloned()
                .collect();
            busy.retain(|name: &String| mine.iter().any(|hook| hook.name == *name));
            if mine.is_empty() {
                this.details.set_hooks(BTreeMap::new());
                continue;
            }
            for hook in &mine {
                let turn = facts.hooks.get(&hook.name);
                let turn = turn.filter(|t| t.ended.is_none() && t.node == me);
                if let Some(turn) = turn.map(|t| t.turn)
                    && !this.cx.is_survivor()
                    && done.get(&hook.name).is_none_or(|(last, _)| *last < turn)
                {
                    // The user who resumes such a rollout has been told that it may cut jobs.
                    let may_cut = busy.remove(&hook.name);
                    let failed = match this.take_turn(&facts, hook, may_cut).await {
                        Ok(()) => String::new(),
                        Err(TurnError::Failed(why)) => why,
                        Err(TurnError::Busy) => {
                            busy.insert(hook.name.clone());
                            format!(
                                "the file was written, but jobs were still running after {}, so nothing was restarted: resume at a quiet time, because the next attempt cuts the jobs that outlast its wait",
                                format_duration(hook.wait)
                            )
                        }
                    };
                    done.insert(hook.name.clone(), (turn, failed));
                }
            }
            let (looks, facts) = (this.clone(), this.cx.consensus.facts());
            let looking = tokio::task::spawn_blocking(move || {
                let diff = |hook: Hook| (hook.name.clone(), looks.diff(&facts, &hook));
                mine.into_iter().map(diff).collect::<Vec<_>>()
            });
            let Ok(found) = looking.await else { continue };
            let reported = found.into_iter().map(|(name, found)| {
                let (turn, failed) = done.get(&name).cloned().unwrap_or_default();
                let (differs, problem) = match found {
                    Ok(differs) => (differs, String::new()),
                    Err(problem) => (String::new(), problem),
                };
                let reported = HookReport {
                    turn,
                    failed,
                    differs,
                    problem,
                };
                (name, reported)
            });
            this.details.set_hooks(reported.collect());
        }
    }

    /// Returns the diff between the file and its intended content.
    fn diff(&self, facts: &Facts, hook: &Hook) -> Result<String, String> {
        let ours = self.ours().remove(&hook.name).unwrap_or_default();
        let (.., edited) = self.edited(facts, hook, &ours)?;
        Ok(edited.diff)
    }

    /// Returns the file with its current and its intended content.
    fn edited(
        &self,
        facts: &Facts,
        hook: &Hook,
        ours: &BTreeSet<String>,
    ) -> Result<(&FileConfig, Vec<u8>, EditResult), String> {
        let (file, old) = self.file(hook)?;
        let named = named(facts, hook);
        if named.is_empty() {
            return Err(format!(
                "no node has the label {}, so the file is left unchanged",
                hook.of
            ));
        }
        let editor = file.editor.as_ref().ok_or_else(|| {
            format!(
                "[[file]] {} in agent.toml has no format for node entries: add `numbered` or `list`",
                file.name
            )
        })?;
        let edited = editor.edit(&old, &named, ours);
        let edited = edited.map_err(|why| format!("{}: {why}", file.path.display()))?;
        Ok((file, old, edited))
    }

    fn file(&self, hook: &Hook) -> Result<(&FileConfig, Vec<u8>), String> {
        let file = self.files.get(&hook.file).ok_or_else(|| {
            format!(
                "[[file]] {} is not defined in agent.toml: define it, or remove the label {}",
                hook.file, hook.label
            )
        })?;
        self.repair(file)?;
        let old = file::read(&file.path);
        let old = old.map_err(|error| format!("{}: {error}", file.path.display()))?;
        Ok((file, old))
    }

    fn undo_path(&self, file: &FileConfig) -> PathBuf {
        self.kept.with_file_name(format!("hook-{}.undo", file.name))
    }

    fn repair(&self, file: &FileConfig) -> Result<(), String> {
        let path = file.path.display();
        let repaired = file::repair(&file.path, &self.undo_path(file));
        if repaired.map_err(|e| format!("cannot repair {path} after an interrupted write: {e}"))? {
            tracing::warn!(file = %path, "restored the file after an interrupted write");
        }
        Ok(())
    }

    /// Writes the file, empties the machine, runs the action, and waits until the local servers
    /// have been checked again.
    async fn take_turn(
        self: &Arc<Self>,
        facts: &Arc<Facts>,
        hook: &Hook,
        may_cut: bool,
    ) -> Result<(), TurnError> {
        let (this, state, edits) = (self.clone(), facts.clone(), hook.clone());
        let writing = tokio::task::spawn_blocking(move || this.write(&state, &edits));
        let written = writing.await.unwrap_or_else(|error| Err(error.to_string()));
        written.map_err(TurnError::Failed)?;
        let cx = &self.cx;
        let settles = hooks::settle_time(facts, cx.member.id).min(hook.wait);
        let Some(action) = &hook.then else {
            cx.env.clock.sleep(settles).await;
            return Ok(());
        };
        // The servers stay out until their checks can have noticed the restart.
        let taken_out = cx.consensus.take_out_for_hook();
        if !taken_out.await_jobs(&cx.driver, hook.wait).await && !may_cut {
            return Err(TurnError::Busy);
        }
        // Without the turn's lock, another node may be out by now.
        let is_same_turn =
            cx.consensus.facts().hooks.get(&hook.name) == facts.hooks.get(&hook.name);
        if !is_same_turn || cx.is_survivor() {
            return Err(TurnError::Failed(format!(
                "the file was written, but {action} did not run, because the cluster lost its quorum or ended the update"
            )));
        }
        taken_out.move_clients(&cx.driver).await;
        self.run_action(hook, action).await?;
        cx.env.clock.sleep(settles).await;
        Ok(())
    }

    async fn run_action(&self, hook: &Hook, action: &str) -> Result<(), TurnError> {
        let run = self.cx.env.prober.probe(Probe {
            kind: CheckKind::Command {
                action: action.to_owned(),
            },
            address: self.cx.member.address,
            port: 0,
            within: hook.wait,
            connect_within: None,
            header: None,
        });
        let ended = run.await;
        if ended.passed() {
            return Ok(());
        }
        Err(TurnError::Failed(format!(
            "the file was written, but {action} failed: {} ({})",
            ended.text,
            ended.brief()
        )))
    }

    fn write(&self, facts: &Facts, hook: &Hook) -> Result<(), String> {
        let mut ours = self.ours();
        let of_hook = ours.entry(hook.name.clone()).or_default();
        let (file, old, edited) = self.edited(facts, hook, of_hook)?;
        if edited.content != old {
            // Record the new entries first, so that a crash cannot leave unmanaged ones in the
            // file.
            of_hook.extend(edited.ours.iter().cloned());
            self.save_managed(&ours)?;
            let replaced = file::replace(&file.path, &old, &edited.content, &self.undo_path(file));
            replaced.map_err(|e| format!("{}: {e}", file.path.display()))?;
            let changes = Vec::from_iter(edited.diff.lines());
            tracing::info!(hook = %hook.name, file = %file.path.display(), ?changes, "hook updated the file");
        }
        ours.insert(hook.name.clone(), edited.ours);
        self.save_managed(&ours)
    }

    fn ours(&self) -> ManagedEntries {
        let text = std::fs::read(&self.kept).unwrap_or_default();
        // If the list is lost or corrupt, entries of removed nodes stay in the files.
        serde_json::from_slice(&text).unwrap_or_default()
    }

    fn save_managed(&self, ours: &ManagedEntries) -> Result<(), String> {
        let text = serde_json::to_vec(ours).map_err(|e| e.to_string())?;
        write_private(&self.kept, &text).map_err(|e| format!("{}: {e}", self.kept.display()))
    }
}

fn named(facts: &Facts, hook: &Hook) -> Vec<NodeEntry> {
    let named = hooks::listed_nodes(facts, hook).into_iter();
    let one = |(member, of): (&ha_core::model::Member, &NodeLabels)| {
        let mut facts = of.facts.clone();
        facts.insert("name".to_owned(), member.name.clone());
        facts.insert("address".to_owned(), member.address.to_string());
        NodeEntry { facts }
    };
    named.map(one).collect()
}
