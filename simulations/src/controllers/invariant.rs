//! At most one node owns the VIP, and the epoch grows with each new owner (`docs/dev/design.md`).

use ha_core::base::id::{Epoch, NodeId};

/// Checks which kernels answer for the VIP, regardless of what the controllers report.
#[derive(Debug, Default)]
pub struct OneOwner {
    last: Option<(NodeId, Epoch)>,
    /// The number of changes of owner.
    pub changes: u64,
}

impl OneOwner {
    /// Checks the nodes that answer at this instant.
    pub fn look(
        &mut self,
        mut answering: impl Iterator<Item = (NodeId, Epoch)>,
    ) -> Result<(), String> {
        let Some(one) = answering.next() else {
            return Ok(());
        };
        if let Some(other) = answering.next() {
            return Err(format!(
                "split brain: {} and {} own the VIP in epochs {} and {}",
                one.0, other.0, one.1, other.1
            ));
        }
        if let Some((node, epoch)) = self.last
            && node != one.0
        {
            if one.1 <= epoch {
                return Err(format!(
                    "epoch {} of {} does not follow {epoch} of {node}",
                    one.1, one.0
                ));
            }
            self.changes += 1;
        }
        self.last = Some(one);
        Ok(())
    }
}
