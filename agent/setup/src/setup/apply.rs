//! Carries out a plan, and undoes it after a failure or an interruption.

use super::change::{Change, SERVICE_USER};
use super::cluster::Client;
use super::error::{SetupError, StepError, SystemError, about};
use super::firewall::{self, Reversible};
use super::grants::DROP_IN;
use super::node::{Layout, Membership, Node, Request};
use super::plan::{Action, Plan, Step};
use super::terminal::note;
use super::undo::{self, Undo};
use super::web::WebOutcome;
use super::{platform, system};
use crate::install;
use crate::preflight::{self, PreflightContext, PreflightStage, Verdict};
use ha_config::{VipMode, parse_cluster};
use ha_config_profiles::Platform;
use ha_core::model::ClusterConfig;
use ha_node_host::local_address;
use ha_os::fs::FileMode;
use ha_os::process::StopSignal;
use ha_os::service::{self, COMMANDS, Status};
use ha_proto::control::StatusReply;
use ha_trust::token::Token;
use std::path::Path;
use std::time::Duration;

/// Lets the runtime deliver a signal that arrived during a blocking step.
const SIGNAL_DELAY: Duration = Duration::from_millis(10);
/// A restarting adapter may still have its address when the command returns.
const ADAPTER_RESTART: Duration = Duration::from_secs(3);
const RELOAD: [&str; 2] = ["systemctl", "daemon-reload"];
/// The directories that systemd creates when the service starts.
const SERVICE_DIRECTORIES: [&str; 2] = ["/run/ha-agent", "/var/log/ha-agent"];
/// Removing the service deletes these, although the user may have put them there.
const PROGRAMS: [&str; 2] = ["/usr/local/bin/ha-agent", "/usr/local/bin/ha-cli"];

pub(super) struct Work<'a> {
    pub request: &'a Request,
    pub node: &'a Node,
    pub layout: &'a Layout,
    pub cluster_file: Option<&'a Path>,
    pub skip_preflight: bool,
    pub disables_rsc: bool,
}

/// What has happened so far.
#[derive(Default)]
struct Progress {
    undos: Vec<Undo>,
    /// This run has begun to create, join or restore the cluster, or has rejoined it.
    entered: bool,
    /// The agent has run, so the cluster may have made it a voter.
    started: bool,
    disabled_rsc: bool,
    status: StatusReply,
    web: WebOutcome,
}

impl Work<'_> {
    /// Returns the status of the healthy cluster. A signal takes effect between two steps, so that
    /// the outcome of a join is always known.
    pub(super) async fn apply(&self, plan: &Plan) -> Result<(StatusReply, WebOutcome), SetupError> {
        service::query().map_err(|_| SetupError::NoServiceManager)?;
        let mut stop = StopSignal::listen_respecting_nohup().map_err(SystemError::Io)?;
        let mut progress = Progress::default();
        for (step, number) in plan.steps.iter().zip(1..) {
            let result = match tokio::time::timeout(SIGNAL_DELAY, stop.received()).await {
                Ok(()) => Err(StepError::Interrupted),
                Err(_) => {
                    note(&format!("[{number}/{}] {}", plan.steps.len(), step.text));
                    self.step(&step.action, &mut progress, &mut stop).await
                }
            };
            if let Err(why) = result {
                note("undoing the changes");
                let outcome = self.undo(progress).await;
                return Err(SetupError::Step {
                    error: Box::new(why),
                    outcome,
                });
            }
        }
        self.record(&progress);
        Ok((progress.status, progress.web))
    }

    async fn step(
        &self,
        action: &Action,
        progress: &mut Progress,
        stop: &mut StopSignal,
    ) -> Result<(), StepError> {
        let undos = &mut progress.undos;
        match action {
            Action::Stop => {
                undos.extend((service::query()? == Status::Running).then_some(Undo::Start));
                service::stop()?;
            }
            Action::Preflight if self.skip_preflight => note("skipped"),
            Action::Preflight => self.preflight().await?,
            Action::Install => self.install(undos)?,
            Action::Write { path, text } => write(path, text, undos)?,
            Action::Run { command, undo } => run_each(&[(command.clone(), undo.clone())], undos)?,
            Action::Grant(change) => make(change.clone(), undos)?,
            Action::RunEach(commands) => run_each(commands, undos)?,
            Action::DisableRsc(command) => {
                system::run(command)?;
                progress.disabled_rsc = true;
                tokio::time::sleep(ADAPTER_RESTART).await;
                if !local_address::wait(self.request.listen).await {
                    let address = self.request.listen.ip();
                    return Err(StepError::AddressLost { address });
                }
            }
            Action::OpenPorts(active) => {
                let step = |cluster: &ClusterConfig| {
                    let closed = firewall::closed_ports(*active, &self.node.config, Some(cluster));
                    firewall::step(*active, &closed)
                };
                self.open_ports(progress, step).await;
            }
            Action::OpenWindowsPorts(system_dir) => {
                let step = |cluster: &ClusterConfig| {
                    firewall::windows_step(
                        system_dir,
                        &platform::closed_local_ports(&cluster.virtual_ips),
                    )
                };
                if let Some(cluster) = self.open_ports(progress, step).await
                    && let Some(warning) = platform::local_ports_warning(&cluster.virtual_ips)
                {
                    note(&warning.to_string());
                }
            }
            Action::AllowRoutedPing(system_dir) => {
                let own = self.node.config.address;
                let step = |cluster: &ClusterConfig| {
                    firewall::routed_ping_step(system_dir, own, &cluster.virtual_ips)
                };
                self.open_ports(progress, step).await;
            }
            Action::OpenProbePort => {
                let step = |cluster: &ClusterConfig| {
                    firewall::probe_step(&self.node.config, self.layout, cluster)
                };
                self.open_ports(progress, step).await;
            }
            Action::Web(web) => {
                let run = |commands: &[Reversible]| run_each(commands, undos);
                progress.web = web.apply(&self.node.config, self.layout, run).await;
            }
            Action::Enter
                if self.request.rejoins()
                    && let Membership::Join {
                        address,
                        token: Some(token),
                    } = &self.request.membership =>
            {
                self.rejoin(address, token, progress).await?;
            }
            Action::Enter => {
                let data_dir = &self.layout.data_dir;
                ha_setup_bootstrap::identity::Identity::check_unclaimed(data_dir)?;
                undos.push(Undo::directory(data_dir)?);
                ha_os::fs::prepare_service_data(data_dir).map_err(about(data_dir))?;
                progress.entered = true;
                self.enter().await?;
            }
            Action::Start => {
                if self.is_linux() && progress.entered {
                    for directory in SERVICE_DIRECTORIES {
                        undos.push(Undo::directory(Path::new(directory))?);
                    }
                    undos.push(Undo::attempt(&["systemctl", "reset-failed", "ha-agent"]));
                }
                // The undo disables the service first, so that no queued restart follows the stop.
                undos.push(Undo::Stop);
                undos.extend(progress.entered.then_some(Undo::Disable));
                service::start()?;
                progress.started = true;
            }
            Action::Wait => {
                let claims_vip = match &self.request.membership {
                    Membership::Create { .. } => true,
                    Membership::Restore { backup, .. } => {
                        super::restore::always_has_owner(&backup.facts.config)
                    }
                    Membership::Join { .. } => false,
                };
                let can_own = self.is_linux() && self.node.config.vip_mode() != VipMode::None;
                let owner_expected = claims_vip && progress.entered && can_own;
                let own = self.request.listen.to_string();
                let mut client = Client::new(&self.layout.data_dir, &own)?;
                progress.status = tokio::select! {
                    biased;
                    () = stop.received() => return Err(StepError::Interrupted),
                    status = client.wait_until_healthy(&self.request.name, owner_expected) => status?,
                };
                // A joining node did not know the services at its preflight.
                if matches!(self.request.membership, Membership::Join { .. })
                    && let Some(cluster) = self.open_ports(progress, |_| None).await
                {
                    for warning in preflight::scope::warnings(&self.node.config, &cluster) {
                        note(&warning.to_string());
                    }
                }
            }
        }
        Ok(())
    }

    /// Lets `uninstall` revert the changes that stay.
    fn record(&self, progress: &Progress) {
        let changes = progress.undos.iter().filter_map(|undo| match undo {
            Undo::Reverse(change) => Some(change.clone()),
            _ => None,
        });
        let is_config =
            |undo: &Undo| matches!(undo, Undo::File(path, ..) if *path == self.layout.config);
        let is_first = progress.undos.iter().any(is_config);
        if let Err(why) = super::record::add(self.layout, changes.collect(), is_first) {
            note(&format!(
                "warning: uninstalling may not revert these changes: {why}"
            ));
        }
    }

    fn is_linux(&self) -> bool {
        self.layout.platform == Platform::Linux
    }

    async fn preflight(&self) -> Result<(), StepError> {
        let mut context = PreflightContext {
            config: &self.node.config,
            cluster: None,
            failover_timeout: None,
            member: None,
            authority: None,
            stage: PreflightStage::Creating,
        };
        let cluster;
        match &self.request.membership {
            Membership::Create { source, text } => {
                cluster = parse_cluster(source, text)?;
                context.cluster = Some(&cluster.config);
                context.failover_timeout = Some(cluster.initial_timing().failover_timeout);
            }
            Membership::Restore { backup, timing } => {
                context.cluster = Some(&backup.facts.config);
                context.failover_timeout = Some(timing.failover_timeout);
            }
            Membership::Join { address, token } => {
                context.member = Some(address);
                context.authority = token.as_ref().map(|token| token.authority);
                context.stage = PreflightStage::Joining;
            }
        }
        let mut failed = String::new();
        for mut finding in preflight::run_all(&context).await {
            match finding.verdict {
                // This is the shell's open file limit. The service has its own.
                Verdict::Warning if finding.check == "files" => {}
                // A later step grants these permissions.
                Verdict::Warning if finding.check == "hooks" => {}
                Verdict::Warning if finding.check == "offloads" && self.disables_rsc => {}
                // The remedy needs a reboot, which would prolong the absence of a node that rejoins.
                Verdict::Warning
                    if finding.check != preflight::ANNOUNCE_CHECK || self.request.rejoins() =>
                {
                    note(&finding.to_string())
                }
                Verdict::Warning | Verdict::Failed => {
                    finding.verdict = Verdict::Failed;
                    failed += &format!("\n{finding}");
                }
                Verdict::Ok | Verdict::Skipped => {}
            }
        }
        if failed.is_empty() {
            return Ok(());
        }
        Err(StepError::Preflight { failed })
    }

    fn install(&self, undos: &mut Vec<Undo>) -> Result<(), StepError> {
        let directory = self.layout.config.parent().unwrap_or(Path::new("/"));
        let is_new = !directory.exists();
        undos.push(Undo::directory(directory)?);
        if service::query()? == Status::NotInstalled {
            if self.is_linux() {
                let has_group = system::run(&["getent", "group", ha_os::ipc::ADMIN_GROUP]).is_ok();
                if !has_group {
                    undos.push(Undo::attempt(&["groupdel", ha_os::ipc::ADMIN_GROUP]));
                }
                if ha_os::users::account(SERVICE_USER)?.is_none() {
                    undos.push(Undo::attempt(&["groupdel", SERVICE_USER]));
                    undos.push(Undo::attempt(&["userdel", SERVICE_USER]));
                }
                for program in PROGRAMS {
                    undos.push(Undo::file(Path::new(program), FileMode::Executable)?);
                }
            }
            undos.push(Undo::Uninstall);
        }
        install::ensure_service()?;
        if is_new && self.is_linux() {
            // The service must reach agent.toml, whatever the administrator's umask.
            ha_os::fs::allow_traversal(directory).map_err(about(directory))?;
        }
        Ok(())
    }

    async fn enter(&self) -> Result<(), StepError> {
        // The Raft log and snapshots contain the encrypted CA key.
        ha_os::fs::set_private_umask();
        let config = &self.node.config;
        match &self.request.membership {
            Membership::Create { source, text } => {
                ha_setup_bootstrap::create(
                    config,
                    parse_cluster(source, text)?,
                    text.clone(),
                    self.cluster_file.map(ha_config::read).transpose()?,
                    None,
                )
                .await?;
            }
            Membership::Restore { backup, timing } => {
                let backup = backup.as_ref().clone();
                ha_setup_bootstrap::restore(config, backup, None, Some(timing.timing)).await?;
            }
            // The node is a member already.
            Membership::Join { token: None, .. } => {}
            Membership::Join {
                address,
                token: Some(token),
            } => {
                let check = (!self.skip_preflight).then_some(preflight::survivor::before_join as _);
                super::replacement::recheck(self.request, address, token).await?;
                let joined = match self.request.predecessor() {
                    Some(_) => ha_setup_bootstrap::replace(config, address, token, check).await?,
                    None => ha_setup_bootstrap::join(config, address, token, None, check).await?,
                };
                for text in joined.notes {
                    note(&format!("note: {text}"));
                }
            }
        }
        Ok(())
    }

    /// Records no undo: the previous data stays in place until the cluster has admitted the node,
    /// and is of no use to the agent after that.
    async fn rejoin(
        &self,
        address: &str,
        token: &Token,
        progress: &mut Progress,
    ) -> Result<(), StepError> {
        let config = &self.node.config;
        ha_os::fs::set_private_umask();
        ha_os::fs::prepare_service_data(&config.data_dir).map_err(about(&config.data_dir))?;
        let admitted = ha_setup_bootstrap::rejoin(config, address, token, None).await?;
        progress.entered = true;
        let done = admitted.commit()?;
        // The unit gives only the default directory to the service's user.
        if !ha_os::WINDOWS && config.data_dir != Path::new(ha_os::paths::data_dir()) {
            let directory = config.data_dir.display().to_string();
            let owner = format!("--reference={directory}");
            system::run(&["chown", "-R", &owner, "--", &directory])?;
        }
        for text in done.joined.notes {
            note(&format!("note: {text}"));
        }
        Ok(())
    }

    /// Returns the last line of the error. The node leaves the cluster before its agent stops,
    /// because the removal may need its vote.
    async fn undo(&self, progress: Progress) -> String {
        let (name, mut problems, mut advice) = (&self.request.name, Vec::new(), "");
        if self.request.rejoins() && progress.entered {
            self.record(&progress);
            return format!(
                "nothing was undone, because the cluster has admitted {name} again: correct any fault (see `{}`), run `{}` and repeat this command",
                COMMANDS.logs, COMMANDS.stop
            );
        }
        // After a timeout, the cluster may have admitted the node without its knowledge.
        if matches!(self.request.membership, Membership::Join { .. }) {
            advice = " on this machine";
        }
        // Only a node that was admitted has a certificate.
        if let Membership::Join { address, .. } = &self.request.membership
            && progress.entered
            && let Ok(mut client) = Client::new(&self.layout.data_dir, address)
        {
            advice = "; the token is used up, so create another with `ha-cli token create`";
            if self.request.predecessor().is_some() {
                // A removal would discard the labels and servers that the next attempt needs.
                if progress.started {
                    self.record(&progress);
                    return format!(
                        "nothing was undone, because the cluster may need this node's vote: see `ha-cli status` and `{}`. The firewall may still block the virtual IPs and the web UI: to finish, run `{}` and repeat this command",
                        COMMANDS.logs, COMMANDS.stop
                    );
                }
                advice = " on this machine, and the member keeps its labels and servers; the token is used up, so create another with `ha-cli token create`";
            } else if let Err(why) = client.remove_member(name).await {
                let problem = format!(
                    "cannot remove {name} from the cluster ({why}): run `ha-cli member remove {name}` on a member"
                );
                if progress.started {
                    self.record(&progress);
                    return format!(
                        "nothing was undone, because the cluster may need this node's vote: {problem}, then `{}` here",
                        COMMANDS.stop
                    );
                }
                problems.push(problem);
            }
        }
        let failures = progress.undos.iter().rev().filter_map(|u| u.run().err());
        problems.extend(failures.map(|why| why.to_string()));
        if problems.is_empty() {
            let kept = match progress.disabled_rsc {
                true => ", except that RSC stays disabled",
                false => "",
            };
            return format!("all changes were undone{kept}{advice}");
        }
        format!(
            "some changes could not be undone:\n  {}",
            problems.join("\n  ")
        )
    }

    /// The node has joined and is healthy, which a failure here must not undo. Returns the
    /// configuration after a success.
    async fn open_ports(
        &self,
        progress: &mut Progress,
        step: impl FnOnce(&ClusterConfig) -> Option<Step>,
    ) -> Option<ClusterConfig> {
        let opened = async {
            let mut client = Client::new(&self.layout.data_dir, &self.request.listen.to_string())?;
            let text = client.configuration(progress.status.config_version).await?;
            let cluster = parse_cluster("cluster.toml", &text)?.config;
            if let Some(Step {
                text,
                action: Action::RunEach(commands),
            }) = step(&cluster)
            {
                note(&text);
                run_each(&commands, &mut progress.undos)?;
            }
            Ok(cluster)
        };
        let report = |why: StepError| {
            note(&format!(
                "cannot open the ports: {why}. `ha-agent preflight --cluster FILE` lists the commands"
            ))
        };
        opened.await.map_err(report).ok()
    }
}

fn run_each(commands: &[Reversible], undos: &mut Vec<Undo>) -> Result<(), SystemError> {
    for (command, undo) in commands {
        let (command, undo) = (command.clone(), undo.clone());
        make(Change::Command { command, undo }, undos)?;
    }
    Ok(())
}

fn make(change: Change, undos: &mut Vec<Undo>) -> Result<(), SystemError> {
    change.make()?;
    undos.push(Undo::Reverse(change));
    Ok(())
}

fn write(path: &Path, text: &str, undos: &mut Vec<Undo>) -> Result<(), SystemError> {
    let is_drop_in = path == Path::new(DROP_IN);
    undos.extend(is_drop_in.then(|| Undo::attempt(&RELOAD)));
    if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
        undos.push(Undo::directory(directory)?);
        std::fs::create_dir(directory).map_err(about(directory))?;
    }
    undos.push(Undo::file(path, FileMode::Readable)?);
    undo::write(path, text.as_bytes(), FileMode::Readable)?;
    if is_drop_in {
        system::run(&RELOAD)?;
    }
    Ok(())
}
