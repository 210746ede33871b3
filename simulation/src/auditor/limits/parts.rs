//! Splits a write into the parts that a limit admits or refuses as a whole: its chains, or its groups of steps.

use std::fmt;

use crate::auditor::{
    blanks::chains_of,
    call_text::{PARTS_MAX, describe_step, describe_transfer},
    codes::{
        self,
        transfer::{LOW_DISK_SPACE, QUOTA_EXCEEDED},
    },
    records::{transfer_flags as tf, *},
};

/// A chain, a group, or a lone event or step.
#[derive(Debug, Clone, Copy)]
pub enum Members<'a> {
    Accounts(&'a [Account]),
    Transfers(&'a [Transfer]),
    Steps(&'a [Step]),
}

pub struct Part<'a> {
    pub members: Members<'a>,
    /// The status of the limit that has refused the part.
    pub limit: Option<u32>,
    pub is_created: bool,
}

/// Returns the parts of a call, each with its outcome. If a limit has refused the whole call, it has refused each part.
pub fn parts_of(call: &Call) -> Vec<Part<'_>> {
    let statuses = statuses_of(&call.answer);
    let limit_of_call = match &call.answer {
        Answer::Unavailable(error) => limit_in(error),
        _ => None,
    };

    let mut parts = Vec::new();
    let mut first = 0;
    for members in members_of(&call.op) {
        let own_statuses = statuses.get(first..first + members.count()).unwrap_or_default();
        first += members.count();
        let own_limit = own_statuses.iter().copied().find(|status| codes::is_limit(*status));
        parts.push(Part { members, limit: own_limit.or(limit_of_call), is_created: own_statuses.contains(&CREATED) });
    }
    parts
}

/// Returns the status of each event or step. A read and a call that has failed have no statuses.
fn statuses_of(answer: &Answer) -> Vec<u32> {
    match answer {
        Answer::Written { results, steps, .. } if steps.is_empty() => {
            results.iter().map(|result| result.status).collect()
        }
        Answer::Written { steps, .. } => steps.iter().map(|result| result.status).collect(),
        _ => Vec::new(),
    }
}

/// Splits a request into its chains or groups.
fn members_of(op: &Op) -> Vec<Members<'_>> {
    let chains = chains_of(op).into_iter();
    match op {
        Op::CreateAccounts(events) => chains.map(|chain| Members::Accounts(&events[chain])).collect(),
        Op::CreateTransfers(events) => chains.map(|chain| Members::Transfers(&events[chain])).collect(),
        Op::CreateSteps(steps) => groups_of(steps).map(Members::Steps).collect(),
        _ => Vec::new(),
    }
}

/// Returns the status of the limit that an error names, by its reason or in the words of a node.
pub fn limit_in(error: &str) -> Option<u32> {
    if error.contains("LOW_DISK_SPACE") || error.contains("has disk space left") {
        Some(LOW_DISK_SPACE)
    } else if error.contains("QUOTA_EXCEEDED") || error.contains("has reached its quota") {
        Some(QUOTA_EXCEEDED)
    } else {
        None
    }
}

impl<'a> Members<'a> {
    fn count(self) -> usize {
        match self {
            Members::Accounts(events) => events.len(),
            Members::Transfers(events) => events.len(),
            Members::Steps(steps) => steps.len(),
        }
    }

    pub fn steps(self) -> &'a [Step] {
        match self {
            Members::Steps(steps) => steps,
            _ => &[],
        }
    }

    /// Returns the ledger of each pending transfer for which the members need room in a quota.
    pub(super) fn demand(self) -> Vec<u32> {
        if let Members::Transfers(events) = self {
            let expiring = events.iter().filter(|event| can_expire(event));
            return expiring.map(|event| event.ledger).collect();
        }

        let mut ledgers = Vec::new();
        for step in self.steps() {
            if let Action::Hold { items, timeout } = &step.body.action
                && *timeout > 0
            {
                // Each source may become a pending transfer.
                let sources_count: usize = items.iter().map(|item| item.sources.len()).sum();
                ledgers.extend(std::iter::repeat_n(step.transaction.ledger, sources_count));
            }
        }
        ledgers
    }

    /// Returns whether the members are of a kind that a low disk admits.
    pub(super) fn only_end_holds(self) -> bool {
        match self {
            Members::Transfers(events) => events.iter().all(|event| event.flags & (tf::POST | tf::VOID) != 0),
            Members::Steps([step]) if step.attempt == 1 => match &step.body.action {
                Action::Void | Action::CaptureAll => true,
                Action::Capture(items) => items.iter().all(|item| item.sources.is_empty()),
                _ => false,
            },
            _ => false,
        }
    }
}

impl fmt::Display for Members<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |index: usize| match self {
            Members::Accounts(events) => format!("[account {}]", events[index].id),
            Members::Transfers(events) => format!("[{}]", describe_transfer(&events[index])),
            Members::Steps(steps) => format!("[{}]", describe_step(&steps[index])),
        };
        let count = self.count();
        let mut words = Vec::from_iter((0..count.min(PARTS_MAX)).map(describe));
        if count > PARTS_MAX {
            words.push(format!("and {} more", count - PARTS_MAX));
        }
        formatter.write_str(&words.join(" "))
    }
}

/// Returns whether a transfer is pending with a timeout. Only such transfers count against the quota.
pub(super) fn can_expire(transfer: &Transfer) -> bool {
    transfer.flags & tf::PENDING != 0 && transfer.timeout > 0
}
