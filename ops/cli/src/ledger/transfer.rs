//! `jangbu transfer`: creates, posts, voids, refunds, shows and lists transfers.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use jangbu_client::{Client, PendingOutcome, TransferDetails};
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{
    AccountFlags, AccountId, Amount, CreateResult, CreateTransferStatus, Transfer, TransferFlags, TransferId,
};
use jangbu_program::{
    charts::LedgerArgument,
    failure::{Failure, Kind},
    interruption, output, text,
};
use jangbu_proto::json::{PendingView, TransferView, pending_state_name};
use serde::Serialize;

use crate::common::{
    named_options::ChosenLedger,
    notation::Notation,
    query::{ListArgs, ReadConsistency, TextArgs, UserData, account_id, transfer_id, transfers_text},
};

pub(crate) const SEE_REFERENCE: &str = "the status is described in docs/reference/ledger.md";
pub(crate) const DIFFERENT_TEXT: &str =
    "the id was already used with a different --reference or --memo: pass the original values, or use a new --id";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Transfer an amount from one account to another, or reserve it with --pending.
    #[command(after_help = "Examples:
  jangbu transfer create --id 76 --from 1001 --to 1002 --amount 5000 --ledger 700 --code 1
  jangbu transfer create --id 77 --from 1001 --to 1002 --amount 5000 --ledger 700 --code 1 \\
    --reference A-17 --memo '3 kg of apples'
  jangbu transfer create --id 78 --from 1001 --to 1002 --amount 5000 --ledger 700 --code 1 \\
    --pending --expires-after 60
The command is safe to retry with the same --id: it transfers the amount only once.")]
    Create(CreateArgs),
    /// Show transfers by id, with their refunds. For a pending transfer, also show whether it is open, posted, voided
    /// or expired.
    Show {
        /// Transfer ids.
        #[arg(required = true, value_parser = transfer_id)]
        ids: Vec<TransferId>,
        #[command(flatten)]
        consistency: ReadConsistency,
    },
    /// Post a pending transfer in full or in part, and release the rest.
    #[command(after_help = "Examples:\n  jangbu transfer post 77\n  jangbu transfer post 77 --amount 2000")]
    Post(PostArgs),
    /// Void a pending transfer and release its amount.
    Void(ResolveArgs),
    /// Refund all or part of a transfer. The total refunded can never exceed the original amount.
    #[command(after_help = "Examples:
  jangbu transfer refund 77 --id 79 --amount 2000 --reference A-17 --memo 'One box was damaged'
  jangbu transfer refund 77 --id 80 --all
The command is safe to retry with the same --id: it refunds the amount only once.")]
    Refund(RefundArgs),
    /// List transfers by their attributes, in order of creation.
    #[command(after_help = "Examples:
  jangbu transfer list --ledger 700 --reversed --limit 10
  jangbu transfer list --ledger 700 --reference A-17")]
    List(ListArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Your id for the transfer, which must be unique in the cluster. Use the same id when you retry the command.
    #[arg(long, value_parser = transfer_id)]
    id: TransferId,
    /// The account to debit.
    #[arg(long, visible_alias = "debit", value_name = "ACCOUNT", value_parser = account_id)]
    from: AccountId,
    /// The account to credit.
    #[arg(long, visible_alias = "credit", value_name = "ACCOUNT", value_parser = account_id)]
    to: AccountId,
    /// The amount. It has exactly the declared decimals if --ledger is a name, and otherwise counts minor units.
    #[arg(long)]
    amount: String,
    /// The name or number of the ledger of both accounts.
    #[arg(long)]
    ledger: LedgerArgument,
    /// An application-defined code for the type of transfer.
    #[arg(long)]
    code: u16,
    /// Reserve the amount until the transfer is posted, is voided or expires.
    #[arg(long)]
    pending: bool,
    /// Seconds until a pending transfer expires. 0 means never.
    #[arg(long, value_name = "SECONDS", default_value_t = 0, requires = "pending")]
    expires_after: u32,
    /// Reduce the amount if necessary, so that the debit account's debits don't exceed its credits.
    #[arg(long)]
    balancing_debit: bool,
    /// Reduce the amount if necessary, so that the credit account's credits don't exceed its debits.
    #[arg(long)]
    balancing_credit: bool,
    /// Close the debit account. Voiding the transfer reopens it.
    #[arg(long, requires = "pending")]
    closing_debit: bool,
    /// Close the credit account. Voiding the transfer reopens it.
    #[arg(long, requires = "pending")]
    closing_credit: bool,
    /// The effective time of the transfer for reports (RFC 3339, or nanoseconds since 1970). Must be in the past.
    /// Default: now.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, conflicts_with_all = ["pending", "user_data_64"])]
    effective_at: Option<u64>,
    #[command(flatten)]
    user_data: UserData,
    #[command(flatten)]
    text: TextArgs,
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
    /// The amount to post. It has exactly the declared decimals if --ledger is a name, and otherwise counts minor
    /// units. The rest is released. Default: the full amount.
    #[arg(long)]
    amount: Option<String>,
    /// The name or number of the ledger, which must be the ledger of the pending transfer.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// The effective time of the post for reports (RFC 3339, or nanoseconds since 1970). Must be in the past. Default:
    /// now.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp)]
    effective_at: Option<u64>,
}

#[derive(Debug, Args)]
pub struct ResolveArgs {
    /// The id of the pending transfer.
    #[arg(value_parser = transfer_id)]
    pending: TransferId,
    /// The id of this transfer. Default: a new id.
    // A new id is safe here, because the ledger posts or voids a pending transfer only once.
    #[arg(long, value_parser = transfer_id)]
    id: Option<TransferId>,
    #[command(flatten)]
    text: TextArgs,
}

#[derive(Debug, Args)]
pub struct RefundArgs {
    /// The transfer to refund. For a pending transfer, specify the transfer that posted it.
    #[arg(value_parser = transfer_id)]
    original: TransferId,
    /// The amount to refund. It has exactly the declared decimals if --ledger is a name, and otherwise counts minor
    /// units.
    #[arg(long, required_unless_present = "all")]
    amount: Option<String>,
    /// The name or number of the ledger, which must be the ledger of the original transfer.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// Refund the full remaining amount.
    #[arg(long, conflicts_with = "amount")]
    all: bool,
    /// Your id for the refund, which must be unique in the cluster. Use the same id when you retry the command.
    #[arg(long, value_parser = transfer_id)]
    id: TransferId,
    /// An application-defined code for the type of transfer. Default: the code of the original transfer.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    code: u16,
    /// The effective time of the refund for reports (RFC 3339, or nanoseconds since 1970). Must be in the past.
    /// Default: now.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp)]
    effective_at: Option<u64>,
    #[command(flatten)]
    text: TextArgs,
}

#[derive(Serialize)]
struct CreateView {
    id: String,
    status: &'static str,
    timestamp: String,
    /// The amount that was transferred, reserved or released. It is null if nothing was recorded or can be read.
    amount: Option<String>,
    /// Whether this is a repeated control transfer that a later one has undone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    superseded: bool,
    /// What is left to refund. Only for a refund of all whose id is that of an earlier, partial refund.
    #[serde(skip_serializing_if = "Option::is_none")]
    refundable: Option<String>,
}

#[derive(Serialize)]
struct ShowView<'a> {
    #[serde(flatten)]
    transfer: &'a TransferView,
    /// The state of a pending transfer. Other transfers have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pending: Option<PendingView>,
    /// The refunded amount. It and `refunds` are set only if the transfer, or a hold's post, can be refunded.
    #[serde(skip_serializing_if = "Option::is_none")]
    refunded: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refunds: Option<Vec<TransferView>>,
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Create(args) => {
                let client = global.client()?;
                let ledger = ChosenLedger::read(&args.ledger, &client).await?;
                let transfer = Transfer {
                    id: args.id,
                    debit_account_id: args.from,
                    credit_account_id: args.to,
                    amount: ledger.amount("--amount", &args.amount)?,
                    user_data_128: args.user_data.user_data_128,
                    user_data_64: args.user_data.user_data_64,
                    user_data_32: args.user_data.user_data_32,
                    timeout: args.expires_after,
                    ledger: ledger.number,
                    code: args.code,
                    flags: args.flags(),
                    text: args.text.checked()?,
                    ..Transfer::default()
                };
                create(&client, backdated(transfer, args.effective_at), global).await
            }
            Command::Post(args) => {
                let client = global.client()?;
                let amount = amount_of(args.ids.pending, args.amount, args.ledger, &client).await?;
                let flags = TransferFlags::POST_PENDING_TRANSFER;
                let post = resolving(&client, args.ids, amount, flags)?;
                create(&client, backdated(post, args.effective_at), global).await
            }
            Command::Void(args) => {
                let client = global.client()?;
                let flags = TransferFlags::VOID_PENDING_TRANSFER;
                create(&client, resolving(&client, args, Amount::ZERO, flags)?, global).await
            }
            Command::Refund(args) => {
                let client = global.client()?;
                debug_assert_eq!(args.all, args.amount.is_none());
                let amount = amount_of(args.original, args.amount, args.ledger, &client).await?;
                let refund = Transfer::refund(args.id, args.original, amount);
                let refund = Transfer { code: args.code, text: args.text.checked()?, ..refund };
                create(&client, backdated(refund, args.effective_at), global).await
            }
            Command::Show { ids, consistency } => show(&ids, &consistency.client(global)?, global).await,
            Command::List(args) => {
                let client = args.consistency.client(global)?;
                let transfers = args.window.collect(client.transfer_pages(args.filter(&client).await?)).await?;
                let notation = Notation::of_transfers(&client, &transfers.items).await;
                transfers.show(
                    global.output,
                    |view| notation.name_transfer(view),
                    |views| transfers_text(views, &notation),
                )?;
                // A post or void doesn't inherit its hold's reference, so the list may lack it.
                let has_hold = transfers.items.iter().any(|transfer| transfer.flags.contains(TransferFlags::PENDING));
                if has_hold && global.output == output::Output::Table {
                    output::note(
                        "a hold always keeps its pending flag; to check whether it is still open, run: jangbu transfer \
                         show ID",
                    );
                }
                Ok(())
            }
        }
    }
}

/// Returns how much of `original` to post or refund, which is all of it if no amount is written. Fails if `ledger` is
/// given and isn't the ledger of `original`.
async fn amount_of(
    original: TransferId,
    written: Option<String>,
    ledger: Option<LedgerArgument>,
    client: &Client,
) -> Result<Amount, Failure> {
    let chosen = match &ledger {
        Some(ledger) => ChosenLedger::read(ledger, client).await?,
        None => ChosenLedger::by_number(0),
    };
    let amount = match written {
        Some(written) => chosen.amount("--amount", &written)?,
        None => Amount::MAX,
    };
    let Some(ledger) = ledger else { return Ok(amount) };

    let found = client.lookup_transfers(&[original]).await.map_err(connection::failure)?.value;
    let Some(transfer) = found.first() else {
        return Err(Failure::general(format!("transfer {original} not found")));
    };
    if transfer.ledger != chosen.number {
        let message = format!("transfer {original} is in ledger {}, not in ledger {ledger}", transfer.ledger);
        return Err(Failure::usage(message).advise("check the transfer's id and --ledger"));
    }
    Ok(amount)
}

/// Applies the option `--effective-at`, if it was given.
fn backdated(transfer: Transfer, effective_at: Option<u64>) -> Transfer {
    match effective_at {
        Some(time) => transfer.with_effective_at(time),
        None => transfer,
    }
}

/// Builds a post or a void. The ledger takes the fields that are zero from the pending transfer.
fn resolving(client: &Client, args: ResolveArgs, amount: Amount, flags: TransferFlags) -> Result<Transfer, Failure> {
    let id = args.id.unwrap_or_else(|| TransferId(client.next_id()));
    Ok(Transfer { id, pending_id: args.pending, amount, flags, text: args.text.checked()?, ..Transfer::default() })
}

/// Prints transfers with their outcomes and refunds. Then fails if one of the ids wasn't found.
async fn show(ids: &[TransferId], client: &Client, global: &GlobalOptions) -> Result<(), Failure> {
    let mut found: Vec<TransferDetails> = Vec::new();
    for id in ids {
        found.extend(client.get_transfer(*id).await.map_err(connection::failure)?.value);
    }
    let notation = Notation::of_transfers(client, found.iter().map(|details| &details.transfer)).await;
    let mut transfers: Vec<TransferView> = found.iter().map(|details| TransferView::from(&details.transfer)).collect();
    transfers.iter_mut().for_each(|view| notation.name_transfer(view));
    let mut payments = Vec::new();
    for details in &found {
        payments.push(payment_of(client, details).await?);
    }

    let mut views = Vec::new();
    for (index, details) in found.iter().enumerate() {
        let payment = payments[index].as_ref();
        views.push(ShowView {
            transfer: &transfers[index],
            pending: details.outcome.as_ref().map(|outcome| PendingView::new(&details.transfer, outcome)),
            refunded: payment.map(|payment| payment.refunded.to_string()),
            refunds: payment.map(|payment| payment.refunds.iter().map(TransferView::from).collect()),
        });
    }
    output::show(global.output, &views, |_| details_text(&transfers, &found, &payments, &notation))?;
    check_all_found(ids, &found)
}

/// Formats the table of transfers, then the outcome of each hold, then the refunds of each payment.
fn details_text(
    transfers: &[TransferView],
    found: &[TransferDetails],
    payments: &[Option<TransferDetails>],
    notation: &Notation,
) -> String {
    let mut sections = vec![transfers_text(transfers, notation)];
    sections.extend(found.iter().filter_map(|details| outcome_text(details, notation)));

    // A hold and its post have the same refunds, which are shown only once.
    let mut shown = BTreeSet::new();
    for payment in payments.iter().flatten() {
        if payment.refunds.is_empty() {
            continue;
        }
        if shown.insert(payment.transfer.id) {
            sections.push(refunds_text(payment, notation));
        }
    }
    sections.join("\n\n")
}

/// Fails with the first of `ids` that is not among `found`.
fn check_all_found(ids: &[TransferId], found: &[TransferDetails]) -> Result<(), Failure> {
    match ids.iter().find(|id| !found.iter().any(|details| details.transfer.id == **id)) {
        Some(id) => Err(Failure::general(format!("transfer {id} not found"))),
        None => Ok(()),
    }
}

/// Returns the transfer that a refund would name as its original: the post of a hold, or else the transfer itself.
/// Returns `None` if there is no such refundable transfer.
async fn payment_of(client: &Client, details: &TransferDetails) -> Result<Option<TransferDetails>, Failure> {
    match details.outcome.as_ref().and_then(|outcome| outcome.by.as_ref()) {
        Some(post) if post.is_refundable() => {
            Ok(client.get_transfer(post.id).await.map_err(connection::failure)?.value)
        }
        _ if details.transfer.is_refundable() => Ok(Some(details.clone())),
        _ => Ok(None),
    }
}

/// Describes what became of a pending transfer. Returns `None` for any other transfer.
fn outcome_text(details: &TransferDetails, notation: &Notation) -> Option<String> {
    let PendingOutcome { state, by } = details.outcome.as_ref()?;
    let table = by.as_ref().map(|by| transfers_text(&[TransferView::from(by)], notation));
    let by = table.map_or_else(String::new, |table| format!(" by\n{table}"));
    Some(format!("hold {}: {}{by}", details.transfer.id, pending_state_name(*state)))
}

fn refunds_text(details: &TransferDetails, notation: &Notation) -> String {
    let TransferDetails { transfer, refunded, refunds, .. } = details;
    let listed: u128 = refunds.iter().map(|refund| refund.amount.0).sum();
    let which =
        if listed < refunded.0 { format!("; showing the latest {} refunds", refunds.len()) } else { String::new() };
    let table = transfers_text(&refunds.iter().map(TransferView::from).collect::<Vec<_>>(), notation);
    let [refunded, amount] = [*refunded, transfer.amount].map(|amount| notation.amount(transfer.ledger, amount));
    format!("transfer {}: {refunded} of {amount} refunded{which}\n{table}", transfer.id)
}

/// Creates a transfer and prints its result. Fails if the ledger's rules refuse the transfer.
pub(crate) async fn create(client: &Client, transfer: Transfer, global: &GlobalOptions) -> Result<(), Failure> {
    let retry_advice = format!("run the command again with --id {}: it takes effect only once", transfer.id);
    let result = send(client, &transfer, &retry_advice).await?;
    let is_recorded = matches!(result.status, CreateTransferStatus::Created | CreateTransferStatus::Exists);
    let recorded = if is_recorded { as_recorded(client, &transfer).await } else { Vec::new() };

    // A repeated transfer changes nothing, so the state may differ from what the command asked for.
    let mut superseded = false;
    let mut refundable = None;
    if result.status == CreateTransferStatus::Exists {
        // No later transfer undoes the closing of a period.
        if transfer.flags.intersects(TransferFlags::CONTROL.without(TransferFlags::CLOSING_PERIOD)) {
            superseded = warn_if_superseded(client, &transfer).await;
        }
        if transfer.flags.intersects(TransferFlags::REFUND) && transfer.amount == Amount::MAX {
            refundable = warn_if_refundable(client, &transfer).await;
        }
    }

    let view = CreateView {
        id: transfer.id.to_string(),
        status: result.status.name(),
        timestamp: result.timestamp.to_string(),
        amount: recorded.first().map(|transfer| transfer.amount.to_string()),
        superseded,
        refundable: refundable.map(|amount| amount.to_string()),
    };
    let needs_names = global.output == output::Output::Table && !recorded.is_empty();
    let notation = if needs_names { Notation::of_transfers(client, &recorded).await } else { Notation::default() };
    let line = |view: &CreateView| format!("{}  {}{}", view.id, view.status, effect(&recorded, &notation));
    if let Err(failure) = output::show(global.output, &view, line) {
        let message = format!("failed to write the result of transfer {} ({}): {failure}", view.id, view.status);
        return Err(Failure::new(Kind::OutcomeUnknown, message).advise(retry_advice));
    }

    if is_recorded {
        return Ok(());
    }
    Err(Failure::new(Kind::Conflict, format!("refused by the ledger's rules: {}", view.status))
        .advise(advice(result.status)))
}

/// Sends a transfer and returns its result. The user gets `retry_advice` after an interruption or an unknown outcome.
async fn send(
    client: &Client,
    transfer: &Transfer,
    retry_advice: &str,
) -> Result<CreateResult<CreateTransferStatus>, Failure> {
    interruption::advise(retry_advice);
    let call = async {
        let ledger = ledger_of(client, transfer).await?;
        let sent = Transfer { ledger, ..transfer.clone() };
        client.create_transfers(&[sent]).await.map_err(connection::failure)
    };
    match interruption::track(format!("transfer {}", transfer.id), call).await {
        Ok(created) => {
            created.results.into_iter().next().ok_or_else(|| Failure::general("the response contains no result"))
        }
        Err(failure) if failure.kind == Kind::OutcomeUnknown => Err(failure.advise(retry_advice)),
        Err(failure) => Err(failure),
    }
}

/// Warns if a later control transfer has undone a repeated one, and returns whether it has.
async fn warn_if_superseded(client: &Client, control: &Transfer) -> bool {
    let id = control.debit_account_id;
    let found = match client.lookup_accounts(&[id]).await {
        Ok(found) => found.value,
        Err(error) => {
            output::note(format!("failed to read the account ({error}); see jangbu account show {id}"));
            return false;
        }
    };
    let Some(account) = found.first() else { return false };
    let is_frozen = account.flags.contains(AccountFlags::FROZEN);
    let state = match control.limit() {
        Some(limit) if limit != account.limit => format!("has a limit of {}", account.limit),
        None if is_frozen && control.flags.contains(TransferFlags::UNFREEZING) => "is frozen".to_owned(),
        None if !is_frozen && control.flags.contains(TransferFlags::FREEZING) => "is not frozen".to_owned(),
        _ => return false,
    };
    output::note(format!(
        "warning: account {id} {state} because of a later transfer; to change it again, use a new --id"
    ));
    true
}

/// Warns if a repeated refund has left a part of its original, and returns that part.
async fn warn_if_refundable(client: &Client, refund: &Transfer) -> Option<Amount> {
    let id = refund.original_id()?;
    let original = match client.get_transfer(id).await {
        Ok(found) => found.value?,
        Err(error) => {
            output::note(format!("failed to read the original transfer ({error}); see jangbu transfer show {id}"));
            return None;
        }
    };
    let rest = original.transfer.amount.saturating_sub(original.refunded);
    if rest == Amount::ZERO {
        return None;
    }
    output::note(format!("warning: {rest} of transfer {id} is still refundable; to refund it, use a new --id"));
    Some(rest)
}

/// Returns the ledger to send with a transfer.
/// A post, void or refund could inherit its ledger, but a credential for some ledgers must state it.
async fn ledger_of(client: &Client, transfer: &Transfer) -> Result<u32, Failure> {
    if !transfer.flags.intersects(TransferFlags::INHERITING) {
        return Ok(transfer.ledger);
    }
    let named = client.lookup_transfers(&[transfer.named_id()]).await.map_err(connection::failure)?.value;
    Ok(named.first().map_or(0, |named| named.ledger))
}

fn advice(status: CreateTransferStatus) -> &'static str {
    use CreateTransferStatus as Status;
    match status {
        Status::ExistsWithDifferentText => DIFFERENT_TEXT,
        Status::AmountMustBeZero => "a control transfer can't move money: send the amount in a separate transfer",
        Status::AccountNotFreezable => {
            "a freeze blocks only debits, but an account with --credits-must-not-exceed-debits spends through credits: \
             close the account instead"
        }
        Status::AccountHasNoLimit => {
            "only an account with --debits-must-not-exceed-credits or --credits-must-not-exceed-debits has a limit"
        }
        Status::OriginalNotFound => {
            "find the original transfer with jangbu transfer list --reference, then retry with a new --id"
        }
        Status::OriginalDiffers => {
            "a refund must use the same ledger as the original transfer, with the accounts swapped"
        }
        Status::OriginalNotRefundable => {
            "specify a single-phase transfer or a post; to release an open pending transfer, use jangbu transfer void"
        }
        Status::ExceedsRefundableAmount => "check how much has already been refunded: jangbu transfer show ORIGINAL",
        Status::DebitAccountFrozen => {
            "check which transfer froze the account: jangbu account show ACCOUNT; after jangbu account unfreeze, retry \
             with a new --id"
        }
        Status::DebitAccountNotFrozen => {
            "check the account's freeze history: jangbu account history ACCOUNT --debits --control"
        }
        Status::ExceedsCredits | Status::ExceedsDebits => {
            "check the limit and the available amount: jangbu account show ACCOUNT; to try again, use a new --id"
        }
        Status::BelongsToTransaction => {
            "find its transaction with jangbu transfer show ID, then use jangbu transaction capture, void or refund"
        }
        Status::ClosedUntilMustBePast => "wait until that time has passed, then retry with a new --id",
        Status::ClosedUntilMustAdvance => "the ledger is already closed up to that time",
        Status::EffectiveAtInFuture => "specify an --effective-at in the past, and use a new --id",
        Status::PeriodClosed => "specify an --effective-at after the closed period, or omit the option",
        Status::EffectiveAtBeforePayment => {
            "specify an --effective-at no earlier than the effective time of the original transfer"
        }
        _ => SEE_REFERENCE,
    }
}

/// Returns the transfer as it was recorded, followed by the transfer that it resolves or refunds, if any.
///
/// The recorded amount may differ from the amount sent: the ledger determines it for a void, a post or refund of all,
/// and a balancing transfer. If the lookup fails, the result is empty and not an error, because the transfer is done.
async fn as_recorded(client: &Client, transfer: &Transfer) -> Vec<Transfer> {
    match client.lookup_transfers(&[transfer.id, transfer.named_id()]).await {
        Ok(found) => found.value,
        Err(error) => {
            output::note(format!("failed to read the amount ({error}); see jangbu transfer show {}", transfer.id));
            Vec::new()
        }
    }
}

/// Describes what became of the amount, from what [`as_recorded`] returns.
fn effect(recorded: &[Transfer], notation: &Notation) -> String {
    let amount = |amount: Amount| notation.amount(recorded[0].ledger, amount);
    match recorded {
        [post, pending] if post.flags.contains(TransferFlags::POST_PENDING_TRANSFER) => {
            format!("  {} posted, {} released", amount(post.amount), amount(pending.amount.saturating_sub(post.amount)))
        }
        [refund, _] if refund.flags.contains(TransferFlags::REFUND) => format!("  {} refunded", amount(refund.amount)),
        [control] if control.flags.intersects(TransferFlags::CONTROL) => {
            if let Some(until) = control.closed_until() {
                let ledger = notation.ledger(control.ledger);
                return format!("  closed ledger {ledger} until {}", text::timestamp_text(until));
            }
            let account = notation.account(control.debit_account_id);
            match control.limit() {
                Some(limit) => format!("  set the limit of account {account} to {}", amount(limit)),
                None if control.flags.contains(TransferFlags::FREEZING) => format!("  froze account {account}"),
                None => format!("  unfroze account {account}"),
            }
        }
        [void, _] => format!("  {} released", amount(void.amount)),
        [hold] if hold.flags.contains(TransferFlags::PENDING) => format!("  {} reserved", amount(hold.amount)),
        [transfer] => format!("  {} transferred", amount(transfer.amount)),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_reports_the_effect_on_the_amount() {
        let of = |amount, flags| Transfer { amount: Amount(amount), flags, ..Transfer::default() };
        let effect = |recorded: &[Transfer]| effect(recorded, &Notation::default());
        let pending = || of(50, TransferFlags::PENDING);
        let post = TransferFlags::POST_PENDING_TRANSFER;
        assert_eq!(effect(&[of(50, TransferFlags::NONE)]), "  50 transferred");
        assert_eq!(effect(&[pending()]), "  50 reserved");
        assert_eq!(effect(&[of(0, post), pending()]), "  0 posted, 50 released");
        assert_eq!(effect(&[of(50, post), pending()]), "  50 posted, 0 released");
        assert_eq!(effect(&[of(50, TransferFlags::VOID_PENDING_TRANSFER), pending()]), "  50 released");
        assert_eq!(effect(&[]), "", "it was refused, or can't be read");
    }
}
