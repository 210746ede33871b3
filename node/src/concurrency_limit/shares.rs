//! Divides the limit on concurrent work among the classes of calls, and each class's share among the ledgers.
//!
//! Invariants
//! * A class may use its share whatever the others do, and beyond it what they leave: inquiries and payments never stop each
//!   other.
//! * So may a ledger within a class: a rush on one doesn't starve another. Calls that wait for capacity count as another ledger's,
//!   or they would get every place that becomes free.

use std::collections::BTreeMap;

use jangbu_proto::{
    convert::Consistency,
    request::{PackedRequest, Priority},
};

use crate::metrics;

/// So many calls may always be in progress, whatever their size: fewer form no queue, and would leave the node idle while they
/// wait for disks and peers.
const CALLS_MIN: f64 = 80.0;

/// Ledgers that have less than their part may take a class to so many times the limit, and no further: callers can make up
/// ledgers. Not while the class has fewer ledgers than [`CALLS_MIN`]: one alone can exceed this, by posts and voids, or by slow
/// reads that were admitted before the limit fell, and would keep all others out.
const OVERDRAFT: f64 = 1.5;

/// That of 16 transfers.
const WAITING_WORK_MAX: u64 = 25;

/// Calls that are limited separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Finish,
    Start,
    Import,
    LinearizableRead,
    /// These go on while the others wait for a leader.
    StaleRead,
}

const CLASSES_COUNT: usize = 5;

/// What a call asks of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    class: Class,
    ledger: u32,
    waits: bool,
    /// An estimate of its cost, where a single payment is 10.
    pub(super) work: u64,
}

impl Demand {
    /// Counts against the ledger of the first event.
    pub fn write(request: &PackedRequest) -> Self {
        let class = match request.priority {
            Priority::Finish => Class::Finish,
            Priority::Start => Class::Start,
            Priority::Import => Class::Import,
        };
        Self { class, ledger: request.ledgers.first(), waits: false, work: 9 + u64::from(request.events_count) }
    }

    /// A read of so many records. Ids don't tell their ledger, so it is the caller's (`Authorization::own_ledger`).
    pub fn read(consistency: Consistency, ledger: u32, items_count: usize) -> Self {
        let class = if consistency == Consistency::Linearizable { Class::LinearizableRead } else { Class::StaleRead };
        Self { class, ledger, waits: false, work: 7 + items_count as u64 / 2 }
    }

    /// The same, counted against this ledger.
    pub fn of_ledger(self, ledger: u32) -> Self {
        Self { ledger, ..self }
    }

    /// The same for a call that waits for capacity. `None`: it is an import, which would hold up the others, or too large: no limit on memory
    /// covers it meanwhile.
    pub(super) fn waiting(self) -> Option<Self> {
        (self.work <= WAITING_WORK_MAX && self.class != Class::Import).then_some(Self { waits: true, ..self })
    }

    fn tenant(&self) -> (u32, bool) {
        (self.ledger, self.waits)
    }

    /// Whether it only posts and voids pending transfers, or freezes accounts.
    pub fn finishes(&self) -> bool {
        self.class == Class::Finish
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self.class, Class::Finish | Class::Start | Class::Import)
    }

    pub fn class_name(&self) -> &'static str {
        match self.class {
            Class::Finish => Priority::Finish.name(),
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
    /// Only ledgers with calls in progress.
    by_ledger: [BTreeMap<(u32, bool), Usage>; CLASSES_COUNT],
}

#[derive(Clone, Copy, Default)]
struct Usage {
    calls_count: u64,
    work: u64,
}

impl Usage {
    /// The part of the limit that it takes.
    fn part_of(self, limit: f64) -> f64 {
        (self.work as f64 / limit).min(self.calls_count as f64 / CALLS_MIN)
    }
}

impl Shares {
    pub(super) fn has_capacity(&self, demand: Demand, limit: f64) -> bool {
        if self.total.part_of(limit) < 1.0 {
            return true;
        }
        let used = |class: Class| self.by_class[class as usize].part_of(limit);
        let share = match demand.class {
            // They release money, and there are no more of them than holds that were admitted.
            Class::Finish => 4.0,
            Class::Start => 0.7,
            Class::Import => 0.05,
            // Of all that is in progress, if posts and voids exceed the limit.
            Class::LinearizableRead | Class::StaleRead => 0.3 * (used(Class::Finish) + 0.5).max(1.0),
        };
        let ledgers = &self.by_ledger[demand.class as usize];
        let is_modest = |usage: &Usage| usage.part_of(limit) < share / ledgers.len().max(2) as f64;
        // Posts and voids take the place of new transfers, not that of inquiries.
        let ceded = if demand.class == Class::Start { used(Class::Finish).min(0.5) } else { 0.0 };
        let used = used(demand.class);
        let may_overdraw = used < OVERDRAFT || (ledgers.len() as f64) < CALLS_MIN;
        used < share - ceded || (may_overdraw && ledgers.get(&demand.tenant()).is_none_or(is_modest))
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
        if ledgers[&demand.tenant()].calls_count == 0 {
            ledgers.remove(&demand.tenant());
        }
    }

    fn usages(&mut self, demand: Demand) -> [&mut Usage; 3] {
        let class = demand.class;
        [
            &mut self.total,
            &mut self.by_class[class as usize],
            self.by_ledger[class as usize].entry(demand.tenant()).or_default(),
        ]
    }

    pub(super) fn work(&self) -> u64 {
        self.total.work
    }

    pub(super) fn has_writes(&self) -> bool {
        self.by_class[..=Class::Import as usize].iter().any(|usage| usage.calls_count > 0)
    }
}
