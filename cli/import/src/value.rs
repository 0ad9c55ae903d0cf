//! Helpers for building and reading `toml_edit` values.
//!
//! Every table is inline and keeps its keys in insertion order. Every value fits on one line, so
//! that it can be written into a `#@` annotation.

use ha_core::base::text::is_control;
use ha_core::base::time::format_duration;
use ha_core::base::units::parse_duration_with_unit;
use std::time::Duration;
use toml_edit::DocumentMut;
pub(crate) use toml_edit::{InlineTable as Table, Value};

/// The unit of a duration without a suffix, in both haproxy.cfg and `cluster.toml`.
pub(crate) const MS: Duration = Duration::from_millis(1);
/// The longest timeout or interval in `cluster.toml`. HAProxy allows a few hours more.
pub(crate) const TIMER_MAX: Duration = Duration::from_secs(24 * 86_400);

/// Like `Into<Value>`, but also for durations, ports and vectors, and with one-line strings.
pub(crate) trait IntoToml {
    fn into_toml(self) -> Value;
}

macro_rules! into_toml {
    ($($type:ty: |$value:ident| $convert:expr;)*) => {$(
        impl IntoToml for $type {
            fn into_toml(self) -> Value {
                let $value = self;
                $convert
            }
        }
    )*};
}

into_toml! {
    Value: |value| value;
    Table: |table| table.into();
    bool: |flag| flag.into();
    u16: |number| i64::from(number).into();
    u32: |number| i64::from(number).into();
    &str: |text| string(text);
    String: |text| string(&text);
    Duration: |time| if time.is_zero() { 0_i64.into() } else { string(&format_duration(time)) };
}

impl<T: IntoToml> IntoToml for Vec<T> {
    fn into_toml(self) -> Value {
        Value::Array(self.into_iter().map(T::into_toml).collect())
    }
}

/// A one-line string. By default `toml_edit` would write newlines and Unicode controls unescaped.
fn string(text: &str) -> Value {
    let escape = |c: char| match c {
        '"' | '\\' | '\n' | '\r' | '\t' => c.escape_default().to_string(),
        c if is_control(c) => format!("\\u{:04X}", u32::from(c)),
        c => c.to_string(),
    };
    let escaped: String = text.chars().map(escape).collect();
    format!("\"{escaped}\"")
        .parse()
        .unwrap_or_else(|_| text.into())
}

/// Typed access to a table's keys.
pub(crate) trait TableExt {
    /// A table with one key.
    fn of(key: &str, value: impl IntoToml) -> Self;
    /// Replaces the key's value in place, or appends the key.
    fn set(&mut self, key: &str, value: impl IntoToml);
    /// Sets every key of `other`.
    fn merge(&mut self, other: &Table);
    fn text(&self, key: &str) -> Option<&str>;
    fn table(&self, key: &str) -> Option<&Table>;
    /// The table without its braces: `key = value, key = value`.
    fn pairs(&self) -> String;
}

impl TableExt for Table {
    fn of(key: &str, value: impl IntoToml) -> Table {
        Table::from_iter([(key, value.into_toml())])
    }

    fn set(&mut self, key: &str, value: impl IntoToml) {
        self.insert(key, value.into_toml());
    }

    fn merge(&mut self, other: &Table) {
        for (key, value) in other {
            self.set(key, value.clone());
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    fn table(&self, key: &str) -> Option<&Table> {
        self.get(key)?.as_inline_table()
    }

    fn pairs(&self) -> String {
        let text = self.to_string();
        text[1..text.len() - 1].trim().to_owned()
    }
}

/// Parses a TOML document, and discards its comments and layout.
pub(crate) fn parse_table(text: &str) -> Result<Table, String> {
    let document = text.parse::<DocumentMut>();
    let document = document.map_err(|e| e.message().to_owned())?;
    Ok(unformatted_table(
        &document.as_table().clone().into_inline_table(),
    ))
}

fn unformatted_table(table: &Table) -> Table {
    table
        .iter()
        .map(|(key, value)| (key, unformatted(value)))
        .collect()
}

fn unformatted(value: &Value) -> Value {
    match value {
        Value::String(text) => string(text.value()),
        Value::Integer(number) => (*number.value()).into(),
        Value::Array(list) => Value::Array(list.iter().map(unformatted).collect()),
        Value::InlineTable(table) => unformatted_table(table).into(),
        other => {
            let mut other = other.clone();
            other.decor_mut().clear();
            other
        }
    }
}

/// Parses a duration in which a bare number means milliseconds.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    parse_duration_with_unit(text, MS).ok()
}

/// The duration in a string or an integer.
pub(crate) fn as_duration(value: &Value) -> Option<Duration> {
    match value.as_integer() {
        Some(ms) => u64::try_from(ms).ok().map(Duration::from_millis),
        None => parse_duration(value.as_str()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip_in_their_largest_whole_unit() {
        for (ms, text) in [
            (0, "0"),
            (1500, "\"1500ms\""),
            (5000, "\"5s\""),
            (90_000, "\"90s\""),
            (1_800_000, "\"30m\""),
            (86_400_000, "\"1d\""),
        ] {
            let duration = Duration::from_millis(ms);
            assert_eq!(duration.into_toml().to_string(), text);
            assert_eq!(as_duration(&duration.into_toml()), Some(duration));
        }
        for text in ["", "s", "-1s", "1.5s", "1 x", "99999999999999999999s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn tables_round_trip_on_one_printable_line() {
        let text = "a \"b\" \\ \n\r\t\u{1b}\u{7f}\u{202e} ü";
        let mut table = Table::of("text", text);
        table.set("list", vec![1_u32, 2]);
        table.set("odd key", Table::of("x", true));
        let line = table.pairs();
        assert!(!line.contains(is_control), "{line}");
        assert!(
            line.ends_with(r#"list = [1, 2], "odd key" = { x = true }"#),
            "{line}"
        );
        let parsed = parse_table(&format!("x = {{ {line} }}")).unwrap();
        let parsed = parsed.table("x").unwrap();
        assert_eq!((parsed.text("text"), parsed.pairs()), (Some(text), line));
    }

    #[test]
    fn parsing_discards_comments_and_line_breaks() {
        let text =
            "a = [\n 0x1, # one\n]\nb.c = true # two\n[[d]] # three\ne = \"\"\"\nx\ny\"\"\"\n";
        let expected = r#"a = [1], b = { c = true }, d = [{ e = "x\ny" }]"#;
        assert_eq!(parse_table(text).unwrap().pairs(), expected);
    }
}
