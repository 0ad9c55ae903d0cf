//! Wires the other crates into an agent. The program itself is `main.rs`, `args.rs` and `commands`.
//!
//! | module | job |
//! |---|---|
//! | [`run`] | starts the other crates' components, connects them and stops them |
//! | [`logging`] | the agent's log |
//! | [`service_manager`] | systemd and the Windows service |

pub mod logging;
pub mod run;
pub mod service_manager;

/// An error that ends the agent or a command and is shown as text.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
