//! Runs the golden scripts in `scripts/`: each shows one behaviour of the ledger.
//!
//! A script is a list of commands, followed by `---` and the expected output. Each account or transfer is sent as a
//! separate request, unless it is `linked` to the next one or appears between `request` and `send`. The clock starts at
//! one second, and advances by a nanosecond for each account or transfer. `Script::run` describes the commands.
//!
//! `UPDATE_GOLDENFILES=1 cargo test --test scripts` overwrites the expected output in the scripts with the actual
//! output. Check that the new output is correct before you commit it.
//!
//! Invariants
//! * For every status, there is a script of the same name that produces that status.
//! * After each request, debits equal credits and no account exceeds its limit.

#[path = "script_commands/steps.rs"]
mod steps;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use goldenscript::{Argument, Command, Context};
use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Amount, Books,
    CreateAccountStatus, CreateTransferStatus, EventKind, EventNumber, HashKey, IdState, JournalEvent, RecordKind,
    Slot, Step, Text, Transfer, TransferFlags, TransferId,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SECOND: u64 = 1_000_000_000;

const SECRET: [u8; 16] = [1; 16];

thread_local! {
    /// The words from which named ids were parsed, because a hash can't be reversed for the output.
    static NAMED_WORDS: RefCell<BTreeMap<u128, String>> = const { RefCell::new(BTreeMap::new()) };
}

#[test]
fn each_script_gives_what_is_written_below_it() {
    let mut failed = Vec::new();
    for path in scripts() {
        let run = std::panic::AssertUnwindSafe(|| goldenscript::run(&mut Script::new(), &path));
        match std::panic::catch_unwind(run) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failed.push(format!("{}: {error}", path.display())),
            Err(_) => failed.push(format!("{}: differs, see above", path.display())),
        }
    }
    assert!(failed.is_empty(), "{} scripts failed:\n{}", failed.len(), failed.join("\n"));
}

#[test]
fn each_status_has_a_script_that_shows_it() {
    let (account_scripts, transfer_scripts): (Vec<PathBuf>, Vec<PathBuf>) =
        scripts().into_iter().partition(|path| name_of(path).starts_with("account_"));

    for status in CreateAccountStatus::ALL.iter().map(|status| status.name()) {
        assert!(account_scripts.iter().any(|path| shows(path, status)), "no script shows {status} for an account");
    }
    for status in CreateTransferStatus::ALL.iter().map(|status| status.name()) {
        assert!(transfer_scripts.iter().any(|path| shows(path, status)), "no script shows {status} for a transfer");
    }
}

/// Returns whether a script is named after `status`, and has a line with that status, such as `T1 exceeds_credits`.
fn shows(script: &Path, status: &str) -> bool {
    if !name_of(script).ends_with(&format!("_{status}")) {
        return false;
    }
    let text = std::fs::read_to_string(script).expect("a script can be read");
    text.lines().any(|line| line.split(' ').nth(1) == Some(status))
}

fn scripts() -> Vec<PathBuf> {
    let directory = Path::new("tests/scripts");
    let entries = std::fs::read_dir(directory).expect("the scripts are beside this file");
    let paths: BTreeSet<PathBuf> = entries.map(|entry| entry.expect("an entry can be read").path()).collect();
    paths.into_iter().collect()
}

fn name_of(path: &Path) -> String {
    path.file_name().expect("a script has a name").to_string_lossy().into_owned()
}

/// The request that the next commands add events to.
enum Request {
    None,
    /// Ends with the first event that is not linked.
    Chain(Vec<Event>),
    /// Ends with `send`.
    Explicit(Vec<Event>),
}

/// An account or a transfer to create.
struct Event {
    /// The id, as the script writes it.
    name: String,
    record: Record,
    /// Whether the output shows the timestamp.
    timed: bool,
}

impl Event {
    fn new(name: &str, record: Record) -> Event {
        Event { name: name.to_owned(), record, timed: false }
    }

    fn is_linked(&self) -> bool {
        match &self.record {
            Record::Account(account) => account.flags.contains(AccountFlags::LINKED),
            Record::Transfer(transfer) => transfer.flags.contains(TransferFlags::LINKED),
        }
    }
}

enum Record {
    Account(Account),
    Transfer(Transfer),
}

/// The result of an event of either kind.
struct Outcome {
    status: &'static str,
    timestamp: u64,
}

/// The state of one running script.
struct Script {
    books: Books,
    request: Request,
    /// The steps that wait for the last step of their group.
    linked_steps: Vec<Step>,
    /// The time of the next request, if it was given.
    next_time: Option<u64>,
    events_shown: u64,
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String> {
        Script::run(self, command, context)
    }

    fn end_script(&mut self) -> Result<()> {
        if !matches!(self.request, Request::None) {
            return Err("the script ends within a request".into());
        }
        Ok(())
    }
}

impl Script {
    fn new() -> Script {
        let mut books = Books::new(HashKey::new(SECRET));
        books.advance(SECOND);
        Script { books, request: Request::None, linked_steps: Vec::new(), next_time: None, events_shown: 0 }
    }

    /// Runs a command, and returns its output. With the tag `[time]`, the output shows the event's timestamp.
    fn run(&mut self, command: &Command, context: &Context) -> Result<String> {
        let timed = context.tags.contains("time");
        let mut words = Words::of(command);
        let output = match command.name.as_str() {
            // account A [FLAG..] [FIELD=VALUE..]: ledger and code are 1 by default.
            "account" => self.add_event(words.account()?, timed)?,
            // transfer T1 A to B AMOUNT [FLAG..] [FIELD=VALUE..]: ledger and code are 1 by default.
            "transfer" => self.add_event(words.transfer()?, timed)?,
            // post T2 of T1 [AMOUNT], void T2 of T1 [AMOUNT]: the whole amount by default; other fields are zero.
            "post" => self.add_event(words.resolution(TransferFlags::POST_PENDING_TRANSFER, Amount::MAX)?, timed)?,
            "void" => self.add_event(words.resolution(TransferFlags::VOID_PENDING_TRANSFER, Amount::ZERO)?, timed)?,
            // refund R1 of T1 [AMOUNT]: the rest by default; other fields are zero.
            "refund" => self.add_event(words.resolution(TransferFlags::REFUND, Amount::MAX)?, timed)?,
            // freeze F1 A against B, unfreeze F2 A against B, limit L1 A against B LIMIT: ledger and code are 1 by
            // default.
            "freeze" => self.add_event(words.control(TransferFlags::FREEZING)?, timed)?,
            "unfreeze" => self.add_event(words.control(TransferFlags::UNFREEZING)?, timed)?,
            "limit" => self.add_event(words.control(TransferFlags::SETTING_LIMIT)?, timed)?,
            // step pay T "fare 5 from A to B": see `script_commands/steps.rs`.
            "step" => self.step(words.step()?)?,
            "linked" => {
                self.linked_steps.push(Step { linked: true, ..words.step()? });
                String::new()
            }
            "skip" => {
                let steps = self.end_group(words.step()?);
                self.books.skip_steps(&steps);
                String::new()
            }
            // request .. send: the events in between are one request.
            "request" => {
                self.request = Request::Explicit(Vec::new());
                String::new()
            }
            "send" => self.send()?,
            // at 5s, at 5s-1ns: the time of the next request, which is that of its last event.
            "at" => {
                self.next_time = Some(time(words.word("a time")?)?);
                String::new()
            }
            // expire [LIMIT]: expires what is due.
            "expire" => {
                let limit = words.0.next_pos().map_or(Ok(usize::MAX), str::parse)?;
                self.expire(limit)?
            }
            // balances A B
            "balances" => words.each(|name| self.balances(name))?,
            // show T1, show A: the fields that are not zero.
            "show" => words.each(|name| self.show(name))?,
            // events: the change events since the last time.
            "events" => self.events()?,
            // history A
            "history" => words.each(|name| self.history(name))?,
            // transfers A [debits] [credits] [reversed] [control] [limit=N]
            "transfers" => self.transfers(&mut words)?,
            // refunds T1: their sum, and their names, newest first.
            "refunds" => words.each(|name| self.refunds(name))?,
            // find REFERENCE [ledger=N]: the accounts and transfers in the index of references.
            "find" => self.find(&mut words)?,
            // names on, names off: whether the rules of cluster version 3 apply. They do by default.
            "names" => {
                self.books.set_has_names(words.word("on or off")? == "on");
                String::new()
            }
            // revised_imports on, revised_imports off: the same for the rules of cluster version 5.
            "revised_imports" => {
                self.books.set_has_revised_imports(words.word("on or off")? == "on");
                String::new()
            }
            "next_expiry" => self.books.next_expiry().map_or("nothing expires".to_owned(), show_time),
            unknown => return Err(format!("no command {unknown}").into()),
        };
        words.0.reject_next()?;
        Ok(output)
    }

    /// Adds an event to the open request. Sends the request if the event ends it, and returns the output.
    fn add_event(&mut self, mut event: Event, timed: bool) -> Result<String> {
        event.timed = timed;
        let is_explicit = matches!(self.request, Request::Explicit(_));
        let stays_open = is_explicit || event.is_linked();

        match &mut self.request {
            Request::Explicit(events) | Request::Chain(events) => events.push(event),
            Request::None => self.request = Request::Chain(vec![event]),
        }
        if stays_open { Ok(String::new()) } else { self.send() }
    }

    /// Executes the open request, and returns one line for each of its events.
    fn send(&mut self) -> Result<String> {
        let events = match std::mem::replace(&mut self.request, Request::None) {
            Request::None => return Err("there is nothing to send".into()),
            Request::Chain(events) | Request::Explicit(events) => events,
        };
        let time = self.take_time(events.len());
        let outcomes = self.execute(time, &events)?;
        self.check_invariants();

        let mut output = String::new();
        for (event, outcome) in events.iter().zip(outcomes) {
            write!(output, "{} {}", event.name, outcome.status)?;
            if event.timed {
                write!(output, " at {}", show_time(outcome.timestamp))?;
            }
            writeln!(output)?;
        }
        Ok(output)
    }

    /// Returns the time of the next request: the one that `at` has set, or else the earliest that leaves each event a
    /// timestamp of its own.
    fn take_time(&mut self, events_count: usize) -> u64 {
        let earliest = self.books.head().last_timestamp + events_count as u64;
        self.next_time.take().unwrap_or(earliest)
    }

    fn execute(&mut self, time: u64, events: &[Event]) -> Result<Vec<Outcome>> {
        let mut accounts = Vec::new();
        let mut transfers = Vec::new();
        for event in events {
            match &event.record {
                Record::Account(account) => accounts.push(account.clone()),
                Record::Transfer(transfer) => transfers.push(transfer.clone()),
            }
        }
        if !accounts.is_empty() && !transfers.is_empty() {
            return Err("a request has accounts or transfers, not both".into());
        }

        let outcomes = if transfers.is_empty() {
            let mut results = Vec::new();
            self.books.create_accounts(time, &accounts, &mut results);
            results.iter().map(|result| Outcome { status: result.status.name(), timestamp: result.timestamp }).collect()
        } else {
            let mut results = Vec::new();
            self.books.create_transfers(time, &transfers, &mut results);
            results.iter().map(|result| Outcome { status: result.status.name(), timestamp: result.timestamp }).collect()
        };
        Ok(outcomes)
    }

    /// Expires up to `limit` pending transfers that are due, and lists them.
    fn expire(&mut self, limit: usize) -> Result<String> {
        let now = self.take_time(1);
        let mut due = Vec::new();
        self.books.due(now, limit, &mut due);
        if due.is_empty() {
            self.books.advance(now);
            return Ok("nothing is due".to_owned());
        }

        // Each expiry takes a nanosecond, and the first happens at `now`.
        let time = now - 1 + due.len() as u64;
        assert_eq!(self.books.expire(time, due.len()), due.len());
        self.check_invariants();

        let mut output = String::new();
        for pending in due {
            writeln!(output, "{} expired", self.name_at(pending))?;
        }
        Ok(output)
    }

    fn check_invariants(&self) {
        assert!(self.books.totals().values().all(|totals| totals.balance()), "debits equal credits");
        assert_eq!(self.books.accounts_over_limit(), 0, "no account exceeds its limit");
    }

    fn balances(&self, word: &str) -> Result<String> {
        let account = self.books.account(AccountId(id(word)?)).ok_or(format!("there is no account {word}"))?;
        let closed = if account.flags.contains(AccountFlags::CLOSED) { ", closed" } else { "" };
        let frozen = if account.flags.contains(AccountFlags::FROZEN) { ", frozen" } else { "" };
        let limit =
            if account.limit.is_zero() { String::new() } else { format!(", limit={}", show_amount(account.limit)) };
        Ok(format!(
            "{word} debits posted={} pending={}, credits posted={} pending={}{limit}{closed}{frozen}",
            show_amount(account.debits_posted),
            show_amount(account.debits_pending),
            show_amount(account.credits_posted),
            show_amount(account.credits_pending)
        ))
    }

    fn show(&self, word: &str) -> Result<String> {
        if let Some(account) = self.books.account(AccountId(id(word)?)) {
            return Ok(show_account(word, &account));
        }
        match self.books.recent_id(TransferId(id(word)?)) {
            Some(IdState::Event(number)) => {
                let event = self.books.recent_event(number).ok_or("scripts keep everything in memory")?;
                Ok(show_transfer(word, &event.transfer))
            }
            Some(IdState::Burnt) => Ok(format!("{word} has failed before")),
            None => Ok(format!("{word} is not there")),
        }
    }

    /// Lists the change events that no earlier call has listed.
    fn events(&mut self) -> Result<String> {
        let mut output = String::new();
        while let Some(event) = self.books.recent_event(EventNumber(self.events_shown)) {
            let kind = match event.kind {
                EventKind::SinglePhase => "single_phase",
                EventKind::Pending => "two_phase_pending",
                EventKind::Posted => "two_phase_posted",
                EventKind::Voided => "two_phase_voided",
                EventKind::Expired => "two_phase_expired",
            };
            let JournalEvent { timestamp, transfer, .. } = event;
            let id = name(transfer.id.0);
            let amount = show_amount(transfer.amount);
            let at = show_time(*timestamp);
            writeln!(output, "{} {kind} {id} {amount} at {at}", self.events_shown)?;
            self.events_shown += 1;
        }
        Ok(output)
    }

    /// Lists an account's balances after each of its events, oldest first.
    fn history(&self, word: &str) -> Result<String> {
        let slot = self.books.slot(AccountId(id(word)?)).ok_or(format!("there is no account {word}"))?;
        let mut output = String::new();
        let newest_first: Vec<_> = self.books.history(slot).collect();
        for (_, event) in newest_first.into_iter().rev() {
            let Some(AccountBalance { balances, timestamp }) = AccountBalance::after(event, slot) else {
                continue;
            };
            writeln!(
                output,
                "{word} at {} debits posted={} pending={}, credits posted={} pending={}",
                show_time(timestamp),
                balances.debits_posted,
                balances.debits_pending,
                balances.credits_posted,
                balances.credits_pending
            )?;
        }
        if output.is_empty() { Ok(format!("{word} has no history")) } else { Ok(output) }
    }

    fn refunds(&self, word: &str) -> Result<String> {
        let Some(IdState::Event(original)) = self.books.recent_id(TransferId(id(word)?)) else {
            return Err(format!("there is no transfer {word}").into());
        };
        let Some((_, sum)) = self.books.recent_refunds(original).next() else {
            return Ok(format!("{word} has no refunds"));
        };
        let names: Vec<String> = self.books.recent_refunds(original).map(|(refund, _)| self.name_at(refund)).collect();
        Ok(format!("{word} refunded {} by {}", show_amount(sum), names.join(" ")))
    }

    /// Lists the accounts, and then the transfers, that have a reference.
    fn find(&self, words: &mut Words<'_>) -> Result<String> {
        let reference = words.word("a reference")?;
        let ledger = words.0.take_key("ledger").map_or(Ok(0), str::parse::<u32>)?;
        let key = |kind| HashKey::new(SECRET).reference_key(kind, ledger, reference);

        let mut names = Vec::new();
        for slot in self.books.recent_references(key(RecordKind::Account), 0..u64::MAX) {
            names.push(name(self.books.record_at(Slot(slot as u32)).id.0));
        }
        for number in self.books.recent_references(key(RecordKind::Transfer), 0..u64::MAX) {
            names.push(self.name_at(EventNumber(number)));
        }
        Ok(format!("{reference}: {}", if names.is_empty() { "nothing".to_owned() } else { names.join(" ") }))
    }

    /// Returns the name of the transfer of an event.
    fn name_at(&self, number: EventNumber) -> String {
        name(self.books.recent_event(number).expect("scripts keep everything in memory").transfer.id.0)
    }

    /// Lists the transfers of an account that match the command's filter.
    fn transfers(&self, words: &mut Words<'_>) -> Result<String> {
        let filter = words.account_filter()?;
        if let Err(invalid) = filter.validate() {
            return Ok(format!("refused: {} {}", invalid.field, invalid.reason));
        }

        let slot = self.books.slot(filter.account_id).ok_or("there is no such account")?;
        let mut numbers: Vec<EventNumber> = self.books.history(slot).map(|(number, _)| number).collect();
        if !filter.is_reversed() {
            numbers.reverse();
        }
        let transfers = numbers
            .iter()
            .filter_map(|number| self.books.recent_event(*number))
            .filter(|event| event.kind.records_transfer() && filter.matches(&event.transfer));
        let names: Vec<String> = transfers.take(filter.limit as usize).map(|event| name(event.transfer.id.0)).collect();
        Ok(names.join(" "))
    }
}

/// The words of a command.
struct Words<'a>(goldenscript::ArgumentConsumer<'a>);

impl<'a> Words<'a> {
    fn of(command: &'a Command) -> Words<'a> {
        Words(command.consume_args())
    }

    /// Takes the next word. `what` describes the word for the error if there is none.
    fn word(&mut self, what: &str) -> Result<&'a str> {
        Ok(self.0.next_pos().ok_or(format!("{what} is missing"))?)
    }

    /// Takes the next word, which must be `keyword`.
    fn keyword(&mut self, keyword: &str) -> Result<()> {
        match self.word(keyword)? {
            word if word == keyword => Ok(()),
            word => Err(format!("{keyword} is expected, not {word}").into()),
        }
    }

    /// Takes all remaining words, and returns the lines that `show` makes of them.
    fn each(&mut self, show: impl Fn(&str) -> Result<String>) -> Result<String> {
        let mut lines = Vec::new();
        while let Some(name) = self.0.next_pos() {
            lines.push(show(name)?.trim_end().to_owned());
        }
        Ok(lines.join("\n"))
    }

    /// Parses `A [FLAG..] [FIELD=VALUE..]`.
    fn account(&mut self) -> Result<Event> {
        let name = self.word("an account")?;
        let mut account = Account { id: AccountId(id(name)?), ledger: 1, code: 1, ..Account::default() };
        for argument in self.0.by_ref() {
            match argument {
                Argument::Positional(word) => {
                    let flag = AccountFlags::named(word).ok_or(format!("no flag {word}"))?;
                    account.flags = account.flags.with(flag);
                }
                Argument::KeyValue(field, value) => set_account_field(&mut account, field, value)?,
                _ => return Err("an argument of an unknown kind".into()),
            }
        }
        Ok(Event::new(name, Record::Account(account)))
    }

    /// Parses `T1 A to B AMOUNT [FLAG..] [FIELD=VALUE..]`.
    fn transfer(&mut self) -> Result<Event> {
        let name = self.word("a transfer")?;
        let debit = self.word("a debit account")?;
        self.keyword("to")?;
        let credit = self.word("a credit account")?;
        let mut transfer = Transfer {
            id: TransferId(id(name)?),
            debit_account_id: AccountId(id(debit)?),
            credit_account_id: AccountId(id(credit)?),
            amount: amount(self.word("an amount")?)?,
            ledger: 1,
            code: 1,
            ..Transfer::default()
        };
        self.flags_and_fields(&mut transfer)?;
        Ok(Event::new(name, Record::Transfer(transfer)))
    }

    /// Parses `F1 A against B [LIMIT]`: a transfer that freezes or unfreezes A, or sets its limit.
    fn control(&mut self, flags: TransferFlags) -> Result<Event> {
        let name = self.word("a transfer")?;
        let debit = self.word("an account")?;
        self.keyword("against")?;
        let credit = self.word("another account")?;
        let mut transfer = Transfer {
            id: TransferId(id(name)?),
            debit_account_id: AccountId(id(debit)?),
            credit_account_id: AccountId(id(credit)?),
            user_data_128: if flags == TransferFlags::SETTING_LIMIT { amount(self.word("a limit")?)?.0 } else { 0 },
            ledger: 1,
            code: 1,
            flags,
            ..Transfer::default()
        };
        self.flags_and_fields(&mut transfer)?;
        Ok(Event::new(name, Record::Transfer(transfer)))
    }

    /// Parses `T2 of T1 [AMOUNT]`: a transfer that posts, voids or refunds T1.
    fn resolution(&mut self, flags: TransferFlags, default_amount: Amount) -> Result<Event> {
        let name = self.word("a transfer")?;
        self.keyword("of")?;
        let pending = self.word("an earlier transfer")?;
        let mut transfer = Transfer {
            id: TransferId(id(name)?),
            pending_id: TransferId(id(pending)?),
            amount: default_amount,
            flags,
            ..Transfer::default()
        };
        self.flags_and_fields(&mut transfer)?;
        Ok(Event::new(name, Record::Transfer(transfer)))
    }

    /// Parses `A [FLAG..] [limit=N]`.
    fn account_filter(&mut self) -> Result<AccountFilter> {
        let account_id = AccountId(id(self.word("an account")?)?);
        let mut filter = AccountFilter { account_id, limit: 10, ..AccountFilter::default() };
        while let Some(word) = self.0.next_pos() {
            let flag = AccountFilterFlags::named(word).ok_or(format!("no flag {word}"))?;
            filter.flags = filter.flags.with(flag);
        }
        if let Some(limit) = self.0.take_key("limit") {
            filter.limit = limit.parse()?;
        }
        Ok(filter)
    }

    /// Applies all remaining words to `transfer`. Each is an amount, a flag, or `FIELD=VALUE`.
    fn flags_and_fields(&mut self, transfer: &mut Transfer) -> Result<()> {
        for argument in self.0.by_ref() {
            match argument {
                Argument::Positional(word) => match amount(word) {
                    Ok(amount) => transfer.amount = amount,
                    Err(_) => {
                        let flag = TransferFlags::named(word).ok_or(format!("no flag {word}"))?;
                        transfer.flags = transfer.flags.with(flag);
                    }
                },
                Argument::KeyValue(field, value) => set_transfer_field(transfer, field, value)?,
                _ => return Err("an argument of an unknown kind".into()),
            }
        }
        Ok(())
    }
}

fn set_account_field(account: &mut Account, field: &str, value: &str) -> Result<()> {
    match field {
        "debits_pending" => account.debits_pending = amount(value)?,
        "debits_posted" => account.debits_posted = amount(value)?,
        "credits_pending" => account.credits_pending = amount(value)?,
        "credits_posted" => account.credits_posted = amount(value)?,
        "user_data_128" => account.user_data_128 = value.parse()?,
        "user_data_64" => account.user_data_64 = value.parse()?,
        "user_data_32" => account.user_data_32 = value.parse()?,
        "reserved" => account.reserved = value.parse()?,
        "ledger" => account.ledger = value.parse()?,
        "code" => account.code = value.parse()?,
        "flag_bit" => account.flags = account.flags.with(AccountFlags(1 << value.parse::<u16>()?)),
        "timestamp" => account.timestamp = time(value)?,
        "limit" => account.limit = amount(value)?,
        "reference" => account.text = Text::new(value, account.text.memo())?,
        "memo" => account.text = Text::new(account.text.reference(), value)?,
        unknown => return Err(format!("no field {unknown}").into()),
    }
    Ok(())
}

fn set_transfer_field(transfer: &mut Transfer, field: &str, value: &str) -> Result<()> {
    match field {
        "debit" => transfer.debit_account_id = AccountId(id(value)?),
        "credit" => transfer.credit_account_id = AccountId(id(value)?),
        "pending_id" => transfer.pending_id = TransferId(id(value)?),
        "user_data_128" => transfer.user_data_128 = value.parse()?,
        "user_data_64" | "closed_until" => transfer.user_data_64 = value.parse()?,
        "effective_at" => *transfer = transfer.clone().with_effective_at(time(value)?),
        "user_data_32" => transfer.user_data_32 = value.parse()?,
        "timeout" => transfer.timeout = value.strip_suffix('s').ok_or("a timeout is in seconds")?.parse()?,
        "ledger" => transfer.ledger = value.parse()?,
        "code" => transfer.code = value.parse()?,
        "flag_bit" => transfer.flags = transfer.flags.with(TransferFlags(1 << value.parse::<u16>()?)),
        "timestamp" => transfer.timestamp = time(value)?,
        "reference" => transfer.text = Text::new(value, transfer.text.memo())?,
        "memo" => transfer.text = Text::new(transfer.text.reference(), value)?,
        unknown => return Err(format!("no field {unknown}").into()),
    }
    Ok(())
}

fn show_account(word: &str, account: &Account) -> String {
    let mut line = word.to_owned();
    show_field(&mut line, "user_data_128", account.user_data_128);
    show_field(&mut line, "user_data_64", account.user_data_64);
    show_field(&mut line, "user_data_32", account.user_data_32);
    show_field(&mut line, "ledger", account.ledger);
    show_field(&mut line, "code", account.code);
    show_text(&mut line, &account.text);
    for name in account.flags.names() {
        line = format!("{line} {name}");
    }
    format!("{line} timestamp={}", show_time(account.timestamp))
}

fn show_transfer(word: &str, transfer: &Transfer) -> String {
    let debit = name(transfer.debit_account_id.0);
    let credit = name(transfer.credit_account_id.0);
    let mut line = format!("{word} {debit} to {credit} {}", show_amount(transfer.amount));
    let shared = transfer.shared_fields();
    if shared.pending_id != TransferId::ZERO {
        line = format!("{line} pending_id={}", name(shared.pending_id.0));
    }
    if shared.original_id != TransferId::ZERO {
        line = format!("{line} original_id={}", name(shared.original_id.0));
    }
    if let Some(limit) = shared.limit {
        line = format!("{line} limit={}", show_amount(limit));
    }
    show_field(&mut line, "user_data_128", shared.user_data_128);
    match shared.effective_at {
        Some(effective_at) => line = format!("{line} effective_at={}", show_time(effective_at)),
        None => show_field(&mut line, "user_data_64", transfer.user_data_64),
    }
    show_field(&mut line, "user_data_32", transfer.user_data_32);
    show_field(&mut line, "timeout", transfer.timeout);
    show_field(&mut line, "ledger", transfer.ledger);
    show_field(&mut line, "code", transfer.code);
    show_text(&mut line, &transfer.text);
    for name in transfer.flags.names() {
        line = format!("{line} {name}");
    }
    format!("{line} timestamp={}", show_time(transfer.timestamp))
}

/// Appends a field to `line`, unless its value is zero.
fn show_field(line: &mut String, field: &str, value: impl Into<u128>) {
    let value = value.into();
    if value != 0 {
        *line = format!("{line} {field}={value}");
    }
}

fn show_text(line: &mut String, text: &Text) {
    for (field, value) in [("reference", text.reference()), ("memo", text.memo())] {
        if !value.is_empty() {
            *line = format!("{line} {field}=\"{value}\"");
        }
    }
}

/// Parses a name into an id, whose bytes are the name's letters. `zero` and `max` are the lowest and the highest id,
/// `leg@5s` is the id of the leg with that timestamp, and `bank@2` is the id of the name `bank` in ledger 2.
fn id(word: &str) -> Result<u128> {
    if let Some(timestamp) = word.strip_prefix("leg@") {
        return Ok(TransferId::of_leg(time(timestamp)?).0);
    }
    if let Some((name, ledger)) = word.split_once('@') {
        let id = AccountId::named(ledger.parse()?, name).0;
        NAMED_WORDS.with_borrow_mut(|words| words.insert(id, word.to_owned()));
        return Ok(id);
    }
    match word {
        "zero" => Ok(0),
        "max" => Ok(u128::MAX),
        _ if word.len() < 16 => Ok(word.bytes().fold(0, |id, letter| id << 8 | u128::from(letter))),
        _ => Err(format!("{word} is too long for a name").into()),
    }
}

/// Returns the name that [`id`] has made this id from.
fn name(id: u128) -> String {
    if TransferId(id).is_reserved() {
        return format!("leg@{}", show_time(id as u64));
    }
    if let Some(word) = NAMED_WORDS.with_borrow(|words| words.get(&id).cloned()) {
        return word;
    }
    id.to_be_bytes().into_iter().skip_while(|letter| *letter == 0).map(char::from).collect()
}

/// Parses an amount: a number, `max`, or `max-5`.
fn amount(word: &str) -> Result<Amount> {
    match word.strip_prefix("max") {
        Some("") => Ok(Amount::MAX),
        Some(less) => {
            let less = Amount(less.strip_prefix('-').ok_or("max, or max-5")?.parse()?);
            Ok(Amount::MAX.checked_sub(less).ok_or("an amount is not below zero")?)
        }
        None => Ok(Amount(word.parse()?)),
    }
}

/// Formats an amount as scripts write it. An amount close to the maximum is written like `max-5`.
fn show_amount(amount: Amount) -> String {
    match u128::MAX - amount.0 {
        0 => "max".to_owned(),
        less if less < 1_000 => format!("max-{less}"),
        _ => amount.to_string(),
    }
}

/// Parses `5s`, `5s-1ns` or `17ns` into nanoseconds.
fn time(word: &str) -> Result<u64> {
    let nanoseconds = |word: &str| -> Result<u64> { Ok(word.strip_suffix("ns").ok_or("a time has a unit")?.parse()?) };
    let seconds =
        |word: &str| -> Result<u64> { Ok(word.strip_suffix('s').ok_or("a time has a unit")?.parse::<u64>()? * SECOND) };
    match word.split_once('-') {
        Some((whole, less)) => Ok(seconds(whole)? - nanoseconds(less)?),
        None if word.ends_with("ns") => nanoseconds(word),
        None => seconds(word),
    }
}

/// Formats nanoseconds like `5s`, `17ns` or `5s+3ns`. A time just before a full second is written like `5s-1ns`.
fn show_time(time: u64) -> String {
    let rest = time % SECOND;
    match (time / SECOND, rest) {
        (seconds, 0) => format!("{seconds}s"),
        (seconds, _) if SECOND - rest <= 1_000 => format!("{}s-{}ns", seconds + 1, SECOND - rest),
        (0, rest) => format!("{rest}ns"),
        (seconds, rest) => format!("{seconds}s+{rest}ns"),
    }
}
