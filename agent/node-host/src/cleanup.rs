//! Removes what a killed agent left in the kernel. It goes by a mark and needs no configuration.

use ha_os::process::missing_network_privileges;
use ha_vip_kernel::{VipError, VipSettings};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

pub struct CleanupReport {
    /// The addresses and rules that were removed.
    pub removed: Vec<String>,
    /// Whether the nftables rules were checked, which needs `CAP_NET_ADMIN`.
    pub rules_checked: bool,
}

impl fmt::Display for CleanupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.removed.is_empty(), self.rules_checked) {
            (false, _) => write!(f, "removed: {}", self.removed.join(", "))?,
            (true, true) => f.write_str("nothing to remove")?,
            (true, false) => f.write_str("no virtual IP to remove")?,
        }
        if self.rules_checked {
            Ok(())
        } else {
            f.write_str("\nnftables rules were not checked: rerun as root or with CAP_NET_ADMIN")
        }
    }
}

/// Removes the managed addresses and nftables tables. With `for_restart` it keeps the rules that
/// sessions through other nodes need: those of `source = "clientip"` and of direct mode.
///
/// # Errors
/// An agent is running, or the kernel refuses.
pub fn cleanup(for_restart: bool) -> Result<CleanupReport, VipError> {
    let settings = VipSettings::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let removed = crate::platform::remove_addresses(&settings, &[])?;
    let mut removed: Vec<String> = removed.iter().map(ToString::to_string).collect();
    let rules_checked = !missing_network_privileges().contains(&"CAP_NET_ADMIN");
    if rules_checked && !for_restart && crate::platform::remove_clientip_rules(&settings)? {
        removed.push("the rules of source = \"clientip\"".to_owned());
    }
    if rules_checked && !for_restart && crate::platform::remove_direct_rules(&settings)? {
        removed.push("the rules of direct mode".to_owned());
    }
    Ok(CleanupReport {
        removed,
        rules_checked,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchecked_rules_are_not_reported_as_removed() {
        let text = |rules_checked| {
            let removed = Vec::new();
            CleanupReport {
                removed,
                rules_checked,
            }
            .to_string()
        };
        assert_eq!(text(true), "nothing to remove");
        assert!(
            !text(false).contains("nothing to remove"),
            "{}",
            text(false)
        );
        assert!(text(false).contains("were not checked"), "{}", text(false));
    }
}
