//! Refuses new accounts and transfers at the limits of the replicated state: a quota, or a quorum without disk space.
//!
//! ```text
//! request ─► fits as a whole? ─ yes ─────────────────────────────────────────────────► proposed
//!               └ no ─► look its ids up ─► all admitted? ─ yes ──────────────────────► proposed
//!                                             └ no ─► catch up with the leader, and look again
//!                                                        ├ some are refused ─────────► proposed without them
//!                                                        └ all are refused ──────────► error; nothing is written
//! ```
//!
//! The node that receives a request decides, by its own replica. So requests in flight may overshoot a quota, and so
//! may what was committed within [`STALENESS_MAX`] and isn't applied here yet.
//!
//! Invariants
//! * An event is refused only if its id was unused in a linearizable read that began after the request arrived.
//! * A replica that is staler admits at most `UNCHECKED_COUNT_MAX` events before it catches up.
//! * The disk counts as low for a request whose pending transfers no quorum has space for.
//! * Payments, posts and voids take no lock here while a quorum has disk space.
//! * At a limit a request costs two rounds of lookups at most, within its own permit and deadline.
//!
//! Not here: which events of a request are refused (`quotas/selection.rs`), the maximums
//! (`raft-store/control/src/quotas.rs`), whether a quorum has disk space (`disk_space.rs`). Why it is done so:
//! docs/internals/decisions/0030-quotas.md.

mod selection;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use jangbu_ledger::{AccountFlags, AccountId, Counts, IdState, Transfer, TransferId, Usage};
use jangbu_proto::{
    batch::Operation,
    cluster::v1::{Quota, QuotaUsage, Resource},
    request::PackedRequest,
};
use jangbu_raft_store::{
    StateReader, StoreError,
    control::{EACH_LEDGER, Quotas},
};
use tokio::time::{Instant, timeout_at};

pub use self::selection::Refused;
use self::selection::{Event, Room, UsedIds};
use crate::{
    error::CallError,
    group::{
        disk_space::{DiskSpace, Reservation},
        read_index::{Reader, STALENESS_MAX},
    },
    metrics::Metrics,
};

/// The number of events that a stale replica admits without knowing the usage. It covers the pending transfers of the
/// seconds that catching up takes, and is at most some 16 MiB of accounts, or 50 MiB with full text.
const UNCHECKED_COUNT_MAX: u64 = 100_000;

/// The resources that have a quota per ledger.
const PER_LEDGER: [Resource; 2] = [Resource::Accounts, Resource::Pendings];

pub struct QuotaCheck {
    state: StateReader,
    reader: Arc<Reader>,
    disk_space: Arc<DiskSpace>,
    metrics: Arc<Metrics>,
    /// Events that count against a quota and have arrived since the state here was last fresh.
    unchecked_count: AtomicU64,
}

impl QuotaCheck {
    pub fn new(state: StateReader, reader: Arc<Reader>, disk_space: Arc<DiskSpace>, metrics: Arc<Metrics>) -> Self {
        Self { state, reader, disk_space, metrics, unchecked_count: AtomicU64::new(0) }
    }

    /// Blanks the events of a request that are refused, and returns their statuses; an error if all are. At a limit it
    /// blocks on a quorum. The caller keeps the reservation of disk space until the request is applied.
    pub async fn admit(
        &self,
        request: &mut PackedRequest,
        deadline: Instant,
    ) -> Result<(Refused, Option<Reservation<'_>>), CallError> {
        let is_within_quotas = request.counted_count == 0 || (self.may_trust_state(request) && self.fits(request));
        let reservation = self.disk_space.reserve(u64::from(request.pendings_count));
        let is_disk_low = self.disk_space.is_low() || reservation.is_none();
        if is_within_quotas && !is_disk_low {
            return Ok((Refused::default(), reservation));
        }
        // Boxed, so that the usual request doesn't carry its state.
        let refused = Box::pin(self.admit_each(request, is_disk_low, deadline)).await?;
        Ok((refused, reservation))
    }

    /// Returns whether the usage on this replica may decide about a request: either the replica is fresh, or few events
    /// have arrived since it was. Counts the request's events among those.
    fn may_trust_state(&self, request: &PackedRequest) -> bool {
        if self.is_fresh() {
            self.unchecked_count.store(0, Ordering::Relaxed);
            return true;
        }
        let count = u64::from(request.counted_count);
        self.unchecked_count.fetch_add(count, Ordering::Relaxed) + count <= UNCHECKED_COUNT_MAX
    }

    fn is_fresh(&self) -> bool {
        self.reader.staleness().is_some_and(|staleness| staleness <= STALENESS_MAX)
    }

    /// Whether the request stays within the quotas if all its ids are new, and whichever of its ledgers they are in.
    fn fits(&self, request: &PackedRequest) -> bool {
        let resource = resource_of(request.operation);
        let count = u64::from(request.counted_count);
        self.state.read_quotas(|quotas, usage| {
            let fits = |resource, ledger, count| count <= left(quotas, usage, resource, ledger);
            let new_ledgers = request.ledgers.iter().filter(|ledger| is_new(usage, resource, *ledger));
            fits(resource, None, count)
                && request.ledgers.iter().all(|ledger| fits(resource, Some(ledger), count))
                && fits(Resource::Ledgers, None, new_ledgers.count() as u64)
        })
    }

    /// Decides event by event about a request that may meet a limit, and blanks the refused events. Catches up with the
    /// leader before it refuses any. Returns an error if all are refused.
    async fn admit_each(
        &self,
        request: &mut PackedRequest,
        is_disk_low: bool,
        deadline: Instant,
    ) -> Result<Refused, CallError> {
        let events = Event::all_of(request);
        // An id that is used here is used everywhere, so a retry needs no quorum for this.
        if self.is_fresh() && self.select(request, &events, is_disk_low, deadline).await?.is_empty() {
            return Ok(Refused::default());
        }
        self.reader.check(deadline).await?;
        let refused = self.select(request, &events, is_disk_low, deadline).await?;
        if let Some(limit) = refused.first_limit() {
            self.metrics.not_admitted(limit.reason());
            if refused.len() == events.len() {
                return Err(CallError::precondition(limit.reason(), limit.to_string()));
            }
        }
        refused.blank(request);
        Ok(refused)
    }

    /// Looks the events' ids up on this replica, and returns the events that a limit refuses. Blocks on the disk.
    async fn select(
        &self,
        request: &PackedRequest,
        events: &[Event],
        is_disk_low: bool,
        deadline: Instant,
    ) -> Result<Refused, CallError> {
        // The usage is read before the ids, or an event that is created in between would count as both used and new.
        let mut room = self.state.read_quotas(|quotas, usage| Room::new(quotas, usage, request, is_disk_low));
        let lookups = async {
            if room.is_disk_low {
                room.closed_pendings = self.closed_pendings(events).await?;
            }
            self.used_ids(request.operation, events).await
        };
        let used = timeout_at(deadline, lookups).await.map_err(|_| CallError::NotProposed)??;
        Ok(selection::select(events, &used, room))
    }

    /// The pending transfers that these events name, with their ledgers, if one of their accounts is closed: each post
    /// of them would burn an id.
    async fn closed_pendings(&self, events: &[Event]) -> Result<BTreeMap<u128, u32>, StoreError> {
        let ids: BTreeSet<TransferId> = events.iter().filter_map(|event| event.pending_id.map(TransferId)).collect();
        let pendings = self.state.lookup_transfers(ids.into_iter().collect()).await?.value;
        let accounts_of = |pending: &Transfer| [pending.debit_account_id, pending.credit_account_id];
        let accounts = self.state.lookup_accounts(pendings.iter().flat_map(accounts_of).collect()).await?.value;
        let closed = accounts.iter().filter(|account| account.flags.contains(AccountFlags::CLOSED));
        let closed: BTreeSet<AccountId> = closed.map(|account| account.id).collect();
        let blocked = pendings.iter().filter(|pending| accounts_of(pending).iter().any(|id| closed.contains(id)));
        Ok(blocked.map(|pending| (pending.id.0, pending.ledger)).collect())
    }

    async fn used_ids(&self, operation: Operation, events: &[Event]) -> Result<UsedIds, StoreError> {
        let ids = events.iter().flat_map(|event| [Some(event.id), event.pending_id]).flatten();
        let ids: BTreeSet<u128> = ids.collect();
        Ok(match operation {
            Operation::CreateAccounts => {
                let found = self.state.lookup_accounts(ids.into_iter().map(AccountId).collect()).await?.value;
                found.iter().map(|account| (account.id.0, true)).collect()
            }
            Operation::CreateTransfers => {
                let ids: Vec<TransferId> = ids.into_iter().map(TransferId).collect();
                let used = self.state.used_transfer_ids(&ids).await?;
                used.into_iter().map(|(id, state)| (id.0, state != IdState::Burnt)).collect()
            }
        })
    }

    /// The quotas of all ledgers together, the defaults of each, and those of the ledgers that have an account or a
    /// quota of their own.
    pub fn list(&self) -> Vec<QuotaUsage> {
        self.state.read_quotas(|quotas, usage| {
            let with_own = quotas.iter().filter_map(|quota| quota.ledger);
            let ledgers: BTreeSet<u32> = usage.ledgers().chain(with_own).chain([EACH_LEDGER]).collect();
            let of_ledgers = ledgers.into_iter().flat_map(|ledger| PER_LEDGER.map(|resource| (resource, Some(ledger))));
            let of_all = Resource::ALL.into_iter().map(|resource| (resource, None));
            let row = |(resource, ledger): (Resource, Option<u32>)| QuotaUsage {
                quota: Some(Quota { resource: resource.into(), ledger, max: Some(quotas.max(resource, ledger)) }),
                used: used(usage, resource, ledger),
                is_default: !quotas.is_set(resource, ledger),
            };
            of_all.chain(of_ledgers).map(row).collect()
        })
    }

    /// The used part of each quota, by resource and scope: `cluster`, or `ledger` for the fullest one. A quota of 0
    /// closes a ledger on purpose, and counts as empty.
    pub fn ratios(&self) -> BTreeMap<(&'static str, &'static str), f64> {
        let mut ratios = BTreeMap::new();
        for QuotaUsage { quota, used, .. } in self.list() {
            let quota = quota.unwrap_or_default();
            let scope = if quota.ledger.is_some() { "ledger" } else { "cluster" };
            let ratio = if quota.max() == 0 { 0.0 } else { used as f64 / quota.max() as f64 };
            let highest = ratios.entry((quota.resource().name(), scope)).or_insert(ratio);
            *highest = ratio.max(*highest);
        }
        ratios
    }
}

fn resource_of(operation: Operation) -> Resource {
    match operation {
        Operation::CreateAccounts => Resource::Accounts,
        Operation::CreateTransfers => Resource::Pendings,
    }
}

/// Returns how much of a resource a ledger uses. Without a ledger, it returns what the whole cluster uses.
fn used(usage: &Usage, resource: Resource, ledger: Option<u32>) -> u64 {
    let Counts { accounts, expiries } = ledger.map_or(usage.total(), |ledger| usage.of(ledger));
    match resource {
        Resource::Accounts => accounts,
        Resource::Pendings => expiries,
        Resource::Ledgers => usage.ledgers().len() as u64,
        Resource::Unspecified => 0,
    }
}

fn left(quotas: &Quotas, usage: &Usage, resource: Resource, ledger: Option<u32>) -> u64 {
    quotas.max(resource, ledger).saturating_sub(used(usage, resource, ledger))
}

/// Whether one more of this resource adds a ledger.
fn is_new(usage: &Usage, resource: Resource, ledger: u32) -> bool {
    resource == Resource::Accounts && usage.of(ledger).accounts == 0
}
