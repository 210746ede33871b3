//! The console's reads of a transaction: its state and first steps for a search, and more steps for its page.
//!
//! Invariants
//! * A transaction of a ledger that the viewer may not read looks like one that doesn't exist.
//!
//! Not here: the totals and who got how much, which the page adds up from the legs (`web/flows.js`).

use jangbu_client::{Client, ClientError};
use jangbu_cluster::connection::is_denial;
use jangbu_ledger::{Name, Transaction, TransactionLookup};
use jangbu_proto::json::{StepRefusalView, TransactionView};
use serde::Serialize;

use crate::ledger::ReadAtView;

/// The most pages of steps that are read. A transaction can have any number of refunds.
const PAGES_MAX: usize = 5;

/// The most legs of a transaction in a search, which can find a hundred transactions. A hold and its capture always
/// fit, and so do the refunds of an ordinary order.
const SUMMARY_LEGS_MAX: usize = 200;

/// How much of a transaction is wanted.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    Summary,
    WithSteps,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum TransactionDetails {
    Booked {
        #[serde(flatten)]
        transaction: TransactionView,
        /// Whether later steps were left out. The sums of the items include those steps.
        is_cut: bool,
        read_at: ReadAtView,
    },
    /// Nothing is booked. This is the latest refusal of the payment or hold.
    Refused { ledger: u32, transaction_id: String, refusal: StepRefusalView, read_at: ReadAtView },
}

/// Returns a transaction, or `None` if there is none that the viewer may see.
pub(crate) async fn read(
    client: &Client,
    ledger: u32,
    id: &Name,
    extent: Extent,
) -> Result<Option<TransactionDetails>, ClientError> {
    let first = match client.get_transaction(ledger, id, None).await {
        Err(ClientError::NotAllowed { reason, .. }) if is_denial(&reason) => return Ok(None),
        first => first?,
    };
    let read_at = first.at.into();
    let mut transaction = match first.value {
        TransactionLookup::Found(transaction) => transaction,
        TransactionLookup::Refused(refusal) => {
            let refusal = (&refusal).into();
            return Ok(Some(TransactionDetails::Refused { ledger, transaction_id: id.to_string(), refusal, read_at }));
        }
        TransactionLookup::Absent => return Ok(None),
    };

    let first_page_steps_count = transaction.steps.len();
    match extent {
        Extent::Summary => keep_first_steps(&mut transaction),
        Extent::WithSteps => add_later_steps(client, ledger, id, &mut transaction).await?,
    }
    Ok(Some(TransactionDetails::Booked {
        transaction: TransactionView::new(ledger, id, &transaction),
        is_cut: transaction.next.is_some() || transaction.steps.len() < first_page_steps_count,
        read_at,
    }))
}

/// Drops the steps that end beyond [`SUMMARY_LEGS_MAX`] legs.
fn keep_first_steps(transaction: &mut Transaction) {
    let mut legs_count = 0;
    transaction.steps.retain(|step| {
        legs_count += step.legs.len();
        legs_count <= SUMMARY_LEGS_MAX
    });
}

/// Adds further pages of steps to a transaction's first page. If steps are still missing then, `next` stays set.
async fn add_later_steps(
    client: &Client,
    ledger: u32,
    id: &Name,
    transaction: &mut Transaction,
) -> Result<(), ClientError> {
    for _ in 1..PAGES_MAX {
        let Some(cursor) = transaction.next else { break };
        let lookup = client.get_transaction(ledger, id, Some(cursor)).await?.value;
        let TransactionLookup::Found(page) = lookup else { break };
        transaction.steps.extend(page.steps);
        transaction.next = page.next;
        // A refund may be booked between two pages, so only the newest sums cover all the steps.
        transaction.items = page.items;
    }
    Ok(())
}
