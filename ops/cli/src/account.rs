//! `jangbu account`: creates, shows and lists accounts, and their history.

use clap::{Args, Subcommand};
use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, CreateAccountStatus,
    QueryFilter, QueryFilterFlags, Transfer,
};
use jangbu_proto::json::{AccountView, BalanceAtView, BalanceView};
use serde::Serialize;

use crate::{
    connection,
    connection::Global,
    error::{Failure, Kind},
    interruption, output,
    query::{ReadConsistency, UserData, Window, account_id, accounts_text, transfers_text},
    text,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create an account. Repeated with the same attributes, it succeeds and changes nothing.
    #[command(after_help = "Examples:
  jangbu account create --ledger 700 --code 1
  jangbu account create --id 1001 --ledger 700 --code 1 --debits-must-not-exceed-credits --history")]
    Create(CreateArgs),
    /// Show accounts by id, with their balances.
    #[command(after_help = "Examples:
  jangbu account show 1001 1002
  jangbu account show 1001 --read local
  jangbu account show 1001 --at 2026-02-01T00:00:00+09:00")]
    Show {
        /// Account ids.
        #[arg(required = true, value_parser = account_id)]
        ids: Vec<AccountId>,
        /// Only the posted balances, as of this past time (RFC 3339, or nanoseconds since 1970), inclusive.
        #[arg(long, value_name = "TIME", value_parser = text::timestamp)]
        at: Option<u64>,
        #[command(flatten)]
        consistency: ReadConsistency,
    },
    /// List an account's transfers, or with --balances the balance after each of them.
    #[command(after_help = "Examples:
  jangbu account history 1001 --reversed --limit 10
  # for accounts with the flag `history`
  jangbu account history 1001 --balances")]
    History(HistoryArgs),
    /// List accounts by their attributes, in order of creation.
    #[command(after_help = "Example:\n  jangbu account list --ledger 700 --limit 20")]
    List(ListArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The account's id. Default: a new, time-ordered one.
    #[arg(long, value_parser = account_id)]
    id: Option<AccountId>,
    /// The ledger, which stands for a currency, asset or unit. Transfers stay within a ledger.
    #[arg(long)]
    ledger: u32,
    /// The kind of account, as your application numbers them.
    #[arg(long)]
    code: u16,
    /// No overdraft: debits, pending ones included, must not exceed posted credits.
    #[arg(long, conflicts_with = "credits_must_not_exceed_debits")]
    debits_must_not_exceed_credits: bool,
    /// Credits, pending ones included, must not exceed posted debits.
    #[arg(long)]
    credits_must_not_exceed_debits: bool,
    /// Keep the balances after each transfer, for `account history --balances`.
    #[arg(long)]
    history: bool,
    /// Create it closed: it accepts no transfers.
    #[arg(long)]
    closed: bool,
    #[command(flatten)]
    user_data: UserData,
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

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The account's id.
    #[arg(value_parser = account_id)]
    id: AccountId,
    /// The balances after each transfer, instead of the transfers.
    #[arg(long)]
    balances: bool,
    /// Only transfers that debit the account.
    #[arg(long, conflicts_with = "credits")]
    debits: bool,
    /// Only transfers that credit the account.
    #[arg(long)]
    credits: bool,
    #[command(flatten)]
    window: Window,
    #[command(flatten)]
    consistency: ReadConsistency,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only this ledger.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    ledger: u32,
    /// Only this code.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    code: u16,
    #[command(flatten)]
    user_data: UserData,
    #[command(flatten)]
    pub window: Window,
    #[command(flatten)]
    pub consistency: ReadConsistency,
}

impl ListArgs {
    pub fn filter(&self, timestamp_min: u64, timestamp_max: u64, limit: u32) -> QueryFilter {
        QueryFilter {
            user_data_128: self.user_data.user_data_128,
            user_data_64: self.user_data.user_data_64,
            user_data_32: self.user_data.user_data_32,
            ledger: self.ledger,
            code: self.code,
            timestamp_min,
            timestamp_max,
            limit,
            flags: if self.window.reversed { QueryFilterFlags::REVERSED } else { QueryFilterFlags::default() },
        }
    }
}

#[derive(Serialize)]
struct CreateView {
    id: String,
    status: &'static str,
    timestamp: String,
}

impl Command {
    pub async fn run(self, global: &Global) -> Result<(), Failure> {
        match self {
            Command::Create(args) => create(args, global).await,
            Command::Show { ids, at: Some(at), consistency } => show_at(&ids, at, &consistency, global).await,
            Command::Show { ids, at: None, consistency } => {
                let accounts =
                    consistency.client(global)?.lookup_accounts(&ids).await.map_err(connection::failure)?.value;
                show(global, &accounts)?;
                absent(&ids, &accounts)
            }
            Command::History(args) if args.balances => balances(args, global).await,
            Command::History(args) => transfers(args, global).await,
            Command::List(args) => {
                let client = args.consistency.client(global)?;
                let page = async |min, max, limit| {
                    let accounts =
                        client.query_accounts(&args.filter(min, max, limit)).await.map_err(connection::failure)?;
                    Ok((accounts.value, 0))
                };
                let accounts = args.window.collect(|account: &Account| account.timestamp, page).await?;
                accounts.show(global.output, accounts_text)
            }
        }
    }
}

fn show(global: &Global, accounts: &[Account]) -> Result<(), Failure> {
    let views: Vec<AccountView> = accounts.iter().map(AccountView::from).collect();
    output::show(global.output, &views, |views| accounts_text(views))
}

async fn show_at(ids: &[AccountId], at: u64, consistency: &ReadConsistency, global: &Global) -> Result<(), Failure> {
    let client = consistency.client(global)?;
    let (mut views, mut missing, mut log_time) = (Vec::new(), None, u64::MAX);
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
        output::note(format!("this may not be final: the node has recorded nothing after {last}"));
    }
    missing.map_or(Ok(()), |id| Err(Failure::general(format!("there was no account {id} at {time}"))))
}

fn absent(ids: &[AccountId], accounts: &[Account]) -> Result<(), Failure> {
    match ids.iter().find(|id| !accounts.iter().any(|account| account.id == **id)) {
        Some(id) => Err(Failure::general(format!("there is no account {id}"))),
        None => Ok(()),
    }
}

async fn create(args: CreateArgs, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let account = Account {
        id: args.id.unwrap_or_else(|| AccountId(client.next_id())),
        user_data_128: args.user_data.user_data_128,
        user_data_64: args.user_data.user_data_64,
        user_data_32: args.user_data.user_data_32,
        ledger: args.ledger,
        code: args.code,
        flags: args.flags(),
        ..Account::default()
    };
    interruption::advise(format!("repeat the command with --id {}: the account is created only once", account.id));
    let call = async { client.create_accounts(&[account]).await.map_err(connection::failure) };
    let created = interruption::track(format!("account {}", account.id), call).await?;
    let result = created.results.first().ok_or_else(|| Failure::general("the reply holds no result"))?;
    let view = CreateView {
        id: account.id.to_string(),
        status: result.status.name(),
        timestamp: result.timestamp.to_string(),
    };
    output::show(global.output, &view, |view| format!("{}  {}", view.id, view.status))?;
    match result.status {
        CreateAccountStatus::Created | CreateAccountStatus::Exists => Ok(()),
        refused => Err(Failure::new(Kind::Conflict, format!("refused by the ledger's rules: {}", refused.name()))
            .advise("see the status in docs/reference/ledger.md")),
    }
}

fn account_filter(args: &HistoryArgs, timestamp_min: u64, timestamp_max: u64, limit: u32) -> AccountFilter {
    let sides = match (args.debits, args.credits) {
        (true, _) => AccountFilterFlags::DEBITS,
        (_, true) => AccountFilterFlags::CREDITS,
        _ => AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS),
    };
    let flags = if args.window.reversed { sides.with(AccountFilterFlags::REVERSED) } else { sides };
    AccountFilter { account_id: args.id, timestamp_min, timestamp_max, limit, flags, ..AccountFilter::default() }
}

async fn transfers(args: HistoryArgs, global: &Global) -> Result<(), Failure> {
    let client = args.consistency.client(global)?;
    let page = async |min, max, limit| {
        let filter = account_filter(&args, min, max, limit);
        let page = client.get_account_transfers(&filter).await.map_err(connection::failure)?.value;
        Ok((page.items, page.scanned_to))
    };
    let transfers = args.window.collect(|transfer: &Transfer| transfer.timestamp, page).await?;
    transfers.show(global.output, transfers_text)
}

async fn balances(args: HistoryArgs, global: &Global) -> Result<(), Failure> {
    let client = args.consistency.client(global)?;
    let page = async |min, max, limit| {
        let filter = account_filter(&args, min, max, limit);
        let page = client.get_account_balances(&filter).await.map_err(connection::failure)?.value;
        Ok((page.items, page.scanned_to))
    };
    let balances = args.window.collect(|balance: &AccountBalance| balance.timestamp, page).await?;
    balances.show(global.output, |views: &[BalanceView]| {
        let rows = views.iter().map(|view| {
            [
                text::timestamp_text(view.timestamp.parse().unwrap_or(0)),
                view.debits_posted.clone(),
                view.credits_posted.clone(),
                view.debits_pending.clone(),
                view.credits_pending.clone(),
            ]
        });
        output::table(&["time", "debits", "credits", "debits pending", "credits pending"], rows)
    })
}
