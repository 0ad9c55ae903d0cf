//! Chooses the node's VIP mode, and whether a new cluster balances or only fails over. No I/O.

#[cfg(test)]
mod tests;

use super::error::ModeError;
use super::options::Options;
use ha_config::VipMode;
use ha_proto::control::JoinPreview;

const INTRODUCTION: &str =
    "Npcap is missing or unusable, and Windows cannot balance clients without it. The choices are:";
const FAILOVER: &str = "
     One server has the virtual IP and serves all clients. The others stand by.
     It needs no driver, but it needs three servers, or two and a witness.
     Its protection against split brain is weaker: if the active server hangs
     and Windows removes the address late, two servers can answer for it.";
const BALANCING: &str = "  2. Balancing with Npcap (experimental): --vip packet
     All servers share the clients. Install the packet capture driver Npcap
     on each server by hand, from https://npcap.com. It is free for up to five
     machines. Until then, this server cannot own the virtual IP.
  3. Linux owners: --vip none
     Two small Linux machines own the virtual IP and balance the clients across
     the Windows servers, which need no driver. This is the best tested choice.";
const NATIVE: &str = "native mode is experimental, and its protection against split brain is weaker (see docs/advanced/native-mode.md): run `ha-agent selftest --vip native --address SPARE` and `ha-cli drill` before clients depend on it";
const THIRD_MACHINE: &str = "automatic failover needs three servers, or two and a witness (`ha-cli token create --role witness`). With only two machines, one of them votes, and its failure stops the service";
const NO_APPLICATION: &str = "this node gets vip = \"none\", because no label says that it runs the application. If it does, use the command from `ha-cli token create` unchanged. After the join, change `labels` and `vip` in agent.toml instead";
const MAY_OWN: &str = "this node can own the virtual IP, although it lacks the label of the profile's application: if it does not run the application, use `--vip none`, with --failover-only on the first node";
const NO_LOCAL_PORTS: &str = "this node will not own the virtual IP, because packet mode cannot serve the local ports of this cluster: omit --vip packet";
const LINUX_OWNERS: &str = "only Linux nodes will own the virtual IP: join two of them with `--labels none`, unless the cluster has them";

/// What is known about the cluster.
#[derive(Default)]
pub(super) struct Site {
    /// Setup generates or has generated the configuration.
    pub is_from_profile: bool,
    /// This node joins a cluster that has local ports and no frontend.
    pub joins_failover_only: bool,
    /// Why native mode cannot serve it, each with a remedy.
    pub native_obstacles: Vec<String>,
}

/// What is known about this server.
#[derive(Clone, Copy, Default)]
pub(super) struct Server {
    pub is_windows: bool,
    pub lacks_npcap: bool,
    /// It lacks the profile's first label.
    pub lacks_application: bool,
    /// The mode in an existing `agent.toml`.
    pub configured: Option<VipMode>,
}

#[derive(Debug, Default)]
pub(super) struct Mode {
    /// `None` is the platform's default.
    pub vip: Option<VipMode>,
    /// The form of the profile.
    pub is_failover_only: bool,
    /// A new cluster must suit native mode, even if this node never owns the address.
    pub is_for_native: bool,
    pub notes: Vec<String>,
}

/// `ask` shows the choices and returns the user's, if there is a user.
pub(super) fn choose(
    options: &Options,
    site: &Site,
    server: Server,
    ask: impl FnOnce(&str) -> Option<VipMode>,
) -> Result<Mode, ModeError> {
    let mut notes = Vec::new();
    // A repeated command keeps the answer of the first run.
    let earlier = server.configured.filter(|mode| *mode == VipMode::Native);
    let mut vip = options.vip_mode().or(earlier);
    let is_new = server.configured.is_none();
    if vip.is_none() && (options.failover_only || (site.joins_failover_only && is_new)) {
        if server.lacks_application {
            vip = Some(VipMode::None);
            notes.push(NO_APPLICATION.to_owned());
        } else if server.is_windows {
            match site.check_native() {
                Ok(()) => vip = Some(VipMode::Native),
                Err(why) if site.is_from_profile && site.joins_failover_only => return Err(ModeError::CannotJoinAsOwner { why: Box::new(why) }),
                // A Windows node may still join the floating IP of Linux nodes.
                Err(why) => notes.push(format!("this node will not own the virtual IP, because local ports on Windows need vip = \"native\", and {why}")),
            }
        }
    } else if vip.is_none() && is_new && server.lacks_npcap {
        let choices = site.choices();
        vip = (!options.yes).then(|| ask(&choices)).flatten();
        match vip {
            None => notes.push(format!("{choices}\n  Without --vip, setup takes choice 2.")),
            Some(VipMode::None) => notes.push(LINUX_OWNERS.to_owned()),
            Some(_) => {}
        }
    }
    let is_native = vip == Some(VipMode::Native);
    if is_native && !server.is_windows {
        return Err(ModeError::NativeNeedsWindows);
    }
    if options.failover_only && vip == Some(VipMode::Packet) {
        return Err(ModeError::PacketWithLocalPorts);
    }
    if site.joins_failover_only && vip == Some(VipMode::Packet) {
        notes.push(NO_LOCAL_PORTS.to_owned());
    }
    notes.extend(is_native.then(|| NATIVE.to_owned()));
    notes.extend((is_native && server.lacks_application).then(|| MAY_OWN.to_owned()));
    let is_for_native = is_native || (options.failover_only && server.is_windows);
    if is_for_native {
        site.check_native()?;
        notes.extend(options.join.is_none().then(|| THIRD_MACHINE.to_owned()));
    }
    Ok(Mode {
        vip,
        is_failover_only: site.is_from_profile && (options.failover_only || is_native),
        is_for_native,
        notes,
    })
}

impl Mode {
    /// Refuses a choice that was made while the cluster did not answer, if it does not suit `site`.
    pub(super) fn recheck(&self, site: &Site) -> Result<(), ModeError> {
        match self.vip {
            Some(VipMode::Native) => site.check_native(),
            None | Some(VipMode::Packet) if site.joins_failover_only => {
                Err(ModeError::OutdatedPlan)
            }
            _ => Ok(()),
        }
    }
}

impl Site {
    pub(super) fn joined(preview: &JoinPreview) -> Site {
        Site {
            is_from_profile: !preview.profile.is_empty(),
            joins_failover_only: preview.failover_only,
            native_obstacles: preview.native_obstacles.clone(),
        }
    }

    fn check_native(&self) -> Result<(), ModeError> {
        match self.native_obstacles.as_slice() {
            [] => Ok(()),
            all => Err(ModeError::NativeUnsupported {
                obstacles: all.to_vec(),
            }),
        }
    }

    fn choices(&self) -> String {
        let failover = match self.native_obstacles.first() {
            None => FAILOVER.to_owned(),
            Some(why) => format!("\n     Not available, because {why}."),
        };
        format!(
            "{INTRODUCTION}\n  1. Failover only (experimental): --vip native{failover}\n{BALANCING}"
        )
    }

    /// Parses the user's choice. There is no default, because each choice has a cost.
    pub(super) fn answer(&self, text: &str) -> Result<VipMode, ModeError> {
        match text.trim_end_matches('.').to_lowercase().as_str() {
            "1" | "native" => self.check_native().map(|()| VipMode::Native),
            "2" | "packet" => Ok(VipMode::Packet),
            "3" | "none" => Ok(VipMode::None),
            _ => Err(ModeError::UnknownChoice),
        }
    }
}
