//! Prepares a machine to run the agent.
//!
//! | module | job |
//! |---|---|
//! | [`preflight`] | checks that the machine can run the agent |
//! | [`install`] | installs the programs and the service without a package |
//! | [`setup`] | configures, joins and starts a node in one command |

pub mod install;
pub mod preflight;
pub mod setup;
