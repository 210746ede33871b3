//! `jangbu transaction`: pays, holds, captures, voids, refunds and shows transactions.
//!
//! Invariants
//! * The exit code is 0 only if the step stands as it was asked for. A repeated hold that has ended is not a success.
//! * The command never raises the attempt, so repeating a command line is always safe.
//!
//! Not here: how options and files become a step (`transaction/arguments.rs`, `transaction/request.rs`).

mod arguments;
mod request;
mod text;

use arguments::{CaptureArgs, HoldArgs, PayArgs, RefundArgs, StepArgs, TransactionArgs};
use clap::Subcommand;
use jangbu_client::{Client, StepError, named::WithName};
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{Name, Step, StepKind, StepRefusal, Transaction, TransactionState, Transfer};
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output,
};
use jangbu_proto::json::{StepRefusalView, StepResultView, TransactionView};
use request::Request;
use text::{refusal_text, result_text, transaction_text};

use crate::common::{notation::Notation, query::ReadConsistency};

const RETRY_ADVICE: &str = "run the same command again: it takes effect only once";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Book a payment atomically, with all its sources and splits.
    #[command(after_help = r#"Examples:
  # in a declared ledger, with names and decimals
  jangbu transaction pay top-up-1 --ledger eur --from bank --to wallet:alice --amount 50.00
  # account 7 pays as much as it can, and account 1001 pays the rest
  jangbu transaction pay order-17 --ledger 700 --amount 5000 --from-balance 7 --from 1001 --to 1002 --code 1
  # pay out the entire balance of account 1002
  jangbu transaction pay payout-3 --ledger 700 --amount all --from-balance 1002 --to 1 --code 2
  # with a 3% fee
  jangbu transaction pay order-18 --ledger 700 --file - <<'END'
  {"items": [{"name": "apples", "amount": "5000", "code": 1, "sources": [{"account_id": "1001"}],
    "to": "1002", "splits": [{"account_id": "9", "share": "3/100", "code": 5}]}]}
END

The command is safe to retry: it pays only once. It exits with code 7 if the payment is refused, or if the
transaction has already been booked with different items.
With -o json, money has moved only if `state` is `posted`. Use `transaction show` to see the amount."#)]
    Pay(PayArgs),
    /// Reserve funds for a payment until the hold is captured, is voided or expires.
    #[command(after_help = "Example:
  jangbu transaction hold ride-17 --ledger 700 --item fare --amount 2000 --from 1001 --to 1002 --code 1 \\
    --expires-after 3600
The command is safe to retry: it reserves the funds only once.
It exits with code 7 if the hold was refused, was already captured, was voided or has expired.")]
    Hold(HoldArgs),
    /// Post a hold and release any unused amount.
    #[command(after_help = "Examples:
  jangbu transaction capture ride-17 --ledger 700 --all
  jangbu transaction capture ride-17 --ledger 700 --item fare --amount 1800
  # with splits, with new items, or for more than the held amount
  jangbu transaction capture ride-17 --ledger 700 --file capture.json")]
    Capture(CaptureArgs),
    /// Release a hold. If nothing has been booked under the id yet, this prevents any future booking under it.
    #[command(after_help = "Example:\n  jangbu transaction void ride-17 --ledger 700")]
    Void(StepArgs),
    /// Refund all or part of a payment or capture. Splits are refunded proportionally, except with --paid-by.
    #[command(after_help = "Examples:
  jangbu transaction refund ride-17 case-4 --ledger 700 --item fare --amount 700
  jangbu transaction refund ride-17 case-5 --ledger 700 --all
  # a goodwill refund, which costs the restaurant nothing
  jangbu transaction refund order:17 case-6 --ledger eur --item food --amount 7.00 --paid-by goodwill
The command is safe to retry with the same refund id: it refunds only once.")]
    Refund(RefundArgs),
    /// Show a transaction: its state, its items and their refunded amounts, and all its legs.
    #[command(after_help = "Example:
  jangbu transaction show ride-17 --ledger 700
Use -o json to see the id of each leg.
A transaction that was refused and then voided also shows that refusal.
If the transaction doesn't exist, exits with code 1 and reports the latest refusal of its payment or hold.")]
    Show {
        #[command(flatten)]
        transaction: TransactionArgs,
        #[command(flatten)]
        consistency: ReadConsistency,
    },
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut request = match self {
            Command::Pay(args) => args.request(global).await?,
            Command::Hold(args) => args.request(global).await?,
            Command::Capture(args) => args.request(global).await?,
            Command::Void(args) => args.void(global).await?,
            Command::Refund(args) => args.request(global).await?,
            Command::Show { transaction, consistency } => {
                let client = consistency.client(global)?;
                let ledger = transaction.ledger.look_up(&client).await?;
                return show(&client, ledger, &transaction.transaction_id, global).await;
            }
        };
        // The command prints the legs.
        request.step.include_legs = true;
        // Options may have changed the step since its body was checked.
        request.step.validate().map_err(|invalid| Failure::usage(invalid.to_string()))?;
        book(&global.client()?, &request, global).await
    }
}

/// Books a step and prints its result. Then fails unless the step stands as it was asked for.
async fn book(client: &Client, request: &Request, global: &GlobalOptions) -> Result<(), Failure> {
    let step = &request.step;
    let sent = [request.named_step(client)?];
    let subject = format!("the `{}` step of transaction {}", step.kind().name(), step.transaction_id);
    interruption::advise(RETRY_ADVICE);
    let call = async { client.create_named_steps(&sent).await.map_err(connection::failure) };
    let WithName { value: result, account_name } = match interruption::track(&subject, call).await {
        Ok((_, mut results)) => results.remove(0),
        Err(failure) if failure.kind == Kind::OutcomeUnknown => return Err(failure.advise(RETRY_ADVICE)),
        Err(failure) => return Err(failure),
    };

    let notation = read_notation(client, &result.legs, result.refusal.as_ref(), account_name.clone()).await;
    let mut view = StepResultView::new(step, &result);
    view.legs.iter_mut().flatten().for_each(|leg| notation.name_transfer(leg));
    for balance in view.balances.iter_mut().flatten() {
        balance.account_name = notation.name(&balance.account_id).to_owned();
    }
    let account_name = account_name.unwrap_or_default();
    view.refusal = result.refusal.as_ref().map(|refusal| StepRefusalView::new(result.status, refusal, account_name));
    if let Err(failure) = output::show(global.output, &view, |_| result_text(step, &result, &notation)) {
        let message = format!("failed to write the result of {subject} ({}): {failure}", result.status);
        return Err(Failure::new(Kind::OutcomeUnknown, message).advise(RETRY_ADVICE));
    }
    match StepError::of(step.kind(), &result) {
        Some(error) => Err(failure_of(step, error, &notation)),
        None => Ok(()),
    }
}

/// Reads the names in these legs, and adds the name that the node has sent with a refusal.
async fn read_notation(
    client: &Client,
    legs: &[Transfer],
    refusal: Option<&StepRefusal>,
    account_name: Option<String>,
) -> Notation {
    let mut notation = Notation::of_transfers(client, legs).await;
    notation.account_names.extend(refusal.and_then(|refusal| refusal.account_id).zip(account_name));
    notation
}

fn failure_of(step: &Step, error: StepError, notation: &Notation) -> Failure {
    let message = match &error {
        StepError::Refused { status, refusal: Some(refusal), .. } => {
            refusal_text(step.ledger, *status, refusal, notation)
        }
        _ => error.to_string(),
    };
    let ledger = notation.ledger(step.ledger);
    let show_command = format!("jangbu transaction show {} --ledger {ledger}", step.transaction_id);
    let advice = match error {
        StepError::Client(error) => return connection::failure(error),
        StepError::AlreadyBooked(booked) if is_about_a_capture(step.kind(), booked.state) => {
            format!("to see what was paid, run: {show_command}")
        }
        StepError::AlreadyBooked(_) => {
            format!("don't book it again under another id; to see its legs, run: {show_command}")
        }
        StepError::HoldEnded(_) => "to make a new payment or hold, use a new transaction id".to_owned(),
        StepError::Refused { cause, next_attempt: Some(next), .. } if !cause.is_final_state() => format!(
            "the refusal is stored for attempt {}; to have the step evaluated again, use --attempt {next}",
            next - 1
        ),
        StepError::Refused { .. } => {
            format!("no further attempt can succeed; to see the transaction, run: {show_command}")
        }
    };
    Failure::new(Kind::Conflict, message).advise(advice)
}

/// Returns whether a step that is already booked has met an earlier capture. A further charge does need another id.
fn is_about_a_capture(kind: StepKind, state: Option<TransactionState>) -> bool {
    matches!((kind, state), (StepKind::Capture, _) | (StepKind::Hold, Some(TransactionState::Posted)))
}

/// Prints a transaction with all its steps. If there is none, fails with the latest refusal of its payment or hold.
async fn show(client: &Client, ledger: u32, id: &Name, global: &GlobalOptions) -> Result<(), Failure> {
    let transactions = client.ledger(ledger);
    if let Some(transaction) = transactions.get(id.as_str()).await? {
        return show_found(client, ledger, id, &transaction, global).await;
    }
    let Some(WithName { value: refusal, account_name }) = transactions.get_refusal(id.as_str()).await? else {
        let ledger = Notation::read(client, Vec::new()).await.ledger(ledger);
        return Err(Failure::general(format!("transaction {id} not found in ledger {ledger}")));
    };
    let notation = read_notation(client, &[], Some(&refusal), account_name).await;
    Err(Failure::general(format!(
        "transaction {id} was refused: {}; nothing is booked, and the latest attempt was number {}",
        refusal_text(ledger, refusal.cause, &refusal, &notation),
        refusal.attempt
    )))
}

async fn show_found(
    client: &Client,
    ledger: u32,
    id: &Name,
    transaction: &Transaction,
    global: &GlobalOptions,
) -> Result<(), Failure> {
    let legs = transaction.steps.iter().flat_map(|step| &step.legs);
    let mut account_ids: Vec<_> = legs.flat_map(|leg| [leg.debit_account_id, leg.credit_account_id]).collect();
    account_ids.extend(transaction.refusal.as_ref().and_then(|refusal| refusal.account_id));
    let notation = Notation::read(client, account_ids).await;

    let mut view = TransactionView::new(ledger, id, transaction);
    view.steps.iter_mut().flat_map(|step| &mut step.legs).for_each(|leg| notation.name_transfer(leg));
    view.refusal = transaction.refusal.as_ref().map(|refusal| {
        let account_name = refusal.account_id.map_or("", |id| notation.name(id));
        StepRefusalView::new(refusal.cause, refusal, account_name.to_owned())
    });
    output::show(global.output, &view, |_| transaction_text(ledger, id, transaction, &notation))
}
