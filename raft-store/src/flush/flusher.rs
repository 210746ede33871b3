//! Performs one flush: writes the buffered changes as journal pages, index runs, account pages and other rows, in one
//! atomic batch.
//!
//! Not here: when to flush, and what goes into it (`flush.rs`).

use std::sync::Arc;

use jangbu_ledger::{HashKey, JournalEvent, Sealed, TransferId};
use jangbu_raft_log::error::StoreError;
use prost::Message as _;

use super::FlushInput;
use crate::{
    codec,
    engine::WriteBatch,
    flushed_state::{FlushedState, rows, steps},
    journal::{self, raise_floor},
    runs::{
        BURNT, Catalogue, Pair, RunKind, RunWriter, SideKey, history_key,
        merge::{Merges, delete_between},
        pair, sort,
    },
    schema::{self, ADMIN, CATALOGUE, EVENTS_PER_PAGE, Family, HASH_KEY, RunPart, STATE_HEADER, TAIL},
};

/// Flushes one open state, and merges its index runs.
pub struct Flusher {
    flushed: Arc<FlushedState>,
    merges: Merges,
    filter_budget_bytes: usize,
}

impl Flusher {
    /// Deletes what an interrupted merge left. Returns the flusher, and the flushed state to share with readers.
    pub fn new(
        mut flushed: FlushedState,
        filter_budget_bytes: usize,
    ) -> Result<(Flusher, Arc<FlushedState>), StoreError> {
        delete_unlisted_runs(&mut flushed)?;
        flushed.catalogue.keep_filters_within(filter_budget_bytes);
        let flushed = Arc::new(flushed);
        Ok((Flusher { flushed: flushed.clone(), merges: Merges::default(), filter_budget_bytes }, flushed))
    }

    /// Makes `input` durable, and advances the merges. Blocks on the disk.
    pub(super) fn flush(&mut self, input: FlushInput) -> Result<Arc<FlushedState>, StoreError> {
        let before = &self.flushed;
        let engine = before.engine.clone();
        let mut batch = WriteBatch::new();
        let tail = write_journal(before, &input.sealed, &mut batch);
        let mut catalogue = before.catalogue.clone();
        let pairs_counts = write_runs(&input.sealed, before.hash_key, &mut catalogue, &mut batch);
        write_rows(&input, &mut batch);
        for (number, payload) in input.accounts {
            batch.put_checksummed(Family::Accounts, &schema::accounts_page(number), payload);
        }
        for (first, payload) in input.account_texts {
            batch.put_checksummed(Family::Rows, &schema::text_row(first), payload);
        }
        for (number, name) in input.authors {
            batch.put_checksummed(Family::Rows, &schema::author_row(number), name);
        }
        if let Some(control) = input.control {
            batch.put_checksummed(Family::Meta, ADMIN, control);
        }
        batch.put_checksummed(Family::Meta, CATALOGUE, catalogue.encode());
        batch.put_checksummed(Family::Meta, HASH_KEY, before.hash_key.secret().to_vec());
        batch.put_checksummed(Family::Meta, STATE_HEADER, input.header.encode());
        engine.write(batch)?;
        engine.flush()?;

        self.merges.delete_retired(engine.as_ref(), &catalogue)?;
        // Like a compaction, a merge could read a damaged value that no payment needs.
        if !engine.is_compaction_paused() {
            self.merges.step(engine.as_ref(), &mut catalogue, pairs_counts)?;
        }
        catalogue.keep_filters_within(self.filter_budget_bytes);
        self.flushed = Arc::new(FlushedState {
            engine,
            header: input.header,
            catalogue,
            hash_key: before.hash_key,
            tail: tail.events,
            tail_floor: tail.floor,
            filter_page_reads: before.filter_page_reads.clone(),
            open_pendings: before.open_pendings.after(&input.sealed, before.hash_key, input.cached_pendings_max),
        });
        Ok(self.flushed.clone())
    }
}

/// The journal's last events, which don't fill a page yet.
struct Tail {
    events: Vec<JournalEvent>,
    /// The highest timestamp of a transfer before these events.
    floor: u64,
}

/// Writes full pages, and returns the tail that is left. The old tail's events come first.
fn write_journal(before: &FlushedState, sealed: &Sealed, batch: &mut WriteBatch) -> Tail {
    assert_eq!(before.header.head.next_event, sealed.first, "a flush starts where the last one ended");
    let mut tail = Tail { events: before.tail.clone(), floor: before.tail_floor };
    let mut page = journal::place(sealed.first).0;
    let mut rest = sealed.events.as_slice();
    while tail.events.len() + rest.len() >= EVENTS_PER_PAGE {
        let (fill, left) = rest.split_at(EVENTS_PER_PAGE - tail.events.len());
        rest = left;
        if tail.events.is_empty() {
            write_page(page, fill, &mut tail.floor, batch);
        } else {
            tail.events.extend_from_slice(fill);
            write_page(page, &std::mem::take(&mut tail.events), &mut tail.floor, batch);
        }
        page += 1;
    }
    tail.events.extend_from_slice(rest);
    if tail.events.is_empty() {
        batch.delete(Family::Meta, TAIL);
    } else {
        batch.put_checksummed(Family::Meta, TAIL, journal::encode_page(&tail.events, tail.floor));
    }
    tail
}

fn write_page(page: u64, events: &[JournalEvent], floor: &mut u64, batch: &mut WriteBatch) {
    batch.put_checksummed(Family::Journal, &schema::journal_page(page), journal::encode_page(events, *floor));
    *floor = events.iter().fold(*floor, raise_floor);
}

/// Writes one run of each kind that has pairs; returns the number of pairs of each.
fn write_runs(
    sealed: &Sealed,
    key: HashKey,
    catalogue: &mut Catalogue,
    batch: &mut WriteBatch,
) -> [u64; RunKind::ALL.len()] {
    let transfers = || sealed.events.iter().zip(sealed.first.0..).filter(|(event, _)| event.kind.records_transfer());

    let mut ids = Vec::with_capacity(sealed.events.len() + sealed.burnt.len());
    ids.extend(transfers().zip(&sealed.id_hashes).map(|((_, number), hash)| pair(hash.0, number)));
    ids.extend(sealed.burnt.iter().map(|id| pair(key.hash(id.0).0, BURNT)));

    let mut history = Vec::with_capacity(sealed.events.len() * 2);
    for (event, number) in transfers() {
        history.push(pair(history_key(event.debit.slot, SideKey::Debit), number));
        history.push(pair(history_key(event.credit.slot, SideKey::Credit), number));
    }

    let resolutions =
        sealed.resolutions.iter().map(|(pending, state)| pair(pending.0, u64::from(state.code()))).collect();

    let references = sealed.indexes.references.iter().map(|(key, value)| pair(*key, *value)).collect();

    let all_ids = || transfers().map(|(event, _)| event.transfer.id).chain(sealed.burnt.iter().copied());
    let bounds = bounds(all_ids());
    [
        (RunKind::Ids, ids, bounds),
        (RunKind::History, history, (0, 0)),
        (RunKind::Resolutions, resolutions, (0, 0)),
        (RunKind::References, references, (0, 0)),
        (RunKind::Steps, steps::step_pairs(sealed), (0, 0)),
    ]
    .map(|(kind, pairs, ids)| write_run(kind, pairs, ids, catalogue, batch))
}

/// Returns the least and the greatest id.
fn bounds(ids: impl Iterator<Item = TransferId>) -> (u128, u128) {
    ids.fold((u128::MAX, 0), |(least, greatest), id| (least.min(id.0), greatest.max(id.0)))
}

/// Sorts pairs into a new run of level 0, unless there are none, and returns their number. `ids` holds the least and
/// the greatest transfer id in a run of ids, and zeros for other kinds.
fn write_run(
    kind: RunKind,
    mut pairs: Vec<Pair>,
    ids: (u128, u128),
    catalogue: &mut Catalogue,
    batch: &mut WriteBatch,
) -> u64 {
    if pairs.is_empty() {
        return 0;
    }
    sort::sort(&mut pairs);
    let mut writer = RunWriter::new(catalogue.next_run_id(), kind, 0, pairs.len() as u64, ids);
    for pair in &pairs {
        writer.push(*pair, batch);
    }
    catalogue.of_mut(kind).push(writer.finish(batch));
    pairs.len() as u64
}

/// Adds the changed rows to the batch: overdraft limits, closed periods, sums of refunds, refusals of steps, expiries,
/// audit records and burnt ids.
fn write_rows(input: &FlushInput, batch: &mut WriteBatch) {
    let sealed = &input.sealed;
    rows::write_limits_and_closed_periods(sealed, batch);
    rows::write_refunds(sealed, batch);
    steps::write_step_refusals(sealed, input.header.applied_index(), batch);
    for (at, pending) in &sealed.expiries_removed {
        batch.delete(Family::Rows, &schema::expiry_row(*at, *pending));
    }
    for (at, pending) in &sealed.expiries_added {
        let ledger = sealed.events[(pending.0 - sealed.first.0) as usize].transfer.ledger;
        batch.put_checksummed(Family::Rows, &schema::expiry_row(*at, *pending), ledger.to_le_bytes().to_vec());
    }
    for record in &input.audit {
        batch.put_checksummed(Family::Rows, &schema::audit_row(record.number), record.encode_to_vec());
    }
    for id in &sealed.burnt {
        batch.put_checksummed(
            Family::Rows,
            &schema::burnt_row(*id),
            input.header.applied_index().to_le_bytes().to_vec(),
        );
    }
}

/// Deletes the runs that the catalogue doesn't list. Costs one read for each run on disk.
fn delete_unlisted_runs(flushed: &mut FlushedState) -> Result<(), StoreError> {
    delete_between(flushed.engine.as_ref(), flushed.catalogue.all().map(|run| run.info.id).collect())?;
    let mut batch = WriteBatch::new();
    let mut next = 0;
    while let Some((key, _)) = flushed.engine.at_or_after(Family::Runs, &schema::run_key(next, RunPart::Page, 0, 0))? {
        let run = schema::run_of_key(&key)
            .ok_or_else(|| codec::corrupt(Family::Runs, &key, "doesn't have a valid run key"))?;
        if !flushed.catalogue.all().any(|known| known.info.id == run) {
            batch.delete_range(Family::Runs, &schema::run_key(run, RunPart::Page, 0, 0), &schema::run_end(run));
        }
        flushed.catalogue.reserve_run_id(run);
        next = run + 1;
    }
    flushed.engine.write(batch)
}
