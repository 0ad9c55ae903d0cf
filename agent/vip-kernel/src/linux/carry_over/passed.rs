//! Fills the sets by which the VIP owner passes packets to former owners.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use ha_core::base::hash::mix;
use ha_core::control::tickle::ClientConnection;

use super::rules::version;
use crate::linux::netlink::Netlink;
use crate::linux::nftables::elements::{self, NFPROTO_NETDEV};
use crate::linux::nftables::family::{FAMILIES, Family};
use crate::linux::nftables::ruleset::FENCE;
use crate::linux::nftables::sets::{self, Element, SetChange, SetContents, SetName};
use crate::linux::packet::frames::Mac;
use crate::linux::shared::Shared;

const LOOPBACK: u32 = 1;

#[derive(Default)]
pub(crate) struct PassedSets {
    wanted: BTreeMap<ClientConnection, Mac>,
    /// What was written. Only differences follow, so an element that a SYN has deleted stays away.
    written: SetContents,
    /// The kernel may differ from `written` for another reason.
    is_uncertain: bool,
}

impl PassedSets {
    pub(crate) fn set(
        &mut self,
        shared: &Shared,
        netfilter: &mut Netlink,
        wanted: BTreeMap<ClientConnection, Mac>,
    ) {
        self.wanted = wanted;
        let result = self.try_write(netfilter, self.contents(shared));
        self.is_uncertain = result.is_err();
        match result {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                shared.tables.change(|o| o.check = true)
            }
            Err(error) => shared.report_failure(format!(
                "cannot pass connections to the former VIP owner: {error}"
            )),
        }
    }

    /// Call after the fence tables have been written again.
    pub(crate) const fn invalidate(&mut self) {
        self.is_uncertain = true;
    }

    /// Repeats a write that has failed or has been lost.
    pub(crate) fn retry(&mut self, shared: &Shared, netfilter: &mut Netlink) {
        if self.is_uncertain {
            self.is_uncertain = self.try_write(netfilter, self.contents(shared)).is_err();
        }
    }

    fn try_write(&mut self, netfilter: &mut Netlink, contents: SetContents) -> io::Result<()> {
        if self.is_uncertain {
            self.written = sets::read(netfilter, &contents)?;
        }
        let mut changes = Vec::new();
        for (set, wanted) in &contents {
            let written = self.written.entry(set.clone()).or_default();
            let gone = Vec::from_iter(written.difference(wanted).cloned());
            let new = Vec::from_iter(wanted.difference(written).cloned());
            // Deleting a missing element would fail, so each is added first.
            for (is_new, elements) in [(true, gone.clone()), (false, gone), (true, new)] {
                changes.push(SetChange {
                    set: set.clone(),
                    is_new,
                    elements,
                });
            }
        }
        elements::change(netfilter, &changes)?;
        self.written = contents;
        Ok(())
    }

    fn contents(&self, shared: &Shared) -> SetContents {
        let name = |set: String| SetName {
            family: NFPROTO_NETDEV,
            table: FENCE,
            set,
        };
        let versioned = |set: &str, family| format!("{set}{}", version(family));
        let all = FAMILIES
            .iter()
            .flat_map(|family| ["passed", "former", "device"].map(|set| versioned(set, family)));
        let all = all.chain(["passing", "to_mac", "from_mac"].map(str::to_owned));
        let mut contents: SetContents = all.map(|set| (name(set), [].into())).collect();
        let mut add = |set: String, key: &[u8], data: Option<&[u8]>| {
            let element = Element {
                key: key.to_vec(),
                last: None,
                data: data.map(<[u8]>::to_vec),
            };
            contents.entry(name(set)).or_default().insert(element);
        };
        for (vip, nic) in super::nics(shared) {
            let family = Family::of(vip);
            let mut connections = self
                .wanted
                .iter()
                .filter(|(c, _)| c.vip.ip() == vip)
                .peekable();
            if connections.peek().is_none() {
                continue;
            }
            for (connection, mac) in connections {
                let key = [endpoint(connection.vip), endpoint(connection.client)].concat();
                add(versioned("passed", family), &key, None);
                let mark = mark_of(nic.mac, *mac);
                add(versioned("former", family), &key, Some(&mark));
                add("to_mac".to_owned(), &mark, Some(mac));
                add("from_mac".to_owned(), &mark, Some(&nic.mac));
            }
            let key = sets::of_address(vip).key;
            add(
                versioned("device", family),
                &key,
                Some(&nic.index.to_ne_bytes()),
            );
            for index in [nic.index, LOOPBACK] {
                add("passing".to_owned(), &index.to_ne_bytes(), None);
            }
        }
        contents
    }
}

fn endpoint(at: SocketAddr) -> Vec<u8> {
    sets::of_ports(at.ip(), at.port()..=at.port()).key
}

/// A hash stays the same while other former owners come and go.
fn mark_of(from: Mac, to: Mac) -> [u8; 4] {
    let hash = from
        .into_iter()
        .chain(to)
        .fold(0, |hash, byte| mix(hash ^ u64::from(byte)));
    (hash as u32).to_ne_bytes()
}
