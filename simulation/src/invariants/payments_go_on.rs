//! Payments go on: while one and the same majority of the nodes is healthy and connected, the time without an
//! acknowledged payment has a bound. Source: Raft, "Timing and availability"; the bounds are in `impact.rs`.
//!
//! ```text
//!     healthy     n1 n2 n3 ─────────────┐ n1 dies
//!                    n2 n3 ─────────────┴───────────────────────────────────
//!     payments    ✓  ✓ ✓  ✓  ✓ ✓  ✓  ✓ │<───────── pause ─────────>│ ✓  ✓ ✓
//! ```
//!
//! A majority counts from the end of the last fault that it suffered (`cluster/health.rs`), so a pause includes the
//! time in which its nodes restart, connect and elect a leader. Customers try to pay through each node all the time
//! (`actors::customer`): in a pause there is always a payment that waits.

use std::collections::{BTreeMap, BTreeSet};

use super::{impact::Impact, suspensions_hold::is_suspended};
use crate::{
    actors::is_customer,
    auditor::{codes::transfer::LOW_DISK_SPACE, limits::limit_in, records::*},
    injected_fault::{InjectedFault, NO_FAULT},
    plan::Network,
    recorder::HealthyPeriod,
    time::{NS_PER_MS, as_seconds},
    vouchers,
};

/// A fault counts towards the bound of a pause that begins this long after the fault's end, on `metro`.
const AFTERMATH_MS: u64 = 4_000;

/// A pause still belongs to a fault if it begins this long before the fault's start, or after its end.
const FAULT_MARGIN_NS: u64 = 500_000_000;

/// The label of a pause during which several kinds of faults were active.
const SEVERAL: &str = "several at once";

/// A time without an acknowledged payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    pub from_ns: u64,
    pub to_ns: u64,
}

impl Pause {
    pub fn ms(&self) -> u64 {
        (self.to_ns - self.from_ns) / NS_PER_MS
    }
}

/// Returns the pauses between the payments within each healthy period.
pub fn find(history: &[Call], healthy: &[HealthyPeriod]) -> Vec<Pause> {
    let payments = history.iter().filter(|call| is_served_payment(call));
    let mut paid_at_ns: Vec<u64> = payments.map(|call| call.answered_ns).collect();
    paid_at_ns.sort_unstable();
    healthy.iter().flat_map(|period| pauses_within(period, &paid_at_ns)).collect()
}

/// Returns the milliseconds of the longest pause for each kind of fault. A pause belongs to the fault under which it
/// began.
pub fn longest_by_fault(pauses: &[Pause], faults: &[InjectedFault]) -> BTreeMap<String, u64> {
    let mut longest: BTreeMap<String, u64> = BTreeMap::new();
    for pause in pauses {
        let longest_ms = longest.entry(fault_of(pause, faults).to_owned()).or_default();
        *longest_ms = pause.ms().max(*longest_ms);
    }
    longest
}

/// Returns whether a call is a payment whose response shows that the cluster had a quorum.
fn is_served_payment(call: &Call) -> bool {
    let is_payment = match call.op {
        Op::CreateTransfers(_) => true,
        // The voucher service pays with steps, and a crowd leaves little capacity for other clients.
        Op::CreateSteps(_) => vouchers::is_instance(call.client),
        _ => false,
    };
    if !is_payment {
        return false;
    }
    match &call.answer {
        Answer::Written { .. } => true,
        // A refusal for low disks needs a quorum too, and the auditor checks that it had a cause.
        Answer::Unavailable(why) | Answer::Unknown(why) if limit_in(why) == Some(LOW_DISK_SPACE) => true,
        // Only a suspension of all writes refuses the customers. The pause is then intended.
        _ => is_customer(call.client) && is_suspended(&call.answer),
    }
}

/// Cuts a healthy period into pauses, at each payment within it. `paid_at_ns` must be sorted.
fn pauses_within(period: &HealthyPeriod, paid_at_ns: &[u64]) -> Vec<Pause> {
    let first = paid_at_ns.partition_point(|at_ns| *at_ns <= period.from_ns);
    let since_start = &paid_at_ns[first..];
    let count = since_start.partition_point(|at_ns| *at_ns < period.to_ns);

    let mut pauses = Vec::new();
    let mut from_ns = period.from_ns;
    for &to_ns in &since_start[..count] {
        pauses.push(Pause { from_ns, to_ns });
        from_ns = to_ns;
    }
    pauses.push(Pause { from_ns, to_ns: period.to_ns });
    pauses
}

/// Returns the kind of fault that was active when a pause began, or the label for no fault or for several kinds.
fn fault_of(pause: &Pause, faults: &[InjectedFault]) -> &'static str {
    let mut active_kinds: Vec<&'static str> = Vec::new();
    for fault in faults {
        let has_begun = fault.from_ns <= pause.from_ns + FAULT_MARGIN_NS;
        let is_active = has_begun && pause.from_ns <= fault.to_ns + FAULT_MARGIN_NS;
        if is_active && !active_kinds.contains(&fault.kind) {
            active_kinds.push(fault.kind);
        }
    }
    match active_kinds[..] {
        [] => NO_FAULT,
        [kind] => kind,
        _ => SEVERAL,
    }
}

/// Describes a pause, if it is longer than the faults before and during it justify.
pub fn check(pause: &Pause, faults: &[InjectedFault], network: Network) -> Option<String> {
    // No bound is lower than this one, which spares most pauses the search.
    if pause.ms() <= Impact::Harmless.pause_ms_max(0) {
        return None;
    }
    let since_ns = pause.from_ns.saturating_sub(network.scale_ms(AFTERMATH_MS) * NS_PER_MS);
    let recent = faults.iter().filter(|fault| fault.from_ns <= pause.to_ns && since_ns <= fault.to_ns);
    let mut kinds = BTreeSet::from_iter(recent.map(|fault| fault.kind));
    kinds.retain(|kind| Impact::of(kind) != Impact::Harmless);

    let impact = kinds.iter().map(|kind| Impact::of(kind)).max().unwrap_or(Impact::Harmless);
    let bound_ms = network.scale_ms(impact.pause_ms_max(kinds.len()));
    if pause.ms() <= bound_ms {
        return None;
    }
    Some(format!(
        "no payment was acknowledged in the {} ms from {:.3} s on, although a majority was healthy and connected; \
         the recent faults {kinds:?} justify {bound_ms} ms",
        pause.ms(),
        as_seconds(pause.from_ns)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::NS_PER_SECOND;

    fn paid(at_s: u64) -> Call {
        let answer = Answer::Written { log_index: 0, term: 0, timestamp: 0, results: Vec::new(), steps: Vec::new() };
        Call {
            client: 0,
            op: Op::CreateTransfers(Vec::new()),
            level: Level::Linearizable,
            invoked_ns: 0,
            answered_ns: at_s * NS_PER_SECOND,
            answer,
            retried: false,
        }
    }

    /// Returns the longest pause of each fault in milliseconds. The times of the payments, and the start and end of
    /// each healthy period, are given in seconds.
    fn pauses(paid_s: &[u64], healthy_s: &[(u64, u64)], faults: &[InjectedFault]) -> Vec<(String, u64)> {
        let history: Vec<Call> = paid_s.iter().map(|at| paid(*at)).collect();
        let healthy: Vec<HealthyPeriod> = healthy_s
            .iter()
            .map(|(from, to)| HealthyPeriod { from_ns: from * NS_PER_SECOND, to_ns: to * NS_PER_SECOND })
            .collect();
        longest_by_fault(&find(&history, &healthy), faults).into_iter().collect()
    }

    fn fault(kind: &'static str, from_s: u64, to_s: u64) -> InjectedFault {
        InjectedFault { kind, from_ns: from_s * NS_PER_SECOND, to_ns: to_s * NS_PER_SECOND, ..InjectedFault::default() }
    }

    #[test]
    fn only_a_pause_of_one_healthy_majority_counts() {
        assert_eq!(pauses(&[1, 2, 9, 10], &[(0, 10)], &[]), [(NO_FAULT.into(), 7_000)]);
        assert_eq!(pauses(&[1, 2, 9, 10], &[(0, 3), (5, 10)], &[]), [(NO_FAULT.into(), 4_000)], "unhealthy in between");
        assert_eq!(pauses(&[1, 2, 9, 10], &[(0, 4), (3, 10)], &[]), [(NO_FAULT.into(), 6_000)], "one after the other");
        assert_eq!(pauses(&[], &[(3, 5)], &[]), [(NO_FAULT.into(), 2_000)], "none is paid at all");
        assert!(pauses(&[1, 9], &[], &[]).is_empty());
    }

    #[test]
    fn an_empty_period_at_the_time_of_a_payment_has_a_pause_of_zero() {
        assert_eq!(pauses(&[3], &[(3, 3)], &[]), [(NO_FAULT.into(), 0)]);
    }

    #[test]
    fn a_pause_belongs_to_the_fault_under_which_it_began() {
        let kill = fault("kill", 2, 4);
        let pause = fault("pause", 8, 9);
        let seen = pauses(&[2, 5, 6, 8, 20], &[(0, 20)], &[kill.clone(), pause]);
        assert_eq!(seen, [("kill".into(), 3_000), (NO_FAULT.into(), 2_000), ("pause".into(), 12_000)]);
        let seen = pauses(&[2, 5], &[(0, 5)], &[kill.clone(), kill, fault("hold", 1, 3)]);
        assert_eq!(seen, [(NO_FAULT.into(), 2_000), (SEVERAL.into(), 3_000)]);
    }

    #[test]
    fn the_bound_of_a_pause_follows_from_the_recent_faults() {
        let pause = Pause { from_ns: 10 * NS_PER_SECOND, to_ns: 15 * NS_PER_SECOND };
        let check_with = |fault| check(&pause, &[fault], Network::Metro);
        assert_eq!(check_with(fault("disk-hangs", 9, 20)), None);
        assert!(check_with(fault("disk-hangs", 1, 2)).is_some(), "the fault is too old");
        let text = check_with(fault("kill", 9, 20)).unwrap();
        assert!(text.contains("5000 ms from 10.000 s") && text.contains("kill"), "{text}");
    }
}
