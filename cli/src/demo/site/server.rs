//! One simulated machine: its power, its two applications, and when its real agent runs.
//!
//! A reboot takes the steps of systemd with the package's units. A power cut ends it at any step.
//!
//! ```text
//!   On --reboot--> Draining --the jobs have ended--> Stopping --the agent exits--> Booting --> On
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::layout::{Layout, RESTART_REQUEST};
use super::panel::Switch;
use super::simulated::{Application, Role};
use crate::clock;
use crate::demo::agents::Agents;
use crate::demo::process::Process;
use crate::demo::topology::NODES;
use crate::exit::Failure;

/// How long a reboot keeps the machine off.
const BOOT_TIME: Duration = Duration::from_secs(8);
/// How long the sign-in server takes to restart.
const RESTART_TIME: Duration = Duration::from_secs(4);

pub(super) struct Server {
    index: usize,
    power: Power,
    sign_in: Application,
    /// Set while the sign-in server restarts.
    sign_in_starts_at: Option<Instant>,
    /// Exists while the agent asks for that restart.
    restart_request: PathBuf,
    spooler: Application,
}

enum Power {
    Off,
    On,
    /// The agent empties the machine, until this command exits.
    Draining(Process),
    /// The agent has been asked to exit.
    Stopping,
    Booting {
        until: Instant,
    },
}

impl Server {
    pub(super) fn off(layout: Layout, index: usize, dir: &Path) -> Server {
        let application = |role: Role, port: u16| {
            let at = SocketAddr::new(layout.server(index), port);
            Application::stopped(NODES[index], role, at)
        };
        Server {
            index,
            power: Power::Off,
            sign_in: application(Role::SignIn, layout.sign_in_port),
            sign_in_starts_at: None,
            restart_request: dir.join(NODES[index]).join(RESTART_REQUEST),
            spooler: application(Role::Spooler, layout.print_port),
        }
    }

    /// A switch that does not apply to the present state does nothing.
    pub(super) async fn switch(
        &mut self,
        switch: Switch,
        agents: &mut Agents,
    ) -> Result<(), Failure> {
        match (switch, &self.power) {
            (Switch::PowerOff, _) => {
                self.halt(agents).await;
                self.power = Power::Off;
            }
            (Switch::PowerOn, Power::Off) => self.boot(agents).await?,
            (Switch::Reboot, Power::On) => {
                self.power = Power::Draining(agents.announce_shutdown(self.index)?);
            }
            (Switch::StopSpooler, Power::On) => self.spooler.stop().await,
            (Switch::StartSpooler, Power::On) => self.spooler.start().await?,
            (Switch::HangSignIn, Power::On) => self.sign_in.hang(),
            (Switch::RestartSignIn, Power::On) => self.restart_sign_in().await,
            _ => {}
        }
        Ok(())
    }

    async fn restart_sign_in(&mut self) {
        if self.sign_in.is_hung() {
            self.sign_in.stop().await;
            self.sign_in_starts_at = Some(clock::now() + RESTART_TIME);
        }
    }

    /// Takes the steps of a reboot or a restart that are due.
    pub(super) async fn advance(&mut self, agents: &mut Agents) -> Result<(), Failure> {
        let now = clock::now();
        if std::fs::remove_dir(&self.restart_request).is_ok() {
            self.restart_sign_in().await;
        }
        if self.sign_in_starts_at.take_if(|at| now >= *at).is_some() {
            self.sign_in.start().await?;
        }
        // Nothing can refuse a shutdown, so it continues after any exit code.
        if let Power::Draining(command) = &mut self.power
            && command.ended()?.is_some()
        {
            agents.terminate(self.index);
            self.power = Power::Stopping;
        }
        if matches!(self.power, Power::Booting { until } if now >= until) {
            self.boot(agents).await?;
        }
        Ok(())
    }

    /// Stops the applications too. Only a machine that reboots comes back by itself.
    pub(super) async fn on_agent_exit(&mut self, agents: &mut Agents) {
        self.halt(agents).await;
        self.power = if self.is_shutting_down() {
            let until = clock::now() + BOOT_TIME;
            Power::Booting { until }
        } else {
            Power::Off
        };
    }

    pub(super) const fn is_shutting_down(&self) -> bool {
        matches!(self.power, Power::Draining(_) | Power::Stopping)
    }

    /// What the panel shows.
    pub(super) fn state(&self) -> Value {
        let power = match self.power {
            Power::Off => "off",
            Power::On => "on",
            Power::Draining(_) | Power::Stopping => "shutting-down",
            Power::Booting { .. } => "booting",
        };
        let sign_in = if self.sign_in.is_hung() {
            "hung"
        } else if self.sign_in.is_running() {
            "running"
        } else {
            "stopped"
        };
        json!({
            "name": NODES[self.index],
            "is_on": !matches!(self.power, Power::Off | Power::Booting { .. }),
            "power": power,
            "has_spooler": self.spooler.is_running(),
            "sign_in": sign_in,
        })
    }

    async fn halt(&mut self, agents: &mut Agents) {
        agents.kill(NODES[self.index]);
        self.sign_in_starts_at = None;
        self.sign_in.stop().await;
        self.spooler.stop().await;
    }

    async fn boot(&mut self, agents: &mut Agents) -> Result<(), Failure> {
        self.sign_in.start().await?;
        self.spooler.start().await?;
        agents.run(self.index)?;
        self.power = Power::On;
        Ok(())
    }
}
