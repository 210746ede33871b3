//! Reads a history, and translates its calls into the operations of each wallet.
//!
//! A history is linearizable if the history of each independent object is. Wallets are independent if each write
//! touches one wallet, each id has one body, and only wallets are read. Any other history is refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
};

use serde::de::DeserializeOwned;

use crate::{
    format::{Account, Action, Call, Header, Reply, Step, Transfer},
    model::{Change, Decision, Id, Operation, Response, Totals},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A wallet is an account with this flag.
const DEBITS_MUST_NOT_EXCEED_CREDITS: u16 = 2;

#[derive(Default)]
pub struct History {
    pub calls_count: usize,
    pub wallets: BTreeMap<String, Vec<Entry>>,
    /// The writes of each wallet that failed or may have been retried. They only serve to explain a rejection.
    pub doubtful_writes: BTreeMap<String, Vec<DoubtfulWrite>>,
    unlimited_accounts: BTreeSet<String>,
    known_ids: BTreeMap<String, KnownId>,
}

/// The part of a call that concerns one wallet.
#[derive(Clone)]
pub struct Entry {
    pub invoked_ns: i64,
    pub returned_ns: i64,
    pub operation: Operation,
    pub description: String,
}

pub struct DoubtfulWrite {
    pub invoked_ns: i64,
    pub change: Change,
    pub has_failed: bool,
    pub description: String,
}

struct KnownId {
    number: Id,
    write: Write,
}

#[derive(Clone, PartialEq)]
struct Write {
    kind: Kind,
    id: String,
    from: String,
    to: String,
    amount: u128,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Transfer,
    Payment,
}

impl History {
    /// Parses a history file: a header line, and then one line of JSON for each call.
    pub fn parse(text: &str) -> Result<History> {
        let mut lines = text.lines();
        let first = lines.next().ok_or("the history is empty")?;
        let header: Header = serde_json::from_str(first).map_err(|error| format!("line 1: {error}"))?;
        if header.format != "jangbu-history-2" {
            return Err(format!("the format {} is unknown", header.format).into());
        }

        let mut history = History::default();
        for (index, line) in lines.enumerate() {
            history.add_call(line).map_err(|error| format!("line {}: {error}", index + 2))?;
            history.calls_count += 1;
        }

        if history.calls_count != header.calls {
            return Err(format!("line 1 announces {} calls, but {} follow", header.calls, history.calls_count).into());
        }
        if history.wallets.values().all(Vec::is_empty) {
            return Err("the history has no operation on a wallet".into());
        }
        Ok(history)
    }

    /// Parses the line of one call, and adds its operations to their wallets.
    fn add_call(&mut self, line: &str) -> Result<()> {
        let call: Call = serde_json::from_str(line)?;
        if call.returned_ns < call.invoked_ns {
            return Err("the call returns before it is invoked".into());
        }
        if call.consistency != "linearizable" {
            return Err(format!("the model doesn't know the consistency {}", call.consistency).into());
        }
        match call.operation.as_str() {
            "create_accounts" => self.add_accounts(&call),
            "create_transfers" => {
                let transfers: Vec<Transfer> = request(&call)?;
                self.add_writes(&call, transfers.into_iter().map(write_of_transfer).collect())
            }
            "create_steps" => {
                let steps: Vec<Step> = request(&call)?;
                let writes: Result<Vec<Write>> = steps.into_iter().map(write_of_payment).collect();
                self.add_writes(&call, writes?)
            }
            "lookup_accounts" => self.add_reads(&call),
            other => Err(format!("the model doesn't know the operation {other}").into()),
        }
    }

    /// Learns which accounts are wallets. Accounts must be created before any other call names them.
    fn add_accounts(&mut self, call: &Call) -> Result<()> {
        let accounts: Vec<Account> = request(call)?;
        let Some(statuses) = statuses(call, accounts.len())? else { return Ok(()) };
        for (account, status) in accounts.into_iter().zip(statuses) {
            if !matches!(status, "created" | "exists") {
                return Err(format!("the model doesn't know the status {status} of an account").into());
            }
            check_spelling(&account.id)?;
            let has_other_flags = match account.flags {
                0 => self.wallets.contains_key(&account.id),
                _ => self.unlimited_accounts.contains(&account.id),
            };
            if has_other_flags {
                return Err(format!("account {} is created twice, with different flags", account.id).into());
            }
            if account.flags == DEBITS_MUST_NOT_EXCEED_CREDITS {
                self.wallets.entry(account.id).or_default();
            } else if account.flags == 0 {
                self.unlimited_accounts.insert(account.id);
            } else {
                return Err(format!("the model doesn't know the flags of account {}", account.id).into());
            }
        }
        Ok(())
    }

    fn add_writes(&mut self, call: &Call, writes: Vec<Write>) -> Result<()> {
        let statuses = statuses(call, writes.len())?;
        for (index, write) in writes.iter().enumerate() {
            let status = statuses.as_ref().map(|statuses| statuses[index]);
            self.add_write(call, write, status)?;
        }
        Ok(())
    }

    /// Adds one write of a call to its wallet. `status` is `None` if the call wasn't answered.
    fn add_write(&mut self, call: &Call, write: &Write, status: Option<&str>) -> Result<()> {
        let id = self.number_of(write)?;
        let Write { kind, from, to, amount, .. } = write;
        let is_top_up = self.unlimited_accounts.contains(from);
        if !is_top_up && !self.unlimited_accounts.contains(to) {
            return Err(format!("id {} is not between a wallet and an account without a limit", write.id).into());
        }
        let wallet = if is_top_up { to } else { from };
        let change = if is_top_up { Change::TopUp(*amount) } else { Change::Spend(*amount) };

        let response = match status {
            Some(status) => meaning(*kind, status, call.may_retry)?,
            None => Response::Unknown,
        };
        let is_unavailable = matches!(call.response, Reply::Unavailable { .. });
        let failure = if is_unavailable { "unavailable" } else { "unknown" };
        let text = format!("id {}, {amount} from {from} to {to}: {}", write.id, status.unwrap_or(failure));
        let entry = entry(call, Operation::Write { id, change, response }, &text);

        let has_failed = status.is_none();
        if has_failed || call.may_retry {
            let description = entry.description.clone();
            let doubtful = DoubtfulWrite { invoked_ns: call.invoked_ns, change, has_failed, description };
            self.doubtful_writes.entry(wallet.clone()).or_default().push(doubtful);
        }

        let entries = self.entries_of(wallet)?;
        // "Unavailable" promises that nothing was done. If something was done, no operation will explain it.
        if !is_unavailable {
            entries.push(entry);
        }
        Ok(())
    }

    /// Adds a read to each wallet that a lookup names. A lookup without a response adds nothing.
    fn add_reads(&mut self, call: &Call) -> Result<()> {
        let wallets: Vec<String> = request(call)?;
        if let Reply::Read { rows, .. } = &call.response {
            check_rows(rows, &wallets)?;
        }

        for wallet in wallets {
            let entries = self.entries_of(&wallet)?;
            let rows = match &call.response {
                Reply::Read { rows, .. } => rows,
                Reply::Written { .. } => return Err("a read has the response of a write".into()),
                Reply::Unavailable { .. } | Reply::Unknown { .. } => continue,
            };
            let row = rows.iter().find(|row| row.id == wallet);
            let seen = row.map(|row| Totals { received: row.credits_posted.0, spent: row.debits_posted.0 });
            let text = match seen {
                Some(Totals { received, spent }) => format!("account {wallet}: received {received}, spent {spent}"),
                None => format!("account {wallet}: not found"),
            };
            entries.push(entry(call, Operation::Read(seen), &text));
        }
        Ok(())
    }

    fn entries_of(&mut self, wallet: &str) -> Result<&mut Vec<Entry>> {
        self.wallets.get_mut(wallet).ok_or_else(|| format!("account {wallet} was not created as a wallet").into())
    }

    /// Returns the serial number of a write's id. Fails if an earlier write had this id with another body.
    fn number_of(&mut self, write: &Write) -> Result<Id> {
        check_spelling(&write.id)?;
        let number = Id::try_from(self.known_ids.len())?;
        let known = self.known_ids.entry(write.id.clone()).or_insert_with(|| KnownId { number, write: write.clone() });
        if known.write != *write {
            return Err(format!("id {} is sent with two different bodies", write.id).into());
        }
        Ok(known.number)
    }
}

/// Checks that a lookup returned only requested accounts, and each at most once.
fn check_rows(rows: &[Account], requested: &[String]) -> Result<()> {
    let mut unseen = BTreeSet::from_iter(requested);
    for row in rows {
        let was_expected = unseen.remove(&row.id);
        if !was_expected {
            return Err(format!("the row of account {} is repeated, or was not requested", row.id).into());
        }
    }
    Ok(())
}

/// Checks that an id is a canonical decimal number. Ids are compared as text, so each must have only one spelling.
fn check_spelling(id: &str) -> Result<()> {
    match id.parse::<u128>() {
        Ok(number) if number.to_string() == id => Ok(()),
        _ => Err(format!("the id {id} is not a decimal number without a sign or leading zeros").into()),
    }
}

/// Returns what a status says about the decision of its id.
fn meaning(kind: Kind, status: &str, may_retry: bool) -> Result<Response> {
    // A call with several attempts can find the decision of its own earlier attempt.
    let repeated = |decision| if may_retry { Response::Decided(decision) } else { Response::DecidedBefore(decision) };
    match (kind, status) {
        (_, "created") => Ok(Response::DecidedNow(Decision::Booked)),
        (_, "exists") => Ok(repeated(Decision::Booked)),
        (Kind::Transfer, "exceeds_credits") => Ok(Response::DecidedNow(Decision::Refused)),
        (Kind::Transfer, "id_already_failed") => Ok(repeated(Decision::Refused)),
        // The repetition of a refused payment gets the same status as the first call.
        (Kind::Payment, "exceeds_credits") => Ok(Response::Decided(Decision::Refused)),
        _ => Err(format!("the model doesn't know the status {status}").into()),
    }
}

/// Parses the list of events or ids that a call has sent.
fn request<T: DeserializeOwned>(call: &Call) -> Result<Vec<T>> {
    Ok(serde_json::from_value(call.request.clone())?)
}

/// Returns the statuses of a write with `count` events, or `None` if the write wasn't answered.
fn statuses(call: &Call, count: usize) -> Result<Option<Vec<&str>>> {
    match &call.response {
        Reply::Written { results, .. } if results.len() == count => {
            Ok(Some(results.iter().map(|result| result.status.as_str()).collect()))
        }
        Reply::Unavailable { .. } | Reply::Unknown { .. } => Ok(None),
        _ => Err("the response doesn't have one result for each event".into()),
    }
}

fn write_of_transfer(transfer: Transfer) -> Write {
    let Transfer { id, debit_account_id, credit_account_id, amount, .. } = transfer;
    Write { kind: Kind::Transfer, id, from: debit_account_id, to: credit_account_id, amount: amount.0 }
}

fn write_of_payment(step: Step) -> Result<Write> {
    if step.attempt != 1 {
        return Err("the model knows only attempt 1 of a payment".into());
    }
    let Action::Pay { items: [item] } = step.action;
    let [source] = item.sources;
    Ok(Write { kind: Kind::Payment, id: step.id, from: source.account_id, to: item.to, amount: item.amount.0 })
}

/// Returns an operation with the times of its call, and with the description that a rejection prints.
fn entry(call: &Call, operation: Operation, text: &str) -> Entry {
    let description = format!(
        "call {} of {}, {:.3} s to {:.3} s: {} [{text}]",
        call.call,
        call.client,
        call.invoked_ns as f64 / 1e9,
        call.returned_ns as f64 / 1e9,
        call.operation,
    );
    Entry { invoked_ns: call.invoked_ns, returned_ns: call.returned_ns, operation, description }
}
