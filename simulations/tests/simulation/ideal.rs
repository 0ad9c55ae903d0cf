//! Tests of the model against which acknowledged commands are checked.

use ha_core::base::id::NodeId;
use ha_core::state::Facts;
use ha_simulations::cluster::invariants::ideal::{Ideal, RegisterKey, Value};

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn an_acknowledgement_supersedes_only_earlier_commands() {
    let member = RegisterKey::Member(NodeId::from_random(1));
    let (added, without_member) = (Value::Is(true), Facts::default());
    let mut ideal = Ideal::default();
    let add = ideal.on_given(member, added.clone());
    ideal.on_given(member, Value::Is(false));
    ideal.on_answer_to(add, 1, member, &added, true);
    assert_eq!(ideal.on_claim(1, &without_member), Ok(()));

    let add = ideal.on_given(member, added.clone());
    ideal.on_answer_to(add, 2, member, &added, true);
    assert!(ideal.on_claim(1, &without_member).is_err());
}
