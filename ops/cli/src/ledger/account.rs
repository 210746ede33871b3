//! `jangbu account`: creates, shows and lists accounts and their history; freezes them, and sets their limits.

use clap::{Args, Subcommand};
use jangbu_client::Client;
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Amount, Balances, CreateAccountStatus,
    EVENTS_MAX, SharedFields, Transfer, TransferFlags, TransferId,
};
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output, text,
};
use jangbu_proto::json::{AccountView, BalanceAtView, TransferView, difference};
use serde::Serialize;

use crate::{
    common::query::{
        ListArgs, ReadConsistency, TextArgs, UserData, Window, account_id, accounts_text, available, statement_text,
        transfer_id, transfers_text,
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
    /// Show accounts by id, with their balances, limit, available amount, and the transfer that froze them, if any.
    #[command(after_help = "Examples:
  jangbu account show 1001 1002
  jangbu account show 1001 --read local
  jangbu account show 1001 --at 2026-02-01T00:00:00+09:00")]
    Show {
        /// Account ids.
        #[arg(required = true, value_parser = account_id)]
        ids: Vec<AccountId>,
        /// Show only the posted balances as of this past time, inclusive (RFC 3339, or nanoseconds since 1970).
        #[arg(long, value_name = "TIME", value_parser = text::timestamp)]
        at: Option<u64>,
        #[command(flatten)]
        consistency: ReadConsistency,
    },
    /// List an account's transfers. With --balances, also show the balance after each transfer.
    #[command(after_help = "Examples:
  jangbu account history 1001 --reversed --limit 10
  # a statement, with the running balance and without holds
  jangbu account history 1001 --balances --posted-only
  # open holds on the account's funds
  jangbu account history 1001 --debits --open
  # freezes and limit changes
  jangbu account history 1001 --debits --control")]
    History(HistoryArgs),
    /// List accounts by their attributes, in order of creation.
    #[command(after_help = "Examples:
  jangbu account list --ledger 700 --limit 20
  jangbu account list --ledger 700 --reference wallet:1042")]
    List(ListArgs),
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
        /// The new limit, in the ledger's smallest unit. 0 means no overdraft.
        #[arg(long, value_name = "AMOUNT", value_parser = text::number)]
        limit: u128,
        #[command(flatten)]
        control: ControlArgs,
    },
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The account id. Default: a new time-ordered id.
    #[arg(long, value_parser = account_id)]
    id: Option<AccountId>,
    /// The ledger, which represents a currency, asset or unit. Transfers can't cross ledgers.
    #[arg(long)]
    ledger: u32,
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
    /// The account id.
    #[arg(value_parser = account_id)]
    account: AccountId,
    /// Any other account in the same ledger. The change is recorded as a zero-amount transfer to that account.
    #[arg(long, value_name = "ACCOUNT", value_parser = account_id)]
    against: AccountId,
    /// The transfer id, which makes retries safe. Default: a new time-ordered id.
    #[arg(long, value_parser = transfer_id)]
    id: Option<TransferId>,
    /// The ledger of both accounts. Default: the ledger of the account.
    #[arg(long)]
    ledger: Option<u32>,
    /// An application-defined code for the type of transfer.
    // The default is the code that an application is least likely to use for payments.
    #[arg(long, default_value_t = u16::MAX)]
    code: u16,
    #[command(flatten)]
    text: TextArgs,
}

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The account id.
    #[arg(value_parser = account_id)]
    id: AccountId,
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
            Command::Show { ids, at: Some(at), consistency } => show_at(&ids, at, &consistency, global).await,
            Command::Show { ids, at: None, consistency } => show(&ids, &consistency.client(global)?, global).await,
            Command::History(mut args) => {
                // A node lists open holds only newest first.
                args.window.reversed |= args.open;
                if args.balances { balances(args, global).await } else { transfers(args, global).await }
            }
            Command::List(args) => {
                let client = args.consistency.client(global)?;
                let accounts = args.window.collect(client.account_pages(args.filter())).await?;
                accounts.show(global.output, |_: &[AccountView]| accounts_text(&accounts.items))
            }
            Command::Freeze(args) => create_control(args, TransferFlags::FREEZING, None, global).await,
            Command::Unfreeze(args) => create_control(args, TransferFlags::UNFREEZING, None, global).await,
            Command::SetLimit { limit, control } => {
                create_control(control, TransferFlags::SETTING_LIMIT, Some(Amount(limit)), global).await
            }
        }
    }
}

async fn show(ids: &[AccountId], client: &Client, global: &GlobalOptions) -> Result<(), Failure> {
    let accounts = client.lookup_accounts(ids).await.map_err(connection::failure)?.value;
    let mut views = Vec::new();
    for account in &accounts {
        let is_frozen = account.flags.contains(AccountFlags::FROZEN);
        let frozen_by = if is_frozen { last_freeze(client, account.id).await? } else { None };
        let available = available(account).map(|amount| amount.to_string());
        views.push(ShowView { account: AccountView::from(account), available, frozen_by });
    }
    output::show(global.output, &views, |views| {
        let freezes = views.iter().filter_map(|view| view.frozen_by.as_ref()).map(|freeze| {
            let table = transfers_text(std::slice::from_ref(freeze));
            format!("account {} was frozen by\n{table}", freeze.debit_account_id)
        });
        std::iter::once(accounts_text(&accounts)).chain(freezes).collect::<Vec<_>>().join("\n\n")
    })?;
    check_all_found(ids, &accounts)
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
    at: u64,
    consistency: &ReadConsistency,
    global: &GlobalOptions,
) -> Result<(), Failure> {
    let client = consistency.client(global)?;
    let mut views = Vec::new();
    let mut missing = None;
    let mut log_time = u64::MAX;
    for id in ids.iter().copied() {
        let read = client.get_balance_at(id, at).await.map_err(connection::failure)?;
        log_time = log_time.min(read.at.timestamp);
        match read.value {
            Some(posted) => views.push(BalanceAtView::new(id, at, posted)),
            None => missing = missing.or(Some(id)),
        }
    }
    let time = text::timestamp_text(at);
    output::show(global.output, &views, |views| {
        let rows = views
            .iter()
            .map(|view| [&view.id, &view.debits_posted, &view.credits_posted, &view.balance, &time].map(String::clone));
        output::table(&["id", "debits", "credits", "balance", "as of"], rows)
    })?;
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
        ledger: args.ledger,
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
    match result.status {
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
    limit: Option<Amount>,
    global: &GlobalOptions,
) -> Result<(), Failure> {
    let text = args.text.checked()?;
    let client = global.client()?;
    let ledger = match args.ledger {
        Some(ledger) => ledger,
        None => {
            let accounts = client.lookup_accounts(&[args.account]).await.map_err(connection::failure)?.value;
            check_all_found(&[args.account], &accounts)?;
            accounts[0].ledger
        }
    };
    let mut control = Transfer {
        id: args.id.unwrap_or_else(|| TransferId(client.next_id())),
        debit_account_id: args.account,
        credit_account_id: args.against,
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

fn account_filter(args: &HistoryArgs) -> AccountFilter {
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
        account_id: args.id,
        timestamp_min: args.window.since,
        timestamp_max: args.window.timestamp_max(),
        limit: args.window.page_size(),
        flags,
        ..AccountFilter::default()
    }
}

async fn transfers(args: HistoryArgs, global: &GlobalOptions) -> Result<(), Failure> {
    let client = args.consistency.client(global)?;
    let transfers = args.window.collect(client.account_transfer_pages(account_filter(&args))).await?;
    transfers.show(global.output, transfers_text)?;
    if transfers.items.is_empty() { check_exists(&client, args.id).await } else { Ok(()) }
}

async fn balances(args: HistoryArgs, global: &GlobalOptions) -> Result<(), Failure> {
    let client = args.consistency.client(global)?;
    let statement = args.window.collect(client.account_statement_pages(account_filter(&args))).await?;
    statement.show(global.output, |lines: &[StatementLine]| {
        statement_text(lines.iter().map(|line| (&line.transfer, line.balance_after.clone())))
    })?;
    if statement.items.is_empty() { check_exists(&client, args.id).await } else { Ok(()) }
}

/// Fails if the account doesn't exist. This tells a mistyped id from an account with an empty history.
async fn check_exists(client: &Client, id: AccountId) -> Result<(), Failure> {
    check_all_found(&[id], &client.lookup_accounts(&[id]).await.map_err(connection::failure)?.value)
}
