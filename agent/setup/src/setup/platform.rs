//! What setup asks the operating system.

pub(super) use imp::{
    closed_local_ports, is_administrator, is_firewall_disabled, local_ports_warning, pin, platform,
    service_name,
};

#[cfg(target_os = "linux")]
mod imp {
    use super::super::system;
    use ha_config_profiles::Platform;
    use ha_core::model::{PortRange, VirtualIp};
    use ha_os::users;

    use std::fs::{self, File};
    use std::io;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    use std::path::Path;

    /// Opens a path without symbolic links. The returned name leads to that file while it is open.
    pub fn pin(path: &Path) -> io::Result<(File, String)> {
        let file = File::options()
            .read(true)
            .custom_flags(libc::O_PATH)
            .open(path)?;
        let name = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        if fs::read_link(&name)? != path {
            return Err(io::Error::other("the path now contains a symbolic link"));
        }
        Ok((file, name))
    }

    pub fn platform() -> Platform {
        Platform::Linux
    }

    pub fn is_administrator() -> bool {
        users::current() == users::UserId::ROOT
    }

    /// Only Windows Firewall is meant.
    pub const fn is_firewall_disabled() -> bool {
        false
    }

    /// Only Windows Firewall is meant.
    pub const fn closed_local_ports(_: &[VirtualIp]) -> Vec<(std::net::IpAddr, PortRange)> {
        Vec::new()
    }

    /// Only Windows Firewall is meant.
    pub const fn local_ports_warning(_: &[VirtualIp]) -> Option<crate::preflight::Finding> {
        None
    }

    /// The main name of a service's unit, which polkit uses. `None` if there is no such unit.
    pub fn service_name(name: &str) -> Option<String> {
        let show = ["systemctl", "show", "--property=Id,LoadState", "--", name];
        let shown = system::run(&show).ok()?;
        let id = shown.lines().find_map(|line| line.strip_prefix("Id="))?;
        (!shown.contains("LoadState=not-found")).then(|| id.to_owned())
    }
}

#[cfg(windows)]
mod imp {
    use ha_config_profiles::Platform;

    pub(crate) use crate::preflight::windows::facts::{
        closed_local_ports, is_firewall_disabled, local_ports_warning,
    };
    pub use ha_health_check::find_service as service_name;
    pub use ha_os::users::is_elevated as is_administrator;

    /// Setup changes no permissions of an application on Windows.
    pub fn pin(_: &std::path::Path) -> std::io::Result<(std::fs::File, String)> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    pub fn platform() -> Platform {
        Platform::Windows {
            system_dir: ha_os::paths::system_dir().display().to_string(),
        }
    }
}
