//! Reads the table of contents from the manual's index, so that no second list of pages exists.
//!
//! The index is HTML that `ha-manual` wrote. All strings here are parts of it, and already escaped.

use super::{INDEX, Link, Manual, links};

/// A heading of the index, with the pages and the headings below it.
pub struct Chapter {
    pub heading: &'static str,
    pub entries: Vec<Link>,
    pub subchapters: Vec<Chapter>,
}

impl Chapter {
    pub fn contains(&self, url: &str) -> bool {
        self.entries.iter().any(|entry| entry.url == url)
            || self.subchapters.iter().any(|chapter| chapter.contains(url))
    }
}

pub fn chapters(manual: Manual) -> Vec<Chapter> {
    let index = manual.pages.iter().find(|(url, ..)| *url == INDEX);
    index.map_or_else(Vec::new, |(_, html, _)| chapters_at(2, html))
}

fn chapters_at(level: usize, html: &'static str) -> Vec<Chapter> {
    html.split(&format!("<h{level} "))
        .skip(1)
        .filter_map(|part| chapter(level, part))
        .collect()
}

/// `html` begins inside the heading's tag. A heading that lists no page is not a chapter.
fn chapter(level: usize, html: &'static str) -> Option<Chapter> {
    let (_, rest) = html.split_once('>')?;
    let (heading, body) = rest.split_once(&format!("</h{level}>"))?;
    let before_subchapters = body.split(&format!("<h{} ", level + 1)).next()?;
    let items = before_subchapters.split("<li>").skip(1);
    body.contains("<li>").then(|| Chapter {
        heading,
        entries: items.filter_map(|item| links(item).next()).collect(),
        subchapters: chapters_at(level + 1, body),
    })
}
