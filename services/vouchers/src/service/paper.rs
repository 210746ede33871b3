//! Paper notes: their sale, check, redemption, cancellation and expiry.
//!
//! ```text
//! unsold ──sale──► valid ──redemption──► redeemed      the money goes from the paper account to the merchant
//!    │               ├─────cancel──────► cancelled     … to the budget
//!    │               └─────time────────► expired       … to the budget, by `expire_notes`
//!    └───────────────cancel────────────► cancelled     no money
//! ```
//!
//! A note is two ids that are derived from its serial. Its *issue* records the sale, or that it was cancelled unsold. Its *end* moves
//! its money. The ledger takes an id once, so a note is sold once and paid once; and it takes no memory, as an account or a timeout would.
//!
//! Invariants
//! * The paper account holds the amounts of the notes that are sold and haven't ended.
//! * Each instance checks at most `WRONG_CODES_MAX` wrong short codes of an actor in a clock hour.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{
    AccountFilter, AccountFilterFlags, CreateTransferStatus as Status, Read, Text, Transfer, TransferId,
};

use super::{AT_ONCE, ATTEMPTS_MAX, Failure, Made, NO_MERCHANT, PAGE, Purchase, Vouchers, authorize, is_taken};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, chain, code, is_foreign},
    ledger::Ledger,
    note::{Code, Serial},
    rules::{PURCHASE_LIMIT, Refusal, Wallet, refusal},
    statement::Aged,
    terms::{Day, Form},
};

/// The monthly limit in the smallest notes.
const SERIALS_MAX: usize = 100;
/// Leaves room for slips at the telephone. Guessing one code then takes a thousand years for each merchant and instance.
const WRONG_CODES_MAX: u32 = 10;
const HOUR_NS: u64 = 3_600_000_000_000;

pub(super) const UNAVAILABLE: Refusal = refusal("note_unavailable", "one of the notes is sold already, or cancelled");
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
        Err(match self {
            NoteState::Valid => return Ok(()),
            NoteState::Unsold => refusal("note_unsold", "the note was never sold"),
            NoteState::Redeemed => refusal("note_redeemed", "the note was used before"),
            NoteState::Cancelled => refusal("note_cancelled", "the note was cancelled"),
            NoteState::Expired => refusal("note_expired", "the note has expired"),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    pub serial: Serial,
    pub state: NoteState,
    /// The last day, if it was sold.
    pub valid_until: Option<Day>,
    /// The transfer of its money. That of a redemption has the merchant's id for it in `user_data_128`.
    pub end: Option<Transfer>,
}

/// The present hour, and the wrong short codes of each actor in it.
#[derive(Default)]
pub(super) struct WrongCodes(Mutex<(u64, BTreeMap<Actor, u32>)>);

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Sells notes to a person, as a purchase through the bank. A repetition returns the present state.
    pub async fn sell_notes(
        &self,
        actor: Actor,
        id: u128,
        wallet: u128,
        serials: &[Serial],
    ) -> Result<(Made, Purchase), Failure> {
        authorize(actor == Actor::Operator, "only the operator's counters sell paper")?;
        let asked = self.paper_sale(id, wallet, serials)?;
        self.check_clock().await?;
        let issues: Vec<TransferId> = serials.iter().map(|serial| self.chart.issue_id(*serial)).collect();
        for _ in 0..ATTEMPTS_MAX {
            // Spares the buyer a withdrawal and its reversal. The ids decide a race.
            if !self.ledger.transfers(&issues).await?.value.is_empty() {
                return match self.refuse_purchase(&asked, wallet, serials, UNAVAILABLE).await {
                    // A sale that lost a race was given up, like one that the bank refused.
                    Err(Failure::Refused(_)) => Err(UNAVAILABLE.into()),
                    other => other,
                };
            }
            let (past, today) = (self.read(wallet).await?, self.today());
            let terms = self.scheme.on(today);
            if self.paper_bought(&past, wallet, today).await? + asked.amount.0 > terms.paper_purchase_limit.into() {
                return self.refuse_purchase(&asked, wallet, serials, PURCHASE_LIMIT).await;
            }
            let transfers = past.reserve(&asked, terms.paper_subsidy(asked.amount.0), today);
            if let Some(sold) = self.attempt_purchase(&asked, wallet, serials, &transfers).await? {
                return Ok(sold);
            }
        }
        Err(Failure::Contended)
    }

    /// The transfer of a sale. Its reference binds the id to the set of serials.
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

    /// Sums a person's paper of this month, with the sales that are still open. Blocks on a quorum.
    async fn paper_bought(&self, past: &Wallet<'_>, wallet: u128, today: Day) -> Result<u128, Failure> {
        let (chart, mut bought) = (&self.chart, 0);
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
    pub async fn check_note(&self, actor: Actor, code: &Code) -> Result<Aged<Note>, Failure> {
        authorize(!matches!(actor, Actor::Person(_)), "only a merchant or the operator checks a note")?;
        let serial = self.verify(actor, code)?;
        let read = self.ledger.stale_transfers(&self.note_ids(serial)).await?;
        Ok(Aged::of(&read.at, self.note(serial, &read)?))
    }

    /// Pays a valid note to a merchant, whole. A repetition with the same id returns the same; any other use is refused.
    pub async fn redeem(&self, actor: Actor, id: u128, merchant: u128, code: &Code) -> Result<(Made, Note), Failure> {
        authorize(actor == Actor::Merchant(merchant), "only a merchant redeems a note, for itself")?;
        let serial = self.verify(actor, code)?;
        self.check_clock().await?;
        let to = Kind::MerchantPaper.beside(self.chart.merchant(merchant));
        let end = Transfer { user_data_128: id, ..self.chart.note_end(serial, to, code::REDEMPTION) };
        let (made, note) = self.end_note(serial, NoteState::Valid, &end).await?;
        if note.end.as_ref().is_none_or(|it| (it.credit_account_id, it.user_data_128) != (to, id)) {
            note.state.require_valid()?;
            return Err(Failure::Unexpected(format!("note {serial} is valid after its redemption")));
        }
        Ok((made, note))
    }

    /// Makes sure that a note is neither sold nor redeemed from now on. Returns its state.
    pub async fn cancel_note(&self, serial: Serial) -> Result<NoteState, Failure> {
        let unsold = Transfer { code: code::NOTE_CANCELLED, ..self.chart.issue(serial, self.today()) };
        match self.create_guarded(&unsold).await? {
            status if status == Status::Created || is_taken(status) => {}
            status => return Err(Failure::unexpected(&unsold, status)),
        }
        let end = self.chart.note_end(serial, self.chart.subsidy, code::NOTE_CANCELLED);
        // An expired note too, as an extension could make it valid again.
        self.end_note(serial, NoteState::Valid, &end).await?;
        Ok(self.end_note(serial, NoteState::Expired, &end).await?.1.state)
    }

    /// Moves the money of all expired notes to the budget. Returns the count and the sum of those that this call has ended.
    pub async fn expire_notes(&self) -> Result<(u64, u128), Failure> {
        let (today, mut ended) = (self.ledger_today().await?, (0, 0));
        let years_min = self.scheme.terms.iter().map(|terms| terms.valid_years).min().unwrap_or_default();
        let (account_id, flags) = (self.chart.paper, AccountFilterFlags::DEBITS);
        let mut filter = Some(AccountFilter { account_id, flags, code: code::NOTE, limit: PAGE, ..Default::default() });
        while let Some(issues) = self.next_page(&mut filter).await? {
            if issues.last().is_some_and(|last| Day::at(last.timestamp).plus_years(years_min) > today.plus_days(1)) {
                filter = None;
            }
            let expired =
                issues.iter().filter(|it| self.scheme.valid_until(Form::Paper, Day(it.user_data_32), today) < today);
            let ends = stream::iter(expired).map(async |issue| {
                let serial = Serial(issue.user_data_128);
                let end = self.chart.note_end(serial, self.chart.subsidy, code::NOTE_EXPIRED);
                self.end_note(serial, NoteState::Expired, &end).await
            });
            for (_, note) in ends.buffered(AT_ONCE).try_collect::<Vec<_>>().await?.iter().filter(|it| it.0 == Made::Now)
            {
                ended = (ended.0 + 1, ended.1 + note.serial.amount());
            }
        }
        Ok(ended)
    }

    /// Blocks on a quorum.
    pub async fn read_note(&self, serial: Serial) -> Result<Note, Failure> {
        self.note(serial, &self.ledger.transfers(&self.note_ids(serial)).await?)
    }

    /// Creates `end`, if the note is in this state and hasn't ended. Returns the note as it is afterwards.
    async fn end_note(&self, serial: Serial, state: NoteState, end: &Transfer) -> Result<(Made, Note), Failure> {
        let note = self.read_note(serial).await?;
        if note.state != state || note.end.is_some() {
            return Ok((Made::Before, note));
        }
        let made = match self.create_guarded(end).await? {
            Status::Created => Made::Now,
            status if is_taken(status) => Made::Before,
            Status::CreditAccountNotFound => return Err(NO_MERCHANT.into()),
            // The frozen account is the service's own.
            status @ Status::DebitAccountFrozen => return Err(Failure::unexpected(end, status)),
            status => return Err(Failure::of_status(end, status)),
        };
        Ok((made, self.read_note(serial).await.map_err(Failure::partly_done)?))
    }

    /// Creates a transfer behind its guard. Returns its status, or the guard's refusal.
    pub(super) async fn create_guarded(&self, transfer: &Transfer) -> Result<Status, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            match self.create_chain(&chain([self.guard(transfer), transfer.clone()])).await? {
                Ok(()) | Err((0, Status::Exists)) => return Ok(Status::Created),
                // The client library has retried a refusal; the next attempt learns its reason.
                Err((0, Status::IdAlreadyFailed)) => {}
                Err((_, status)) => return Ok(status),
            }
        }
        Err(Failure::Contended)
    }

    fn note_ids(&self, serial: Serial) -> [TransferId; 2] {
        [self.chart.issue_id(serial), self.chart.note_end_id(serial)]
    }

    /// Interprets what was found under a note's ids.
    fn note(&self, serial: Serial, read: &Read<Vec<Transfer>>) -> Result<Note, Failure> {
        let differs = || Failure::Unexpected(format!("the transfers of note {serial} aren't those of a note"));
        if read.value.iter().any(|it| it.debit_account_id != self.chart.paper || is_foreign(it)) {
            return Err(differs());
        }
        let [issue, end] = self.note_ids(serial).map(|id| read.value.iter().find(|it| it.id == id));
        let (today, sale) = (self.today(), issue.filter(|issue| issue.code == code::NOTE));
        let valid_until = sale.map(|issue| self.scheme.valid_until(Form::Paper, Day(issue.user_data_32), today));
        let state = match (issue.map(|it| it.code), end.map(|it| it.code)) {
            (None, None) => NoteState::Unsold,
            (Some(code::NOTE), None) if valid_until >= Some(today) => NoteState::Valid,
            (Some(code::NOTE), None | Some(code::NOTE_EXPIRED)) => NoteState::Expired,
            (Some(code::NOTE), Some(code::REDEMPTION)) => NoteState::Redeemed,
            (Some(code::NOTE), Some(code::NOTE_CANCELLED)) | (Some(code::NOTE_CANCELLED), None) => NoteState::Cancelled,
            _ => return Err(differs()),
        };
        Ok(Note { serial, state, valid_until, end: end.cloned() })
    }

    /// Returns the serial of a genuine note.
    fn verify(&self, actor: Actor, code: &Code) -> Result<Serial, Failure> {
        let verified = code.verify(&self.chart, &self.scheme.paper_keys).ok_or(NOT_GENUINE);
        if code.is_short() {
            let (hour, mut wrong) =
                ((self.clock)() / HOUR_NS, self.wrong_codes.0.lock().unwrap_or_else(PoisonError::into_inner));
            if wrong.0 < hour {
                *wrong = (hour, BTreeMap::new());
            }
            if wrong.1.get(&actor).is_some_and(|count| *count >= WRONG_CODES_MAX) {
                return Err(Failure::TooManyAttempts);
            }
            if verified.is_err() {
                *wrong.1.entry(actor).or_default() += 1;
            }
        }
        Ok(verified?)
    }
}
