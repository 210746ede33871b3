//! Applied index and log time never go back while a node runs. (After a crash they may: the log is applied again.)

use std::collections::BTreeMap;

use super::{Invariant, Observation, Process};

#[derive(Default)]
pub(super) struct AppliedIsMonotone {
    highest: BTreeMap<Process, Applied>,
}

#[derive(Default)]
struct Applied {
    index: u64,
    log_time: u64,
}

impl Invariant for AppliedIsMonotone {
    fn name(&self) -> &'static str {
        "applied_is_monotone"
    }

    fn check(&mut self, Observation { node, incarnation, status, .. }: &Observation) -> Option<String> {
        let now = Applied { index: status.applied_index, log_time: status.last_timestamp };
        let before = self.highest.entry(Process { node: *node, incarnation: *incarnation }).or_default();
        if now.index < before.index || now.log_time < before.log_time {
            return Some(format!(
                "n{} had applied (index, log time) ({}, {}) and reports ({}, {})",
                node + 1,
                before.index,
                before.log_time,
                now.index,
                now.log_time
            ));
        }
        *before = now;
        None
    }
}
