//! Model test: random transaction steps must get the same results from a replica as from a purely in-memory ledger,
//! across flushes, index merges, restarts and snapshots.

use std::{collections::BTreeSet, future::poll_fn, sync::Arc, task::Poll};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Action, Amount, BookedStep, Books, HashKey, Item, ItemAmount, ItemTotal, Portion,
    RefundItem, Selection, Source, Split, Step, StepKey, StepKind, StepRecord, StepRefusal, StepStatus, Transaction,
    TransactionLookup, TransactionState, Transfer, TransferId, item_amounts,
};
use jangbu_proto::batch::{Batch, Kind as BodyKind, skipped};
use jangbu_raft_store::{
    StateConfig,
    blocking::{Blocking, Lane, Work},
    control::VERSION_MAX,
    testing::Dice,
};

use crate::{
    harness::*,
    model::Model,
    snapshots::raise_version,
    snapshots::transfer_and_install,
    transactions::{name, statuses_of, steps_body},
};

/// The time of the first entry, late enough for effective times.
const START: u64 = 1_000_000_000 * SECOND;

const MODEL_SECRET: [u8; 16] = [9; 16];

/// Writes a flush at once, and reports its end only after some polls. Meanwhile entries are applied to the older
/// flushed state, whose engine already has the newer rows.
struct LateFlushes;

impl Blocking for LateFlushes {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        work();
        let mut polls_left = if matches!(lane, Lane::Flush) { 3 } else { 0 };
        let report = poll_fn(move |context| {
            if polls_left == 0 {
                return Poll::Ready(());
            }
            polls_left -= 1;
            context.waker().wake_by_ref();
            Poll::Pending
        });
        report.boxed()
    }
}

/// Returns the id of a ledger's account. Account 0 has a limit, and account 6 doesn't exist.
fn account_id(ledger: u32, index: u64) -> AccountId {
    AccountId(u128::from(ledger) * 10 + u128::from(index))
}

struct Trial {
    dice: Dice,
    kind: Kind,
    replica: Replica,
    model: Model,
    time: u64,
    sent: Vec<Step>,
    sent_groups: Vec<[Step; 2]>,
    seen_statuses: BTreeSet<u32>,
}

impl Trial {
    fn new(kind: Kind, seed: u64, config: StateConfig) -> Trial {
        let mut trial = Trial {
            dice: Dice(seed),
            kind,
            replica: Replica::with_blocking(kind, config, Arc::new(LateFlushes)),
            model: Model { books: Books::new(HashKey::new(MODEL_SECRET)) },
            time: START,
            sent: Vec::new(),
            sent_groups: Vec::new(),
            seen_statuses: BTreeSet::new(),
        };
        trial.replica.apply_body(raise_version(VERSION_MAX));
        for ledger in [1, 2] {
            let mut accounts: Vec<_> =
                (0..6).map(|index| Account { ledger, ..account(account_id(ledger, index).0) }).collect();
            accounts[0].flags = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
            trial.apply(accounts_body(START, &accounts));
        }
        trial
    }

    fn run(&mut self, entries_count: usize) {
        for _ in 0..entries_count {
            self.time += SECOND / 4;
            let body = self.body();
            self.apply(body);
            match self.dice.below(150) {
                0 => self.replace_replica(),
                1..=3 => self.replica.crash_and_replay(),
                4..=12 => self.verify(),
                _ => self.compare_reads(),
            }
        }
        self.replace_replica();
        self.verify();
    }

    fn apply(&mut self, body: Bytes) {
        let expected = self.model.apply(&body);
        let is_skipped = Batch::parse(body.clone()).unwrap().kind() == BodyKind::Skipped;
        let mut replies = self.replica.apply_body(body);
        if is_skipped {
            // A skipped entry adds an audit record, which takes a nanosecond and is the reply. The model has none.
            replies.clear();
            self.model.books.advance(self.model.books.head().last_timestamp + 1);
        }
        let statuses = statuses_of(replies.clone());
        assert_eq!(statuses, statuses_of(expected.clone()));
        assert_eq!(replies, expected);
        assert_eq!(self.replica.store().reader.head(), self.model.books.head());
        self.seen_statuses.extend(statuses.iter().map(|status| status.code()));
    }

    /// Continues on a new replica, which gets the state as a snapshot.
    fn replace_replica(&mut self) {
        let mut fresh = Replica::with_blocking(self.kind, self.replica.config.clone(), Arc::new(LateFlushes));
        self.replica.apply(membership(&[1, 2, 3]));
        transfer_and_install(&self.replica.snapshot(), fresh.store()).unwrap();
        fresh.log = self.replica.log.clone();
        fresh.replies = self.replica.replies.clone();
        self.replica.store = None;
        self.replica = fresh;
    }

    fn verify(&mut self) {
        let report = now(self.replica.store().reader.verify(None)).unwrap().unwrap();
        assert_eq!(report.digest_recount, report.at.digest);
    }

    fn body(&mut self) -> Bytes {
        let kind = self.dice.below(30);
        if kind < 3 {
            return expiry_body(self.time);
        }
        if kind == 3 {
            let id = TransferId(self.time.into());
            let closing = Transfer::closing_period(id, account_id(1, 1), account_id(1, 2), self.time - SECOND);
            return transfers_body(self.time, &[Transfer { ledger: 1, code: 1, ..closing }]);
        }
        let first = self.sent.len();
        for _ in 0..=self.dice.below(12) {
            let step = self.step();
            self.sent.push(step);
        }
        let mut steps = self.sent[first..].to_vec();
        steps.extend(self.group().into_iter().flatten());
        let body = steps_body(self.time, &steps);
        if kind == 4 { skipped(&body).unwrap() } else { body }
    }

    /// Returns two linked steps: a group that was sent, or a new one, unless both steps are of one transaction.
    fn group(&mut self) -> Option<[Step; 2]> {
        if !self.sent_groups.is_empty() && self.dice.one_in(2) {
            let index = self.dice.below(self.sent_groups.len() as u64) as usize;
            return Some(self.sent_groups[index].clone());
        }
        let first = self.step();
        let second = Step { attempt: first.attempt, ..self.step() };
        self.sent.extend([first.clone(), second.clone()]);

        let group = [Step { linked: true, ..first }, second];
        Step::validate_request(&group).ok()?;
        self.sent_groups.push(group.clone());
        Some(group)
    }

    /// Returns a step that was sent, most often a recent one.
    fn earlier_step(&mut self) -> Option<Step> {
        let reach = if self.dice.one_in(3) { self.sent.len() as u64 } else { 60 };
        let age = self.dice.below(reach) as usize;
        self.sent.iter().rev().nth(age).cloned()
    }

    /// Returns a retry, a further attempt, or a new step of a new or an earlier transaction.
    fn step(&mut self) -> Step {
        // Both ledgers use the same ids.
        let mut ledger = 1 + self.dice.below(2) as u32;
        let mut id = name(self.sent.len() / 4);
        let mut opens = !self.dice.one_in(6);
        match (self.earlier_step(), self.dice.below(10)) {
            (Some(earlier), 0) => return earlier,
            (Some(earlier), 1) => return Step { attempt: earlier.attempt + 1, ..earlier },
            (Some(earlier), 2..=7) => {
                ledger = earlier.ledger;
                id = earlier.transaction_id;
                opens = self.dice.one_in(6);
            }
            _ => {}
        }

        let action = if opens { self.opening(ledger) } else { self.later_action(ledger) };
        let mut step = Step::new(ledger, id, action);
        step.attempt = 1 + self.dice.below(3) as u16;
        if step.kind() == StepKind::Refund && self.dice.one_in(3) {
            step.paid_by = Some(account_id(ledger, self.dice.below(7)));
        }
        if self.dice.one_in(4) {
            step.text = text(&"r".repeat(64), &"m".repeat(255));
        }
        if !matches!(step.kind(), StepKind::Hold | StepKind::Void) && self.dice.one_in(5) {
            step.effective_at = Some(self.time - self.dice.below(20) * SECOND);
        }
        step
    }

    fn opening(&mut self, ledger: u32) -> Action {
        let count = if self.dice.one_in(10) { 16 } else { 2 };
        let mut items = self.items(ledger, count);
        if self.dice.one_in(3) {
            return Action::Pay { items };
        }
        for item in &mut items {
            item.splits.clear();
        }
        Action::Hold { items, timeout: self.dice.below(8) as u32 }
    }

    fn later_action(&mut self, ledger: u32) -> Action {
        let refund_id = name(self.dice.below(8));
        match self.dice.below(12) {
            0 | 1 => Action::Void,
            2 | 3 => Action::Capture { items: Selection::All },
            4 => Action::Capture { items: Selection::Listed(self.items(ledger, 3)) },
            5 => Action::Refund { refund_id, items: Selection::All },
            _ => {
                let amount = ItemAmount::Exactly(Amount(1 + u128::from(self.dice.below(30))));
                let item = RefundItem { name: name(self.dice.below(2)), amount };
                Action::Refund { refund_id, items: Selection::Listed(vec![item]) }
            }
        }
    }

    /// Returns items of up to four legs each. Now and then a source lacks money, or doesn't exist.
    fn items(&mut self, ledger: u32, count: usize) -> Vec<Item> {
        let source = |index| Source::new(account_id(ledger, index));
        let split = |index, portion| Split { account_id: account_id(ledger, index), code: 2, portion };
        let last_source = match self.dice.below(12) {
            0 => source(0),
            1 => source(6),
            _ => source(2),
        };
        let item = |index| Item {
            name: name(index),
            amount: ItemAmount::Exactly(Amount(self.dice.below(100).into())),
            code: Some(1),
            to: Some(account_id(ledger, 3)),
            sources: vec![Source { max: Some(Amount(10)), ..source(1) }, last_source],
            splits: vec![split(4, Portion::Share { numerator: 1, denominator: 3 }), split(5, Portion::Rest)],
        };
        (0..count).map(item).collect()
    }

    fn compare_reads(&mut self) {
        let Some(step) = self.earlier_step() else { return };
        let reader = self.replica.store().reader.clone();
        let key = step.key();
        assert_eq!(now(reader.step_records(vec![key.clone()])).unwrap(), [self.record(&key)]);
        let read = now(reader.get_transaction(step.ledger, step.transaction_id, None)).unwrap();
        assert_eq!(read.value, self.transaction(&key));
    }

    fn record(&self, key: &StepKey) -> Option<StepRecord> {
        self.model.books.recent_step(key, HashKey::new(MODEL_SECRET).step_hash(key)).cloned()
    }

    /// Returns the steps of a key's transaction, by a scan of the model's journal.
    fn booked_steps(&self, key: &StepKey) -> Vec<BookedStep> {
        let mut steps: Vec<BookedStep> = Vec::new();
        for event in self.model.events().filter(|event| event.kind.records_transfer()) {
            let Some(leg) = event.transfer.text.leg() else { continue };
            if event.transfer.ledger != key.ledger || leg.transaction_id != key.transaction_id {
                continue;
            }
            if leg.index == 0 {
                steps.push(BookedStep { kind: leg.step, refund_id: leg.refund_id.clone(), legs: Vec::new() });
            }
            steps.last_mut().unwrap().legs.push(event.transfer.clone());
        }
        steps
    }

    /// Returns what a read of a key's transaction must find.
    fn transaction(&self, key: &StepKey) -> TransactionLookup {
        match self.record(&key.opening()) {
            None => return TransactionLookup::Absent,
            Some(StepRecord::Refused(refusal)) if !refusal.is_final() => return TransactionLookup::Refused(refusal),
            Some(_) => {}
        }
        let steps = self.booked_steps(key);
        let mut state = TransactionState::Voided;
        let mut items = Vec::new();
        for step in &steps {
            state = match step.kind {
                StepKind::Hold => {
                    TransactionState::of_unresolved_hold(&step.legs[0], self.model.books.head().last_timestamp)
                }
                StepKind::Void => TransactionState::Voided,
                _ => TransactionState::Posted,
            };
            let amounts = item_amounts(&step.legs).into_iter();
            if step.kind != StepKind::Refund {
                items = amounts.map(|(name, amount)| ItemTotal { name, amount, refunded: Amount::ZERO }).collect();
                continue;
            }
            for (name, amount) in amounts {
                items.iter_mut().find(|item| item.name == name).unwrap().refunded.0 += amount.0;
            }
        }
        let refusal = match self.record(&key.void()) {
            Some(StepRecord::Refused(kept)) if kept.attempt == StepRefusal::NO_ATTEMPT => {
                Some(StepRefusal { attempt: StepRefusal::ALL_ATTEMPTS, ..kept })
            }
            _ => None,
        };
        TransactionLookup::Found(Transaction { state, items, steps, next: None, refusal })
    }

    /// A workload that is refused wherever it goes proves nothing.
    fn assert_all_cases_occurred(&self) {
        for status in [
            StepStatus::Exists,
            StepStatus::ExistsWithDifferentBody,
            StepStatus::AttemptAlreadyRefused,
            StepStatus::TransactionVoided,
            StepStatus::TransactionExpired,
            StepStatus::ExceedsRefundableAmount,
            StepStatus::PeriodClosed,
            StepStatus::Skipped,
            StepStatus::StepAlreadyBooked,
        ] {
            assert!(self.seen_statuses.contains(&status.code()), "no step got {status:?}");
        }
        for kind in StepKind::ALL {
            let legs = self.model.events().filter_map(|event| event.transfer.text.leg());
            let count = legs.filter(|leg| leg.step == kind && leg.index == 0).count();
            assert!(count > 10, "{count} steps of the kind {kind:?} were booked");
        }
    }
}

#[test]
fn steps_get_the_answers_of_books_that_are_never_flushed() {
    // Without memory for filters, every key is looked up on disk.
    for (seed, flush_events, id_filter_bytes) in [(1, 1, 1 << 20), (2, 60, 0), (3, 100, 1 << 20), (4, 400, 8 << 10)] {
        let mut trial = Trial::new(Kind::Memory, seed, StateConfig { flush_events, id_filter_bytes, ..tiny() });
        trial.run(800);
        trial.assert_all_cases_occurred();
    }
}

#[test]
fn steps_get_the_same_answers_on_rocksdb() {
    let mut trial = Trial::new(Kind::Rocks, 5, StateConfig { flush_events: 200, ..tiny() });
    trial.run(500);
    trial.assert_all_cases_occurred();
}
