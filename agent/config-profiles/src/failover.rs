//! Derives a profile's failover-only form from its balancing form, so that each of the vendor's
//! values is written once.

use crate::ProfileError;
use toml_edit::{Array, DocumentMut, InlineTable, Item, RawString, Value};

const EXPLANATION: &str = "
# Failover only: the VIP owner serves all clients, and the other servers stand by. The address
# moves when the check fails. Set vip = \"none\" in agent.toml on a node without the application.
# A Windows server needs vip = \"native\", and failover_timeout = \"4s\" or more in [cluster].
# It cannot serve without quorum, so two Windows servers need a witness.
";
/// The keys that stay outside `all` when checks are combined, and their aliases.
const SCHEDULE: &str = "inter fastinter downinter timeout rise fall spread interval probe_interval \
    pass_detect_interval passdetect_interval receive pass_detect_count passdetect_count \
    fail_detect_count faildetect connect_timeout";
const NEW_LINE: &str = "\n    ";

/// Rewrites a generated `cluster.toml`. Hooks and the checks between nodes stay.
pub(crate) fn convert(text: &str) -> Result<String, ProfileError> {
    let balancing = text.parse::<DocumentMut>();
    let balancing = balancing.map_err(|why| ProfileError(vec![why.to_string()]))?;
    let mut document = balancing.clone();
    document.remove("frontend");
    document.remove("backend");
    // The comments at the end of a profile concern its backends.
    document.set_trailing("");
    let vip = &mut document["virtual_ip"][0];
    serve_locally(balancing.as_item(), vip);
    if let Some(table) = vip.as_table_mut() {
        table.decor_mut().set_prefix(EXPLANATION);
    }
    Ok(document.to_string())
}

/// Adds the ports and checks of a balancing `profile` to the table of a virtual IP. The VIP owner
/// serves every tier, so it must pass every backend's check. The first check sets the schedule.
pub fn serve_locally(profile: &Item, vip: &mut Item) {
    let tables = |key| (0..).map_while(move |at: usize| profile.get(key)?.get(at));
    for listeners in tables("frontend").filter_map(|f| f.get("listeners")?.as_array()) {
        // "all" already includes them.
        if let Some(ports) = vip["local_ports"]
            .or_insert(Array::new().into())
            .as_array_mut()
        {
            append_line(ports, listeners.iter().cloned(), listeners.decor().suffix());
        }
    }
    for backend in tables("backend") {
        if let Some(defaults) = backend
            .get("default_server")
            .and_then(Item::as_inline_table)
            && let Some(mut warmup) = defaults.get("warmup").cloned()
        {
            *warmup.decor_mut() = defaults.decor().clone();
            vip["warmup"].or_insert(warmup.into());
        }
        if let Some(expected) = backend.get("expected_up") {
            vip["expected_up"].or_insert(expected.clone());
        }
        if let Some(names) = backend.get("port_names").and_then(Item::as_inline_table) {
            add_port_names(vip, names);
        }
        if let Some(check) = backend.get("check") {
            add_check(vip, check.clone());
        }
    }
}

/// A port that already has a name keeps it.
fn add_port_names(vip: &mut Item, names: &InlineTable) {
    let known = vip["port_names"].or_insert(toml_edit::value(InlineTable::new()));
    for (port, name) in names {
        known[port].or_insert(toml_edit::value(name.as_str().unwrap_or_default()));
    }
    if let Some(inline) = known.as_inline_table_mut() {
        inline.fmt();
    }
}

fn add_check(vip: &mut Item, mut check: Item) {
    if vip.get("check").is_none() {
        if vip.is_inline_table() {
            check.make_value();
        }
        match &mut check {
            Item::Table(table) => table.set_position(None),
            Item::Value(value) if vip.is_inline_table() => value.decor_mut().clear(),
            _ => {}
        }
        vip["check"] = check;
        return;
    }
    let mut all = Array::new();
    append_line(&mut all, take_probes(&mut vip["check"]), None);
    let probes = take_probes(&mut check);
    append_line(
        &mut all,
        probes,
        check.as_value().and_then(|v| v.decor().suffix()),
    );
    vip["check"]["all"] = all.into();
    if let Some(inline) = vip["check"].as_inline_table_mut() {
        inline.fmt();
    }
}

/// Removes everything but the schedule from a check, and returns it as elements of `all`.
fn take_probes(check: &mut Item) -> Vec<Value> {
    let Some(table) = check.as_table_like_mut() else {
        return Vec::new();
    };
    let keys = table.iter().map(|(key, _)| key.to_owned());
    let keys = Vec::from_iter(keys.filter(|key| SCHEDULE.split(' ').all(|kept| kept != key)));
    let taken = keys
        .iter()
        .filter_map(|key| Some((key, table.remove(key)?.into_value().ok()?)));
    let mut probe = InlineTable::from_iter(taken);
    probe.fmt();
    match probe.get("all").and_then(Value::as_array) {
        Some(all) if probe.len() == 1 => all.iter().cloned().collect(),
        _ => vec![probe.into()],
    }
}

/// Appends those `values` that the array lacks, as one line that ends with `comment`.
fn append_line(
    array: &mut Array,
    values: impl IntoIterator<Item = Value>,
    comment: Option<&RawString>,
) {
    let bare = |value: &Value| value.clone().decorated("", "").to_string();
    let known = Vec::from_iter(array.iter().map(bare));
    let earlier_comment = array.trailing().as_str().unwrap_or_default().trim_end();
    let mut gap = format!("{earlier_comment}{NEW_LINE}");
    for value in values.into_iter().filter(|v| !known.contains(&bare(v))) {
        array.push_formatted(value.decorated(std::mem::replace(&mut gap, " ".to_owned()), ""));
    }
    if array.len() > known.len() {
        let comment = format!(
            " {}",
            comment
                .and_then(RawString::as_str)
                .unwrap_or_default()
                .trim()
        );
        array.set_trailing_comma(true);
        array.set_trailing(format!("{}\n", comment.trim_end()));
    }
}
