//! Reads fields and variants with their doc comments from source text in rustfmt's layout.

use std::fs;
use std::path::Path;

/// A field or a variant.
#[derive(Default)]
pub struct Member {
    pub name: String,
    /// Empty for a variant.
    pub field_type: String,
    pub attributes: String,
    pub doc: String,
}

/// The text of all files below a directory.
pub fn read_tree(path: &Path) -> String {
    if path.is_file() {
        return fs::read_to_string(path).unwrap();
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .map(|entry| read_tree(&entry.unwrap().path()))
        .collect()
}

/// The name and the members of the first type in `source`.
pub fn first_type(source: &str) -> (&str, Vec<Member>) {
    let (head, body) = source.split_once(" {\n").unwrap();
    let (mut members, mut next) = (Vec::new(), Member::default());
    for line in body.lines().map(str::trim).take_while(|line| *line != "}") {
        if let Some(doc) = line.strip_prefix("///") {
            next.doc = (next.doc + doc).trim().to_owned();
        } else if line.starts_with("#[") {
            next.attributes += line;
        } else if !line.is_empty() && !line.starts_with("//") {
            let line = line.strip_suffix(',').expect(line);
            let (name, field_type) = line.split_once(": ").unwrap_or((line, ""));
            next.name = last_word(name).to_owned();
            next.field_type = field_type.to_owned();
            members.push(std::mem::take(&mut next));
        }
    }
    (last_word(head), members)
}

fn last_word(text: &str) -> &str {
    text.rsplit(' ').next().unwrap()
}
