//! The parts of the Npcap device that make no system calls.

use crate::error::DriverError;
use ha_vip::frames::Mac;
use std::borrow::Cow;
use std::net::Ipv4Addr;

/// Earlier versions of Npcap can crash Windows when frames are injected.
const NPCAP_VERSION_MIN: (u32, u32) = (1, 87);
/// The size of a `pcap_pkthdr`: a timestamp of 8 bytes and two lengths.
const HEADER: usize = 16;

/// Checks a text such as `Npcap version 1.87, based on libpcap version 1.10.6`.
///
/// Its form has changed by accident before. A text without a version passes, because every release
/// that is too old names its version, and an upgrade of Npcap must not disable every node.
pub(crate) fn check_version(text: &str) -> Result<(), DriverError> {
    let lower = text.to_ascii_lowercase();
    if lower.starts_with("winpcap") {
        return Err(DriverError::WinPcap {
            version: text.to_owned(),
        });
    }
    let version_of = |name| {
        let rest = lower.split_once(name)?.1.split("libpcap").next()?;
        let mut words = rest.split(|c: char| !c.is_ascii_digit() && c != '.');
        words.find_map(|word| {
            let mut numbers = word.split('.').map(str::parse);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        })
    };
    match version_of("npcap").or_else(|| version_of("packet.dll")) {
        Some((major, minor)) if (major, minor) < NPCAP_VERSION_MIN => {
            Err(DriverError::TooOld { major, minor })
        }
        _ => Ok(()),
    }
}

/// Removes the frame's 802.1Q tag if it names a VLAN that `is_own`.
pub(crate) fn without_own_tag(frame: &[u8], is_own: impl FnOnce(u16) -> bool) -> Cow<'_, [u8]> {
    if let Some(&[0x81, 0, high, low]) = frame.get(12..16)
        && let id @ 1.. = u16::from_be_bytes([high, low]) & 0xfff
        && is_own(id)
    {
        return [&frame[..12], &frame[16..]].concat().into();
    }
    frame.into()
}

/// Replaces the content of a send queue. Each frame follows its header without padding.
pub(crate) fn fill_queue(queue: &mut Vec<u8>, frames: &[&[u8]]) {
    queue.clear();
    for frame in frames {
        let length = (frame.len() as u32).to_ne_bytes();
        queue.extend_from_slice([[0; 4], [0; 4], length, length].as_flattened());
        queue.extend_from_slice(frame);
    }
}

/// The number of whole frames in the first `bytes` of their send queue.
pub(crate) fn frames_within(frames: &[&[u8]], bytes: usize) -> usize {
    let fitting = frames.iter().scan(bytes, |left, frame| {
        *left = left.checked_sub(HEADER + frame.len())?;
        Some(())
    });
    fitting.count()
}

/// The capture filter for ARP, and for relayed beacons and IPv4 packets to `vips` at `mac`, untagged or
/// in VLAN 0. It sees only the tags that the adapter has left in the frame.
pub(crate) fn filter(mac: Mac, vips: &[Ipv4Addr]) -> String {
    let mac = ha_vip::format_mac(mac);
    let wanted = |tag: usize| {
        let (kind, destination) = (12 + tag, 30 + tag);
        let is_vip = |vip: &Ipv4Addr| format!("ether[{destination}:4] = {:#x}", vip.to_bits());
        let vips: Vec<_> = vips.iter().map(is_vip).collect();
        let arp = format!("ether[{kind}:2] = 0x806");
        let beacon = format!("ether[{}:4] = {:#x}", 42 + tag, ha_vip::frames::BEACON_MARK);
        match vips.join(" or ").as_str() {
            "" => arp,
            vips => format!(
                "{arp} or (ether[{kind}:2] = 0x800 and (({vips}) or {beacon}) and ether dst {mac})"
            ),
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
            ("libpcap version 1.11.0 (packet.dll version 1.90)", ""),
            (
                "libpcap version 1.9.0 (packet.dll version 0.992)",
                "too old",
            ),
            ("Npcap, based on libpcap version 1.11.0", ""),
            ("NPcap (x64) v1.80", "1.80 is too old"),
            (
                "Npcap version 1.79, based on libpcap version 1.99",
                "1.79 is too old",
            ),
            ("Npcap version 0.9997", "too old"),
            ("WinPcap version 4.1.3", "is not Npcap"),
        ] {
            let found = check_version(text)
                .err()
                .map(|e| e.to_string())
                .unwrap_or_default();
            assert!(found.contains(problem), "{text}: {found}");
            assert_eq!(found.contains("install Npcap 1.88"), !problem.is_empty());
        }
    }

    #[test]
    fn only_the_tag_of_the_own_vlan_is_removed() {
        let frame = |tag: &[u8]| [&[2; 12], tag, &[8, 6, 0, 12]].concat();
        let received = |tag| without_own_tag(&frame(tag), |id| id == 12).into_owned();
        assert_eq!(received(&[0x81, 0, 0x60, 12]), frame(&[]));
        assert_eq!(received(&[0x81, 0, 1, 12]), frame(&[0x81, 0, 1, 12]));
        assert_eq!(received(&[]), frame(&[]));
    }

    #[test]
    fn a_partly_sent_queue_counts_its_whole_frames() {
        let (mut queue, frames) = (vec![9], [&[1; 61][..], &[2; 60]]);
        fill_queue(&mut queue, &frames);
        let counts = [0, 76, 77, queue.len() - 1, queue.len()].map(|n| frames_within(&frames, n));
        assert_eq!(counts, [0, 0, 1, 1, 2]);
    }

    #[test]
    fn the_filter_has_no_empty_alternative() {
        assert!(!filter([2; 6], &[]).contains("0x800"));
        let text = filter([2; 6], &[[10, 0, 0, 1].into(), [10, 0, 0, 2].into()]);
        assert!(text.contains("(ether[30:4] = 0xa000001 or ether[30:4] = 0xa000002)"));
    }
}
