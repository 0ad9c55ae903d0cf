//! The manual as the web UI serves it. The build script renders it from the Markdown pages.
//!
//! The agent hands these tables to `ha-web`. If that crate depended on this one, each edit of a page
//! would recompile the web UI and the API.

#![forbid(unsafe_code)]

/// The URL, the HTML and the plain text of each page. The text has a line for each section, in
/// which tabs separate the anchor, the heading and the words.
pub static PAGES: &[(&str, &str, &str)] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The URL, the media type and the content of each picture that a page shows.
pub static PICTURES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/pictures.rs"));
