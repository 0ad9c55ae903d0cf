//! Old or missing `nft` programs.

use std::path::PathBuf;
use std::sync::Arc;

use ha_core::base::time::Instant;
use ha_vip_kernel::platform::{self, preflight};
use ha_vip_kernel::{Traffic, VipSettings, VirtualIps};

use crate::net::{Net, V4, V6, ip, sh};
use crate::service::intercepts;
use crate::tools::{ms, vip, wait_for};

/// A wrapper around the installed `nft` that rejects some rulesets.
pub struct LimitedNft(PathBuf);

impl LimitedNft {
    /// The wrapper fails if a line of the ruleset matches the regular expression `pattern`.
    pub fn rejecting(net: &Net, pattern: &str) -> Self {
        let path = std::env::temp_dir().join(net.name("nft"));
        // A child writes the file: a descriptor open in this process could cause ETXTBSY.
        sh(&format!(
            "cat > '{0}' <<'END'\n#!/bin/sh\nrules=$(cat)\n\
             echo \"$rules\" | grep -E '{pattern}' >&2 && exit 1\n\
             echo \"$rules\" | nft \"$@\"\nEND\nchmod +x '{0}'",
            path.display()
        ));
        Self(path)
    }

    pub fn settings(&self) -> VipSettings {
        VipSettings {
            nft: self.0.clone(),
            ..VipSettings::new(ip("10.77.0.1"))
        }
    }
}

impl Drop for LimitedNft {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

pub struct NoTraffic;

impl Traffic for NoTraffic {
    fn open(&self, _: Instant) {}

    fn close(&self) {}

    fn sessions(&self) -> u64 {
        0
    }
}

/// Starts address management on node `a` the way the agent does.
pub fn start_with(net: &Net, settings: VipSettings) -> Arc<dyn VirtualIps> {
    let (events, _) = tokio::sync::mpsc::channel(1);
    let started = net.within("a", || {
        platform::start(settings, Arc::new(NoTraffic), events)
    });
    started.expect("started").0
}

/// Covers the known differences only. For the full check, run this suite with nft 0.9.8 in `PATH`.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn rulesets_avoid_syntax_that_nft_0_9_8_rejects() {
    let Some(net) = Net::parallel() else { return };
    let nft = LimitedNft::rejecting(&net, "ha_[a-z]+ (in|out) |flags [a-z,]+ /|hook egress");
    let settings = nft.settings();
    assert_eq!(
        net.within("a", move || preflight::clientip(&settings)),
        None
    );
    let node = start_with(&net, nft.settings());
    assert_eq!(node.fence(), "agent, nftables, address lifetime");
    node.configure(vec![vip(V4), vip(V6)], intercepts(&[V4, V6]));
    wait_for("eligible", ms(10_000), || node.obstacle().is_none());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_without_nft_names_the_missing_package() {
    let Some(net) = Net::parallel() else { return };
    let settings = VipSettings {
        nft: "/nonexistent/nft".into(),
        ..VipSettings::new(ip("10.77.0.1"))
    };
    let node = start_with(&net, settings);
    node.configure(vec![vip(V4)], intercepts(&[V4]));
    wait_for("the remedy", ms(10_000), || {
        node.obstacle()
            .is_some_and(|o| o.contains("install nftables 0.9.8 or later"))
    });
}
