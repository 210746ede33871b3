//! Paper notes: their sale, check, redemption, cancellation and expiry.
//!
//! ```text
//! unsold ──sale──► valid ──redemption──► redeemed      the money goes from the paper account to the merchant
//!    │               ├─────cancel──────► cancelled     … to the budget
//!    │               └─────time────────► expired       … to the budget, by `expire_notes`
//!    └───────────────cancel────────────► cancelled     no money
//! ```
//!
//! A note is two transactions, whose ids are derived from its serial. Its *issue* brings its money into the paper
//! account, and its *end* takes the money out again. The ledger books an id once, so a note is sold once and paid once.
//!
//! Terms
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.
//! * The *budget* is the public money for discounts and compensations, which the subsidy account holds.
//! * The *actor* is the person, merchant or operator on whose behalf a call is made.
//!
//! Invariants
//! * The paper account holds the amounts of the notes that are sold and haven't ended.
//! * Each instance checks at most `WRONG_CODES_MAX` wrong short codes of an actor in a clock hour.

use std::{collections::BTreeMap, sync::PoisonError};

use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use jangbu_client::{AccountId, Step, TransactionState, Transfer};

use super::{
    AT_ONCE, Execution, Failure, Purchase, Vouchers, authorize,
    booking::{failure_of, first_leg, require_booked},
    purchases::{BANK_REFUSED, NOTE_UNAVAILABLE, Order},
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, code},
    ledger::{Freshness, Ledger, StaleRead},
    note::{Code, Serial},
    rules::{self, Refusal, refusal},
    terms::{Day, Form},
    transaction::{Memo, item, number_of, operation},
};

/// The reference of the issues of all notes.
const ISSUES: &str = "notes";
/// The most notes of one sale: the monthly limit, in the smallest notes.
const SERIALS_MAX: usize = 100;
/// The most wrong short codes of an actor in an hour. It leaves room for typing errors. Guessing one code then takes a
/// thousand years for each merchant and instance.
const WRONG_CODES_MAX: u32 = 10;
const HOUR_NS: u64 = 3_600_000_000_000;

const NOT_GENUINE: Refusal = refusal("note_not_genuine", "the code doesn't match any printed note");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoteState {
    Unsold,
    Valid,
    Redeemed,
    Cancelled,
    Expired,
}

impl NoteState {
    pub fn name(self) -> &'static str {
        match self {
            NoteState::Unsold => "unsold",
            NoteState::Valid => "valid",
            NoteState::Redeemed => "redeemed",
            NoteState::Cancelled => "cancelled",
            NoteState::Expired => "expired",
        }
    }

    /// Returns the state of a note whose money this leg has moved.
    fn after(end: &Transfer) -> Result<NoteState, Failure> {
        match end.code {
            code::REDEMPTION => Ok(NoteState::Redeemed),
            code::NOTE_CANCELLED => Ok(NoteState::Cancelled),
            code::NOTE_EXPIRED => Ok(NoteState::Expired),
            _ => Err(Failure::Unexpected(format!(
                "transfer {} isn't a redemption, cancellation or expiry of a note",
                end.id
            ))),
        }
    }

    fn require_valid(self) -> Result<(), Refusal> {
        match self {
            NoteState::Valid => Ok(()),
            NoteState::Unsold => Err(refusal("note_unsold", "the note was never sold")),
            NoteState::Redeemed => Err(refusal("note_redeemed", "the note has already been used")),
            NoteState::Cancelled => Err(refusal("note_cancelled", "the note was cancelled")),
            NoteState::Expired => Err(refusal("note_expired", "the note has expired")),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    pub serial: Serial,
    pub state: NoteState,
    /// The note's last valid day, if the note was sold.
    pub valid_until: Option<Day>,
    /// The transfer that has moved the note's money. The memo of a redemption has the caller's id.
    pub end: Option<Transfer>,
}

/// The wrong short codes of each actor in one clock hour.
#[derive(Default)]
pub(super) struct WrongCodes {
    /// The hour, counted from the Unix epoch.
    hour: u64,
    counts: BTreeMap<Actor, u32>,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Sells notes to a person, as a purchase through the bank. A repetition returns the present state.
    pub async fn sell_notes(
        &self,
        actor: Actor,
        id: u128,
        wallet: u128,
        serials: &[Serial],
    ) -> Result<(Execution, Purchase), Failure> {
        authorize(actor == Actor::Operator, "only the operator can sell paper notes")?;
        let digest = self.digest_serials(serials)?;
        self.check_clock().await?;

        let today = self.today();
        let terms = self.scheme.on(today);
        let account = self.open_buyer(Kind::Buyer, wallet).await?;
        let bought = self.bought_this_month(&account, today).await?;
        let mut conditions = vec![rules::monthly_limit(&account, bought, terms.paper_purchase_limit)];

        // This early check spares the buyer a withdrawal and its reversal. In a race, the issues' ids decide.
        let ids: Vec<String> = serials.iter().map(|serial| self.issue_id(*serial)).collect();
        let is_unavailable = try_join_all(ids.iter().map(|id| self.find(id))).await?.iter().any(Option::is_some);
        if is_unavailable {
            conditions.insert(0, rules::veto(account.id));
        }

        let amount = serials.iter().map(|serial| serial.amount()).sum();
        let subsidy = terms.paper_subsidy(amount);
        let memo = Memo { customer: wallet, day: today.0, subsidy, digest, ..Memo::default() };
        let order = Order { id, account, amount, notes: serials, memo, conditions, veto_reason: NOTE_UNAVAILABLE };
        match self.buy(order).await {
            // A sale that lost a race was given up, like one that the bank refused.
            Err(Failure::Refused(BANK_REFUSED)) if is_unavailable => Err(NOTE_UNAVAILABLE.into()),
            sold => sold,
        }
    }

    /// Checks the serials of a sale, and returns a digest that doesn't depend on their order.
    fn digest_serials(&self, serials: &[Serial]) -> Result<u128, Failure> {
        let mut sorted: Vec<[u8; 16]> = serials.iter().map(|serial| serial.0.to_be_bytes()).collect();
        sorted.sort_unstable();
        sorted.dedup();
        if sorted.len() != serials.len() || !(1..=SERIALS_MAX).contains(&serials.len()) {
            return Err(Failure::Invalid { field: "serials", reason: "must be 1 to 100 distinct serials" });
        }
        Ok(self.chart.digest("serials", sorted.as_flattened()))
    }

    /// Returns the step that issues a note. It must be linked to the capture of the sale, which pays `buyer`.
    pub(super) fn issue_note(&self, serial: Serial, buyer: AccountId, sold: Day) -> Result<Step, Failure> {
        let steps = self.steps.with_text(Memo { day: sold.0, ..Memo::default() }.text(ISSUES));
        Ok(steps.pay(&self.issue_id(serial), [item("note", serial.amount(), code::NOTE, buyer, self.chart.paper)])?)
    }

    /// Reads a note, also without a quorum. It reserves nothing.
    pub async fn check_note(&self, actor: Actor, code: &Code) -> Result<StaleRead<Note>, Failure> {
        authorize(!matches!(actor, Actor::Person(_)), "only a merchant or the operator can check a note")?;
        self.look_up_note(self.verify(actor, code)?, Freshness::Stale).await
    }

    /// Pays a valid note to a merchant, whole. A repetition with the same id returns the same; any other use is
    /// refused.
    pub async fn redeem(
        &self,
        actor: Actor,
        id: u128,
        merchant: u128,
        code: &Code,
    ) -> Result<(Execution, Note), Failure> {
        authorize(
            actor == Actor::Merchant(merchant),
            "only a merchant can redeem a note, and only to its own account",
        )?;
        let serial = self.verify(actor, code)?;
        self.check_clock().await?;

        let to = Kind::MerchantPaper.beside(self.chart.merchant(merchant));
        let mut note = self.read_note(serial).await?;
        let mut execution = Execution::Before;
        if note.state == NoteState::Valid {
            let memo = Memo { redemption: id, ..Memo::default() };
            execution = self.end_note(actor, &mut note, code::REDEMPTION, to, memo).await?;
        }

        let is_this_redemption = |end: &Transfer| end.credit_account_id == to && Memo::of(end).redemption == id;
        if !note.end.as_ref().is_some_and(is_this_redemption) {
            note.state.require_valid()?;
            return Err(Failure::Unexpected(format!("note {serial} is still valid after being redeemed")));
        }
        Ok((execution, note))
    }

    /// Makes sure that a note is neither sold nor redeemed from now on. Returns its state.
    pub async fn cancel_note(&self, serial: Serial) -> Result<NoteState, Failure> {
        // The void prevents a sale. It is refused if the note is sold already.
        let void = self.insist_on(Actor::Operator, vec![self.steps.void(&self.issue_id(serial))?]).await?;
        if void.state.is_none() {
            return Err(failure_of(&void));
        }

        let mut note = self.read_note(serial).await?;
        // An expired note is cancelled too, as an extension could make it valid again.
        if note.valid_until.is_some() && note.end.is_none() {
            self.end_note(Actor::Operator, &mut note, code::NOTE_CANCELLED, self.chart.subsidy, Memo::default())
                .await?;
        }
        Ok(note.state)
    }

    /// Moves the money of all expired notes to the budget. Returns the count and the sum of those that this call has
    /// ended.
    pub async fn expire_notes(&self) -> Result<(u64, u128), Failure> {
        let today = self.ledger_today().await?;
        let years_min = self.scheme.terms.iter().map(|terms| terms.valid_years).min().unwrap_or_default();
        let mut filter = Some(self.by_reference(ISSUES));

        let mut ended = Vec::new();
        while let Some(page) = self.next_page(&mut filter, Freshness::Linearizable).await? {
            let issues = page.value;
            // Issues come oldest first. If the last one is too new to have expired, no further page is needed.
            if issues.last().is_some_and(|last| Day::at(last.timestamp).plus_years(years_min) > today.plus_days(1)) {
                filter = None;
            }
            let has_expired =
                |issue: &&Transfer| self.scheme.valid_until(Form::Paper, Memo::of(issue).day(), today) < today;
            let ends = stream::iter(issues.iter().filter(has_expired)).map(|issue| self.expire_note(issue));
            let amounts: Vec<Option<u128>> = ends.buffered(AT_ONCE).try_collect().await?;
            ended.extend(amounts.into_iter().flatten());
        }
        Ok((ended.len() as u64, ended.iter().sum()))
    }

    /// Ends the expired note of an issue. Returns its amount, unless it had ended before.
    async fn expire_note(&self, issue: &Transfer) -> Result<Option<u128>, Failure> {
        let mut note = self.read_note(Serial(number_of(issue))).await?;
        if note.state != NoteState::Expired || note.end.is_some() {
            return Ok(None);
        }
        let budget = self.chart.subsidy;
        let execution = self.end_note(Actor::Operator, &mut note, code::NOTE_EXPIRED, budget, Memo::default()).await?;
        Ok((execution == Execution::Now).then(|| note.serial.amount()))
    }

    /// Moves the money of a sold note to `to`, unless another call has ended the note. Updates `note` with whichever
    /// end was booked. Blocks on a quorum.
    async fn end_note(
        &self,
        actor: Actor,
        note: &mut Note,
        code: u16,
        to: AccountId,
        memo: Memo,
    ) -> Result<Execution, Failure> {
        let money = [item("note", note.serial.amount(), code, self.chart.paper, to)];
        let step = self.steps.with_text(memo.text("")).with_legs().pay(&self.end_id(note.serial), money)?;
        let mut result = self.insist_on(actor, vec![step]).await?;
        let execution = require_booked(&result)?;

        let end = result.legs.swap_remove(0);
        note.state = NoteState::after(&end)?;
        note.end = Some(end);
        Ok(execution)
    }

    /// Reads a note's present state. Blocks on a quorum.
    pub async fn read_note(&self, serial: Serial) -> Result<Note, Failure> {
        Ok(self.look_up_note(serial, Freshness::Linearizable).await?.value)
    }

    /// Derives a note's state from its two transactions.
    async fn look_up_note(&self, serial: Serial, freshness: Freshness) -> Result<StaleRead<Note>, Failure> {
        let [issue_id, end_id] = [self.issue_id(serial), self.end_id(serial)];
        let (issue, end) = tokio::try_join!(biased; self.read(&issue_id, freshness), self.read(&end_id, freshness))?;
        let staler = if issue.at.staleness_ns > end.at.staleness_ns { issue.at } else { end.at };

        let mut note = Note { serial, state: NoteState::Unsold, valid_until: None, end: None };
        if let Some(sale) = issue.value.as_ref().and_then(first_leg) {
            let today = self.today();
            let valid_until = self.scheme.valid_until(Form::Paper, Memo::of(sale).day(), today);
            note.valid_until = Some(valid_until);
            note.end = end.value.as_ref().and_then(first_leg).cloned();
            note.state = match &note.end {
                Some(end) => NoteState::after(end)?,
                None if valid_until >= today => NoteState::Valid,
                None => NoteState::Expired,
            };
        } else if issue.value.is_some_and(|issue| issue.state == TransactionState::Voided) {
            note.state = NoteState::Cancelled;
        }
        Ok(StaleRead::of(&staler, note))
    }

    fn issue_id(&self, serial: Serial) -> String {
        self.chart.id(operation::NOTE, serial.0, &[])
    }

    fn end_id(&self, serial: Serial) -> String {
        self.chart.id(operation::NOTE_END, serial.0, &[])
    }

    /// Returns the serial of a genuine note. Counts wrong short codes, and refuses all short codes of an actor that has
    /// sent too many wrong ones in this hour.
    fn verify(&self, actor: Actor, code: &Code) -> Result<Serial, Failure> {
        let verified = code.verify(&self.chart, &self.scheme.paper_keys).ok_or(NOT_GENUINE);
        if code.is_short() {
            let hour = (self.clock)() / HOUR_NS;
            let mut wrong = self.wrong_codes.lock().unwrap_or_else(PoisonError::into_inner);
            if wrong.hour < hour {
                *wrong = WrongCodes { hour, counts: BTreeMap::new() };
            }
            if wrong.counts.get(&actor).is_some_and(|count| *count >= WRONG_CODES_MAX) {
                return Err(Failure::TooManyAttempts);
            }
            if verified.is_err() {
                *wrong.counts.entry(actor).or_default() += 1;
            }
        }
        Ok(verified?)
    }
}
