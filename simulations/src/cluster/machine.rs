//! A simulated machine: its disk, its backend server and its agent.

use super::disk::Disk;
use super::runtime::NodeRuntime;
use super::segment::VipControl;
use super::sessions::Open;
use super::slots::Slots;
use ha_core::base::version::VersionRange;
use ha_core::model::Role;
use ha_core::routing::view::View;
use ha_node::consensus::Consensus;
use ha_node::driver::DriverHandle;
use ha_node::environment::Clock;
use ha_node::members::Members;
use ha_node::sticky_writer::LogBinder;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// The state of a node's backend server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    #[default]
    Up,
    Refusing,
    Hanging,
}

/// A running agent.
#[derive(Clone)]
pub struct Running {
    pub node: Weak<ha_node::Node<NodeRuntime>>,
    pub consensus: Consensus<NodeRuntime>,
    pub driver: DriverHandle,
    /// The proxy's routing view.
    pub view: watch::Receiver<Arc<View>>,
    pub binder: Arc<LogBinder>,
    pub env: ha_node::environment::Environment,
    /// Acquires and releases the VIP.
    pub vip_control: Arc<VipControl>,
    pub open: Arc<Open>,
    pub slots: Arc<Slots>,
    pub clock: Arc<dyn Clock>,
}

impl Running {
    pub fn is_survivor(&self) -> bool {
        *self.driver.survivor().borrow()
    }

    pub fn members(&self) -> Members<'_, NodeRuntime> {
        Members {
            consensus: &self.consensus,
            driver: &self.driver,
            clock: &*self.clock,
        }
    }
}

pub struct Node {
    pub role: Role,
    pub powered: bool,
    pub service: Service,
    /// The world time at which its server failed.
    pub broken_since: Option<u64>,
    pub disk: Disk,
    /// The record versions that its agent supports from the next start.
    pub program: VersionRange,
    /// A process was started and has not been killed since.
    pub started: bool,
    /// Its agent, once that has finished starting.
    pub running: Option<Running>,
    /// The highest term of a pre-vote that it sent or received. Only a planted bug uses it.
    pub pre_voted: u64,
    /// The driver's inbox drops all droppable events.
    pub inbox_full: bool,
    /// The number of IP address changes.
    pub moves: u8,
    /// The last byte of its address. `None`: the machine is not on the network.
    pub host: Option<usize>,
    /// The agent has fenced itself and does not start again.
    pub fenced: bool,
}
