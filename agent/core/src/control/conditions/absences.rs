//! The conditions of a machine that stays out of service for too long.

use super::{Condition, ConditionKind, Situation};
use crate::model::Severity;
use crate::state::command::AdminTarget;
use crate::state::events::typed::TypedEvent;
use crate::state::{Facts, PlanStep};
use std::time::Duration;

const LEFT_OUT_AFTER: Duration = Duration::from_secs(24 * 3600);

impl Situation<'_> {
    pub(super) fn overdue_nodes(&self) -> Vec<Condition> {
        let mut found = Vec::new();
        for (&node, restart) in &self.facts.restarts {
            if restart.is_overdue {
                let name = self.facts.node_name(node);
                let text = format!(
                    "{name} is not back in service 30 minutes after it began to shut down: check its machine and its applications"
                );
                found.push(Condition::new(
                    ConditionKind::NodeOverdue,
                    &name,
                    Severity::Warning,
                    text,
                ));
            }
        }
        found
    }

    pub(super) fn left_out_nodes(&self) -> Vec<Condition> {
        let mut found = Vec::new();
        for (&node, record) in &self.facts.node_admin {
            let mut plans = self.facts.planned.iter();
            let returns_by_itself = plans
                .any(|p| p.order.target == AdminTarget::Node(node) && p.step != PlanStep::Planned);
            // A machine that has not survived its update counts too, because no other alert tells.
            if !returns_by_itself && self.wall >= record.since + LEFT_OUT_AFTER {
                let name = self.facts.node_name(node);
                let text = TypedEvent::LeftOut { node: name.clone() }.display();
                found.push(Condition::new(
                    ConditionKind::LeftOut,
                    &name,
                    Severity::Notice,
                    text,
                ));
            }
        }
        found
    }
}

/// The event for a node that is left out, unless the log has one since it was taken out.
pub(super) fn reminder(facts: &Facts, node: &str) -> Option<TypedEvent> {
    let record = facts.node_admin.get(&facts.member_named(node)?.id)?;
    let mut later = facts.events.kept().filter(|event| event.at >= record.since);
    let is_logged = later.any(|event| event.what.typed() == Some(TypedEvent::LeftOut { node }));
    (!is_logged).then(|| TypedEvent::LeftOut {
        node: node.to_owned(),
    })
}
