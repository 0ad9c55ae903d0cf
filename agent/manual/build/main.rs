//! Finds the pages of the manual, gives each a URL, and writes the tables of the library.
//!
//! A file is named by its path in the repository, with forward slashes on every platform.

mod render;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The pages outside `docs` that the index lists.
const PROJECT_PAGES: [&str; 4] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
];
const PICTURE_TYPES: [(&str, &str); 3] = [
    (".png", "image/png"),
    (".gif", "image/gif"),
    (".svg", "image/svg+xml"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let package = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2).ok_or("found no workspace")?;
    let mut files = BTreeSet::new();
    for source in PROJECT_PAGES.into_iter().chain(["docs"]) {
        // Cargo scans a directory, so it also notices a new page.
        println!("cargo:rerun-if-changed=../../{source}");
        collect(root, source.to_owned(), &mut files)?;
    }
    let mut pages = String::new();
    let mut pictures = BTreeMap::new();
    for page in files.iter().filter(|file| file.ends_with(".md")) {
        let markdown = fs::read_to_string(root.join(page)).map_err(|e| format!("{page}: {e}"))?;
        // Git on Windows may have converted the line ends.
        let markdown = markdown.replace("\r\n", "\n");
        let (html, text) = render::page(&markdown, &mut |link| {
            if link.starts_with('#') || link.contains(':') {
                return Some(link.to_owned());
            }
            let (path, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
            let file = files.get(&resolve(page, path))?;
            if !file.ends_with(".md") {
                let (_, kind) = PICTURE_TYPES.iter().find(|(end, _)| file.ends_with(end))?;
                pictures.insert(file, *kind);
            }
            Some(url(file) + anchor)
        });
        pages += &format!("({:?}, {html:?}, {text:?}),\n", url(page));
    }
    let mut rows = String::new();
    for (file, kind) in pictures {
        // The debug format escapes the backslashes of a Windows path.
        let path = root.join(file).display().to_string();
        rows += &format!("({:?}, {kind:?}, include_bytes!({path:?})),\n", url(file));
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("pages.rs"), format!("&[{pages}]"))?;
    fs::write(out.join("pictures.rs"), format!("&[{rows}]"))?;
    Ok(())
}

/// Adds a file, or all files below a directory.
fn collect(root: &Path, path: String, files: &mut BTreeSet<String>) -> io::Result<()> {
    if !root.join(&path).is_dir() {
        files.insert(path);
        return Ok(());
    }
    for entry in fs::read_dir(root.join(&path))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // Editors keep hidden files beside a page.
        if !name.starts_with('.') {
            collect(root, format!("{path}/{name}"), files)?;
        }
    }
    Ok(())
}

/// The file to which a relative link on `page` leads.
fn resolve(page: &str, link: &str) -> String {
    let mut parts = Vec::from_iter(page.split('/'));
    parts.pop();
    for part in link.split('/') {
        if part == ".." {
            parts.pop();
        } else if part != "." {
            parts.push(part);
        }
    }
    parts.join("/")
}

fn url(file: &str) -> String {
    let name = file.trim_end_matches(".md");
    match name.strip_prefix("docs/") {
        Some("README") => "/help".to_owned(),
        Some(name) => format!("/help/{name}"),
        None => format!("/help/dev/{name}"),
    }
}
