//! The scripts that build and publish a release.

use std::path::Path;

use ha_tests::cluster::{cli_program, script};
use ha_tests::process;
use ha_tests::wine::{BOUND, program};

const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// Runs `.ci/publish` with a `gh` that only prints its arguments.
fn publish(tag: &str, packages: &Path) -> Result<String, String> {
    let tools = tempfile::tempdir().expect("a directory");
    process::write_executable(&tools.path().join("gh"), "#!/bin/sh\necho \"$@\"\n");
    let mut command = script(".ci/publish");
    command.arg(tag).arg(packages);
    command.env("PATH", format!("{}:/usr/bin:/bin", tools.path().display()));
    process::run(command, b"", BOUND).ok()
}

fn release(binaries: &Path, output: &Path) -> Result<String, String> {
    let mut command = script("packaging/release");
    command.arg("--binaries").args([binaries, output]);
    process::run(command, b"", BOUND * 10).ok()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_intact_packages_are_published_and_only_under_their_version() {
    let dir = tempfile::tempdir().unwrap();
    let files = r#"cd "$0" && touch a.msi old.msi && sha256sum a.msi >SHA256SUMS"#;
    process::must(&["sh", "-c", files, &dir.path().to_string_lossy()], "");
    let call = publish(TAG, dir.path()).unwrap();
    let expected = format!("release create {TAG} a.msi SHA256SUMS --");
    assert!(call.starts_with(&expected), "{call}");

    let refused = publish("v0.0.1", dir.path()).unwrap_err();
    assert!(refused.contains(TAG), "{refused}");
    std::fs::write(dir.path().join("a.msi"), "changed").unwrap();
    publish(TAG, dir.path()).expect_err("the checksum differs");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_release_without_its_programs_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let refused = release(dir.path(), dir.path()).unwrap_err();
    assert!(refused.contains("ha-agent is missing"), "{refused}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_release_has_four_packages_and_their_checksums() {
    let [binaries, output] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for name in ["ha-agent", "ha-cli"] {
        for file in [
            Path::new(&cli_program()).with_file_name(name),
            program(name),
        ] {
            let link = binaries.path().join(file.file_name().unwrap());
            std::os::unix::fs::symlink(file, link).unwrap();
        }
    }
    release(binaries.path(), output.path()).unwrap();
    let call = publish(TAG, output.path()).unwrap();
    for kind in [".deb ", ".rpm ", ".msi ", ".zip "] {
        assert_eq!(call.matches(kind).count(), 1, "{call}");
    }
}
