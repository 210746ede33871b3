//! Enforces quotas and the disk space limit: refuses new accounts and transfers before they are proposed to Raft.
//!
//! An *event* is one account or transfer in a request. Retrying an event doesn't create anything, so a retry must get
//! its usual reply even when a limit has been reached. If a request might exceed a limit, the node therefore looks up
//! the request's ids to tell retries from new events. Transaction steps are looked up in the same way
//! (`quotas/steps.rs`). This module also limits how many users of each OIDC provider may write (`quotas/authors.rs`).
//!
//! A request is checked as follows:
//!
//! 1. If the request would stay within the limits even if all its events were new, it is proposed.
//! 2. Otherwise, the node looks up the request's ids on its own replica. If the new events stay within the limits, the
//!    request is proposed.
//! 3. Otherwise, the node catches up with the leader, looks up the ids again, and refuses the new events that exceed a
//!    limit. The remaining events are proposed. If all events are refused, the call fails and nothing is written.
//!
//! The node that receives a request checks it against the usage on its own replica. That usage excludes the requests in
//! flight, and the entries that were committed within [`STALENESS_MAX`] but aren't applied here yet. A quota can
//! therefore be exceeded by the amount that those requests and entries create.
//!
//! Invariants
//! * Before it refuses an event, the node confirms that the event isn't a retry: a linearizable read, started after the
//!   request arrived, must show that the event's id is unused.
//! * While a replica is more than [`STALENESS_MAX`] out of date, it admits at most `UNCHECKED_COUNT_MAX` events that
//!   count against a quota. After that, such events wait until the replica has caught up.
//! * If a quorum doesn't have enough disk space for a request's new pending transfers, that request is treated as if
//!   disk space were low (`disk_space.rs`).
//! * In the common case, the check doesn't take a lock. That is the case if a quorum has disk space, the caller isn't
//!   an OIDC user, and the request contains only single-phase transfers, posts and voids.
//! * A request's ids are looked up at most twice. The lookups count as part of the request for overload control, and
//!   are subject to its deadline.
//!
//! Not here: which events of a request are refused (`quotas/selection.rs`), the values of the quotas
//! (`raft-store/control/src/quotas.rs`), whether a quorum has disk space (`disk_space.rs`). The reasons for this design
//! are in docs/internals/decisions/0030-quotas.md.

mod authors;
mod selection;
mod steps;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use jangbu_ledger::{Account, AccountFlags, AccountId, Counts, IdState, Transfer, TransferId, Usage};
use jangbu_proto::{
    batch::Operation,
    cluster::v1::{Quota, QuotaUsage, Resource},
    request::PackedRequest,
};
use jangbu_raft_store::{
    StateReader, StoreError,
    control::{EACH_LEDGER, Quotas, VERSION_WITH_NAMES},
};
use tokio::time::{Instant, timeout_at};

pub use self::selection::Refused;
pub(crate) use self::steps::has_stored_result;
use self::{
    authors::{AuthorLimits, Standing},
    selection::{Disk, Event, Room, UsedIds},
};
use crate::{
    config::oidc::ProviderConfig,
    error::CallError,
    group::{
        disk_space::{DiskSpace, Reservation},
        read_index::Reader,
    },
    status::health::STALENESS_MAX,
    telemetry::metrics::Metrics,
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
    authors: AuthorLimits,
    /// The number of events that count against a quota and have arrived since this replica was last found fresh.
    unchecked_count: AtomicU64,
}

impl QuotaCheck {
    pub fn new(
        state: StateReader,
        reader: Arc<Reader>,
        disk_space: Arc<DiskSpace>,
        metrics: Arc<Metrics>,
        providers: &[ProviderConfig],
    ) -> Self {
        let authors = AuthorLimits::new(state.clone(), providers);
        Self { state, reader, disk_space, metrics, authors, unchecked_count: AtomicU64::new(0) }
    }

    /// Replaces the refused events of a request by blank records, and returns which were refused. Fails if all are
    /// refused. Blocks on a quorum before it refuses any. The caller must keep the returned reservation of disk space
    /// until the request is applied.
    pub async fn admit(
        &self,
        request: &mut PackedRequest,
        deadline: Instant,
    ) -> Result<(Refused, Option<Reservation<'_>>), CallError> {
        let is_within_quotas = request.counted_count == 0 || (self.may_trust_state(request) && self.fits(request));
        let mut reservation = self.disk_space.reserve(u64::from(request.pendings_count));
        let is_disk_low = self.disk_space.is_low() || reservation.is_none();
        if is_within_quotas && self.author_fits(request) && !is_disk_low {
            return Ok((Refused::default(), reservation));
        }

        let mut disk = Disk::HasSpace;
        if is_disk_low {
            // No new pending transfer is admitted now, so only splits need a reservation.
            drop(reservation);
            let splits = self.disk_space.reserve_splits(steps::capture_splits_count(&request.steps()));
            disk = Disk::Low { splits_left: splits.count() };
            reservation = Some(splits);
        }
        // Boxed, so that the usual request doesn't carry its state.
        let refused = Box::pin(self.admit_each(request, disk, deadline)).await?;
        Ok((refused, reservation))
    }

    /// Returns whether the limit on authors is sure to admit the whole request.
    fn author_fits(&self, request: &PackedRequest) -> bool {
        match self.authors.standing(&request.author) {
            Standing::NotCounted => true,
            Standing::WithinLimit => self.is_fresh(),
            Standing::OverLimit => false,
        }
    }

    /// Returns the used fraction of each OIDC provider's limit on authors.
    pub fn author_ratios(&self) -> BTreeMap<String, f64> {
        self.authors.ratios()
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

    /// Returns whether the request stays within the quotas in the worst case: all its ids are new, and all its events
    /// fall into any one of its ledgers.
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
    ///
    /// To *blank* an event is to replace it by one without an id, which keeps its place and creates nothing.
    async fn admit_each(
        &self,
        request: &mut PackedRequest,
        disk: Disk,
        deadline: Instant,
    ) -> Result<Refused, CallError> {
        // No limit refuses an event whose id is used, because it creates nothing. An id that is used on this replica is
        // used on the leader too. So a retry is admitted without asking a quorum.
        if self.is_fresh() && self.find_refused(request, disk, deadline).await?.is_empty() {
            return Ok(Refused::default());
        }

        // This catches up with the leader, where an id may be used that is still unused here.
        self.reader.check(deadline).await?;
        let refused = self.find_refused(request, disk, deadline).await?;
        if let Some(limit) = refused.first_limit() {
            self.metrics.not_admitted(limit.reason());
            if refused.len() == request.events_count as usize {
                return Err(CallError::precondition(limit.reason(), limit.to_string()));
            }
        }
        refused.blank(request);
        Ok(refused)
    }

    /// Looks the events' ids up on this replica, and returns the events that a limit refuses. Blocks on the disk.
    async fn find_refused(&self, request: &PackedRequest, disk: Disk, deadline: Instant) -> Result<Refused, CallError> {
        // The usage is read before the ids, or an event that is created in between would count as both used and new.
        let mut room = self.state.read_quotas(|quotas, usage| Room::new(quotas, usage, request, disk));
        room.is_author_over_limit = self.authors.standing(&request.author) == Standing::OverLimit;
        if request.operation == Operation::CreateSteps {
            let refused = timeout_at(deadline, steps::select(&self.state, &request.steps(), room)).await;
            return Ok(refused.map_err(|_| CallError::NotProposed)??);
        }

        let events = &Event::all_of(request);
        let lookups = async {
            if room.disk != Disk::HasSpace {
                room.closed_pendings = self.closed_pendings(events).await?;
            }
            self.used_ids(request.operation, events).await
        };
        let used = timeout_at(deadline, lookups).await.map_err(|_| CallError::NotProposed)??;
        Ok(selection::select(events, &used, room))
    }

    /// Returns the id and ledger of each pending transfer that these events name and that has a closed account. A post
    /// of such a transfer would fail, and its id would be stored as burnt, which takes disk space.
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
                // Only the events with used ids pass a limit, so another ledger's named account must count as unused.
                let has_names = self.state.version() >= VERSION_WITH_NAMES;
                let asked: BTreeSet<(u128, u32)> = events.iter().map(|event| (event.id, event.ledger)).collect();
                let is_hidden = |account: &Account| {
                    has_names && account.id.is_in_named_range() && !asked.contains(&(account.id.0, account.ledger))
                };
                found.iter().filter(|account| !is_hidden(account)).map(|account| (account.id.0, true)).collect()
            }
            Operation::CreateTransfers => {
                let ids: Vec<TransferId> = ids.into_iter().map(TransferId).collect();
                let used = self.state.used_transfer_ids(&ids).await?;
                used.into_iter().map(|(id, state)| (id.0, state != IdState::Burnt)).collect()
            }
            Operation::CreateSteps => unreachable!("steps have keys, and no ids"),
        })
    }

    /// Lists the quotas with their usage: the cluster's quotas, the defaults for a ledger, and the quotas of each
    /// ledger that has an account or a quota of its own.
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

    /// Returns the used fraction of the quotas, by resource and scope. The scope is `cluster`, or `ledger` for the
    /// ledger with the highest fraction. A quota of 0 closes a ledger on purpose, so its fraction is reported as 0.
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
        Operation::CreateTransfers | Operation::CreateSteps => Resource::Pendings,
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

/// Returns whether creating this resource would add a ledger, which only a ledger's first account does.
fn is_new(usage: &Usage, resource: Resource, ledger: u32) -> bool {
    resource == Resource::Accounts && usage.of(ledger).accounts == 0
}
