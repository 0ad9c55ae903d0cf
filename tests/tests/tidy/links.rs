//! Checks the links of the Markdown pages.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{none, root};

/// The pages at the top level and in `docs/`.
fn pages() -> Vec<PathBuf> {
    [root(), root().join("docs"), root().join("docs/dev")]
        .iter()
        .flat_map(|dir| fs::read_dir(dir).unwrap())
        .map(|entry| entry.unwrap().path().canonicalize().unwrap())
        .filter(|path| path.extension().is_some_and(|e| e == "md"))
        .collect()
}

/// The targets of a page's links and images, except those on other sites.
fn links(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).unwrap();
    Parser::new_ext(&text, Options::ENABLE_TABLES)
        .filter_map(|event| match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                Some(dest_url.into_string())
            }
            _ => None,
        })
        .filter(|target| !target.contains(':'))
        .collect()
}

/// The anchors that GitHub gives the headings of a page.
fn anchors(page: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(page).unwrap();
    let (mut anchors, mut heading) = (BTreeSet::new(), String::new());
    for event in Parser::new(&text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading += &text,
            Event::End(TagEnd::Heading(_)) => {
                heading.retain(|c| c.is_alphanumeric() || " -_".contains(c));
                anchors.insert(heading.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

/// Whether a file exists and has the anchor, which may be empty.
pub fn exists(file: &Path, anchor: &str) -> bool {
    file.exists() && (anchor.is_empty() || anchors(file).contains(anchor))
}

#[test]
fn every_link_has_a_target() {
    let (mut broken, mut checked) = (Vec::new(), 0);
    for page in pages() {
        for link in links(&page) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.with_file_name(file),
            };
            if !exists(&target, anchor) {
                broken.push(format!("{}: broken link to {link}", page.display()));
            }
            checked += 1;
        }
    }
    assert!(checked > 100, "found only {checked} links");
    none(broken);
}

#[test]
fn the_readme_lists_every_page() {
    let listed: BTreeSet<PathBuf> = links(&root().join("README.md"))
        .iter()
        .filter_map(|link| root().join(link.split('#').next()?).canonicalize().ok())
        .collect();
    let missing = pages()
        .into_iter()
        .filter(|page| !page.ends_with("README.md") && !listed.contains(page))
        .map(|page| format!("add {} to the table in README.md", page.display()));
    none(missing.collect());
}
