//! Access control lists of files and pipes, which only Windows needs.

mod windows;

pub(crate) use windows::{Descriptor, Grant, Impersonation, personal_sddl, private_sddl};
