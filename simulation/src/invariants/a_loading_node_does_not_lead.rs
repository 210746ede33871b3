//! A node that is loading its accounts doesn't lead: it could apply nothing, so no payment would be answered.

use super::{Invariant, Observation};

pub(super) struct ALoadingNodeDoesNotLead;

impl Invariant for ALoadingNodeDoesNotLead {
    fn name(&self) -> &'static str {
        "a_loading_node_does_not_lead"
    }

    fn check(&mut self, now: &Observation) -> Option<String> {
        let leads = now.is_loading() && now.status.role == "Leader";
        leads.then(|| format!("n{} leads in term {} and is still loading", now.node + 1, now.status.term))
    }
}
