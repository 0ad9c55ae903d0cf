//! Lists the released items that the next release breaks on purpose.

use crate::SNAPSHOT;

/// The first words of the removed items, and the name by which the changelog explains the break.
const REMOVALS: &[(&str, &str)] = &[
    ("cli ha-cli drain --sticky default:", "--sticky honour"),
    ("exit ha-cli ca retire =>", "ca retire"),
    ("json ha-cli ca retire =>", "ca retire"),
    ("exit ha-cli ca rotate =>", "ca rotate"),
    ("json ha-cli ca rotate =>", "ca rotate"),
    (
        "exit ha-cli drain app/a --deadline 2s --wait =>",
        "--sticky honour",
    ),
    (
        "json ha-cli drain app/a --deadline 2s --wait =>",
        "--sticky honour",
    ),
    (
        "exit ha-cli member remove node-3 --force =>",
        "member remove",
    ),
    (
        "json ha-cli member remove node-3 --force =>",
        "member remove",
    ),
    ("exit ha-cli member remove node-9 =>", "member remove"),
    ("json ha-cli member remove node-9 =>", "member remove"),
    ("exit ha-cli rollback 99 =>", "rollback"),
    ("json ha-cli rollback 99 =>", "rollback"),
    ("exit ha-cli rollback =>", "rollback"),
    ("json ha-cli rollback =>", "rollback"),
    ("exit ha-cli token revoke ${id} =>", "token revoke"),
    ("json ha-cli token revoke ${id} =>", "token revoke"),
    ("exit ha-cli user remove alice =>", "user remove"),
    ("json ha-cli user remove alice =>", "user remove"),
    ("exit ha-cli user remove carol =>", "user remove"),
    ("json ha-cli user remove carol =>", "user remove"),
    ("cli ha-cli journal", "journal"),
    ("cli ha-cli mesh", "mesh"),
    ("cli ha-cli same", "same"),
    ("cli ha-cli unbind", "unbind"),
    ("cli ha-cli user add --journal", "user add --journal"),
    ("http GET /nodes", "/nodes"),
    (
        "json GET /api/v1/whereis?client=127.0.0.1 => .bindings[].group",
        "bindings[].group",
    ),
    (
        "json ha-cli whereis 127.0.0.1 => .bindings[].group",
        "bindings[].group",
    ),
    ("metric ha_agent_bindings", "ha_agent_bindings"),
    ("metric ha_agent_cut_off", "ha_agent_cut_off"),
    ("metric ha_agent_deaths_endured", "ha_agent_deaths_endured"),
    ("metric ha_agent_holder", "ha_agent_holder"),
    ("proto BindingInfo string group", "BindingInfo.group"),
    ("rust const Problem::OWNER_PAUSES", "Problem::OWNER_PAUSES"),
    ("rust const Problem::OWNER_PAUSES:", "Problem::OWNER_PAUSES"),
    (
        "rust fn Machine<'a>::limitation(&Self)",
        "Machine::limitation",
    ),
    ("rust fn Machine<'a>::describe(&Self)", "Machine::describe"),
    (
        "rust fn Machine<'a>::describe_with(&Self,",
        "Machine::describe_with",
    ),
    (
        "rust fn Machine<'a>::patch_requests(&Self,",
        "Machine::patch_requests",
    ),
    ("rust fn Machine<'a>::phase(&Self)", "Machine::phase"),
    (
        "rust fn Machine<'a>::return_requests(&Self)",
        "Machine::return_requests",
    ),
    ("rust fn Machine<'a>::targets(&Self)", "Machine::targets"),
    (
        "rust fn Machine<'a>::undo_requests(&Self)",
        "Machine::undo_requests",
    ),
    ("rust impl Clone for MachinePhase", "MachinePhase"),
    ("rust impl Copy for MachinePhase", "MachinePhase"),
    ("rust impl Debug for MachinePhase", "MachinePhase"),
    ("rust impl Eq for MachinePhase", "MachinePhase"),
    ("rust impl PartialEq for MachinePhase", "MachinePhase"),
    ("rust impl Serialize for MachinePhase", "MachinePhase"),
    ("rust type MachinePhase", "MachinePhase"),
    ("rust use MachinePhase", "MachinePhase"),
    (
        "rust fn StatusReply::last_order(&Self,",
        "StatusReply::last_order",
    ),
    (
        "rust fn StatusReply::return_obstacle(&Self)",
        "StatusReply::return_obstacle",
    ),
    (
        "rust fn StatusReply::return_refusal(&Self,",
        "StatusReply::return_refusal",
    ),
    (
        "rust fn ServerStatus::is_serving(&Self)",
        "ServerStatus::is_serving",
    ),
    (
        "rust fn StatusReply::current_problems(&Self)",
        "StatusReply::current_problems",
    ),
    (
        "rust fn StatusReply::other_warnings(&Self)",
        "StatusReply::other_warnings",
    ),
    (
        "rust fn StatusReply::symptoms(&Self)",
        "StatusReply::symptoms",
    ),
];

pub fn covers(item: &str) -> bool {
    REMOVALS.iter().any(|(words, _)| begins_with(item, words))
}

fn begins_with(item: &str, words: &str) -> bool {
    let rest = item.strip_prefix(words);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

#[test]
fn the_changelog_explains_each_removal_of_a_released_item() {
    let changelog = include_str!("../../../CHANGELOG.md");
    let newest = changelog.split("\n## ").nth(1).unwrap();
    for (words, name) in REMOVALS {
        let was_released = SNAPSHOT.lines().any(|item| begins_with(item, words));
        assert!(was_released, "the snapshot has no item {words}");
        let is_explained = newest.contains(&format!("`{name}`"));
        assert!(is_explained, "the newest changelog section lacks `{name}`");
    }
}
