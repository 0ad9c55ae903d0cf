//! Runs the `ha_test_parsers` target named by `HA_FUZZ_READER` under libFuzzer. With
//! `HA_FUZZ_SAMPLES=DIRECTORY`, it writes the seed corpus and exits.

#![no_main]

use ha_test_parsers::{READERS, Reader, samples};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

static READER: LazyLock<Reader> = LazyLock::new(|| {
    let name = name();
    READERS
        .iter()
        .find(|(n, _)| *n == name)
        .expect("a known fuzz target")
        .1
});

fn name() -> String {
    std::env::var("HA_FUZZ_READER").expect("./run sets HA_FUZZ_READER")
}

/// Must run before libFuzzer starts, which would report the exit as a crash.
fn write_samples_if_asked() {
    let Ok(directory) = std::env::var("HA_FUZZ_SAMPLES") else {
        return;
    };
    let (name, samples) = (name(), samples().expect("samples can be made"));
    for (at, (_, sample)) in samples.iter().enumerate().filter(|(_, (n, _))| *n == name) {
        std::fs::write(format!("{directory}/sample-{at}"), sample)
            .expect("the directory can be written");
    }
    std::process::exit(0);
}

fuzz_target!(
    init: write_samples_if_asked(),
    |bytes: &[u8]| (*READER)(bytes)
);
