//! The parts of the Npcap device that make no system calls.

use ha_segment::frames::Mac;
use std::net::Ipv4Addr;

/// Earlier versions can crash Windows when frames are injected.
const VERSION_MIN: (u32, u32) = (1, 87);

/// Completes the description of a problem with what to install.
pub(crate) fn advice(problem: &str) -> String {
    let (major, minor) = VERSION_MIN;
    format!(
        "{problem}: install Npcap {major}.{minor} or later from https://npcap.com with the option \"Restrict Npcap driver's access to Administrators only\"; the agent needs no restart"
    )
}

/// Checks a text such as `Npcap version 1.87, based on libpcap version 1.10.6`.
pub(crate) fn check_version(text: &str) -> Result<(), String> {
    let version = || {
        let rest = text.strip_prefix("Npcap ")?.split_once("version ")?.1;
        let mut numbers = rest.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    };
    match version() {
        Some(version) if version >= VERSION_MIN => Ok(()),
        Some((major, minor)) => Err(advice(&format!("Npcap {major}.{minor:02} is too old"))),
        None => Err(advice(&format!("wpcap.dll is not Npcap but {text:?}"))),
    }
}

/// The capture filter for ARP and for IPv4 packets to `vips` at `mac`, untagged or in VLAN 0.
pub(crate) fn filter(mac: Mac, vips: &[Ipv4Addr]) -> String {
    let mac = ha_segment::format_mac(mac);
    let wanted = |tag: usize| {
        let (kind, destination) = (12 + tag, 30 + tag);
        let is_vip = |vip: &Ipv4Addr| format!("ether[{destination}:4] = {:#x}", vip.to_bits());
        let vips: Vec<_> = vips.iter().map(is_vip).collect();
        let arp = format!("ether[{kind}:2] = 0x806");
        match vips.join(" or ").as_str() {
            "" => arp,
            vips => format!("{arp} or (ether[{kind}:2] = 0x800 and ({vips}) and ether dst {mac})"),
        }
    };
    let (untagged, tagged) = (wanted(0), wanted(4));
    format!("{untagged} or (ether[12:2] = 0x8100 and ether[14:2] & 0xfff = 0 and ({tagged}))")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_versions_of_npcap_are_accepted() {
        for (text, problem) in [
            ("Npcap version 1.87, based on libpcap version 1.10.6", ""),
            ("Npcap OEM version 1.100, based on libpcap", ""),
            ("Npcap version 2.00", ""),
            (
                "Npcap version 1.79, based on libpcap version 1.99",
                "1.79 is too old",
            ),
            ("Npcap version 0.9997", "too old"),
            ("WinPcap version 4.1.3", "is not Npcap"),
        ] {
            let found = check_version(text).err().unwrap_or_default();
            assert!(found.contains(problem), "{text}: {found}");
            assert_eq!(found.contains("install Npcap 1.87"), !problem.is_empty());
        }
    }

    #[test]
    fn the_filter_has_no_empty_alternative() {
        assert!(!filter([2; 6], &[]).contains("0x800"));
        let text = filter([2; 6], &[[10, 0, 0, 1].into(), [10, 0, 0, 2].into()]);
        assert!(text.contains("(ether[30:4] = 0xa000001 or ether[30:4] = 0xa000002)"));
    }
}
