//! Checks what Cargo puts into the programs, and which compiler builds them.

use ha_test_support::cargo;

use super::{collect, none, root};

/// Each crate of the packaged programs, as a line with its source and its features.
fn packaged_crates() -> String {
    let mut tree = cargo::command("tree");
    tree.args(["--locked", "--package=ha-agent", "--package=ha-cli"]);
    tree.args(["--edges=normal", "--prefix=none", "--format={p} {f}"]);
    let output = tree.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_packages_get_no_test_feature() {
    let crates = packaged_crates();
    assert!(crates.contains("\nha-node "), "{crates}");
    let is_for_tests = |word| ["samples", "test-util", "testing"].contains(&word);
    let lines = crates.lines();
    let tainted = lines.filter(|line| line.split([' ', ',']).any(is_for_tests));
    let complaint = |line| format!("{line}: enable this feature only in [dev-dependencies]");
    none(tainted.map(complaint).collect());
}

/// With this feature, openraft builds 25 MiB of tables, which is half of an idle agent's memory.
#[test]
fn the_packages_get_no_runtime_statistics_of_openraft() {
    let crates = packaged_crates();
    let line = crates.lines().find(|line| line.starts_with("openraft "));
    assert!(!line.unwrap().contains("runtime-stats"), "{line:?}");
}

/// `.ci/oldest-rust` checks that this version compiles the workspace.
#[test]
fn the_manual_names_the_rust_version_of_the_manifest() {
    let version = env!("CARGO_PKG_RUST_VERSION");
    let mut pages = vec![root().join("README.md"), root().join("CONTRIBUTING.md")];
    collect(&root().join("docs"), &mut pages);
    pages.retain(|page| page.extension().is_some_and(|e| e == "md"));
    let mut mentions = 0;
    for page in pages {
        let text = std::fs::read_to_string(&page).unwrap();
        let text = text.replace("[Rust](https://rustup.rs)", "Rust");
        for (at, _) in text.match_indices("Rust 1.") {
            mentions += 1;
            let is_current = text[at..].starts_with(&format!("Rust {version}"));
            assert!(is_current, "{}: name Rust {version}", page.display());
        }
    }
    assert!(mentions > 0, "no page names the compiler");
}
