//! Measures the size and the encoding and decoding time of a snapshot with a given number of sticky
//! sessions: `cargo run --release -p ha-format --example snapshot -- 1000000`.
#![allow(
    clippy::disallowed_methods,
    missing_docs,
    reason = "real time is what is measured"
)]

use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::state::ClusterState;
use ha_core::state::stick::{StickEntry, StickKey};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let bindings: u32 = match std::env::args().nth(1) {
        Some(number) => number.parse()?,
        None => 1_000_000,
    };
    let mut state = ClusterState::default();
    for n in 0..bindings {
        let key = StickKey {
            table: "mfp".into(),
            client: IpAddr::V4(Ipv4Addr::from_bits(0x0a00_0000 + n)),
        };
        let at = Timestamp(1_800_000_000_000 + u64::from(n));
        let entry = StickEntry {
            server: ServerId(n % 1000),
            host: IpAddr::V4(Ipv4Addr::from_bits(0x0a50_0001 + n % 1000)),
            bound_at: at,
            used_at: at,
            expire: Duration::from_secs(1800),
        };
        state.stick.put(key, entry, bindings);
    }
    let began = Instant::now();
    let written = state.for_serialisation();
    let copied = began.elapsed();
    let at = RecordVersion(1);
    let began = Instant::now();
    let bytes = ha_format::encode(at, &written)?;
    let encoded = began.elapsed();
    let began = Instant::now();
    let back: ClusterState = ha_format::decode(VersionRange { min: at, max: at }, &bytes)?;
    let decoded = began.elapsed();
    assert_eq!(
        back.stick.table().len(),
        bindings as usize,
        "all of them are there"
    );
    println!(
        "{bindings} bindings, {} bytes: copied for writing in {copied:?}, encoded in {encoded:?}, decoded in {decoded:?}",
        bytes.len()
    );
    Ok(())
}
