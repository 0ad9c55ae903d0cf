//! Advances the drains and the scheduled maintenance that users have started.

pub mod drains;
pub mod planned;
