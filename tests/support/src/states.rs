//! Feeds every state of a server or node to a display or a wait, and compares the results with a
//! column of the tables in `tests/support/states`.
//!
//! The displays are private to their crates, so each crate checks its own columns, in tests whose
//! names end with `for_every_state`. A new state is one more row, which all of them then receive.

use std::collections::BTreeMap;
use std::fmt::Display;

/// The cells of one state, by the names of their columns.
pub type Row = BTreeMap<String, String>;

/// The rows of the table `servers` or `nodes`.
pub fn rows(table: &str) -> Vec<Row> {
    let path = format!("{}/states/{table}.txt", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("a table of states");
    let mut lines = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split('|').map(|cell| cell.trim().to_owned()));
    let columns = lines.next().expect("a header");
    lines
        .map(|cells| columns.clone().zip(cells).collect())
        .collect()
}

/// Asserts that `result` gives the value in `column` for each row. A `bool` reads `yes` or `no`.
#[track_caller]
pub fn check<T: Display>(table: &str, column: &str, result: impl Fn(&Row) -> T) {
    let rows = rows(table);
    assert!(!rows.is_empty(), "the table {table} is empty");
    let mut wrong = String::new();
    for row in &rows {
        let found = result(row).to_string();
        let found = match found.as_str() {
            "true" => "yes",
            "false" => "no",
            other => other,
        };
        if found != row[column] {
            wrong += &format!("  {}: {found}, not {}\n", row["state"], row[column]);
        }
    }
    assert!(wrong.is_empty(), "{table}, column {column}:\n{wrong}");
}

/// The `ServerStatus` of a row. A macro keeps this crate independent of `ha-proto`.
#[macro_export]
macro_rules! server_of {
    ($row:expr) => {
        ha_proto::control::ServerStatus {
            status: $row["state"].clone(),
            admin: $row["admin"].clone(),
            role: $row["role"].clone(),
            own_admin: "ready".to_owned(),
            ..Default::default()
        }
    };
}

/// The `StatusReply` of a cluster whose only node is in this state, and has an empty name.
#[macro_export]
macro_rules! cluster_of {
    ($state:expr) => {
        ha_proto::control::StatusReply {
            nodes: vec![ha_proto::control::NodeStatus {
                state: $state.to_owned(),
                admin: "ready".to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        }
    };
}
