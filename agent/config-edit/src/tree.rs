//! Reads and changes TOML in any of its spellings, and keeps the layout around a change.

use toml_edit::{Array, ArrayOfTables, Decor, DocumentMut, Item, Key, RawString, Table, Value};

/// The elements of `parent.key`: an array of tables or of values.
pub fn list<'a>(parent: &'a Item, key: &'a str) -> impl Iterator<Item = &'a Item> {
    (0..).map_while(move |at: usize| parent.get(key)?.get(at))
}

/// A value as a user would type it. Empty if the key is missing.
pub fn text(parent: &Item, key: &str) -> String {
    parent
        .get(key)
        .and_then(Item::as_value)
        .map(plain)
        .unwrap_or_default()
}

pub fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.value().clone(),
        Value::Integer(number) => number.value().to_string(),
        Value::Array(items) => Vec::from_iter(items.iter().map(plain)).join(", "),
        _ => String::new(),
    }
}

pub fn inline_table() -> Value {
    toml_edit::InlineTable::new().into()
}

/// Sets a key, or removes it for `None`.
pub fn set(parent: &mut Item, key: &str, value: Option<Value>) {
    let Some(table) = parent.as_table_like_mut() else {
        return;
    };
    let is_resized = match (table.get_mut(key), value) {
        (Some(Item::Value(old)), Some(mut new)) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
            false
        }
        (_, Some(mut new)) => {
            new.decor_mut().clear();
            table.insert(key, new.into()).is_none()
        }
        (_, None) => table.remove(key).is_some(),
    };
    if let Some(inline) = parent.as_inline_table_mut()
        && is_resized
    {
        if is_blank(Some(inline.trailing())) {
            inline.set_trailing("");
        }
        // The space before the closing brace belongs to the value that was last.
        for (_, value) in inline.iter_mut() {
            clear_spaces(value.decor_mut());
        }
    }
}

/// Gives the key `new` the place and the comments of `old`. The caller then sets its value.
pub fn rename(parent: &mut Item, old: &str, new: &str) {
    let Some(table) = parent.as_table_like_mut().filter(|_| old != new) else {
        return;
    };
    if table.contains_key(new) || !table.get(old).is_some_and(Item::is_value) {
        return set(parent, old, None);
    }
    // A table can only append, so all keys are inserted again.
    let entries: Vec<(Key, Item)> = table
        .iter()
        .filter_map(|(key, item)| Some((table.key(key)?.clone(), item.clone())))
        .collect();
    table.clear();
    for (key, item) in entries {
        let decor = key.leaf_decor().clone();
        let key = if key.get() == old { Key::new(new) } else { key };
        table.entry_format(&key).or_insert(item);
        if let Some(mut inserted) = table.key_mut(key.get()) {
            *inserted.leaf_decor_mut() = decor;
        }
    }
}

fn raw(text: Option<&RawString>) -> &str {
    text.and_then(RawString::as_str).unwrap_or_default()
}

fn is_blank(text: Option<&RawString>) -> bool {
    !raw(text).contains('\n')
}

fn clear_spaces(decor: &mut Decor) {
    if is_blank(decor.prefix()) && is_blank(decor.suffix()) {
        decor.clear();
    }
}

/// Makes `parent.key` the list `wanted`. Elements that stay keep their place and their comments.
/// A new element inherits both from a removed one that it overlaps, or from the only removed one.
pub fn set_list(
    parent: &mut Item,
    key: &str,
    wanted: Vec<Value>,
    identity: fn(&Value) -> String,
    overlap: fn(&str, &str) -> bool,
) {
    let found = parent.as_table_like_mut().and_then(|t| t.get_mut(key));
    let Some(array) = found.and_then(Item::as_array_mut) else {
        return set(parent, key, Some(Value::from_iter(wanted)));
    };
    let had: Vec<String> = array.iter().map(identity).collect();
    let kept: Vec<String> = wanted.iter().map(identity).collect();
    let mut gone = Vec::from_iter((0..had.len()).filter(|at| !kept.contains(&had[*at])));
    let is_single = gone.len() == 1;
    for value in wanted.into_iter().filter(|v| !had.contains(&identity(v))) {
        let new = identity(&value);
        match gone
            .iter()
            .position(|at| is_single || overlap(&had[*at], &new))
        {
            Some(found) => drop(array.replace(gone.remove(found), value)),
            None => insert_value(array, array.len(), value),
        }
    }
    for at in gone.into_iter().rev() {
        remove_value(array, at);
    }
}

/// The text before element `at`, or before the closing bracket. Its first line is the comment of
/// the previous element.
fn take_gap(array: &mut Array, at: usize) -> String {
    if let Some(value) = array.get(at) {
        return value
            .decor()
            .prefix()
            .map_or(" ", |p| raw(Some(p)))
            .to_owned();
    }
    let mut gap = raw(Some(array.trailing())).to_owned();
    if let Some(last) = array.iter_mut().last() {
        gap.insert_str(0, raw(last.decor().suffix()));
        last.decor_mut().set_suffix("");
    }
    gap
}

fn set_gap(array: &mut Array, at: usize, gap: &str) {
    match array.get_mut(at) {
        Some(value) => value.decor_mut().set_prefix(gap),
        None => array.set_trailing(gap),
    }
}

fn insert_value(array: &mut Array, at: usize, value: Value) {
    let gap = take_gap(array, at);
    let first = raw(array.get(0).and_then(|v| v.decor().prefix()));
    let indent = first.rsplit_once('\n').map_or("    ", |(_, spaces)| spaces);
    let (before, after) = match gap.split_once('\n') {
        Some((comment, rest)) => (format!("{comment}\n{indent}"), format!("\n{rest}")),
        None => (" ".repeat(at.min(1)), gap),
    };
    array.insert_formatted(at, value.decorated(before, ""));
    set_gap(array, at + 1, &after);
}

fn remove_value(array: &mut Array, at: usize) {
    let (before, after) = (take_gap(array, at), take_gap(array, at + 1));
    array.remove(at);
    let gap = match (before.split_once('\n'), after.split_once('\n')) {
        (Some((comment, _)), Some((_, rest))) => format!("{comment}\n{rest}"),
        (None, Some(_)) => after,
        (None, None) if at == array.len() => after,
        _ => before,
    };
    set_gap(array, at, &gap);
}

/// Visits the tables that have a header.
fn each_table(item: &mut Item, visit: &mut dyn FnMut(&mut Table)) {
    let tables: Vec<&mut Table> = match item {
        Item::Table(table) => vec![table],
        Item::ArrayOfTables(tables) => tables.iter_mut().collect(),
        _ => Vec::new(),
    };
    for table in tables {
        if !table.is_implicit() && !table.is_dotted() {
            visit(table);
        }
        table
            .iter_mut()
            .for_each(|(_, inner)| each_table(inner, visit));
    }
}

pub fn push(parent: &mut Item, key: &str, table: Item) {
    insert(parent, key, list(parent, key).count(), table);
}

/// Adds a table to the list `parent.key`, in that list's spelling, after `at` elements.
pub fn insert(parent: &mut Item, key: &str, at: usize, mut table: Item) {
    let previous = match at {
        0 => &mut *parent,
        _ => &mut parent[key][at - 1],
    };
    // Tables with equal positions are written in the order of the tree.
    let mut last = None;
    each_table(previous, &mut |t| last = last.max(t.position()));
    each_table(&mut table, &mut |t| t.set_position(last));
    match parent[key].or_insert(Item::ArrayOfTables(ArrayOfTables::new())) {
        Item::ArrayOfTables(tables) => {
            if let Ok(mut table) = table.into_table() {
                table.decor_mut().set_prefix("\n");
                tables.insert(at, table);
            }
        }
        Item::Value(Value::Array(array)) => {
            if let Ok(value) = table.into_value() {
                insert_value(array, at, value);
            }
        }
        _ => {}
    }
}

pub fn remove(parent: &mut Item, key: &str, at: usize) {
    match &mut parent[key] {
        Item::ArrayOfTables(tables) => drop(tables.remove(at)),
        Item::Value(Value::Array(array)) => remove_value(array, at),
        _ => {}
    }
}

/// The comments above each table that do not describe it: those before an empty line, and those
/// that begin the file.
pub struct FreeComments(Vec<(Option<isize>, String)>);

impl FreeComments {
    pub fn of(document: &mut DocumentMut, text: &str) -> FreeComments {
        let mut found = Vec::new();
        each_table(document.as_item_mut(), &mut |table| {
            let prefix = raw(table.decor().prefix());
            let lines: Vec<&str> = prefix.split_inclusive('\n').collect();
            let is_empty = |line: &&str| line.ends_with('\n') && line.trim().is_empty();
            let first = if text.starts_with(prefix) {
                lines.len()
            } else {
                0
            };
            let free = lines[..lines.iter().rposition(is_empty).unwrap_or(first)].concat();
            if free.contains('#') {
                found.push((table.position(), free));
            }
        });
        found.sort();
        FreeComments(found)
    }

    /// Moves the comments of removed tables to the table that follows.
    pub fn restore(self, document: &mut DocumentMut) {
        let mut tables = Vec::new();
        each_table(document.as_item_mut(), &mut |table| {
            tables.push((table.position(), raw(table.decor().prefix()).to_owned()));
        });
        for (position, free) in self.0.into_iter().rev() {
            if tables
                .iter()
                .any(|(at, prefix)| *at == position && prefix.starts_with(&free))
            {
                continue;
            }
            let later = tables
                .iter()
                .map(|(at, _)| *at)
                .filter(|at| *at >= position);
            let mut next = later.min();
            if next.is_none() {
                document.set_trailing(format!("{free}{}", raw(Some(document.trailing()))));
            }
            each_table(document.as_item_mut(), &mut |table| {
                if next.take_if(|at| *at == table.position()).is_some() {
                    let own = raw(table.decor().prefix()).trim_start_matches(['\r', '\n']);
                    let prefix = format!("{free}\n{own}");
                    table.decor_mut().set_prefix(prefix);
                }
            });
        }
    }
}
