//! Detects which fence this machine supports by testing it on the loopback interface.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use crate::linux::nftables::elements::{ElementSocket, MIN_TTL};
use crate::linux::nftables::nft::Nft;
use crate::linux::nftables::ruleset::{Features, fence_rules, fence_sets};
use crate::types::{ActiveFence, FenceMode, VipError, VipSettings};

/// Selects the fence from the settings and the machine's support. Creates the empty tables.
pub(crate) fn choose_fence(settings: &VipSettings) -> Result<(ActiveFence, Features), VipError> {
    let least = Features::TRIES[Features::TRIES.len() - 1];
    if settings.fence == FenceMode::Lifetime {
        return Ok((ActiveFence::Lifetime, least));
    }
    match try_nftables(settings) {
        Ok(features) if settings.fence == FenceMode::Auto => {
            Ok((ActiveFence::NftablesAndLifetime, features))
        }
        Ok(features) => Ok((ActiveFence::Nftables, features)),
        Err(error) if settings.fence == FenceMode::Auto => {
            tracing::warn!(%error, "nftables fence unavailable; using only the address lifetime of 1 s");
            Ok((ActiveFence::Lifetime, least))
        }
        Err(error) => Err(VipError::FenceUnavailable(error.to_string())),
    }
}

fn try_nftables(settings: &VipSettings) -> Result<Features, VipError> {
    let nft = Nft::new(&settings.nft);
    // Documentation addresses never appear on a real network.
    let members: Vec<IpAddr> = ["192.0.2.1", "2001:db8::1"]
        .into_iter()
        .filter_map(|a| a.parse().ok())
        .collect();
    let loopback = BTreeMap::from([(1, "lo".to_owned())]);
    let mut last = VipError::Nft("not tried".to_owned());
    let both = |features| {
        [true, false].map(|carry_over| Features {
            carry_over,
            ..features
        })
    };
    for features in Features::TRIES.into_iter().flat_map(both) {
        let script = format!(
            "{}{}",
            fence_sets(features),
            fence_rules(&loopback, features)
        );
        match nft.check(&script) {
            Ok(()) => {
                if !features.carry_over {
                    tracing::warn!(error = %last, "this kernel cannot pass packets to a former VIP owner, so a planned move resets the open connections");
                }
                nft.run(&fence_sets(features))?;
                let mut elements =
                    ElementSocket::open(features).map_err(VipError::kernel("open nfnetlink"))?;
                let in_place = try_elements(&mut elements, &members)
                    .map_err(VipError::kernel("test the nftables lease elements"))?;
                let deadline = elements.set_deadline(Duration::ZERO);
                if let Err(error) = &deadline {
                    tracing::warn!(%error, "nftables cannot read the clock on this kernel, so the fence can close a few ticks late");
                }
                return Ok(Features {
                    deadline: deadline.is_ok(),
                    in_place,
                    ..features
                });
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Exercises the element operations. Returns whether in-place renewal works.
fn try_elements(elements: &mut ElementSocket, members: &[IpAddr]) -> io::Result<bool> {
    // The renewal fails if the elements expire first, as they would on a busy machine.
    elements.claim(members, MIN_TTL * 500, Duration::ZERO)?;
    elements.renew(members, MIN_TTL, Duration::ZERO)?;
    // This is the operation that `renew` uses for in-place renewal.
    elements.prolong(members, MIN_TTL * 10)?;
    std::thread::sleep(MIN_TTL * 2);
    match elements.delete_unexpired(members) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
