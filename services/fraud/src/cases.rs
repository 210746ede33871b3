//! The cases: alerts, the orders to freeze, verdicts, and how each freeze ended. They are transfers of 0 in a ledger of their own.
//!
//! | code | its id is derived from | `user_data_128` | other fields |
//! |---|---|---|---|
//! | `ALERT` | rule, account and day; further parts from the alert and their index | the alert's id | a part of its JSON as the memo |
//! | `ORDER` | the hour, and a number below the hour's budget; or the alert, with the slot 0 | the same | that slot; the duration in seconds |
//! | `FRAUD`, `CLEAR` | the alert | the same | the reviewer's note as the memo |
//! | `END` | the alert and the outcome | the same | the outcome as the memo |
//! | `GUARD` | nothing: it is random | 0 | |
//!
//! Invariants
//! * The ledger takes an id once. So any number of instances raise an alert once, keep to one budget, and accept one verdict.
//! * An order is created in one chain with its alert. Only `order_uncovered` adds one later, outside the budget.
//! * Ids are HMACs under a secret, as all ledgers of a cluster share them: no other client can take one. The `reference` is an HMAC
//!   of the record, as a restore frees ids that others have seen.
//! * No record's id is burnt: each chain begins with a guard, which is refused first if a writer has closed an account.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountId, Client, CreateAccountStatus, CreateTransferStatus as Status,
    EVENTS_MAX, QueryFilter, Text, Transfer, TransferFlags, TransferId, system_clock,
};
use jangbu_shared::{Failure, connection, failure::Kind};
use ring::hmac;
use serde::Serialize;
use tracing::warn;

use crate::{
    Access,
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

/// The end of a freeze that a reviewer has confirmed.
pub(crate) const KEPT: &str = "kept";
pub(crate) const LIFTED: &str = "lifted";

/// Between two clocks, and between an instance's read of an account and its alert.
const SKEW_MAX_NS: u64 = 60 * SECOND_NS;
/// For so long after `--clear` a rule only alerts on that account.
const CLEARED_NS: u64 = 30 * DAY * SECOND_NS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Fraud,
    Clear,
}

/// Times are timestamps of the ledger.
#[derive(Debug, Clone)]
pub(crate) struct Case {
    pub(crate) id: u128,
    pub(crate) alert: Alert,
    pub(crate) raised_at: u64,
    /// The end of its automatic freeze, if one was ordered.
    pub(crate) until: Option<u64>,
    /// The duration in its order.
    freeze_ns: u64,
    pub(crate) verdict: Option<(Verdict, u64)>,
    pub(crate) note: String,
    /// How its freeze has ended.
    pub(crate) end: Option<String>,
    ended_at: u64,
}

pub(crate) struct Cases {
    client: Client,
    key: hmac::Key,
    ledger: u32,
    watched: u32,
    /// The debit and the credit account of all records.
    accounts: [AccountId; 2],
    cases: BTreeMap<u128, Case>,
    by_account: BTreeMap<u128, Vec<u128>>,
    /// The cases with an order and without an end.
    pub(crate) freezing: BTreeSet<u128>,
    slots: BTreeSet<u64>,
    /// The accounts with an alert or an end that `order_uncovered` hasn't looked at.
    changed: BTreeSet<u128>,
    pub(crate) verdicts: Verdicts,
    /// The timestamp of the last record that was read.
    read_to: u64,
}

impl Cases {
    /// Reads all cases. Blocks on a quorum, as does everything here that is `async`.
    pub(crate) async fn read(access: &Access, config: &Config) -> Result<Cases, Failure> {
        let (client, key, ledger) = (access.alerts_client()?, access.key()?, config.alerts_ledger);
        let (cases, by_account, freezing, slots, changed, verdicts, accounts) = Default::default();
        let mut cases = Cases {
            client,
            key,
            ledger,
            watched: config.ledger,
            accounts,
            cases,
            by_account,
            freezing,
            slots,
            changed,
            verdicts,
            read_to: 0,
        };
        cases.accounts = ["debit", "credit"].map(|side| AccountId(cases.derive(side, 0, 0).0));
        cases.check_secret().await?;
        cases.refresh().await?;
        Ok(cases)
    }

    /// With another secret it would see no case, and never lift its freezes.
    async fn check_secret(&self) -> Result<(), Failure> {
        let filter = QueryFilter { ledger: self.ledger, limit: 1, ..QueryFilter::default() };
        match self.client.query_accounts(&filter).await.map_err(connection::failure)?.value.pop() {
            Some(oldest) if oldest.id != self.accounts[0] => Err(Failure::new(
                Kind::Conflict,
                format!("ledger {} has other accounts than those of this secret and ledger {}", self.ledger, self.watched),
            )
            .advise("use the secret that `watch` was first started with, and for each watched ledger an alerts_ledger of its own")),
            _ => Ok(()),
        }
    }

    pub(crate) async fn open_accounts(&self) -> Result<(), Failure> {
        let accounts = self.accounts.map(|id| Account { id, ledger: self.ledger, code: 1, ..Account::default() });
        let created = self.client.create_accounts(&accounts).await.map_err(connection::failure)?.results;
        if let Some(refused) =
            created.iter().find(|it| ![CreateAccountStatus::Created, CreateAccountStatus::Exists].contains(&it.status))
        {
            return Err(Failure::new(Kind::Conflict, format!("the alerts' accounts are refused: {}", refused.status)));
        }
        self.check_secret().await
    }

    /// Reads the records that were created since.
    pub(crate) async fn refresh(&mut self) -> Result<(), Failure> {
        let (mut records, mut read_to) = (Vec::new(), self.read_to);
        let keep = |record: Transfer| {
            read_to = record.timestamp;
            records.extend(self.is_authentic(&record).then_some(record));
        };
        each_transfer(&self.client, self.accounts[0], AccountFilterFlags::DEBITS, self.read_to + 1, keep).await?;
        self.read_to = read_to;
        // A chain is read whole, as all pages are.
        for parts in records.chunk_by(|a, b| (a.code, b.code, a.user_data_128) == (ALERT, ALERT, b.user_data_128)) {
            if self.apply(&parts[0], parts.iter().map(|part| part.text.memo()).collect()).is_none() {
                warn!(transfer = %parts[0].id, "a record is ignored: it is of another version, or its alert isn't whole");
            }
        }
        Ok(())
    }

    fn apply(&mut self, record: &Transfer, memo: String) -> Option<()> {
        let (id, at) = (record.user_data_128, record.timestamp);
        if record.code == ALERT {
            let alert: Alert = serde_json::from_str(&memo).ok()?;
            let extends = alert.action == Action::Freeze && !self.is_cleared(&alert, at);
            let of_account = self.by_account.entry(alert.account).or_default();
            // Otherwise a rule could spend its alert of the day while the account is frozen, and the payout would follow the lift.
            for earlier in of_account.iter().filter(|_| extends) {
                if let Some(case) =
                    self.cases.get_mut(earlier).filter(|case| case.end.is_none() && case.until.is_some())
                {
                    case.until = Some(at + case.freeze_ns);
                }
            }
            of_account.push(id);
            let (until, freeze_ns, verdict, note, end, ended_at) = Default::default();
            self.changed.insert(alert.account);
            self.cases.insert(id, Case { id, alert, raised_at: at, until, freeze_ns, verdict, note, end, ended_at });
            return Some(());
        }
        let case = self.cases.get_mut(&id)?;
        match record.code {
            ORDER => {
                case.freeze_ns = u64::from(record.user_data_32) * SECOND_NS;
                case.until = Some(at + case.freeze_ns);
                self.slots.insert(record.user_data_64);
                self.freezing.insert(id);
            }
            FRAUD => {
                (case.verdict, case.note) = (Some((Verdict::Fraud, at)), memo);
                self.verdicts.entry(AccountId(case.alert.account)).or_default().push(at);
            }
            CLEAR => (case.verdict, case.note) = (Some((Verdict::Clear, at)), memo),
            END => {
                // The verdict fraud brings back a freeze that has ended, whichever is recorded first.
                case.end = case.end.take().filter(|end| end == KEPT).or(Some(memo));
                case.ended_at = at;
                self.changed.insert(case.alert.account);
                self.freezing.remove(&id);
            }
            _ => return None,
        }
        Some(())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Case> {
        self.cases.values()
    }

    pub(crate) fn get(&self, id: u128) -> Option<&Case> {
        self.cases.get(&id)
    }

    /// Oldest first.
    pub(crate) fn of_account(&self, account: u128) -> impl Iterator<Item = &Case> {
        self.by_account.get(&account).into_iter().flatten().map(|id| &self.cases[id])
    }

    pub(crate) fn alert_id(&self, alert: &Alert) -> u128 {
        self.derive(&format!("alert {} {}", alert.rule, alert.day), alert.account, 0).0
    }

    /// Whether a reviewer has lately cleared this rule's alert on this account.
    pub(crate) fn is_cleared(&self, alert: &Alert, now: u64) -> bool {
        let is_recent = |case: &Case| matches!(case.verdict, Some((Verdict::Clear, at)) if at + CLEARED_NS > now);
        self.of_account(alert.account).any(|case| case.alert.rule == alert.rule && is_recent(case))
    }

    /// The verdict on the freeze of a case. Fraud in any alert of its account keeps it; it is clear when all alerts are that have asked
    /// for a freeze since.
    pub(crate) fn verdict_on_freeze(&self, case: &Case) -> Option<Verdict> {
        if self
            .of_account(case.alert.account)
            .any(|other| matches!(other.verdict, Some((Verdict::Fraud, at)) if at > case.raised_at))
        {
            return Some(Verdict::Fraud);
        }
        self.holding(case).next().is_none().then_some(Verdict::Clear)
    }

    /// The alerts that have asked for a freeze since this case's, and aren't clear.
    pub(crate) fn holding(&self, case: &Case) -> impl Iterator<Item = &Case> {
        let since = case.raised_at;
        self.of_account(case.alert.account).filter(move |other| {
            other.raised_at >= since
                && other.alert.action == Action::Freeze
                && !matches!(other.verdict, Some((Verdict::Clear, _)))
        })
    }

    /// Records an alert, unless it is there. With `order`, the present time, it orders a freeze if that hour's budget allows.
    pub(crate) async fn raise(&mut self, alert: &Alert, config: &Config, order: Option<u64>) -> Result<(), Failure> {
        let id = self.alert_id(alert);
        // Only the message of a rule's error can have other characters.
        let json = serde_json::to_string(alert)
            .map_err(std::io::Error::other)?
            .replace(|it: char| !matches!(it, ' '..='~'), "?");
        while !self.cases.contains_key(&id) {
            let mut chain = Vec::new();
            for (part, user_data_32) in json.as_bytes().chunks(Text::MEMO_BYTES_MAX).zip(0..) {
                chain.push(Transfer { user_data_32, ..self.record(ALERT, id, &String::from_utf8_lossy(part))? });
            }
            let first = order.map(|now| (now / SECOND_NS / HOUR) << u16::BITS);
            let slot = first.and_then(|first| {
                (first..first + u64::from(config.freeze.per_hour)).find(|it| !self.slots.contains(it))
            });
            if let Some(user_data_64) = slot {
                let user_data_32 = config.freeze.duration.as_secs() as u32;
                chain.push(Transfer { user_data_64, user_data_32, ..self.record(ORDER, id, "")? });
            }
            let slots_count = self.slots.len();
            self.create(chain).await?;
            if !self.cases.contains_key(&id) && self.slots.len() == slots_count {
                return Err(Failure::new(
                    Kind::Conflict,
                    format!("an id of alert {id} is taken by something that is no record"),
                ));
            }
        }
        Ok(())
    }

    /// Orders a freeze for an alert without one that came just before a lift, or up to a minute after it: it may have found the account
    /// frozen, and come too late to stop the lift. That continues the lifted freeze, so it takes nothing of the budget.
    pub(crate) async fn order_uncovered(&mut self) -> Result<(), Failure> {
        while let Some(account) = self.changed.first().copied() {
            if let Some((id, freeze_ns)) = self.uncovered(account) {
                let user_data_32 = (freeze_ns / SECOND_NS) as u32;
                self.create(vec![Transfer { user_data_32, ..self.record(ORDER, id, "")? }]).await?;
            }
            self.changed.remove(&account);
        }
        Ok(())
    }

    /// The first such alert of an account, and the duration of the lifted freeze.
    fn uncovered(&self, account: u128) -> Option<(u128, u64)> {
        let last = self.of_account(account).filter(|case| case.until.is_some()).last();
        let lifted = last.filter(|case| case.end.as_deref() == Some(LIFTED))?;
        let since = system_clock()().max(lifted.ended_at).saturating_sub(lifted.freeze_ns);
        let missed = self.holding(lifted).find(|case| {
            case.until.is_none()
                && (since + 1..lifted.ended_at + SKEW_MAX_NS).contains(&case.raised_at)
                && !self.is_cleared(&case.alert, case.raised_at)
        });
        missed.map(|case| (case.id, lifted.freeze_ns))
    }

    /// Whether the time of a case's freeze is over by the ledger's clock, which a guard reads. Fails if this host's is far ahead.
    pub(crate) async fn has_expired(&mut self, id: u128) -> Result<bool, Failure> {
        let now = system_clock()();
        if self.cases[&id].until > Some(now) {
            return Ok(false);
        }
        self.create(Vec::new()).await?;
        if now > self.read_to + SKEW_MAX_NS {
            return Err(
                Failure::general("this host's clock is more than a minute ahead of the cluster's").advise("correct it")
            );
        }
        Ok(self.cases[&id].until <= Some(self.read_to))
    }

    /// Records a verdict, unless the case has one.
    pub(crate) async fn resolve(&mut self, id: u128, verdict: Verdict, note: &str) -> Result<(), Failure> {
        self.create(vec![self.record(if verdict == Verdict::Fraud { FRAUD } else { CLEAR }, id, note)?]).await
    }

    /// Records that the program is done with a case's freeze.
    pub(crate) async fn end(&mut self, id: u128, outcome: &str) -> Result<(), Failure> {
        self.create(vec![self.record(END, id, outcome)?]).await
    }

    /// Without its id and its reference.
    fn record(&self, code: u16, alert: u128, memo: &str) -> Result<Transfer, Failure> {
        let text = Text::new("", memo).map_err(|invalid| Failure::usage(format!("--note: it {}", invalid.reason)))?;
        let ([debit_account_id, credit_account_id], ledger) = (self.accounts, self.ledger);
        Ok(Transfer {
            debit_account_id,
            credit_account_id,
            ledger,
            code,
            user_data_128: alert,
            text,
            ..Transfer::default()
        })
    }

    fn id_of(&self, record: &Transfer) -> TransferId {
        match record.code {
            ALERT => self.derive("part", record.user_data_128, record.user_data_32.into()),
            ORDER if record.user_data_64 == 0 => self.derive("order", record.user_data_128, 0),
            ORDER => self.derive("order", 0, record.user_data_64),
            FRAUD | CLEAR => self.derive("verdict", record.user_data_128, 0),
            code => self.derive(&format!("record {}", record.text.memo()), record.user_data_128, code.into()),
        }
    }

    fn reference_of(&self, record: &Transfer) -> String {
        let content = format!("content {} {} {} {}", record.id, record.code, record.user_data_32, record.text.memo());
        self.derive(&content, record.user_data_128, record.user_data_64).to_string()
    }

    fn is_authentic(&self, record: &Transfer) -> bool {
        record.id == self.id_of(record) && record.text.reference() == self.reference_of(record)
    }

    /// Creates records as one chain, unless an id is taken, and reads the result back.
    async fn create(&mut self, records: Vec<Transfer>) -> Result<(), Failure> {
        let mut chain = vec![Transfer { id: jangbu_client::id(), ..self.record(GUARD, 0, "")? }];
        for mut record in records {
            record.id = self.id_of(&record);
            record.text =
                Text::new(&self.reference_of(&record), record.text.memo()).expect("an id is a valid reference");
            chain.push(record);
        }
        match create_chain(&self.client, chain).await? {
            status if is_there(status) => self.refresh().await,
            status => Err(Failure::new(Kind::Conflict, format!("the alerts' ledger refuses a record: {status}"))
                .advise(
                    "if another client has closed or frozen one of its two accounts, revoke its token, and undo that",
                )),
        }
    }

    pub(crate) fn derive(&self, purpose: &str, first: u128, second: u64) -> TransferId {
        let ledgers = [self.ledger, self.watched].map(u32::to_be_bytes);
        let parts = [ledgers.as_flattened(), &first.to_be_bytes(), &second.to_be_bytes(), purpose.as_bytes()];
        let tag = hmac::sign(&self.key, &parts.concat());
        TransferId(u128::from_be_bytes(*tag.as_ref().first_chunk().expect("a tag has 32 bytes")))
    }
}

/// Creates transfers as one chain. Returns the status of the one that has failed it, or `Created`.
pub(crate) async fn create_chain(client: &Client, mut chain: Vec<Transfer>) -> Result<Status, Failure> {
    chain.iter_mut().rev().skip(1).for_each(|transfer| transfer.flags = transfer.flags.with(TransferFlags::LINKED));
    let results = client.create_transfers(&chain).await.map_err(connection::failure)?.results;
    Ok(results
        .iter()
        .map(|result| result.status)
        .find(|status| *status != Status::LinkedEventFailed)
        .unwrap_or(Status::LinkedEventFailed))
}

/// Whether a transfer has the id, now or from before.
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
