//! Divides the limit on concurrent work among the classes of calls, and each class's share among the ledgers.
//!
//! Invariants
//! * A class may use its share whatever the others do, and beyond it what they leave: reads and payments never stop
//!   each other.
//! * A ledger may likewise use its part of a class: a rush on one ledger doesn't starve another. Calls that wait for
//!   capacity count as another ledger's, or they would get every place that becomes free.

use std::collections::BTreeMap;

use jangbu_proto::{
    convert::Consistency,
    request::{PackedRequest, Priority},
};

use crate::{
    limits::tenant::{Scope, Tenant},
    metrics,
};

/// The number of calls that may always be in progress, whatever their size. Fewer calls form no queue, and would leave
/// the node idle while they wait for disks and peers.
const CALLS_MIN: f64 = 80.0;

/// Ledgers with less than their part may take a class up to this multiple of the limit. The bound is needed because
/// callers can make up ledgers. It applies only once a class has [`CALLS_MIN`] ledgers: a single ledger can exceed it,
/// by posts and voids or by slow reads, and would then keep all others out.
const OVERDRAFT: f64 = 1.5;

/// The work of the largest call that may wait for capacity, which is a request of 16 transfers.
const WAITING_WORK_MAX: u64 = 25;

/// Calls that are limited separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    PostOrVoid,
    Start,
    Import,
    LinearizableRead,
    /// Stale reads go on while the other classes wait for a leader.
    StaleRead,
}

const CLASSES_COUNT: usize = 5;

/// Whose part of a class's share a call uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Ledger(u32),
    /// The reads by callers of all ledgers together count like one more ledger.
    AllLedgers,
}

/// Calls with the same key use the same part of their class's share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ShareKey {
    owner: Owner,
    waits: bool,
}

/// What a call asks of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    class: Class,
    owner: Owner,
    waits: bool,
    /// An estimate of the call's cost, where a single payment is 10.
    pub(super) work: u64,
    /// Whether the call is a write of one event. A single step takes little memory, however many legs it may book.
    is_single_event: bool,
}

impl Demand {
    /// Returns the demand of a write, which counts against the ledger of its first event.
    pub fn write(request: &PackedRequest) -> Self {
        let class = match request.priority {
            Priority::PostOrVoid => Class::PostOrVoid,
            Priority::Start => Class::Start,
            Priority::Import => Class::Import,
        };
        Self {
            class,
            owner: Owner::Ledger(request.ledgers.first()),
            waits: false,
            work: 9 + u64::from(request.weight),
            is_single_event: request.events_count == 1,
        }
    }

    /// Returns the demand of a read. Ids don't show their ledger, so a read counts against its caller's scope.
    pub fn read(consistency: Consistency, scope: Scope, items_count: usize) -> Self {
        let class = if consistency == Consistency::Linearizable { Class::LinearizableRead } else { Class::StaleRead };
        let owner = match scope {
            Scope::AllLedgers => Owner::AllLedgers,
            Scope::Tenant(Tenant(ledger)) => Owner::Ledger(ledger),
        };
        Self { class, owner, waits: false, work: 7 + items_count as u64 / 2, is_single_event: false }
    }

    /// Returns this demand, counted against another ledger.
    pub fn of_ledger(self, ledger: u32) -> Self {
        Self { owner: Owner::Ledger(ledger), ..self }
    }

    /// Returns this demand marked as waiting for capacity, or `None` if the call may not wait. An import would hold up
    /// other calls, and a large call would use memory that no limit covers.
    pub(super) fn waiting(self) -> Option<Self> {
        let is_large = self.work > WAITING_WORK_MAX && !self.is_single_event;
        if is_large || self.class == Class::Import {
            return None;
        }
        Some(Self { waits: true, ..self })
    }

    fn share_key(&self) -> ShareKey {
        ShareKey { owner: self.owner, waits: self.waits }
    }

    /// Returns whether the call only ends pending transfers or holds, or freezes accounts.
    pub fn is_post_or_void(&self) -> bool {
        self.class == Class::PostOrVoid
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self.class, Class::PostOrVoid | Class::Start | Class::Import)
    }

    pub fn class_name(&self) -> &'static str {
        match self.class {
            Class::PostOrVoid => Priority::PostOrVoid.name(),
            Class::Start => Priority::Start.name(),
            Class::Import => Priority::Import.name(),
            Class::LinearizableRead | Class::StaleRead => metrics::READS,
        }
    }
}

/// The calls in progress.
#[derive(Default)]
pub(super) struct Shares {
    total: Usage,
    by_class: [Usage; CLASSES_COUNT],
    /// The usage of each ledger that has calls in progress, for each class.
    by_ledger: [BTreeMap<ShareKey, Usage>; CLASSES_COUNT],
}

#[derive(Clone, Copy, Default)]
struct Usage {
    calls_count: u64,
    work: u64,
}

impl Usage {
    /// Returns the fraction of the limit that this usage takes. It is below 1 with fewer than [`CALLS_MIN`] calls.
    fn part_of(self, limit: f64) -> f64 {
        (self.work as f64 / limit).min(self.calls_count as f64 / CALLS_MIN)
    }
}

impl Shares {
    /// Returns whether a call may be admitted, because the node, the call's class or its ledger is below its share.
    pub(super) fn has_capacity(&self, demand: Demand, limit: f64) -> bool {
        if self.total.part_of(limit) < 1.0 {
            return true;
        }
        let used = |class: Class| self.by_class[class as usize].part_of(limit);
        let share = match demand.class {
            // Posts and voids release money, and there are no more of them than holds that were admitted.
            Class::PostOrVoid => 4.0,
            Class::Start => 0.7,
            Class::Import => 0.05,
            // The share of reads grows with the total once posts and voids take more than half of the limit.
            Class::LinearizableRead | Class::StaleRead => 0.3 * (used(Class::PostOrVoid) + 0.5).max(1.0),
        };
        // Posts and voids take the place of new transfers, not that of reads.
        let ceded = if demand.class == Class::Start { used(Class::PostOrVoid).min(0.5) } else { 0.0 };
        let class_used = used(demand.class);
        if class_used < share - ceded {
            return true;
        }

        // The class has used up its share. Only a ledger that has less than an equal part of it may still pass.
        let ledgers = &self.by_ledger[demand.class as usize];
        let may_overdraw = class_used < OVERDRAFT || (ledgers.len() as f64) < CALLS_MIN;
        let equal_part = share / ledgers.len().max(2) as f64;
        let ledger_usage = ledgers.get(&demand.share_key());
        may_overdraw && ledger_usage.is_none_or(|usage| usage.part_of(limit) < equal_part)
    }

    pub(super) fn add(&mut self, demand: Demand) {
        for usage in self.usages(demand) {
            usage.calls_count += 1;
            usage.work += demand.work;
        }
    }

    pub(super) fn remove(&mut self, demand: Demand) {
        for usage in self.usages(demand) {
            usage.calls_count -= 1;
            usage.work -= demand.work;
        }
        let ledgers = &mut self.by_ledger[demand.class as usize];
        if ledgers[&demand.share_key()].calls_count == 0 {
            ledgers.remove(&demand.share_key());
        }
    }

    fn usages(&mut self, demand: Demand) -> [&mut Usage; 3] {
        let class = demand.class;
        [
            &mut self.total,
            &mut self.by_class[class as usize],
            self.by_ledger[class as usize].entry(demand.share_key()).or_default(),
        ]
    }

    pub(super) fn work(&self) -> u64 {
        self.total.work
    }

    pub(super) fn has_writes(&self) -> bool {
        self.by_class[..=Class::Import as usize].iter().any(|usage| usage.calls_count > 0)
    }
}
