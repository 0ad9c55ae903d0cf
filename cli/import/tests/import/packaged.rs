//! Imports the examples in Debian's haproxy and keepalived packages. Their licence differs from
//! ours, so they are read where they are installed.

use super::{files, imported, read, refused};
use ha_import::InputFile;
use std::path::Path;

const HAPROXY: [&str; 2] = ["/usr/share/doc/haproxy/examples", "/etc/haproxy"];
const KEEPALIVED: [&str; 2] = ["/usr/share/doc/keepalived/samples", "/etc/keepalived"];

fn found(directories: &[&str], is_one: fn(&str) -> bool) -> Vec<(String, String)> {
    let all = directories.iter().flat_map(|d| files(Path::new(d)));
    all.filter(|(name, _)| is_one(name)).collect()
}

#[test]
#[ignore = "needs the examples of haproxy and keepalived: use tests/run"]
fn packaged_examples_have_no_unknown_keywords_and_import_as_valid() {
    let haproxy = found(&HAPROXY, |name| name.ends_with(".cfg"));
    let keepalived = found(&KEEPALIVED, |name| name.starts_with("keepalived.conf"));
    if haproxy.is_empty() && keepalived.is_empty() {
        return ha_test_support::skip("needs the examples in the haproxy and keepalived packages");
    }
    let mut whole = 0;
    let sets = [(&haproxy, true), (&keepalived, false)];
    for ((name, text), is_haproxy) in sets
        .iter()
        .flat_map(|(set, is)| set.iter().map(move |f| (f, *is)))
    {
        let file = [InputFile { name, text }];
        let found = if is_haproxy {
            imported(&file, &[])
        } else {
            imported(&[], &file)
        };
        read(name, &found.cluster);
        let lost = refused(&found);
        assert!(
            lost.iter().all(|f| f.message != "unknown keyword"),
            "{name}: {lost:#?}"
        );
        let count = found.count;
        assert!(count.taken + count.inert + count.refused > 0, "{name}");
        println!(
            "{name}: {} lines taken, {} inert, {} refused",
            count.taken, count.inert, count.refused
        );
        whole += usize::from(lost.is_empty());
    }
    println!(
        "{whole} of {} convert completely",
        haproxy.len() + keepalived.len()
    );
}
