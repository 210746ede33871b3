//! Paper notes: their sale, check, redemption, cancellation and expiry.
//!
//! ```text
//! unsold ──sale──► valid ──redemption──► redeemed      the money goes from the paper account to the merchant
//!    │               ├─────cancel──────► cancelled     … to the budget
//!    │               └─────time────────► expired       … to the budget, by `expire_notes`
//!    └───────────────cancel────────────► cancelled     no money
//! ```
//!
//! A note is two ids that are derived from its serial. Its *issue* records the sale, or that it was cancelled unsold.
//! Its *end* moves its money. The ledger takes an id once, so a note is sold once and paid once. Unlike an account or a
//! pending transfer, the two take none of a node's memory.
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

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{
    AccountFilter, AccountFilterFlags, CreateTransferStatus as Status, Read, Text, Transfer, TransferId,
};

use super::{
    AT_ONCE, ATTEMPTS_MAX, Execution, Failure, GUARD, NO_MERCHANT, PAGE, Purchase, Vouchers, authorize, is_taken,
    purchases::NOTE_UNAVAILABLE,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, chain, code, is_foreign},
    ledger::{Ledger, StaleRead},
    note::{Code, Serial},
    rules::{PURCHASE_LIMIT, Refusal, Wallet, refusal},
    terms::{Day, Form},
};

/// The most notes of one sale: the monthly limit, in the smallest notes.
const SERIALS_MAX: usize = 100;
/// The most wrong short codes of an actor in an hour. It leaves room for typing errors. Guessing one code then takes a
/// thousand years for each merchant and instance.
const WRONG_CODES_MAX: u32 = 10;
const HOUR_NS: u64 = 3_600_000_000_000;

const NOT_GENUINE: Refusal = refusal("note_not_genuine", "the code isn't that of a printed note");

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

    fn require_valid(self) -> Result<(), Refusal> {
        match self {
            NoteState::Valid => Ok(()),
            NoteState::Unsold => Err(refusal("note_unsold", "the note was never sold")),
            NoteState::Redeemed => Err(refusal("note_redeemed", "the note was used before")),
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
    /// The transfer that has moved the note's money. A redemption has the caller's id in `user_data_128`.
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
        authorize(actor == Actor::Operator, "only the operator's counters sell paper")?;
        let asked = self.paper_sale(id, wallet, serials)?;
        self.check_clock().await?;

        let issues: Vec<TransferId> = serials.iter().map(|serial| self.chart.issue_id(*serial)).collect();
        for _ in 0..ATTEMPTS_MAX {
            // This early check spares the buyer a withdrawal and its reversal. In a race, the issues' ids decide.
            if !self.ledger.transfers(&issues).await?.value.is_empty() {
                return match self.refuse_purchase(&asked, wallet, serials, NOTE_UNAVAILABLE).await {
                    // A sale that lost a race was given up, like one that the bank refused.
                    Err(Failure::Refused(_)) => Err(NOTE_UNAVAILABLE.into()),
                    other => other,
                };
            }

            let past = self.read(wallet).await?;
            let today = self.today();
            let terms = self.scheme.on(today);
            let bought = self.paper_bought(&past, wallet, today).await?;
            if bought + asked.amount.0 > terms.paper_purchase_limit.into() {
                return self.refuse_purchase(&asked, wallet, serials, PURCHASE_LIMIT).await;
            }
            let transfers = past.reserve(&asked, terms.paper_subsidy(asked.amount.0), today);
            if let Some(sold) = self.attempt_purchase(&asked, wallet, serials, &transfers).await? {
                return Ok(sold);
            }
        }
        Err(Failure::Contended)
    }

    /// Checks the serials, and returns the transfer of their sale. Its reference binds the id to the set of serials.
    fn paper_sale(&self, id: u128, wallet: u128, serials: &[Serial]) -> Result<Transfer, Failure> {
        let mut sorted: Vec<[u8; 16]> = serials.iter().map(|serial| serial.0.to_be_bytes()).collect();
        sorted.sort_unstable();
        sorted.dedup();
        if sorted.len() != serials.len() || !(1..=SERIALS_MAX).contains(&serials.len()) {
            return Err(Failure::Invalid { field: "serials", reason: "must be 1 to 100 different serials" });
        }
        let digest = format!("{:032x}", self.chart.digest("serials", sorted.as_flattened()));
        let amount = serials.iter().map(|serial| serial.amount()).sum();
        let text = Text::new(&digest, "").expect("32 digits are a reference");
        Ok(Transfer { text, ..self.chart.paper_sale(self.chart.wallet(wallet), id, amount) })
    }

    /// Sums the paper that a person has bought this month, including the sales that are still open. Blocks on a quorum.
    async fn paper_bought(&self, past: &Wallet<'_>, wallet: u128, today: Day) -> Result<u128, Failure> {
        let chart = &self.chart;
        let mut bought = 0;
        for ids in past.paper_sales.chunks(PAGE as usize) {
            let sales = ids.iter().map(|id| chart.paper_sale(chart.wallet(wallet), *id, 0));
            let expected: Vec<[Transfer; 2]> = sales.map(|sale| [chart.pay_out(&sale, 0), sale]).collect();
            let found = self.look_up(expected.as_flattened()).await?;
            for [given_up, sale] in &expected {
                let sale = found.require(sale)?;
                if Day(sale.user_data_32).month() == today.month() && found.get(given_up)?.is_none() {
                    bought += sale.amount.0;
                }
            }
        }
        Ok(bought)
    }

    /// Reads a note, also without a quorum. It reserves nothing.
    pub async fn check_note(&self, actor: Actor, code: &Code) -> Result<StaleRead<Note>, Failure> {
        authorize(!matches!(actor, Actor::Person(_)), "only a merchant or the operator checks a note")?;
        let serial = self.verify(actor, code)?;
        let read = self.ledger.stale_transfers(&self.note_ids(serial)).await?;
        Ok(StaleRead::of(&read.at, self.note(serial, &read)?))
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
        authorize(actor == Actor::Merchant(merchant), "only a merchant redeems a note, for itself")?;
        let serial = self.verify(actor, code)?;
        self.check_clock().await?;

        let to = Kind::MerchantPaper.beside(self.chart.merchant(merchant));
        let end = Transfer { user_data_128: id, ..self.chart.note_end(serial, to, code::REDEMPTION) };
        let (made, note) = self.end_note(serial, NoteState::Valid, &end).await?;
        let is_this_redemption =
            note.end.as_ref().is_some_and(|end| end.credit_account_id == to && end.user_data_128 == id);
        if !is_this_redemption {
            note.state.require_valid()?;
            return Err(Failure::Unexpected(format!("note {serial} is valid after its redemption")));
        }
        Ok((made, note))
    }

    /// Makes sure that a note is neither sold nor redeemed from now on. Returns its state.
    pub async fn cancel_note(&self, serial: Serial) -> Result<NoteState, Failure> {
        // Taking the id of the issue prevents a sale. If the note is sold, the id is taken already.
        let unsold = Transfer { code: code::NOTE_CANCELLED, ..self.chart.issue(serial, self.today()) };
        let status = self.create_guarded(&unsold).await?;
        if status != Status::Created && !is_taken(status) {
            return Err(Failure::unexpected(&unsold, status));
        }

        let end = self.chart.note_end(serial, self.chart.subsidy, code::NOTE_CANCELLED);
        self.end_note(serial, NoteState::Valid, &end).await?;
        // An expired note is cancelled too, as an extension could make it valid again.
        let (_, note) = self.end_note(serial, NoteState::Expired, &end).await?;
        Ok(note.state)
    }

    /// Moves the money of all expired notes to the budget. Returns the count and the sum of those that this call has
    /// ended.
    pub async fn expire_notes(&self) -> Result<(u64, u128), Failure> {
        let today = self.ledger_today().await?;
        let years_min = self.scheme.terms.iter().map(|terms| terms.valid_years).min().unwrap_or_default();
        let mut filter = Some(AccountFilter {
            account_id: self.chart.paper,
            flags: AccountFilterFlags::DEBITS,
            code: code::NOTE,
            limit: PAGE,
            ..Default::default()
        });

        let mut ended_count = 0;
        let mut ended_sum = 0;
        while let Some(issues) = self.next_page(&mut filter).await? {
            // Issues come oldest first. If the last one is too new to have expired, no further page is needed.
            if issues.last().is_some_and(|last| Day::at(last.timestamp).plus_years(years_min) > today.plus_days(1)) {
                filter = None;
            }
            let expired = issues
                .iter()
                .filter(|issue| self.scheme.valid_until(Form::Paper, Day(issue.user_data_32), today) < today);
            let ends = stream::iter(expired).map(async |issue| {
                let serial = Serial(issue.user_data_128);
                let end = self.chart.note_end(serial, self.chart.subsidy, code::NOTE_EXPIRED);
                self.end_note(serial, NoteState::Expired, &end).await
            });
            let results: Vec<(Execution, Note)> = ends.buffered(AT_ONCE).try_collect().await?;
            for (made, note) in results {
                if made == Execution::Now {
                    ended_count += 1;
                    ended_sum += note.serial.amount();
                }
            }
        }
        Ok((ended_count, ended_sum))
    }

    /// Reads a note's present state. Blocks on a quorum.
    pub async fn read_note(&self, serial: Serial) -> Result<Note, Failure> {
        self.note(serial, &self.ledger.transfers(&self.note_ids(serial)).await?)
    }

    /// Creates `end`, if the note is in this state and hasn't ended. Returns the note as it is afterwards, with
    /// `Execution::Now` only if this call has ended it.
    async fn end_note(&self, serial: Serial, state: NoteState, end: &Transfer) -> Result<(Execution, Note), Failure> {
        let note = self.read_note(serial).await?;
        if note.state != state || note.end.is_some() {
            return Ok((Execution::Before, note));
        }

        let made = match self.create_guarded(end).await? {
            Status::Created => Execution::Now,
            status if is_taken(status) => Execution::Before,
            Status::CreditAccountNotFound => return Err(NO_MERCHANT.into()),
            // The frozen account is the service's own.
            status @ Status::DebitAccountFrozen => return Err(Failure::unexpected(end, status)),
            status => return Err(Failure::of_status(end, status)),
        };
        Ok((made, self.read_note(serial).await.map_err(Failure::partly_done)?))
    }

    /// Creates a transfer behind a guard, so that a frozen, closed or missing account doesn't burn its id. Returns the
    /// transfer's status, or the guard's refusal.
    pub(super) async fn create_guarded(&self, transfer: &Transfer) -> Result<Status, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            match self.create_chain(&chain([self.guard(transfer), transfer.clone()])).await? {
                Ok(()) | Err((GUARD, Status::Exists)) => return Ok(Status::Created),
                // The client library has retried a refusal; the next attempt learns its reason.
                Err((GUARD, Status::IdAlreadyFailed)) => {}
                Err((_, status)) => return Ok(status),
            }
        }
        Err(Failure::Contended)
    }

    fn note_ids(&self, serial: Serial) -> [TransferId; 2] {
        [self.chart.issue_id(serial), self.chart.note_end_id(serial)]
    }

    /// Derives a note's state from the transfers that were found under its two ids.
    fn note(&self, serial: Serial, read: &Read<Vec<Transfer>>) -> Result<Note, Failure> {
        let differs = || Failure::Unexpected(format!("the transfers of note {serial} aren't those of a note"));
        if read.value.iter().any(|found| found.debit_account_id != self.chart.paper || is_foreign(found)) {
            return Err(differs());
        }

        let [issue, end] = self.note_ids(serial).map(|id| read.value.iter().find(|found| found.id == id));
        let today = self.today();
        let sale = issue.filter(|issue| issue.code == code::NOTE);
        let valid_until = sale.map(|issue| self.scheme.valid_until(Form::Paper, Day(issue.user_data_32), today));
        let state = match (issue.map(|issue| issue.code), end.map(|end| end.code)) {
            (None, None) => NoteState::Unsold,
            (Some(code::NOTE), None) if valid_until >= Some(today) => NoteState::Valid,
            (Some(code::NOTE), None | Some(code::NOTE_EXPIRED)) => NoteState::Expired,
            (Some(code::NOTE), Some(code::REDEMPTION)) => NoteState::Redeemed,
            (Some(code::NOTE), Some(code::NOTE_CANCELLED)) | (Some(code::NOTE_CANCELLED), None) => NoteState::Cancelled,
            _ => return Err(differs()),
        };
        Ok(Note { serial, state, valid_until, end: end.cloned() })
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
