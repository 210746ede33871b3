//! `jangbu transaction`: pays, holds, captures, voids, refunds and shows transactions.
//!
//! Invariants
//! * The exit code is 0 only if the step stands as it was asked for. A repeated hold that has ended is not a success.
//! * The command never raises the attempt, so repeating a command line is always safe.
//!
//! Not here: how options and files become a step (`transaction/arguments.rs`).

mod arguments;

use arguments::{CaptureArgs, HoldArgs, PayArgs, RefundArgs, StepArgs, TransactionArgs};
use clap::Subcommand;
use jangbu_client::{Client, StepError, explain_refusal};
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{Name, Step, StepResult, Transaction, Transfer};
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output,
};
use jangbu_proto::json::{StepResultView, TransactionView, TransferView};

use crate::common::query::{ReadConsistency, transfers_text};

const RETRY_ADVICE: &str = "run the same command again: it takes effect only once";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Book a payment atomically, with all its sources and splits.
    #[command(after_help = r#"Examples:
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
It exits with code 7 if the hold has since been voided or has expired.")]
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
    /// Refund all or part of a payment or capture. Splits are refunded proportionally.
    #[command(after_help = "Examples:
  jangbu transaction refund ride-17 case-4 --ledger 700 --item fare --amount 700
  jangbu transaction refund ride-17 case-5 --ledger 700 --all
The command is safe to retry with the same refund id: it refunds only once.")]
    Refund(RefundArgs),
    /// Show a transaction: its state, its items and their refunded amounts, and all its legs.
    #[command(after_help = "Example:
  jangbu transaction show ride-17 --ledger 700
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
        let step = match self {
            Command::Pay(args) => args.step().await?,
            Command::Hold(args) => args.step().await?,
            Command::Capture(args) => args.step().await?,
            Command::Void(args) => args.void()?,
            Command::Refund(args) => args.step().await?,
            Command::Show { transaction, consistency } => {
                let client = consistency.client(global)?;
                return show(&client, transaction.ledger, &transaction.transaction_id, global).await;
            }
        };
        // The command prints the legs.
        let step = Step { include_legs: true, ..step };
        book(&global.client()?, &step, global).await
    }
}

/// Books a step and prints its result. Then fails unless the step stands as it was asked for.
async fn book(client: &Client, step: &Step, global: &GlobalOptions) -> Result<(), Failure> {
    let subject = format!("the `{}` step of transaction {}", step.kind().name(), step.transaction_id);
    interruption::advise(RETRY_ADVICE);
    let call = async { client.create_steps(std::slice::from_ref(step)).await.map_err(connection::failure) };
    let result = match interruption::track(&subject, call).await {
        Ok(mut results) => results.remove(0),
        Err(failure) if failure.kind == Kind::OutcomeUnknown => return Err(failure.advise(RETRY_ADVICE)),
        Err(failure) => return Err(failure),
    };

    let view = StepResultView::new(step, &result);
    if let Err(failure) = output::show(global.output, &view, |_| result_text(step, &result)) {
        let message = format!("failed to write the result of {subject} ({}): {failure}", result.status);
        return Err(Failure::new(Kind::OutcomeUnknown, message).advise(RETRY_ADVICE));
    }
    match StepError::of(step.kind(), &result) {
        Some(error) => Err(failure_of(step, error)),
        None => Ok(()),
    }
}

fn failure_of(step: &Step, error: StepError) -> Failure {
    let message = error.to_string();
    let show_command = format!("jangbu transaction show {} --ledger {}", step.transaction_id, step.ledger);
    let advice = match error {
        StepError::Client(error) => return connection::failure(error),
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

/// Prints a transaction with all its steps. If there is none, fails with the latest refusal of its payment or hold.
async fn show(client: &Client, ledger: u32, id: &Name, global: &GlobalOptions) -> Result<(), Failure> {
    let transactions = client.transactions(ledger);
    if let Some(transaction) = transactions.get(id.as_str()).await? {
        let view = TransactionView::new(ledger, id, &transaction);
        return output::show(global.output, &view, |_| transaction_text(id, &transaction));
    }
    let message = match transactions.get_refusal(id.as_str()).await? {
        Some(refusal) => format!(
            "transaction {id} was refused: {}; nothing is booked, and the latest attempt was number {}",
            explain_refusal(&refusal),
            refusal.attempt
        ),
        None => format!("transaction {id} not found in ledger {ledger}"),
    };
    Err(Failure::general(message))
}

/// Formats a step's status and its transaction's state, then the amount of each item, then the legs.
fn result_text(step: &Step, result: &StepResult) -> String {
    let mut text = format!("{}  {}  {}", step.transaction_id, step.kind().name(), result.status);
    if let Some(state) = result.state {
        text += &format!("  the transaction is {}", state.name());
    }
    if result.booked {
        let items = result.items.iter().map(|(name, amount)| [name.to_string(), amount.to_string()]);
        text += &format!("\n\n{}\n\n{}", output::table(&["item", "amount"], items), legs_text(&result.legs));
    }
    text
}

/// Formats a transaction's state, then the sums of each item, then the legs of all steps.
fn transaction_text(id: &Name, transaction: &Transaction) -> String {
    let heading = format!("{id}  {}", transaction.state.name());
    if transaction.steps.is_empty() {
        return heading;
    }
    let items = transaction.items.iter();
    let rows = items.map(|item| [item.name.to_string(), item.amount.to_string(), item.refunded.to_string()]);
    let legs = transaction.steps.iter().flat_map(|step| &step.legs);
    format!("{heading}\n\n{}\n\n{}", output::table(&["item", "amount", "refunded"], rows), legs_text(legs))
}

fn legs_text<'a>(legs: impl IntoIterator<Item = &'a Transfer>) -> String {
    let views: Vec<TransferView> = legs.into_iter().map(TransferView::from).collect();
    transfers_text(&views)
}
