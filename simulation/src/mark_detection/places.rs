//! Finds the calls that were answered inside a lost data centre.

use crate::{
    auditor::records::{Answer, Call},
    injected_fault::InjectedFault,
    plan::{DataCenter, Plan},
};

/// Counts the reads of the plan's clients that began and were answered while the client's data centre was cut off.
pub fn reads_in_lost_data_center(plan: &Plan, history: &[Call], faults: &[InjectedFault]) -> u64 {
    let mut count = 0;
    for loss in faults.iter().filter(|injected| injected.kind == "data-center-lost") {
        let lost = loss.nodes.first().copied().map(DataCenter::of_node);
        for call in history {
            let client = call.client as usize;
            let is_inside = client < plan.clients.len() && Some(plan.data_center_of_client(client)) == lost;
            let is_during = loss.from_ns < call.invoked_ns && call.answered_ns < loss.to_ns;
            if is_inside && is_during && matches!(call.answer, Answer::Read { .. }) {
                count += 1;
            }
        }
    }
    count
}
