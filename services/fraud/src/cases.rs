//! The cases: alerts, the orders to freeze, verdicts, and how each freeze ended. They are transfers of nothing in a ledger of their own.
//!
//! | code | its id is derived from | `user_data_128` | other fields |
//! |---|---|---|---|
//! | `ALERT` | rule, account and day; further parts from the alert and their index | the alert's id | a part of its JSON as the memo |
//! | `ORDER` | the hour, and a number below the hour's budget | the same | that slot; the duration in seconds |
//! | `FRAUD`, `CLEAR` | the alert | the same | the reviewer's note as the memo |
//! | `END` | the alert and the outcome | the same | the outcome as the memo |
//!
//! Invariants
//! * The ledger takes an id once. So any number of instances raise an alert once, keep to one budget, and accept one verdict.
//! * An order is created in one chain with its alert, or never.
//! * Ids are HMACs under a secret, as all ledgers of a cluster share them: no other client can take one, or forge a record.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountId, Client, CreateAccountStatus, CreateTransferStatus as Status,
    EVENTS_MAX, QueryFilter, Text, Transfer, TransferFlags, TransferId,
};
use jangbu_shared::{Failure, connection, failure::Kind, text};
use ring::hmac;
use serde::Serialize;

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

/// The end of a freeze that a reviewer has confirmed.
pub(crate) const KEPT: &str = "kept";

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
    pub(crate) verdict: Option<(Verdict, u64)>,
    pub(crate) note: String,
    /// How its freeze has ended.
    pub(crate) end: Option<String>,
}

impl Case {
    /// `until` in whole seconds.
    pub(crate) fn until_text(&self) -> Option<String> {
        self.until.map(|until| text::timestamp_text(until / SECOND_NS * SECOND_NS))
    }
}

pub(crate) struct Cases {
    pub(crate) client: Client,
    key: hmac::Key,
    ledger: u32,
    /// The debit and the credit account of all records.
    accounts: [AccountId; 2],
    cases: BTreeMap<u128, Case>,
    by_account: BTreeMap<u128, Vec<u128>>,
    /// The cases with an order and without an end.
    pub(crate) freezing: BTreeSet<u128>,
    slots: BTreeSet<u64>,
    pub(crate) verdicts: Verdicts,
    /// The timestamp of the last record that was read.
    read_to: u64,
}

impl Cases {
    /// Reads all cases. Blocks on a quorum, as does everything here that is `async`.
    pub(crate) async fn read(access: &Access, config: &Config) -> Result<Cases, Failure> {
        let (client, key, ledger) = (access.alerts_client()?, access.key()?, config.alerts_ledger);
        let (cases, by_account, freezing, slots, verdicts, accounts) = Default::default();
        let mut cases =
            Cases { client, key, ledger, accounts, cases, by_account, freezing, slots, verdicts, read_to: 0 };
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
                format!("ledger {} has other accounts than those of this secret", self.ledger),
            )
            .advise("use the secret that `watch` was first started with, and an alerts_ledger that has nothing else")),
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
        let records = transfers(&self.client, self.accounts[0], AccountFilterFlags::DEBITS, self.read_to + 1).await?;
        self.read_to = records.last().map_or(self.read_to, |last| last.timestamp);
        let records: Vec<&Transfer> = records.iter().filter(|record| record.id == self.id_of(record)).collect();
        // A chain is read whole, as all pages are.
        for parts in records.chunk_by(|a, b| (a.code, b.code, a.user_data_128) == (ALERT, ALERT, b.user_data_128)) {
            self.apply(parts[0], parts.iter().map(|part| part.text.memo()).collect())?;
        }
        Ok(())
    }

    fn apply(&mut self, record: &Transfer, memo: String) -> Result<(), Failure> {
        let (id, at) = (record.user_data_128, record.timestamp);
        let unknown =
            || Failure::general(format!("transfer {} of the alerts' ledger is no record of this version", record.id));
        if record.code == ALERT {
            let alert: Alert = serde_json::from_str(&memo).map_err(|_| unknown())?;
            self.by_account.entry(alert.account).or_default().push(id);
            self.cases.insert(
                id,
                Case { id, alert, raised_at: at, until: None, verdict: None, note: String::new(), end: None },
            );
            return Ok(());
        }
        let case = self.cases.get_mut(&id).ok_or_else(unknown)?;
        match record.code {
            ORDER => {
                case.until = Some(at + u64::from(record.user_data_32) * SECOND_NS);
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
                self.freezing.remove(&id);
            }
            _ => return Err(unknown()),
        }
        Ok(())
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
        let others = || self.of_account(case.alert.account);
        if others().any(|other| matches!(other.verdict, Some((Verdict::Fraud, at)) if at > case.raised_at)) {
            return Some(Verdict::Fraud);
        }
        let mut asking =
            others().filter(|other| other.raised_at >= case.raised_at && other.alert.action == Action::Freeze);
        asking.all(|other| matches!(other.verdict, Some((Verdict::Clear, _)))).then_some(Verdict::Clear)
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

    /// Records a verdict, unless the case has one.
    pub(crate) async fn resolve(&mut self, id: u128, verdict: Verdict, note: &str) -> Result<(), Failure> {
        self.create(vec![self.record(if verdict == Verdict::Fraud { FRAUD } else { CLEAR }, id, note)?]).await
    }

    /// Records that the program is done with a case's freeze.
    pub(crate) async fn end(&mut self, id: u128, outcome: &str) -> Result<(), Failure> {
        self.create(vec![self.record(END, id, outcome)?]).await
    }

    /// Without its id.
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
            ORDER => self.derive("order", 0, record.user_data_64),
            FRAUD | CLEAR => self.derive("verdict", record.user_data_128, 0),
            code => self.derive(&format!("record {}", record.text.memo()), record.user_data_128, code.into()),
        }
    }

    /// Creates records as one chain, unless an id is taken, and reads the result back.
    async fn create(&mut self, mut chain: Vec<Transfer>) -> Result<(), Failure> {
        chain.iter_mut().for_each(|record| record.id = self.id_of(record));
        match create_chain(&self.client, chain).await? {
            status if is_there(status) => self.refresh().await,
            status => Err(Failure::new(Kind::Conflict, format!("the alerts' ledger refuses a record: {status}"))),
        }
    }

    pub(crate) fn derive(&self, purpose: &str, first: u128, second: u64) -> TransferId {
        let parts = [&self.ledger.to_be_bytes()[..], &first.to_be_bytes(), &second.to_be_bytes(), purpose.as_bytes()];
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
    status == Status::Created || status.name().starts_with(Status::Exists.name())
}

/// Reads all transfers of an account from a timestamp on, oldest first.
pub(crate) async fn transfers(
    client: &Client,
    account_id: AccountId,
    flags: AccountFilterFlags,
    timestamp_min: u64,
) -> Result<Vec<Transfer>, Failure> {
    let mut filter =
        AccountFilter { account_id, flags, timestamp_min, limit: EVENTS_MAX as u32, ..AccountFilter::default() };
    let mut all = Vec::new();
    loop {
        let page = client.get_account_transfers(&filter).await.map_err(connection::failure)?.value;
        let has_ended = page.scanned_to == 0 && page.items.len() < EVENTS_MAX;
        filter.timestamp_min = page.items.last().map_or(0, |last| last.timestamp).max(page.scanned_to) + 1;
        all.extend(page.items);
        if has_ended {
            return Ok(all);
        }
    }
}
