//! Watches the switch and records which machine answers for each virtual IP.
//!
//! A *sign* is an ARP reply or announcement, a neighbour advertisement, or an IP packet from
//! the virtual IP. Consecutive signs of one machine form a [`Reign`]. `A A B B` is one change
//! of owner. `A B A` is a split brain, unless the test caused it and called [`Observer::phase`]
//! first.
//!
//! In direct mode every server sends from the VIP, so the traffic of direct ports is no sign. All
//! other frames from the VIP still are.
//!
//! After a planned move, the former owner's TCP segments without SYN begin no reign, unless another
//! machine has accepted their connection. After a failover they do, until it has heard an owner.

mod capture;
mod former_owners;
pub mod packet;
pub mod report;
pub mod syn_acks;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

pub use report::{Reign, Report};

use crate::netns::Topology;
use crate::{sys, wait};
use capture::Capture;

/// Watches until it is dropped or asked for its last report.
pub struct Observer {
    stop: Arc<AtomicBool>,
    log: Arc<Mutex<Log>>,
    names: Vec<([u8; 6], String)>,
    /// The directory of each machine in `names`.
    dirs: Vec<PathBuf>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) reigns: Vec<Reign>,
    /// When each phase after the first began, and its name.
    pub(crate) phases: Vec<(Duration, String)>,
    /// Packets that the kernel dropped. Any loss invalidates the verdict.
    pub(crate) lost: u64,
    /// Everything that arrived before this instant (wall clock) has been read.
    pub(crate) read_until: Duration,
}

impl Observer {
    /// Starts watching these virtual IPs; returns when the socket is open.
    pub fn start(topology: &Topology, addresses: &[IpAddr]) -> Observer {
        Observer::with_direct_ports(topology, addresses, Vec::new())
    }

    /// Like [`Observer::start`], but any machine may serve these ports.
    pub fn with_direct_ports(
        topology: &Topology,
        addresses: &[IpAddr],
        ports: Vec<u16>,
    ) -> Observer {
        let stop = Arc::new(AtomicBool::new(false));
        let log = Arc::new(Mutex::new(Log::default()));
        let switch = topology.switch().to_owned();
        let capture = sys::in_netns(&switch, || Capture::open("br0"))
            .and_then(|opened| opened)
            .expect("the observer can listen on the switch");
        let machines = (topology.nodes().iter()).chain(topology.clients());
        let dirs = machines.clone().map(|m| m.dir().to_owned()).collect();
        let names = machines
            .map(|machine| (machine.mac(), machine.name.clone()))
            .collect();
        let thread = std::thread::spawn({
            let (stop, log, addresses) = (stop.clone(), log.clone(), addresses.to_vec());
            move || capture.watch(&addresses, &ports, &stop, &log)
        });
        Observer {
            stop,
            log,
            names,
            dirs,
            thread: Some(thread),
        }
    }

    /// Starts a new phase, in which an earlier owner may own the VIP again.
    pub fn phase(&self, name: &str) {
        self.log
            .lock()
            .expect("capture does not panic")
            .phases
            .push((sys::wall(), name.into()));
    }

    pub fn report(&self) -> Report {
        let asked = sys::wall();
        wait::until(
            "the observer to read what has arrived",
            Duration::from_secs(5),
            || {
                let read_until = self.log.lock().expect("capture does not panic").read_until;
                if read_until >= asked {
                    Ok(())
                } else {
                    Err(format!("{:?} behind", asked.saturating_sub(read_until)))
                }
            },
        );
        let mut log = self.log.lock().expect("capture does not panic").clone();
        // The agents' logs are read last, so that they cover every frame.
        let periods = (self.names.iter().zip(&self.dirs))
            .map(|((mac, name), dir)| (*mac, former_owners::read_periods(name, dir)))
            .collect();
        log.reigns = former_owners::excuse(&log.reigns, &periods);
        Report::new(&log, &self.names)
    }

    pub fn finish(self) -> Report {
        self.report()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
