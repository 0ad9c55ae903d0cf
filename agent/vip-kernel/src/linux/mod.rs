//! Manages the virtual IPs in the Linux kernel: addresses, fence, announcements and interception.
//!
//! The caller passes the end of its lease. The kernel answers for the VIPs until then and no
//! longer, whatever happens to this process.
//!
//! - `vip_manager`: implements [`crate::VirtualIps`] and orders the kernel and the data plane.
//! - `kernel`, `shared`: start and stop the threads, and hold the state that they share.
//! - `fence`: renews the lease in the kernel, and forwards SYNs during a handover.
//! - `address`: assigns VIPs to interfaces, then adds, announces and removes them.
//! - `nftables`: generates, installs and repairs the fence and interception tables.
//! - `monitor`, `probe`: detect link changes and address conflicts, and query the segment.
//! - `listeners`, `proxied_connections`: list the TCP listeners, and wait for the proxy's resets.
//! - `carry_over`: passes packets to a former owner, and delivers them there.
//! - `tickle`: sends tickle ACKs after a takeover.
//! - `clientip`, `dead_host_responder`: implement `source = "clientip"` and `answer_for_dead`.
//! - `direct`: steers and accepts the packets of direct frontends.
//! - [`preflight`]: checks the machine and its firewall without changing anything.
//! - [`watchdog`], `cleanup`, `instance_lock`: clean up after a crash and exclude a second agent.
//! - `netlink`, `packet`, `clock`: wrap the sockets, the wire formats and the lease clock.
//!
//! ```text
//!  hold / release ──> ha-fence ─────> ha-address ───> gratuitous ARP
//!                     nftables        addresses with
//!                     elements        a lifetime
//!                        │ lost table     ▲ plan, carrier, conflict
//!                        ▼                │
//!  configure ───────> ha-tables       ha-watch <── link, address, ARP and ND events
//!                                        │ announcement of the next owner
//!  release for a handover ──────────> ha-parking ──> client SYNs to the next owner
//! ```
//!
//! | thread | owns | never waits for |
//! |---|---|---|
//! | `ha-fence` | the lease elements in the nftables sets | anything but one netlink transaction |
//! | `ha-address` | the addresses and their announcements | the `nft` program |
//! | `ha-tables` | the tables, their rules and the VIP plan | |
//! | `ha-watch` | carrier, address events and address conflicts | |
//! | `ha-parking` | connection attempts during a handover | any other thread |
//! | `ha-clientip` | the return path of replies to client addresses | |
//! | `ha-direct` | the rules and routes of direct mode | |
//! | `ha-stand-in` | resets on behalf of dead hosts, if enabled | |
//!
//! The tables have fixed names, so only one agent may run per network namespace.

mod address;
mod carry_over;
mod cleanup;
mod clientip;
mod clock;
mod dead_host_responder;
mod direct;
mod fence;
mod instance_lock;
mod kernel;
mod listeners;
mod monitor;
mod netlink;
mod nftables;
mod packet;
pub mod preflight;
mod probe;
mod proxied_connections;
mod shared;
mod tickle;
mod vip_manager;
pub mod watchdog;

pub use cleanup::{cleanup, remove_clientip_rules, remove_direct_rules};
pub use clock::boot_now;
pub use dead_host_responder::DeadHostResponder;
pub use direct::sockets::{closed_connections, connections};
pub use kernel::Kernel;
pub use listeners::tcp_listeners;
pub use vip_manager::start;
