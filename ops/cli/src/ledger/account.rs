//! `jangbu account`: creates, opens, shows and lists accounts and their history; freezes them, and sets their limits.

mod list;
mod statement;

use clap::{Args, Subcommand};
use jangbu_client::Client;
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Balances, CreateAccountStatus, EVENTS_MAX,
    SharedFields, Transfer, TransferFlags, TransferId,
};
use jangbu_program::{
    charts::LedgerArgument,
    failure::{Failure, Kind},
    interruption, output, text,
};
use jangbu_proto::json::{AccountView, BalanceAtView, TransferView, difference};
use serde::Serialize;

use self::{list::AccountListArgs, statement::StatementArgs};
use crate::{
    common::{
        named_options::{AccountArgument, ChosenLedger, PeriodEnd, ledger_number, named_account},
        notation::Notation,
        query::{
            ReadConsistency, TextArgs, UserData, Window, account_id, accounts_text, available, statement_text,
            transfer_id, transfers_text,
        },
    },
    ledger::transfer,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create an account. Repeating the command with the same attributes succeeds and changes nothing.
    #[command(after_help = "Examples:
  jangbu account create --ledger 700 --code 1
  jangbu account create --id 1001 --ledger 700 --code 1 --debits-must-not-exceed-credits --history
  jangbu account create --ledger 700 --code 1 --reference wallet:1042 --memo 'Main wallet'")]
    Create(CreateArgs),
    /// Open a named account, unless it is open. Payments open their own accounts, except for `must_exist` kinds.
    #[command(after_help = "Example:\n  jangbu account open wallet:alice --ledger eur")]
    Open {
        /// The account's name.
        name: String,
        /// The name or number of the account's ledger.
        #[arg(long)]
        ledger: LedgerArgument,
    },
    /// Show accounts with their balances, limit, available amount, and the transfer that froze them, if any.
    #[command(after_help = "Examples:
  jangbu account show wallet:alice --ledger eur
  jangbu account show 1001 1002
  jangbu account show 1001 --read local
  jangbu account show 1001 --at 2026-02-01T00:00:00+09:00")]
    Show(ShowArgs),
    /// Show an account's statement, newest first: one line for each step or single transfer, with the running balance.
    #[command(after_help = "Examples:
  jangbu account statement restaurant:luigi --ledger eur --limit 20
  jangbu account statement 1001 --since 2026-02-01T00:00:00+09:00 -o json
Holds and voids have no line. Use `account history` to see them, and to see each leg.")]
    Statement(StatementArgs),
    /// List an account's transfers. With --balances, also show the balance after each transfer.
    #[command(after_help = "Examples:
  jangbu account history wallet:alice --ledger eur --reversed --limit 10
  # with the running balance and without holds
  jangbu account history 1001 --balances --posted-only
  # open holds on the account's funds
  jangbu account history 1001 --debits --open
  # freezes and limit changes
  jangbu account history 1001 --debits --control")]
    History(HistoryArgs),
    /// List accounts by their attributes, or by their kind and balance, in order of creation.
    #[command(after_help = "Examples:
  jangbu account list --ledger 700 --limit 20
  jangbu account list --ledger 700 --reference wallet:1042
  jangbu account list --ledger eur --kind restaurant --min-balance 100.00")]
    List(AccountListArgs),
    /// Freeze an account so that new transfers can't debit it. Credits are still accepted, and existing holds can still
    /// be posted or voided.
    #[command(after_help = "Example:
  jangbu account freeze 1001 --against 1 --reference case-88 --memo 'Reported as stolen'
Requires the freezer or account-admin role.")]
    Freeze(ControlArgs),
    /// Unfreeze an account.
    #[command(after_help = "Example:
  jangbu account unfreeze 1001 --against 1 --reference case-88
Requires the freezer or account-admin role.")]
    Unfreeze(ControlArgs),
    /// Set an account's overdraft limit, which is the amount by which its limited side may exceed the other side.
    #[command(after_help = "Example:
  jangbu account set-limit 1001 --limit 50000 --against 1
Requires the account-admin role. The limit can't be set below the amount that is currently overdrawn.")]
    SetLimit {
        /// The new limit; zero means no overdraft. It has exactly the declared decimals if --ledger is a name, and
        /// otherwise counts minor units.
        #[arg(long, value_name = "AMOUNT")]
        limit: String,
        #[command(flatten)]
        control: ControlArgs,
    },
}

#[derive(Debug, Args)]
pub struct ShowArgs {
    /// Account ids, or names with --ledger.
    #[arg(required = true)]
    accounts: Vec<AccountArgument>,
    /// The name or number of the ledger of all the accounts. Names are looked up in this ledger.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// Show only the posted balances as of this past time, inclusive: RFC 3339, nanoseconds since 1970, or the end of a
    /// day in the time zone of --ledger.
    #[arg(long, value_name = "TIME")]
    at: Option<PeriodEnd>,
    #[command(flatten)]
    consistency: ReadConsistency,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The account id. Default: a new time-ordered id.
    #[arg(long, value_parser = account_id)]
    id: Option<AccountId>,
    /// The name or number of the ledger, which represents a currency, asset or unit. Transfers can't cross ledgers.
    #[arg(long)]
    ledger: LedgerArgument,
    /// An application-defined code for the type of account.
    #[arg(long)]
    code: u16,
    /// Debits, including pending debits, must not exceed posted credits. Use `account set-limit` to allow an overdraft.
    #[arg(long, conflicts_with = "credits_must_not_exceed_debits")]
    debits_must_not_exceed_credits: bool,
    /// Credits, including pending credits, must not exceed posted debits.
    #[arg(long)]
    credits_must_not_exceed_debits: bool,
    /// Set the `history` flag. The `get_account_balances` API call requires this flag, but `account history` doesn't.
    #[arg(long)]
    history: bool,
    /// Create the account as closed, so that it accepts no transfers.
    #[arg(long)]
    closed: bool,
    #[command(flatten)]
    user_data: UserData,
    #[command(flatten)]
    text: TextArgs,
}

impl CreateArgs {
    fn flags(&self) -> AccountFlags {
        text::chosen([
            (self.debits_must_not_exceed_credits, AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS),
            (self.credits_must_not_exceed_debits, AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS),
            (self.history, AccountFlags::HISTORY),
            (self.closed, AccountFlags::CLOSED),
        ])
    }
}

/// A control transfer: it has the amount 0, and acts on its debit account.
#[derive(Debug, Args)]
pub struct ControlArgs {
    /// The account's id, or its name with --ledger.
    account: AccountArgument,
    /// Any other account in the same ledger. The change is recorded as a zero-amount transfer to that account.
    #[arg(long, value_name = "ACCOUNT")]
    against: AccountArgument,
    /// The transfer id, which makes retries safe. Default: a new time-ordered id.
    #[arg(long, value_parser = transfer_id)]
    id: Option<TransferId>,
    /// The name or number of the ledger of both accounts. Default: the ledger of the account.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// An application-defined code for the type of transfer.
    // The default is the code that an application is least likely to use for payments.
    #[arg(long, default_value_t = u16::MAX)]
    code: u16,
    #[command(flatten)]
    text: TextArgs,
}

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The account's id, or its name with --ledger.
    account: AccountArgument,
    /// The name or number of the ledger in which to look up a name.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// Also show the balance after each transfer (posted credits minus posted debits).
    #[arg(long)]
    balances: bool,
    /// List only transfers that debit the account.
    #[arg(long, conflicts_with = "credits")]
    debits: bool,
    /// List only transfers that credit the account.
    #[arg(long)]
    credits: bool,
    /// List only control transfers: freezes, unfreezes, limit changes and period closings.
    #[arg(long)]
    control: bool,
    /// List only open holds, newest first.
    #[arg(long, conflicts_with = "control")]
    open: bool,
    /// List only transfers that changed the posted balance. This excludes holds, voids and zero-amount transfers.
    #[arg(long, conflicts_with_all = ["control", "open"])]
    posted_only: bool,
    #[command(flatten)]
    window: Window,
    #[command(flatten)]
    consistency: ReadConsistency,
}

#[derive(Serialize)]
struct CreateView {
    id: String,
    status: &'static str,
    timestamp: String,
}

#[derive(Serialize)]
struct ShowView {
    #[serde(flatten)]
    account: AccountView,
    #[serde(skip_serializing_if = "Option::is_none")]
    available: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen_by: Option<TransferView>,
}

/// A transfer, and the account's balances right after it.
#[derive(Serialize)]
struct StatementLine {
    #[serde(flatten)]
    transfer: TransferView,
    balance_after: String,
    debits_pending: String,
    debits_posted: String,
    credits_pending: String,
    credits_posted: String,
}

impl From<&(Transfer, Balances)> for StatementLine {
    fn from((transfer, balances): &(Transfer, Balances)) -> StatementLine {
        StatementLine {
            transfer: TransferView::from(transfer),
            balance_after: difference(balances.credits_posted.0, balances.debits_posted.0),
            debits_pending: balances.debits_pending.to_string(),
            debits_posted: balances.debits_posted.to_string(),
            credits_pending: balances.credits_pending.to_string(),
            credits_posted: balances.credits_posted.to_string(),
        }
    }
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Create(args) => create(args, global).await,
            Command::Open { name, ledger } => open(&name, &ledger, global).await,
            Command::Show(args) => show(args, global).await,
            Command::Statement(args) => args.run(global).await,
            Command::History(mut args) => {
                // A node lists open holds only newest first.
                args.window.reversed |= args.open;
                history(args, global).await
            }
            Command::List(args) => args.run(global).await,
            Command::Freeze(args) => create_control(args, TransferFlags::FREEZING, None, global).await,
            Command::Unfreeze(args) => create_control(args, TransferFlags::UNFREEZING, None, global).await,
            Command::SetLimit { limit, control } => {
                create_control(control, TransferFlags::SETTING_LIMIT, Some(limit), global).await
            }
        }
    }
}

async fn show(args: ShowArgs, global: &GlobalOptions) -> Result<(), Failure> {
    let client = args.consistency.client(global)?;
    let ledger = ledger_number(args.ledger.as_ref(), &client).await?;
    let (ids, accounts) = read_accounts(&args.accounts, ledger, &client).await?;
    if let Some(ledger) = ledger
        && let Some(other) = accounts.iter().find(|account| account.ledger != ledger)
    {
        let message = format!("account {} is in ledger {}, not in ledger {ledger}", other.id, other.ledger);
        return Err(Failure::usage(message).advise("check the account's id, or omit --ledger"));
    }
    match args.at {
        Some(end) => show_at(&ids, &accounts, end.timestamp(ledger, &client).await?, &client, global).await,
        None => show_now(&ids, &accounts, &client, global).await,
    }
}

/// Returns the id of each argument, and the accounts that were found. A name is found even if its account isn't open.
async fn read_accounts(
    arguments: &[AccountArgument],
    ledger: Option<u32>,
    client: &Client,
) -> Result<(Vec<AccountId>, Vec<Account>), Failure> {
    let mut ids = Vec::new();
    let mut unopened: Vec<Account> = Vec::new();
    for argument in arguments {
        match argument {
            AccountArgument::Id(id) => ids.push(*id),
            AccountArgument::Name(name) => {
                let account = named_account(name, ledger, client).await?;
                ids.push(account.id);
                unopened.extend((account.timestamp == 0).then_some(account));
            }
        }
    }
    let mut accounts = client.lookup_accounts(&ids).await?.value;
    unopened.retain(|unopened| accounts.iter().all(|account| account.id != unopened.id));
    accounts.extend(unopened);
    Ok((ids, accounts))
}

/// Prints the accounts. Then fails if one of `ids` is not among them.
async fn show_now(
    ids: &[AccountId],
    accounts: &[Account],
    client: &Client,
    global: &GlobalOptions,
) -> Result<(), Failure> {
    let notation = Notation::of_accounts(client, accounts).await;
    let mut views = Vec::new();
    for account in accounts {
        let is_frozen = account.flags.contains(AccountFlags::FROZEN);
        let frozen_by = if is_frozen { last_freeze(client, account.id).await? } else { None };
        let available = available(account).map(|amount| amount.to_string());
        let mut account = AccountView::from(account);
        notation.name_account(&mut account);
        views.push(ShowView { account, available, frozen_by });
    }
    output::show(global.output, &views, |views| {
        let freezes = views.iter().filter_map(|view| view.frozen_by.as_ref()).map(|freeze| {
            let table = transfers_text(std::slice::from_ref(freeze), &notation);
            format!("account {} was frozen by\n{table}", notation.account(&freeze.debit_account_id))
        });
        std::iter::once(accounts_text(accounts, &notation)).chain(freezes).collect::<Vec<_>>().join("\n\n")
    })?;
    check_all_found(ids, accounts)
}

/// Returns the newest transfer that froze the account.
async fn last_freeze(client: &Client, account_id: AccountId) -> Result<Option<TransferView>, Failure> {
    let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CONTROL).with(AccountFilterFlags::REVERSED);
    let mut filter = AccountFilter { account_id, limit: 1, flags, ..AccountFilter::default() };
    loop {
        let page = client.get_account_transfers(&filter).await.map_err(connection::failure)?.value;
        if let Some(freeze) = page.items.iter().find(|control| control.flags.contains(TransferFlags::FREEZING)) {
            return Ok(Some(TransferView::from(freeze)));
        }
        let Some(older) = page.next_account_filter(&filter) else { return Ok(None) };
        // The first pages are small, as the node scans the account's history until a page is full.
        filter = AccountFilter { limit: (2 * filter.limit).min(EVENTS_MAX as u32), ..older };
    }
}

/// Prints the posted balances as of `at`. Then fails if one of the accounts didn't exist at that time.
async fn show_at(
    ids: &[AccountId],
    accounts: &[Account],
    at: u64,
    client: &Client,
    global: &GlobalOptions,
) -> Result<(), Failure> {
    let notation = Notation::of_accounts(client, accounts).await;
    let mut views = Vec::new();
    let mut rows = Vec::new();
    let time = text::timestamp_text(at);
    let mut missing = None;
    let mut log_time = u64::MAX;
    for id in ids.iter().copied() {
        let read = client.get_balance_at(id, at).await.map_err(connection::failure)?;
        log_time = log_time.min(read.at.timestamp);
        let (Some(posted), Some(account)) = (read.value, accounts.iter().find(|account| account.id == id)) else {
            missing.get_or_insert_with(|| notation.account(id));
            continue;
        };
        let view = BalanceAtView::new(id, at, posted);
        let [debits, credits, balance] = [&view.debits_posted, &view.credits_posted, &view.balance]
            .map(|amount| notation.amount(account.ledger, amount));
        rows.push([notation.account(id), debits, credits, balance, time.clone()]);
        views.push(view);
    }
    output::show(global.output, &views, |_| output::table(&["id", "debits", "credits", "balance", "as of"], rows))?;
    if log_time < at {
        let last = text::timestamp_text(log_time);
        output::note(format!("this result may not be final: the node hasn't recorded anything after {last}"));
    }
    missing.map_or(Ok(()), |id| Err(Failure::general(format!("account {id} didn't exist at {time}"))))
}

/// Fails with the first of `ids` that is not among `accounts`.
fn check_all_found(ids: &[AccountId], accounts: &[Account]) -> Result<(), Failure> {
    match ids.iter().find(|id| !accounts.iter().any(|account| account.id == **id)) {
        Some(id) => Err(Failure::general(format!("account {id} not found"))),
        None => Ok(()),
    }
}

async fn create(args: CreateArgs, global: &GlobalOptions) -> Result<(), Failure> {
    let client = global.client()?;
    let account = Account {
        id: args.id.unwrap_or_else(|| AccountId(client.next_id())),
        user_data_128: args.user_data.user_data_128,
        user_data_64: args.user_data.user_data_64,
        user_data_32: args.user_data.user_data_32,
        ledger: args.ledger.look_up(&client).await?,
        code: args.code,
        flags: args.flags(),
        text: args.text.checked()?,
        ..Account::default()
    };
    interruption::advise(format!("run the command again with --id {}: the account is created only once", account.id));
    let call = async { client.create_accounts(std::slice::from_ref(&account)).await.map_err(connection::failure) };
    let created = interruption::track(format!("account {}", account.id), call).await?;
    let result = created.results.first().ok_or_else(|| Failure::general("the response contains no result"))?;
    let view = CreateView {
        id: account.id.to_string(),
        status: result.status.name(),
        timestamp: result.timestamp.to_string(),
    };
    output::show(global.output, &view, |view| format!("{}  {}", view.id, view.status))?;
    check_created(result.status)
}

async fn open(name: &str, ledger: &LedgerArgument, global: &GlobalOptions) -> Result<(), Failure> {
    let client = global.client()?;
    let ledger = client.ledger(ledger.look_up(&client).await?);
    interruption::advise("run the same command again: the account is opened only once");
    let call = async { ledger.open(name).await.map_err(connection::failure) };
    let opened = interruption::track(format!("account {name}"), call).await?;
    let view = serde_json::json!({"id": opened.id.to_string(), "name": name, "status": opened.status.name()});
    output::show(global.output, &view, |_| format!("{name}  {}", opened.status.name()))?;
    check_created(opened.status)
}

/// Fails if the ledger's rules have refused an account.
fn check_created(status: CreateAccountStatus) -> Result<(), Failure> {
    match status {
        CreateAccountStatus::Created | CreateAccountStatus::Exists => Ok(()),
        refused => Err(Failure::new(Kind::Conflict, format!("refused by the ledger's rules: {}", refused.name()))
            .advise(match refused {
                CreateAccountStatus::ExistsWithDifferentText => transfer::DIFFERENT_TEXT,
                _ => transfer::SEE_REFERENCE,
            })),
    }
}

/// Creates a control transfer: a freeze, an unfreeze or a new limit.
async fn create_control(
    args: ControlArgs,
    flags: TransferFlags,
    limit: Option<String>,
    global: &GlobalOptions,
) -> Result<(), Failure> {
    let text = args.text.checked()?;
    let client = global.client()?;
    let chosen = match &args.ledger {
        Some(ledger) => ChosenLedger::read(ledger, &client).await?,
        None => {
            let (ids, accounts) = read_accounts(std::slice::from_ref(&args.account), None, &client).await?;
            check_all_found(&ids, &accounts)?;
            ChosenLedger::by_number(accounts[0].ledger)
        }
    };
    let ledger = chosen.number;
    let limit = limit.map(|limit| chosen.amount("--limit", &limit)).transpose()?;
    let mut control = Transfer {
        id: args.id.unwrap_or_else(|| TransferId(client.next_id())),
        debit_account_id: args.account.id(Some(ledger), &client).await?,
        credit_account_id: args.against.id(Some(ledger), &client).await?,
        ledger,
        code: args.code,
        flags,
        text,
        ..Transfer::default()
    };
    let fields = SharedFields { limit, ..SharedFields::default() };
    control.set_shared_fields(fields).expect("only `set-limit` passes a limit");
    transfer::create(&client, control, global).await
}

fn account_filter(account_id: AccountId, args: &HistoryArgs) -> AccountFilter {
    let sides = match (args.debits, args.credits) {
        (true, _) => AccountFilterFlags::DEBITS,
        (_, true) => AccountFilterFlags::CREDITS,
        _ => AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS),
    };
    let options = [
        (args.window.reversed, AccountFilterFlags::REVERSED),
        (args.control, AccountFilterFlags::CONTROL),
        (args.open, AccountFilterFlags::OPEN),
        (args.posted_only, AccountFilterFlags::POSTED_ONLY),
    ];
    let flags = sides.with(text::chosen(options));
    AccountFilter {
        account_id,
        timestamp_min: args.window.since,
        timestamp_max: args.window.timestamp_max(),
        limit: args.window.page_size(),
        flags,
        ..AccountFilter::default()
    }
}

/// Prints an account's transfers. Then fails if there are none because no account has the id.
async fn history(args: HistoryArgs, global: &GlobalOptions) -> Result<(), Failure> {
    let client = args.consistency.client(global)?;
    let ledger = ledger_number(args.ledger.as_ref(), &client).await?;
    let id = args.account.id(ledger, &client).await?;
    let filter = account_filter(id, &args);
    let is_empty = if args.balances {
        let statement = args.window.collect(client.account_statement_pages(filter)).await?;
        let notation = Notation::of_transfers(&client, statement.items.iter().map(|(transfer, _)| transfer)).await;
        let add_names = |line: &mut StatementLine| notation.name_transfer(&mut line.transfer);
        statement.show(global.output, add_names, |lines: &[StatementLine]| {
            let balance = |line: &StatementLine| notation.amount(line.transfer.ledger, &line.balance_after);
            statement_text(lines.iter().map(|line| (&line.transfer, balance(line))), &notation)
        })?;
        statement.items.is_empty()
    } else {
        let transfers = args.window.collect(client.account_transfer_pages(filter)).await?;
        let notation = Notation::of_transfers(&client, &transfers.items).await;
        transfers.show(global.output, |view| notation.name_transfer(view), |views| transfers_text(views, &notation))?;
        transfers.items.is_empty()
    };
    // A name that hasn't been used yet has an empty history.
    if is_empty && matches!(args.account, AccountArgument::Id(_)) {
        return check_all_found(&[id], &client.lookup_accounts(&[id]).await?.value);
    }
    Ok(())
}
