//! Invariants of VIP ownership.

/// At most one node owns the VIP. Only a claim adds an owner, so checking claims is enough.
pub fn check_one_owner(me: usize, owners: &[usize]) -> Result<(), String> {
    match owners.iter().find(|h| **h != me) {
        Some(other) => Err(format!(
            "one holder: split brain between node-{me} and node-{other}"
        )),
        None => Ok(()),
    }
}

/// Each claim has a higher epoch than all earlier claims of other nodes. A witness never claims.
#[derive(Debug, Default)]
pub struct Epochs {
    newest: Option<(u64, usize)>,
}

impl Epochs {
    /// Whether the newest claim came from a node other than `me`.
    pub fn is_superseded(&self, me: usize) -> bool {
        self.newest.is_some_and(|(_, by)| by != me)
    }

    pub fn on_claim(&mut self, me: usize, term: u64, is_witness: bool) -> Result<(), String> {
        if is_witness {
            return Err(format!(
                "a witness never holds: the witness node-{me} owns the VIP"
            ));
        }
        if let Some((newest, by)) = self.newest
            && (term < newest || (term == newest && by != me))
        {
            return Err(format!(
                "epoch grows: node-{me} claims in epoch {term} after node-{by} in {newest}"
            ));
        }
        self.newest = Some((term, me));
        Ok(())
    }
}

/// A new VIP owner has applied every entry that any node has applied.
#[derive(Debug, Default)]
pub struct Knowledge {
    newest: u64,
}

impl Knowledge {
    pub fn on_applied(&mut self, index: u64) {
        self.newest = self.newest.max(index);
    }

    pub fn on_claim(&self, me: usize, index: u64) -> Result<(), String> {
        if index < self.newest {
            return Err(format!(
                "what was acknowledged survives: node-{me} owns the VIP at entry {index}, but entry {} was already applied",
                self.newest
            ));
        }
        Ok(())
    }
}
