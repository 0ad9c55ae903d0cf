//! The manual that is built into the agent.

pub mod contents;
pub mod search;
pub mod topics;

/// The URL of the manual's index.
pub const INDEX: &str = "/help";

/// The tables of `ha-manual`, which describes their format.
#[derive(Clone, Copy, Default)]
pub struct Manual {
    pub pages: &'static [(&'static str, &'static str, &'static str)],
    pub pictures: &'static [(&'static str, &'static str, &'static [u8])],
}

/// A heading and the plain text below it.
#[derive(Clone, Copy)]
pub struct Section {
    pub anchor: &'static str,
    pub heading: &'static str,
    pub text: &'static str,
}

/// A link on a page. Both fields are HTML.
pub struct Link {
    pub url: &'static str,
    pub label: &'static str,
}

/// Needs no HTML parser, because `ha-manual` writes every link in one form and escapes all text.
fn links(html: &'static str) -> impl Iterator<Item = Link> {
    html.split("<a href=\"").skip(1).filter_map(|rest| {
        let (url, rest) = rest.split_once("\">")?;
        let (label, _) = rest.split_once("</a>")?;
        Some(Link { url, label })
    })
}

fn sections(page_text: &'static str) -> impl Iterator<Item = Section> {
    page_text.lines().filter_map(|line| {
        let (anchor, rest) = line.split_once('\t')?;
        let (heading, text) = rest.split_once('\t')?;
        Some(Section {
            anchor,
            heading,
            text,
        })
    })
}

pub fn title(page_text: &'static str) -> &'static str {
    sections(page_text)
        .next()
        .map_or("Help", |first| first.heading)
}

/// The URL for a citation such as `docs/tasks/patch.md`, which may have an anchor.
pub fn url_of(citation: &str) -> Option<String> {
    let (page, anchor) = citation.strip_prefix("docs/")?.split_once(".md")?;
    let (directory, name) = page.split_once('/')?;
    // A message can quote a user's text, which must not lead out of the manual.
    let is_name = |part: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    (is_name(directory) && is_name(name)).then(|| format!("{INDEX}/{page}{anchor}"))
}
