//! Stores and reads the cases. A case is an alert with what followed it: an order to freeze its account, a reviewer's
//! verdict, and the end of the freeze.
//!
//! Each of these is a *record*: a transfer of 0 in a ledger of its own, with the alert's id in `user_data_128`. Every
//! instance builds the same cases in memory, by applying the records in order.
//!
//! | code | the record's id is derived from | content |
//! |---|---|---|
//! | `ALERT` | the alert, and the part's index | memo: a part of the alert's JSON; `user_data_32`: its index |
//! | `ORDER` | the slot; without a slot, the alert | `user_data_64`: the slot; `user_data_32`: duration in seconds |
//! | `FRAUD`, `CLEAR` | the alert | memo: the reviewer's note |
//! | `END` | the alert, and how its freeze ended | memo: how the freeze ended |
//! | `GUARD` | nothing: it is random | none, and no alert's id |
//!
//! Each hour has a *budget* of freezes, in the form of numbered *slots*. An order takes one slot.
//!
//! Terms
//! * An *alert* reports a suspicious payment of an account. A rule raises at most one for an account and a day.
//! * A *verdict* is a reviewer's decision on an alert: it confirms a fraud, or *clears* the alert as harmless.
//! * An *order* is the recorded decision to freeze an account. To *lift* the freeze is to unfreeze the account.
//!
//! Invariants
//! * The ledger takes an id once. So any number of instances raise an alert once, keep to one budget, and accept one
//!   verdict.
//! * An order is created in one chain with its alert. Only `order_missed_freezes` adds an order later, outside the
//!   budget.
//! * Ids are HMACs under a secret. All ledgers of a cluster share one space of ids, and no other client must be able to
//!   take a record's id.
//! * A record's `reference` is an HMAC of its content, because a restore frees ids that other clients have seen.
//! * No record's id is burnt (made unusable by a refusal). Each chain begins with a guard, which is refused in place of
//!   the records if a writer has closed one of their accounts.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountId, Client, CreateAccountStatus, CreateTransferStatus as Status,
    EVENTS_MAX, QueryFilter, Text, Transfer, TransferFlags, TransferId, system_clock,
};
use jangbu_program::{Failure, connection, failure::Kind};
use serde::Serialize;
use tracing::warn;

use crate::{
    access::Access,
    config::{Action, Config},
    detector::Alert,
    features::Verdicts,
    window::{DAY, HOUR, SECOND_NS},
};

const ALERT: u16 = 1;
const ORDER: u16 = 2;
const FRAUD: u16 = 3;
const CLEAR: u16 = 4;
const END: u16 = 5;
const GUARD: u16 = 6;

/// The `user_data_64` of an order outside the budget.
const NO_SLOT: u64 = 0;

/// The largest expected difference between two clocks. It also bounds the time from an instance's read of an account to
/// the recording of its alert.
const SKEW_MAX_NS: u64 = 60 * SECOND_NS;
/// How long a rule doesn't freeze an account after a reviewer has cleared that rule's alert on the account.
const CLEARED_NS: u64 = 30 * DAY * SECOND_NS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Fraud,
    Clear,
}

/// A reviewer's decision on an alert.
#[derive(Debug, Clone)]
struct Review {
    verdict: Verdict,
    recorded_at: u64,
    note: String,
}

/// How an automatic freeze has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FreezeEnd {
    /// A reviewer has confirmed the fraud or has run `take-over`. The account stays frozen until a person unfreezes it.
    Kept,
    /// This program has unfrozen the account.
    Lifted,
    /// The freeze was refused, or another client has unfrozen the account since. The account is left as it is.
    TakenOver,
}

impl FreezeEnd {
    /// Returns the name that records and JSON output use.
    pub(crate) fn name(self) -> &'static str {
        match self {
            FreezeEnd::Kept => "kept",
            FreezeEnd::Lifted => "lifted",
            FreezeEnd::TakenOver => "taken_over",
        }
    }

    /// Parses a record's memo. An unknown name from another version also leaves the account as it is.
    fn from_name(name: &str) -> FreezeEnd {
        match name {
            "kept" => FreezeEnd::Kept,
            "lifted" => FreezeEnd::Lifted,
            _ => FreezeEnd::TakenOver,
        }
    }
}

/// What to do about the account of a new alert.
#[derive(Clone, Copy)]
pub(crate) enum Response {
    AlertOnly,
    /// A freeze is ordered, if the hour of the timestamp `now` has a free slot.
    OrderFreeze {
        now: u64,
    },
}

/// An alert with what followed it. All times are timestamps of the ledger.
#[derive(Debug, Clone)]
pub(crate) struct Case {
    pub(crate) id: u128,
    pub(crate) alert: Alert,
    pub(crate) raised_at: u64,
    /// When the case's automatic freeze expires, if a freeze was ordered.
    pub(crate) expires_at: Option<u64>,
    /// The duration for which the freeze was ordered.
    freeze_ns: u64,
    review: Option<Review>,
    /// How the freeze has ended, if it has.
    pub(crate) end: Option<FreezeEnd>,
    ended_at: u64,
}

impl Case {
    /// Returns whether a freeze was ordered for this case. The freeze may have ended since.
    pub(crate) fn has_order(&self) -> bool {
        self.expires_at.is_some()
    }

    /// Returns whether a freeze was ordered whose time runs beyond a timestamp.
    pub(crate) fn expires_after(&self, timestamp: u64) -> bool {
        self.expires_at.is_some_and(|expires_at| expires_at > timestamp)
    }

    pub(crate) fn verdict(&self) -> Option<Verdict> {
        self.review.as_ref().map(|review| review.verdict)
    }

    /// Returns the reviewer's note, which is empty without a verdict.
    pub(crate) fn note(&self) -> &str {
        self.review.as_ref().map_or("", |review| &review.note)
    }

    /// Returns whether the case has received this verdict after a timestamp.
    fn has_verdict_after(&self, verdict: Verdict, timestamp: u64) -> bool {
        self.review.as_ref().is_some_and(|review| review.verdict == verdict && review.recorded_at > timestamp)
    }
}

/// An alert that a lift has left without the freeze that it asks for.
struct MissedFreeze {
    alert_id: u128,
    /// The duration of the freeze that was lifted.
    freeze_ns: u64,
}

/// All cases, as far as their records have been read. Each `async` method blocks on a quorum.
pub(crate) struct Cases {
    client: Client,
    key: hmac::Key,
    alerts_ledger: u32,
    watched_ledger: u32,
    /// The debit account of all records.
    debit_account_id: AccountId,
    /// The credit account of all records.
    credit_account_id: AccountId,
    cases: BTreeMap<u128, Case>,
    /// The ids of each account's cases, oldest first.
    by_account: BTreeMap<u128, Vec<u128>>,
    /// The ids of the cases whose freeze was ordered and hasn't ended.
    pub(crate) open_freezes: BTreeSet<u128>,
    taken_slots: BTreeSet<u64>,
    /// The accounts with a new alert or a newly ended freeze, which `order_missed_freezes` has yet to check.
    missed_freeze_candidates: BTreeSet<u128>,
    pub(crate) verdicts: Verdicts,
    /// The timestamp of the last record that was read.
    read_to: u64,
}

impl Cases {
    /// Connects to the alerts' ledger, checks the secret, and reads all cases.
    pub(crate) async fn read(access: &Access, config: &Config) -> Result<Cases, Failure> {
        let mut cases = Cases {
            client: access.alerts_client()?,
            key: access.key()?,
            alerts_ledger: config.alerts_ledger,
            watched_ledger: config.ledger,
            debit_account_id: AccountId::default(),
            credit_account_id: AccountId::default(),
            cases: BTreeMap::new(),
            by_account: BTreeMap::new(),
            open_freezes: BTreeSet::new(),
            taken_slots: BTreeSet::new(),
            missed_freeze_candidates: BTreeSet::new(),
            verdicts: Verdicts::new(),
            read_to: 0,
        };
        cases.debit_account_id = AccountId(cases.derive("debit", 0, 0).0);
        cases.credit_account_id = AccountId(cases.derive("credit", 0, 0).0);

        cases.check_secret().await?;
        cases.refresh().await?;
        Ok(cases)
    }

    /// Fails if the oldest account of the alerts' ledger wasn't derived from this secret and this watched ledger.
    ///
    /// With another secret the program would see no case, and would never lift the freezes that it has made.
    async fn check_secret(&self) -> Result<(), Failure> {
        let filter = QueryFilter { ledger: self.alerts_ledger, limit: 1, ..QueryFilter::default() };
        let oldest = self.client.query_accounts(&filter).await.map_err(connection::failure)?.value.pop();
        if oldest.is_none_or(|oldest| oldest.id == self.debit_account_id) {
            return Ok(());
        }
        let message = format!(
            "ledger {} contains accounts that don't belong to this secret and watched ledger {}",
            self.alerts_ledger, self.watched_ledger
        );
        let advice =
            "use the secret that `watch` was first started with, and a separate alerts_ledger for each watched ledger";
        Err(Failure::new(Kind::Conflict, message).advise(advice))
    }

    /// Creates the two accounts of the records, unless they exist.
    pub(crate) async fn open_accounts(&self) -> Result<(), Failure> {
        let ids = [self.debit_account_id, self.credit_account_id];
        let accounts = ids.map(|id| Account { id, ledger: self.alerts_ledger, code: 1, ..Account::default() });
        let results = self.client.create_accounts(&accounts).await.map_err(connection::failure)?.results;
        for result in results {
            if !matches!(result.status, CreateAccountStatus::Created | CreateAccountStatus::Exists) {
                let message = format!("failed to create the accounts in the alerts ledger: {}", result.status);
                return Err(Failure::new(Kind::Conflict, message));
            }
        }
        // An instance with another secret may have created its accounts first.
        self.check_secret().await
    }

    /// Reads and applies the records that were created since the last read. Skips guards and forged records.
    pub(crate) async fn refresh(&mut self) -> Result<(), Failure> {
        let mut records = Vec::new();
        let mut read_to = self.read_to;
        let keep = |record: Transfer| {
            read_to = record.timestamp;
            if self.is_authentic(&record) {
                records.push(record);
            }
        };
        each_transfer(&self.client, self.debit_account_id, AccountFilterFlags::DEBITS, self.read_to + 1, keep).await?;
        self.read_to = read_to;

        // The parts of an alert are created in one chain, and all pages have been read. So no alert is cut off here.
        for parts in records.chunk_by(are_parts_of_one_alert) {
            let first = &parts[0];
            let memo: String = parts.iter().map(|part| part.text.memo()).collect();
            let is_understood = self.apply(first, memo);
            if !is_understood {
                warn!(transfer = %first.id, "ignoring a record from another version or with an incomplete alert");
            }
        }
        Ok(())
    }

    /// Applies a record to the cases in memory, and returns whether the record was understood.
    ///
    /// For an alert, `memo` is the joined memos of all its parts.
    fn apply(&mut self, record: &Transfer, memo: String) -> bool {
        let id = record.user_data_128;
        let recorded_at = record.timestamp;
        if record.code == ALERT {
            let Ok(alert) = serde_json::from_str(&memo) else { return false };
            self.add_case(id, alert, recorded_at);
            return true;
        }

        let Some(case) = self.cases.get_mut(&id) else { return false };
        match record.code {
            ORDER => {
                case.freeze_ns = u64::from(record.user_data_32) * SECOND_NS;
                case.expires_at = Some(recorded_at + case.freeze_ns);
                self.taken_slots.insert(record.user_data_64);
                self.open_freezes.insert(id);
            }
            FRAUD => {
                case.review = Some(Review { verdict: Verdict::Fraud, recorded_at, note: memo });
                self.verdicts.entry(AccountId(case.alert.account)).or_default().push(recorded_at);
            }
            CLEAR => case.review = Some(Review { verdict: Verdict::Clear, recorded_at, note: memo }),
            END => {
                // The verdict fraud brings back a freeze that has ended. So `Kept` wins, whichever end is recorded
                // first.
                if case.end != Some(FreezeEnd::Kept) {
                    case.end = Some(FreezeEnd::from_name(&memo));
                }
                case.ended_at = recorded_at;
                self.missed_freeze_candidates.insert(case.alert.account);
                self.open_freezes.remove(&id);
            }
            _ => return false,
        }
        true
    }

    /// Adds the case of a new alert. An alert that asks for a freeze restarts the time of its account's open freezes.
    ///
    /// Without that, a rule could spend its one alert of the day while the account is frozen. The account could then be
    /// paid out as soon as the freeze is lifted.
    fn add_case(&mut self, id: u128, alert: Alert, raised_at: u64) {
        let extends_freezes = alert.action == Action::Freeze && !self.is_cleared(&alert, raised_at);
        let account_cases = self.by_account.entry(alert.account).or_default();
        if extends_freezes {
            for earlier_id in account_cases.iter() {
                if let Some(earlier) = self.cases.get_mut(earlier_id)
                    && earlier.has_order()
                    && earlier.end.is_none()
                {
                    earlier.expires_at = Some(raised_at + earlier.freeze_ns);
                }
            }
        }

        account_cases.push(id);
        self.missed_freeze_candidates.insert(alert.account);
        let case = Case { id, alert, raised_at, expires_at: None, freeze_ns: 0, review: None, end: None, ended_at: 0 };
        self.cases.insert(id, case);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Case> {
        self.cases.values()
    }

    pub(crate) fn get(&self, id: u128) -> Option<&Case> {
        self.cases.get(&id)
    }

    /// Returns the cases of an account, oldest first.
    pub(crate) fn of_account(&self, account: u128) -> impl Iterator<Item = &Case> {
        self.by_account.get(&account).into_iter().flatten().map(|id| &self.cases[id])
    }

    /// Returns the id of an alert and its case, which depends only on the rule, the day and the account.
    pub(crate) fn alert_id(&self, alert: &Alert) -> u128 {
        self.derive(&format!("alert {} {}", alert.rule, alert.day), alert.account, 0).0
    }

    /// Returns whether a reviewer has cleared an alert of the same rule and account within `CLEARED_NS` before `now`.
    pub(crate) fn is_cleared(&self, alert: &Alert, now: u64) -> bool {
        let since = now.saturating_sub(CLEARED_NS);
        self.of_account(alert.account)
            .any(|case| case.alert.rule == alert.rule && case.has_verdict_after(Verdict::Clear, since))
    }

    /// Returns what the verdicts on all alerts of a case's account mean for that case's freeze.
    ///
    /// * `Fraud`: any alert of the account was confirmed after the case was raised.
    /// * `Clear`: no alert asks for the freeze any more.
    /// * `None`: the freeze still awaits a verdict.
    pub(crate) fn verdict_on_freeze(&self, case: &Case) -> Option<Verdict> {
        if self.of_account(case.alert.account).any(|other| other.has_verdict_after(Verdict::Fraud, case.raised_at)) {
            return Some(Verdict::Fraud);
        }
        if self.asking_for_freeze(case).next().is_none() {
            return Some(Verdict::Clear);
        }
        None
    }

    /// Returns the cases that keep a case's freeze in place: the account's cases, from that case on, whose alert asks
    /// for a freeze and wasn't cleared.
    pub(crate) fn asking_for_freeze(&self, case: &Case) -> impl Iterator<Item = &Case> {
        let since = case.raised_at;
        self.of_account(case.alert.account).filter(move |other| {
            other.raised_at >= since && other.alert.action == Action::Freeze && other.verdict() != Some(Verdict::Clear)
        })
    }

    /// Records an alert, unless it exists. An order to freeze is recorded with it, if `response` asks for one and the
    /// hour's budget allows it.
    ///
    /// If another instance takes the chosen slot first, the whole chain fails, and is tried again with the next slot.
    pub(crate) async fn raise(&mut self, alert: &Alert, config: &Config, response: Response) -> Result<(), Failure> {
        let id = self.alert_id(alert);
        while !self.cases.contains_key(&id) {
            let mut chain = self.alert_records(id, alert)?;
            if let Response::OrderFreeze { now } = response
                && let Some(slot) = self.free_slot(now, config.freeze.per_hour)
            {
                chain.push(self.order_record(id, slot, config.freeze.duration.as_secs())?);
            }

            let slots_count = self.taken_slots.len();
            self.create(chain).await?;
            let has_progressed = self.cases.contains_key(&id) || self.taken_slots.len() > slots_count;
            if !has_progressed {
                let message = format!("an id for alert {id} is already used by a transfer that is not an alert record");
                return Err(Failure::new(Kind::Conflict, message));
            }
        }
        Ok(())
    }

    /// Returns the first free slot in the hour of `now`. A slot is the hour since 1970, followed by a 16-bit index.
    fn free_slot(&self, now: u64, slots_per_hour: u16) -> Option<u64> {
        let hour = now / SECOND_NS / HOUR;
        let first = hour << u16::BITS;
        (first..first + u64::from(slots_per_hour)).find(|slot| !self.taken_slots.contains(slot))
    }

    /// Orders a freeze for each account on which an alert has raced with a lift.
    ///
    /// Such an alert has no order, because it found the account frozen, but it was recorded too late to stop the lift.
    /// The new order continues the lifted freeze, so it takes no slot of the budget.
    pub(crate) async fn order_missed_freezes(&mut self) -> Result<(), Failure> {
        while let Some(account) = self.missed_freeze_candidates.first().copied() {
            if let Some(missed) = self.missed_freeze(account) {
                let order = self.order_record(missed.alert_id, NO_SLOT, missed.freeze_ns / SECOND_NS)?;
                self.create(vec![order]).await?;
            }
            self.missed_freeze_candidates.remove(&account);
        }
        Ok(())
    }

    /// Returns whether `order_missed_freezes` will order a freeze of an account.
    pub(crate) fn has_missed_freeze(&self, account: u128) -> bool {
        self.missed_freeze(account).is_some()
    }

    /// Finds the first alert that still asks for an account's last freeze, if that freeze was lifted.
    ///
    /// The alert must have been raised before the lift, or within `SKEW_MAX_NS` after it. It must also be so recent
    /// that its own freeze would not have expired yet.
    fn missed_freeze(&self, account: u128) -> Option<MissedFreeze> {
        let last_freeze = self.of_account(account).filter(|case| case.has_order()).last()?;
        if last_freeze.end != Some(FreezeEnd::Lifted) {
            return None;
        }

        let now = system_clock()().max(last_freeze.ended_at);
        let raised_after = now.saturating_sub(last_freeze.freeze_ns);
        let raised_before = last_freeze.ended_at + SKEW_MAX_NS;
        let missed = self.asking_for_freeze(last_freeze).find(|case| {
            let is_in_period = raised_after < case.raised_at && case.raised_at < raised_before;
            is_in_period && !case.has_order() && !self.is_cleared(&case.alert, case.raised_at)
        })?;
        Some(MissedFreeze { alert_id: missed.id, freeze_ns: last_freeze.freeze_ns })
    }

    /// Returns whether the time of a case's freeze is over, by both this host's clock and the ledger's.
    ///
    /// Fails if this host's clock is far ahead of the ledger's.
    pub(crate) async fn has_expired(&mut self, id: u128) -> Result<bool, Failure> {
        let host_now = system_clock()();
        if self.cases[&id].expires_after(host_now) {
            return Ok(false);
        }

        // This creates only a guard, whose timestamp tells the ledger's time. It also reads any new alert that extends
        // the freeze.
        self.create(Vec::new()).await?;
        let ledger_now = self.read_to;
        if host_now > ledger_now + SKEW_MAX_NS {
            let failure = Failure::general("this host's clock is more than a minute ahead of the cluster's clock");
            return Err(failure.advise("correct the clock"));
        }
        Ok(!self.cases[&id].expires_after(ledger_now))
    }

    /// Records a verdict, unless the case has one.
    pub(crate) async fn resolve(&mut self, id: u128, verdict: Verdict, note: &str) -> Result<(), Failure> {
        let code = match verdict {
            Verdict::Fraud => FRAUD,
            Verdict::Clear => CLEAR,
        };
        self.create(vec![self.record(code, id, note)?]).await
    }

    /// Records that the program is done with a case's freeze.
    pub(crate) async fn end(&mut self, id: u128, end: FreezeEnd) -> Result<(), Failure> {
        self.create(vec![self.record(END, id, end.name())?]).await
    }

    /// Returns the records of an alert: its JSON, cut into parts that fit in a memo.
    fn alert_records(&self, id: u128, alert: &Alert) -> Result<Vec<Transfer>, Failure> {
        let json = serde_json::to_string(alert).map_err(std::io::Error::other)?;
        // Printable ASCII can be cut at any byte. Only the message of a rule's error can have other characters.
        let json = json.replace(|character: char| !matches!(character, ' '..='~'), "?");
        let mut records = Vec::new();
        for (index, part) in json.as_bytes().chunks(Text::MEMO_BYTES_MAX).enumerate() {
            let record = self.record(ALERT, id, &String::from_utf8_lossy(part))?;
            records.push(Transfer { user_data_32: index as u32, ..record });
        }
        Ok(records)
    }

    fn order_record(&self, alert_id: u128, slot: u64, duration_seconds: u64) -> Result<Transfer, Failure> {
        let record = self.record(ORDER, alert_id, "")?;
        Ok(Transfer { user_data_64: slot, user_data_32: duration_seconds as u32, ..record })
    }

    /// Returns a record without its id and its reference, which `create` adds.
    fn record(&self, code: u16, alert_id: u128, memo: &str) -> Result<Transfer, Failure> {
        // A reviewer's note is the only memo that can be invalid.
        let text =
            Text::new("", memo).map_err(|invalid| Failure::usage(format!("--note: the text {}", invalid.reason)))?;
        Ok(Transfer {
            debit_account_id: self.debit_account_id,
            credit_account_id: self.credit_account_id,
            ledger: self.alerts_ledger,
            code,
            user_data_128: alert_id,
            text,
            ..Transfer::default()
        })
    }

    /// Returns the id that a record must have. Records that exclude each other, such as two verdicts, share an id.
    fn id_of(&self, record: &Transfer) -> TransferId {
        match record.code {
            ALERT => self.derive("part", record.user_data_128, record.user_data_32.into()),
            ORDER if record.user_data_64 == NO_SLOT => self.derive("order", record.user_data_128, 0),
            ORDER => self.derive("order", 0, record.user_data_64),
            FRAUD | CLEAR => self.derive("verdict", record.user_data_128, 0),
            code => self.derive(&format!("record {}", record.text.memo()), record.user_data_128, code.into()),
        }
    }

    /// Returns the `reference` that a record must have: an HMAC of its content.
    fn reference_of(&self, record: &Transfer) -> String {
        let content = format!("content {} {} {} {}", record.id, record.code, record.user_data_32, record.text.memo());
        self.derive(&content, record.user_data_128, record.user_data_64).to_string()
    }

    fn is_authentic(&self, record: &Transfer) -> bool {
        record.id == self.id_of(record) && record.text.reference() == self.reference_of(record)
    }

    /// Creates records as one chain behind a guard, and then reads all new records.
    ///
    /// If one of the ids is taken, nothing is created. That is not an error: the caller finds in the cases what another
    /// instance has recorded.
    async fn create(&mut self, records: Vec<Transfer>) -> Result<(), Failure> {
        let guard = Transfer { id: jangbu_client::id(), ..self.record(GUARD, 0, "")? };
        let mut chain = vec![guard];
        for mut record in records {
            record.id = self.id_of(&record);
            let reference = self.reference_of(&record);
            record.text = Text::new(&reference, record.text.memo()).expect("an id is a valid reference");
            chain.push(record);
        }

        let status = create_chain(&self.client, chain).await?;
        if !is_there(status) {
            let message = format!("the alerts ledger refused a record: {status}");
            let advice = "if another client has closed or frozen either of the ledger's two accounts, revoke that \
                 client's token and undo the change";
            return Err(Failure::new(Kind::Conflict, message).advise(advice));
        }
        self.refresh().await
    }

    /// Derives an id that only holders of the secret can compute: an HMAC of both ledgers, two numbers and a purpose.
    pub(crate) fn derive(&self, purpose: &str, first: u128, second: u64) -> TransferId {
        let ledgers = [self.alerts_ledger, self.watched_ledger].map(u32::to_be_bytes);
        let parts = [ledgers.as_flattened(), &first.to_be_bytes(), &second.to_be_bytes(), purpose.as_bytes()];
        let tag = hmac::sign(&self.key, &parts.concat());
        TransferId(u128::from_be_bytes(*tag.as_ref().first_chunk().expect("a tag has 32 bytes")))
    }
}

fn are_parts_of_one_alert(first: &Transfer, second: &Transfer) -> bool {
    first.code == ALERT && second.code == ALERT && first.user_data_128 == second.user_data_128
}

/// Creates transfers as one linked chain. Returns `Created`, or the status of the transfer that made the chain fail.
pub(crate) async fn create_chain(client: &Client, mut chain: Vec<Transfer>) -> Result<Status, Failure> {
    if let Some((_last, earlier)) = chain.split_last_mut() {
        for transfer in earlier {
            transfer.flags = transfer.flags.with(TransferFlags::LINKED);
        }
    }
    let results = client.create_transfers(&chain).await.map_err(connection::failure)?.results;
    let decisive = results.iter().find(|result| result.status != Status::LinkedEventFailed);
    Ok(decisive.map_or(Status::LinkedEventFailed, |result| result.status))
}

/// Returns whether a status means that a transfer with the id exists, whether it was created now or earlier.
pub(crate) fn is_there(status: Status) -> bool {
    status == Status::Created || status.is_id_taken()
}

/// Visits all transfers of an account from a timestamp on, oldest first.
pub(crate) async fn each_transfer(
    client: &Client,
    account_id: AccountId,
    flags: AccountFilterFlags,
    timestamp_min: u64,
    mut visit: impl FnMut(Transfer),
) -> Result<(), Failure> {
    let mut next =
        Some(AccountFilter { account_id, flags, timestamp_min, limit: EVENTS_MAX as u32, ..AccountFilter::default() });
    while let Some(filter) = next {
        let page = client.get_account_transfers(&filter).await.map_err(connection::failure)?.value;
        next = page.next_account_filter(&filter);
        page.items.into_iter().for_each(&mut visit);
    }
    Ok(())
}
