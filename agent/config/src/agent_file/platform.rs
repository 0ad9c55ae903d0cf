//! What differs between platforms in `agent.toml`. Nodes share `cluster.toml`, so its parser must
//! not use this module.

use super::VipMode;
use std::path::Path;

pub(super) const WINDOWS: bool = cfg!(windows);

/// The values of `vip`, with the default first.
pub(super) const VIP_MODES: &[(&str, VipMode)] = match WINDOWS {
    true => &[
        ("packet", VipMode::Packet),
        ("native", VipMode::Native),
        ("bind", VipMode::Bind),
        ("none", VipMode::None),
    ],
    false => &[
        ("kernel", VipMode::Kernel),
        ("packet", VipMode::Packet),
        ("bind", VipMode::Bind),
        ("none", VipMode::None),
    ],
};

pub(super) const INTERFACE_REMEDY: &str = match WINDOWS {
    true => {
        "write an adapter name from `Get-NetAdapter`, e.g. \"Ethernet 2\", or one per virtual IP: { print = \"Ethernet 2\" }"
    }
    false => {
        "write an interface name from `ip link`, e.g. \"eth0\", or one per virtual IP: { print = \"eth0.20\" }"
    }
};

/// Whether the system allows `name` for an interface. On Linux it also appears in nftables rules.
pub(super) fn is_interface_name(name: &str) -> bool {
    if WINDOWS {
        return (1..=256).contains(&name.chars().count()) && !name.contains(char::is_control);
    }
    let is_allowed = |b: u8| b.is_ascii_graphic() && !b"\"\\*$/".contains(&b);
    (1..=15).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Whether `path` is absolute. On Windows a control character comes from a backslash in double
/// quotes, as in `"C:\temp"`.
pub(super) fn is_absolute(path: &Path) -> bool {
    path.is_absolute() && !(WINDOWS && path.to_string_lossy().contains(char::is_control))
}

/// The remedy for a path that is not absolute. `windows` is relative to `C:\ProgramData\ha-agent`.
pub(super) fn path_remedy(linux: &str, windows: &str) -> String {
    if WINDOWS {
        format!(
            r"write an absolute path in single quotes, such as 'C:\ProgramData\ha-agent\{windows}'"
        )
    } else {
        format!("write an absolute path, such as {linux}")
    }
}
