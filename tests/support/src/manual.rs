//! Finds the parts of the manual that tests follow.

/// The section of a Markdown page under `heading`, such as `## Backup`, with its subsections.
///
/// # Panics
///
/// Panics if the page lacks the heading.
pub fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let level = |line: &str| line.bytes().take_while(|&byte| byte == b'#').count();
    let (mut start, mut at, mut in_code) = (None, 0, false);
    for line in page.split_inclusive('\n') {
        in_code ^= line.trim_start().starts_with("```");
        match start {
            _ if in_code => {}
            None if line.trim_end() == heading => start = Some(at),
            Some(start) if (1..=level(heading)).contains(&level(line)) => return &page[start..at],
            _ => {}
        }
        at += line.len();
    }
    &page[start.unwrap_or_else(|| panic!("the page has no heading {heading:?}"))..]
}
