//! A reference model of the cluster: one machine that never fails.
//!
//! An acknowledged command has taken effect, and an unanswered one may have. A new VIP owner must
//! match the model in administrative states, configuration and members.

use ha_core::base::id::NodeId;
use ha_core::model::AdminState;
use ha_core::state::command::AdminChange;
use ha_core::state::{AdminRecord, Facts};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegisterKey {
    /// The administrative state of a node.
    Node(NodeId),
    Configuration,
    /// Whether a node is a member.
    Member(NodeId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Order(AdminChange),
    /// The text of the configuration file.
    Text(String),
    Is(bool),
}

#[derive(Debug, Default)]
struct Register {
    /// The last acknowledged value, with its world time.
    acknowledged: Option<(Value, u64)>,
    /// Later commands without an answer, which may still be committed.
    doubts: Vec<(Ticket, Value)>,
    /// The newest command that was submitted.
    submitted: Ticket,
    /// The command that wrote `acknowledged`.
    completed: Ticket,
}

/// The position of a command among those submitted for one register.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

impl Register {
    fn possible(&self) -> impl Iterator<Item = &Value> {
        self.acknowledged
            .iter()
            .map(|(value, _)| value)
            .chain(self.doubts.iter().map(|(_, value)| value))
    }
}

/// The model. Commands about one subject take effect in the order of their submission.
#[derive(Debug, Default)]
pub struct Ideal {
    registers: BTreeMap<RegisterKey, Register>,
}

impl Ideal {
    pub fn on_given(&mut self, subject: RegisterKey, value: Value) -> Ticket {
        let register = self.registers.entry(subject).or_default();
        register.submitted.0 += 1;
        register.doubts.push((register.submitted, value));
        register.submitted
    }

    /// Records the answer to a command that overlapped with no other.
    pub fn on_answered(&mut self, now: u64, subject: RegisterKey, value: &Value, done: bool) {
        let newest = self.registers.entry(subject).or_default().submitted;
        self.on_answer_to(newest, now, subject, value, done);
    }

    /// Records the answer to the command with `ticket`. A refused command changes nothing. Commands
    /// that were submitted later stay in doubt.
    pub fn on_answer_to(
        &mut self,
        ticket: Ticket,
        now: u64,
        subject: RegisterKey,
        value: &Value,
        done: bool,
    ) {
        let register = self.registers.entry(subject).or_default();
        if !done {
            register.doubts.retain(|(other, _)| *other != ticket);
            return;
        }
        if ticket < register.completed {
            return;
        }
        register.completed = ticket;
        register.acknowledged = Some((value.clone(), now));
        register.doubts.retain(|(other, _)| *other > ticket);
        // Removing a member also removes its administrative state.
        if let (RegisterKey::Member(node), Value::Is(false)) = (subject, value) {
            self.registers.remove(&RegisterKey::Node(node));
        }
    }

    pub fn orders_about(&self, node: NodeId) -> impl Iterator<Item = &AdminChange> {
        let register = self.registers.get(&RegisterKey::Node(node));
        register
            .into_iter()
            .flat_map(Register::possible)
            .filter_map(|value| {
                if let Value::Order(order) = value {
                    Some(order)
                } else {
                    None
                }
            })
    }

    /// A node's administrative state and its world time, unless a command is in doubt.
    pub fn order_about(&self, node: NodeId) -> Option<(&AdminChange, u64)> {
        let register = self
            .registers
            .get(&RegisterKey::Node(node))
            .filter(|r| r.doubts.is_empty())?;
        let (Value::Order(order), since) = register.acknowledged.as_ref()? else {
            return None;
        };
        Some((order, *since))
    }

    /// Checks that a read on `me` is not stale.
    pub fn on_read(&self, me: usize, facts: &Facts) -> Result<(), String> {
        let differs = self.on_claim(me, facts);
        differs.map_err(|why| format!("stale read, {why}"))
    }

    /// Checks the state of a new VIP owner against the model.
    pub fn on_claim(&self, me: usize, facts: &Facts) -> Result<(), String> {
        for (subject, register) in self
            .registers
            .iter()
            .filter(|(_, r)| r.acknowledged.is_some())
        {
            if !register
                .possible()
                .any(|value| is_so(facts, *subject, value))
            {
                return Err(format!(
                    "the ideal cluster: {subject:?} is {:?} in the model, but the VIP owner node-{me} has {}",
                    register.acknowledged,
                    found(facts, *subject)
                ));
            }
        }
        Ok(())
    }
}

fn is_so(facts: &Facts, subject: RegisterKey, value: &Value) -> bool {
    match (subject, value) {
        (RegisterKey::Node(node), Value::Order(order)) => {
            !facts.members.contains_key(&node) || carries_out(facts.node_admin.get(&node), order)
        }
        (RegisterKey::Configuration, Value::Text(text)) => facts
            .history
            .back()
            .is_some_and(|newest| newest.text == *text),
        (RegisterKey::Member(node), Value::Is(is)) => facts.members.contains_key(&node) == *is,
        _ => false,
    }
}

/// Whether the record results from the command, at once or after its drain.
fn carries_out(record: Option<&AdminRecord>, order: &AdminChange) -> bool {
    let ready = AdminRecord::default();
    let record = record.unwrap_or(&ready);
    let as_ordered = record.state == order.state
        && (record.deadline == order.deadline || record.deadline.is_none());
    as_ordered || (order.state == AdminState::Drain && order.then == Some(record.state))
}

fn found(facts: &Facts, subject: RegisterKey) -> String {
    match subject {
        RegisterKey::Node(node) => format!("{:?}", facts.node_admin.get(&node)),
        RegisterKey::Configuration => format!(
            "{:?}",
            facts
                .history
                .back()
                .map(|newest| (newest.version, &newest.text))
        ),
        RegisterKey::Member(node) => facts.members.contains_key(&node).to_string(),
    }
}
