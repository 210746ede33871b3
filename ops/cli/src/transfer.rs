//! `jangbu transfer`: creates, posts, voids, shows and lists transfers.

use clap::{Args, Subcommand};
use jangbu_client::Client;
use jangbu_ledger::{AccountId, Amount, CreateTransferStatus, Transfer, TransferFlags, TransferId};
use jangbu_proto::json::TransferView;
use serde::Serialize;

use crate::{
    account::ListArgs,
    connection,
    connection::Global,
    error::{Failure, Kind},
    interruption, output,
    query::{ReadConsistency, UserData, account_id, transfer_id, transfers_text},
    text,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Transfer an amount from one account to another, or reserve it with --pending.
    #[command(after_help = "Examples:
  jangbu transfer create --from 1001 --to 1002 --amount 5000 --ledger 700 --code 1
  jangbu transfer create --id 77 --from 1001 --to 1002 --amount 5000 --ledger 700 --code 1
  jangbu transfer create --from 1001 --to 1002 --amount 5000 --ledger 700 --code 1 \\
    --pending --expires-after 60
Repeated with the same --id, it transfers the amount only once.")]
    Create(CreateArgs),
    /// Show transfers by id.
    Show {
        /// Transfer ids.
        #[arg(required = true, value_parser = transfer_id)]
        ids: Vec<TransferId>,
        #[command(flatten)]
        consistency: ReadConsistency,
    },
    /// Post a pending transfer, fully or in part; the rest is released.
    #[command(after_help = "Examples:\n  jangbu transfer post 77\n  jangbu transfer post 77 --amount 2000")]
    Post(PostArgs),
    /// Void a pending transfer, which releases its amount.
    Void(ResolveArgs),
    /// List transfers by their attributes, in order of creation.
    #[command(after_help = "Example:\n  jangbu transfer list --ledger 700 --reversed --limit 10")]
    List(ListArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The transfer's id, which makes repetition safe. Default: a new, time-ordered one.
    #[arg(long, value_parser = transfer_id)]
    id: Option<TransferId>,
    /// The account that is debited.
    #[arg(long, visible_alias = "debit", value_name = "ACCOUNT", value_parser = account_id)]
    from: AccountId,
    /// The account that is credited.
    #[arg(long, visible_alias = "credit", value_name = "ACCOUNT", value_parser = account_id)]
    to: AccountId,
    /// The amount, in the ledger's smallest unit.
    #[arg(long, value_parser = text::number)]
    amount: u128,
    /// The ledger of both accounts.
    #[arg(long)]
    ledger: u32,
    /// The kind of transfer, as your application numbers them.
    #[arg(long)]
    code: u16,
    /// Reserve the amount until the transfer is posted, voided or expires.
    #[arg(long)]
    pending: bool,
    /// Seconds until a pending transfer expires; 0: never.
    #[arg(long, value_name = "SECONDS", default_value_t = 0, requires = "pending")]
    expires_after: u32,
    /// Transfer at most what keeps the debited account's debits within its credits.
    #[arg(long)]
    balancing_debit: bool,
    /// Transfer at most what keeps the credited account's credits within its debits.
    #[arg(long)]
    balancing_credit: bool,
    /// Close the debited account; undone by voiding the transfer.
    #[arg(long, requires = "pending")]
    closing_debit: bool,
    /// Close the credited account; undone by voiding the transfer.
    #[arg(long, requires = "pending")]
    closing_credit: bool,
    #[command(flatten)]
    user_data: UserData,
}

impl CreateArgs {
    fn flags(&self) -> TransferFlags {
        text::chosen([
            (self.pending, TransferFlags::PENDING),
            (self.balancing_debit, TransferFlags::BALANCING_DEBIT),
            (self.balancing_credit, TransferFlags::BALANCING_CREDIT),
            (self.closing_debit, TransferFlags::CLOSING_DEBIT),
            (self.closing_credit, TransferFlags::CLOSING_CREDIT),
        ])
    }
}

#[derive(Debug, Args)]
pub struct PostArgs {
    #[command(flatten)]
    ids: ResolveArgs,
    /// The amount to post; the rest is released. Default: all.
    #[arg(long, value_parser = text::number)]
    amount: Option<u128>,
}

#[derive(Debug, Args)]
pub struct ResolveArgs {
    /// The pending transfer's id.
    #[arg(value_parser = transfer_id)]
    pending: TransferId,
    /// The id of this transfer. Default: a new one.
    #[arg(long, value_parser = transfer_id)]
    id: Option<TransferId>,
}

#[derive(Serialize)]
struct CreateView {
    id: String,
    status: &'static str,
    timestamp: String,
    /// Transferred, reserved or, by a void, released. Null: nothing was recorded, or it can't be read.
    amount: Option<String>,
}

impl Command {
    pub async fn run(self, global: &Global) -> Result<(), Failure> {
        match self {
            Command::Create(args) => {
                let client = global.client()?;
                let transfer = Transfer {
                    id: args.id.unwrap_or_else(|| TransferId(client.next_id())),
                    debit_account_id: args.from,
                    credit_account_id: args.to,
                    amount: Amount(args.amount),
                    user_data_128: args.user_data.user_data_128,
                    user_data_64: args.user_data.user_data_64,
                    user_data_32: args.user_data.user_data_32,
                    timeout: args.expires_after,
                    ledger: args.ledger,
                    code: args.code,
                    flags: args.flags(),
                    ..Transfer::default()
                };
                create(&client, transfer, global).await
            }
            Command::Post(args) => {
                let client = global.client()?;
                let amount = args.amount.map_or(Amount::MAX, Amount);
                let flags = TransferFlags::POST_PENDING_TRANSFER;
                create(&client, resolving(&client, args.ids, amount, flags), global).await
            }
            Command::Void(args) => {
                let client = global.client()?;
                let flags = TransferFlags::VOID_PENDING_TRANSFER;
                create(&client, resolving(&client, args, Amount::ZERO, flags), global).await
            }
            Command::Show { ids, consistency } => {
                let transfers =
                    consistency.client(global)?.lookup_transfers(&ids).await.map_err(connection::failure)?.value;
                show(global, &transfers)?;
                match ids.iter().find(|id| !transfers.iter().any(|transfer| transfer.id == **id)) {
                    Some(id) => Err(Failure::general(format!("there is no transfer {id}"))),
                    None => Ok(()),
                }
            }
            Command::List(args) => {
                let client = args.consistency.client(global)?;
                let page = async |min, max, limit| {
                    let filter = args.filter(min, max, limit);
                    let page = client.query_transfers(&filter).await.map_err(connection::failure)?.value;
                    Ok((page.items, page.scanned_to))
                };
                let transfers = args.window.collect(|transfer: &Transfer| transfer.timestamp, page).await?;
                transfers.show(global.output, transfers_text)
            }
        }
    }
}

/// Fields that are zero are taken from the pending transfer.
fn resolving(client: &Client, ids: ResolveArgs, amount: Amount, flags: TransferFlags) -> Transfer {
    let id = ids.id.unwrap_or_else(|| TransferId(client.next_id()));
    Transfer { id, pending_id: ids.pending, amount, flags, ..Transfer::default() }
}

fn show(global: &Global, transfers: &[Transfer]) -> Result<(), Failure> {
    let views: Vec<TransferView> = transfers.iter().map(TransferView::from).collect();
    output::show(global.output, &views, |views| transfers_text(views))
}

async fn create(client: &Client, transfer: Transfer, global: &Global) -> Result<(), Failure> {
    let again = format!("repeat the command with --id {}: the amount is transferred only once", transfer.id);
    interruption::advise(&again);
    let call = async { client.create_transfers(&[transfer]).await.map_err(connection::failure) };
    let created = interruption::track(format!("transfer {}", transfer.id), call).await;
    let created = created.map_err(|failure| match failure.kind {
        Kind::OutcomeUnknown => failure.advise(again),
        _ => failure,
    })?;
    let result = created.results.first().ok_or_else(|| Failure::general("the reply holds no result"))?;
    let is_recorded = matches!(result.status, CreateTransferStatus::Created | CreateTransferStatus::Exists);
    let recorded = if is_recorded { as_recorded(client, &transfer).await } else { Vec::new() };
    let view = CreateView {
        id: transfer.id.to_string(),
        status: result.status.name(),
        timestamp: result.timestamp.to_string(),
        amount: recorded.first().map(|transfer| transfer.amount.to_string()),
    };
    output::show(global.output, &view, |view| format!("{}  {}{}", view.id, view.status, effect(&recorded)))?;
    if is_recorded {
        return Ok(());
    }
    Err(Failure::new(Kind::Conflict, format!("refused by the ledger's rules: {}", view.status))
        .advise("see the status in docs/reference/ledger.md"))
}

/// The transfer as it was recorded, and the pending one that it resolves, if any. In a void, a post of all and a balancing
/// transfer the ledger finds the amount. Empty if it can't be read: the transfer is done nevertheless.
async fn as_recorded(client: &Client, transfer: &Transfer) -> Vec<Transfer> {
    match client.lookup_transfers(&[transfer.id, transfer.pending_id]).await {
        Ok(found) => found.value,
        Err(error) => {
            output::note(format!("the amount can't be read ({error}); see jangbu transfer show {}", transfer.id));
            Vec::new()
        }
    }
}

/// What became of the amount, from what [`as_recorded`] returns.
fn effect(recorded: &[Transfer]) -> String {
    match recorded {
        [post, pending] if post.flags.contains(TransferFlags::POST_PENDING_TRANSFER) => {
            format!("  {} posted, {} released", post.amount, pending.amount.saturating_sub(post.amount))
        }
        [void, _] => format!("  {} released", void.amount),
        [transfer] if transfer.flags.contains(TransferFlags::PENDING) => format!("  {} reserved", transfer.amount),
        [transfer] => format!("  {} transferred", transfer.amount),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_reports_the_effect_on_the_amount() {
        let of = |amount, flags| Transfer { amount: Amount(amount), flags, ..Transfer::default() };
        let (pending, post) = (of(50, TransferFlags::PENDING), TransferFlags::POST_PENDING_TRANSFER);
        assert_eq!(effect(&[of(50, TransferFlags::NONE)]), "  50 transferred");
        assert_eq!(effect(&[pending]), "  50 reserved");
        assert_eq!(effect(&[of(0, post), pending]), "  0 posted, 50 released");
        assert_eq!(effect(&[of(50, post), pending]), "  50 posted, 0 released");
        assert_eq!(effect(&[of(50, TransferFlags::VOID_PENDING_TRANSFER), pending]), "  50 released");
        assert_eq!(effect(&[]), "", "it was refused, or can't be read");
    }
}
