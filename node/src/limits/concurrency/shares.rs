//! Divides the concurrency limit fairly among the classes of calls, such as new transfers, imports and reads. Each
//! class's share is then divided among the ledgers.
//!
//! Invariants
//! * A class can always use its own share, and may also borrow capacity that other classes don't use. Reads and
//!   payments therefore never starve each other.
//! * Likewise, a ledger can always use its part of a class's share, so a traffic spike on one ledger doesn't starve
//!   another.
//! * The exception is a ledger that has a backlog of posts, voids and captures (the calls that settle holds). If those
//!   calls alone fill the whole concurrency limit, the node admits only one batch of new payments at a time for that
//!   ledger. New payments create holds that must be settled later, so admitting more would make the backlog grow.
//! * When there is no capacity, some calls wait (batches, for example), whereas others are refused immediately. Each
//!   ledger gets a separate part of the share for each of these two kinds. If they used the same part, the waiting
//!   calls would take all capacity as soon as it became free, and the other calls would always be refused.

use std::collections::BTreeMap;

use jangbu_proto::{
    convert::Consistency,
    identity::{Role, Roles},
    request::{PackedRequest, Priority},
};

use crate::{
    limits::tenant::{Scope, Tenant},
    telemetry::metrics,
};

/// The share of single posts and voids, as a multiple of the limit. They release money, so they are refused last.
const SINGLE_POSTS_SHARE: f64 = 4.0;

/// The share of batched posts and voids. It is smaller because batches can wait for capacity, whereas in the write
/// queue they would delay the posts of all other ledgers.
const BATCHED_POSTS_SHARE: f64 = 2.0;

/// Ledgers with less than their part may take a class up to this multiple of the limit. The bound is needed because
/// callers can make up ledgers.
const OVERDRAFT: f64 = 1.5;

/// The number of ledgers in a class from which [`OVERDRAFT`] applies. A single ledger can exceed the overdraft, by
/// posts and voids or by slow reads, and would then keep all others out.
const OVERDRAFT_LEDGERS_MIN: usize = 80;

/// The most work of a call that isn't a batch. It is that of 16 transfers, which suffices for a linked chain.
const SINGLE_CALL_WORK_MAX: u64 = 25;

/// Calls that are limited separately. Waiting calls start in the order of their classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    PostOrVoid,
    Start,
    Import,
    LinearizableRead,
    /// Stale reads go on while the other classes wait for a leader.
    StaleRead,
}

pub(super) const CLASSES_COUNT: usize = 5;

/// Whose part of a class's share a call uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Ledger(u32),
    /// The reads by callers of all ledgers, or single control transfers, together count like one more ledger.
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
    pub(super) owner: Owner,
    waits: bool,
    /// An estimate of the call's cost, where a single payment is 10.
    pub(super) work: u64,
    /// Whether the call is a write of one event. A single step isn't a batch, however many legs it may book.
    is_single_event: bool,
}

impl Demand {
    /// Returns the demand of a write. It counts against the caller's tenant, or else the ledger of its first event.
    pub fn write(request: &PackedRequest, scope: Scope) -> Self {
        let class = match request.priority {
            Priority::PostOrVoid => Class::PostOrVoid,
            Priority::Start => Class::Start,
            Priority::Import => Class::Import,
        };
        let owner = match scope {
            // Otherwise a writer could use up its ledger's share, and keep out the freeze that stops it.
            _ if is_single_control(request) => Owner::AllLedgers,
            Scope::Tenant(Tenant(ledger)) => Owner::Ledger(ledger),
            Scope::AllLedgers => Owner::Ledger(request.ledgers.first()),
        };
        Self {
            class,
            owner,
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

    /// Returns this demand, marked as that of a call that may wait for capacity.
    pub(super) fn waiting(self) -> Self {
        Self { waits: true, ..self }
    }

    /// Returns whether the call has many events or ids. Refusing such a call wastes the work of receiving it.
    pub fn is_batch(&self) -> bool {
        self.work > SINGLE_CALL_WORK_MAX && !self.is_single_event
    }

    pub(super) fn class_index(&self) -> usize {
        self.class as usize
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

/// Returns whether a request is one event that needs another role than the writer's, such as a freeze.
pub fn is_single_control(request: &PackedRequest) -> bool {
    request.events_count == 1 && !request.roles.has_any_of(Roles::of([Role::Writer]))
}

/// The work in progress.
#[derive(Default)]
pub(super) struct Shares {
    total: u64,
    by_class: [u64; CLASSES_COUNT],
    /// The work of each ledger that has calls in progress, for each class.
    by_ledger: [BTreeMap<ShareKey, u64>; CLASSES_COUNT],
}

impl Shares {
    /// Returns whether a call may be admitted, because the node, the call's class or its ledger is below its share.
    pub(super) fn has_capacity(&self, demand: Demand, limit: f64) -> bool {
        let part_of_limit = |work: u64| work as f64 / limit;
        if part_of_limit(self.total) < 1.0 {
            return true;
        }
        // Each hold adds a capture. So while a ledger's captures are backed up, its new batches start one at a time.
        let own_work = |class: Class| self.by_ledger[class as usize].get(&demand.share_key()).copied().unwrap_or(0);
        let are_captures_backed_up = part_of_limit(own_work(Class::PostOrVoid)) >= 1.0;
        if demand.class == Class::Start && demand.is_batch() && are_captures_backed_up && own_work(Class::Start) > 0 {
            return false;
        }

        let used = |class: Class| part_of_limit(self.by_class[class as usize]);
        let share = match demand.class {
            Class::PostOrVoid if demand.is_batch() => BATCHED_POSTS_SHARE,
            Class::PostOrVoid => SINGLE_POSTS_SHARE,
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
        let may_overdraw = class_used < OVERDRAFT || ledgers.len() < OVERDRAFT_LEDGERS_MIN;
        let equal_part = share / ledgers.len().max(2) as f64;
        may_overdraw && part_of_limit(own_work(demand.class)) < equal_part
    }

    pub(super) fn add(&mut self, demand: Demand) {
        for work in self.counters(demand) {
            *work += demand.work;
        }
    }

    pub(super) fn remove(&mut self, demand: Demand) {
        for work in self.counters(demand) {
            *work -= demand.work;
        }
        let ledgers = &mut self.by_ledger[demand.class as usize];
        if ledgers[&demand.share_key()] == 0 {
            ledgers.remove(&demand.share_key());
        }
    }

    fn counters(&mut self, demand: Demand) -> [&mut u64; 3] {
        let class = demand.class;
        [
            &mut self.total,
            &mut self.by_class[class as usize],
            self.by_ledger[class as usize].entry(demand.share_key()).or_default(),
        ]
    }

    pub(super) fn work(&self) -> u64 {
        self.total
    }

    pub(super) fn has_writes(&self) -> bool {
        self.by_class[..=Class::Import as usize].iter().any(|work| *work > 0)
    }
}
