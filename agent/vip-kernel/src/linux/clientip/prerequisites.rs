//! Checks the prerequisites of `source = "clientip"` and describes what is missing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ha_core::routing::clientip::ClientIpProblem;

use super::{TIMEOUT, rules};
use crate::linux::address::host::HostAddresses;
use crate::linux::netlink::{Netlink, addresses, links};
use crate::linux::nftables::nft::Nft;
use crate::linux::preflight::has_strict_rp_filter;
use crate::linux::shared::Shared;
use crate::types::{VipError, VipSettings};

/// Checks the prerequisites without changing anything.
pub(crate) fn preflight(settings: &VipSettings) -> Option<ClientIpProblem> {
    if let Err(error) = Nft::new(&settings.nft).check(&rules::text()) {
        return Some(ClientIpProblem {
            // A busy machine may still support the rules.
            for_all: !matches!(error, VipError::TimedOut(_)),
            ..unsupported(&error)
        });
    }
    let mut route = Netlink::open(libc::NETLINK_ROUTE, TIMEOUT).ok()?;
    let have = addresses::list(&mut route).ok()?;
    let own = have.iter().find(|a| a.address == settings.node_address)?;
    rp_filter_problem(&mut route, settings, [own.index].into())
}

fn unsupported(error: &VipError) -> ClientIpProblem {
    ClientIpProblem {
        why: format!(
            "{error} (this needs Linux 5.9 or later and nftables with nft_ct, nft_fib, nft_socket and nft_reject_inet)"
        ),
        for_all: true,
    }
}

/// Checks whether `rp_filter` drops packets that another node sends on behalf of routed clients.
fn rp_filter_problem(
    route: &mut Netlink,
    settings: &VipSettings,
    interfaces: BTreeSet<u32>,
) -> Option<ClientIpProblem> {
    let default_interface = HostAddresses::read(settings.node_address, route).default_interface?;
    let links = links::list(route).ok()?;
    let elsewhere =
        |l: &&links::Link| interfaces.contains(&l.index) && l.index != default_interface;
    let strict = links
        .iter()
        .filter(elsewhere)
        .find(|l| has_strict_rp_filter(&l.name))?;
    Some(ClientIpProblem {
        why: format!(
            "{0} drops packets from clients behind a router (strict rp_filter, and the default route uses another interface): run `sysctl net.ipv4.conf.{0}.rp_filter=2`",
            strict.name
        ),
        for_all: false,
    })
}

/// Derives the problem from the result of applying the rules, which lists the unreachable nodes.
pub(crate) fn diagnose(
    route: &mut Netlink,
    shared: &Shared,
    applied: &Result<Vec<IpAddr>, VipError>,
) -> Option<ClientIpProblem> {
    match applied {
        Err(error) => Some(unsupported(error)),
        Ok(routed) if !routed.is_empty() => {
            let names: Vec<String> = routed.iter().map(ToString::to_string).collect();
            Some(ClientIpProblem {
                why: format!(
                    "{} is on a different network segment: while that node owns the virtual IP, servers on this node cannot reply",
                    names.join(", ")
                ),
                for_all: false,
            })
        }
        Ok(_) => {
            let links = links::list(route).ok()?;
            let ours = shared.plan().interfaces();
            let here = links
                .iter()
                .map(|l| l.index)
                .filter(|i| ours.contains_key(i));
            rp_filter_problem(route, &shared.settings, here.collect())
        }
    }
}
