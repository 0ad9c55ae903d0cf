//! Keeps the generated tables of the manual current.

use std::fs;

const END: &str = "<!-- /generated -->";

/// A Markdown table whose first column is a name and whose last column describes it.
///
/// # Panics
///
/// Panics if there is no row, or if a row has no description.
pub fn table<const N: usize>(header: [&str; N], rows: &[[String; N]]) -> String {
    assert!(!rows.is_empty(), "found no {}", header[0]);
    let mut text = format!("{}\n{}\n", header.join(" | "), ["---"; N].join("|"));
    for row in rows {
        assert!(!row[N - 1].is_empty(), "{} has no description", row[0]);
        let cells = row.each_ref().map(|cell| cell.replace('|', "\\|"));
        text += &(cells.join(" | ") + "\n");
    }
    text
}

/// Asserts that the blocks `<!-- generated:KIND NAME -->` of a page are exactly `blocks`, which has
/// the text for each name. With `HA_UPDATE_DOCS=1`, it rewrites them instead.
///
/// # Panics
///
/// Panics if a block is stale, missing or unknown.
pub fn assert_current(page: &str, kind: &str, blocks: &[(&str, String)]) {
    let path = crate::cargo::workspace().join(page);
    // Tests in several processes share a page.
    let lock = fs::File::open(&path).expect(page);
    lock.lock().expect(page);
    let old = fs::read_to_string(&path).expect(page);
    let prefix = format!("<!-- generated:{kind} ");
    let mut new = old.clone();
    for (name, text) in blocks {
        let start = format!("{prefix}{name} -->");
        let Some((before, rest)) = new.split_once(&start) else {
            panic!("{page} lacks a block: add {start}{END}");
        };
        let (_, after) = rest
            .split_once(END)
            .filter(|(inside, _)| !inside.contains("<!--"))
            .unwrap_or_else(|| panic!("{page} lacks {END} after {start}"));
        new = format!("{before}{start}\n\n{text}\n{END}{after}");
    }
    let count = new.matches(&prefix).count();
    assert_eq!(count, blocks.len(), "{page} has an unknown block of {kind}");
    assert_page(page, &new);
}

/// Asserts that a page has this text. With `HA_UPDATE_DOCS=1`, it rewrites the page instead.
///
/// # Panics
///
/// Panics if the page is stale.
pub fn assert_page(page: &str, text: &str) {
    let path = crate::cargo::workspace().join(page);
    if fs::read_to_string(&path).expect(page) != text {
        assert!(
            std::env::var("HA_UPDATE_DOCS").is_ok_and(|value| value == "1"),
            "the generated parts of {page} are stale: run .ci/regenerate"
        );
        fs::write(path, text).expect(page);
    }
}
