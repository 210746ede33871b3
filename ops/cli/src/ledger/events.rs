//! `jangbu events`: lists or follows change events, in order and without gaps.
//!
//! Invariants
//! * A reader that continues from the printed cursor misses nothing, and sees nothing twice.

use std::io;

use clap::Args;
use futures_util::StreamExt as _;
use jangbu_client::{ChangeEvent, Client};
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{ChangeEventsFilter, Cursor, EVENTS_MAX, EventsStart, TransferFlags, TransferId};
use jangbu_program::{
    charts::LedgerArgument,
    failure::Failure,
    interruption,
    output::{self, Output},
    text,
};
use jangbu_proto::json::{ChangeEventView, event_kind_name};

use crate::common::{
    named_options::ledger_number,
    notation::Notation,
    query::{ReadConsistency, transfer_id},
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu events --limit 20
  # find out who booked transfer 17
  jangbu events --from-transfer 17 --limit 1
  # follow new events until Ctrl-C
  jangbu events --follow
  # one JSON value per line, starting after this cursor
  jangbu events --follow -o json --ledger 410 --cursor 70006-1763838000000000001

Exits with code 7 if the cluster doesn't have the event at the cursor, for example because it was lost in a restore.")]
pub struct Arguments {
    /// Resume after this cursor, taken from an event in the JSON output or from the end of a previous listing. Default:
    /// start at the first event.
    #[arg(long, value_name = "CURSOR", default_value = "0-0", hide_default_value = true)]
    cursor: Cursor,
    /// Start at the event for this transfer or leg. The event identifies its author.
    #[arg(long, value_name = "ID", value_parser = transfer_id)]
    #[arg(conflicts_with_all = ["cursor", "since", "ledger", "latest_cursor"])]
    from_transfer: Option<TransferId>,
    /// Skip events, linked chains and steps that begin before this time (RFC 3339, or nanoseconds since 1970).
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, default_value = "0", hide_default_value = true)]
    since: u64,
    /// Show only events in the ledger with this name or number. Default: all ledgers that you have access to.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// Maximum number of events. Default: all.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Wait for new events.
    #[arg(long)]
    follow: bool,
    /// Print only the cursor of the latest event, so that a new consumer can start from there.
    #[arg(long, conflicts_with_all = ["cursor", "since", "ledger", "limit", "follow"])]
    latest_cursor: bool,
    #[command(flatten)]
    consistency: ReadConsistency,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        if self.latest_cursor {
            let cursor = self.consistency.client(global)?.latest_cursor().await.map_err(connection::failure)?;
            return output::show(global.output, &cursor.to_string(), String::clone);
        }
        let mut cursor = self.cursor;
        let mut left = self.limit.unwrap_or(u64::MAX);
        let mut has_more = true;
        let limit = left.min(EVENTS_MAX as u64) as u32;
        let start = match self.from_transfer {
            Some(id) => EventsStart::Transfer(id),
            None => EventsStart::After(cursor),
        };
        let client = self.consistency.client(global)?;
        let filter = ChangeEventsFilter {
            start,
            timestamp_min: self.since,
            ledger: ledger_number(self.ledger.as_ref(), &client).await?.unwrap_or(0),
            limit,
            ..ChangeEventsFilter::default()
        };
        let mut reader = client.follow(filter);
        let mut shutdown = interruption::graceful_shutdown("");
        while left > 0 && (has_more || self.follow) {
            let page = tokio::select! {
                biased;
                () = shutdown.requested() => break,
                page = reader.next_page() => page,
            };
            let page = match page {
                // `--follow` continues after an election.
                Err(error) if self.follow && error.is_transient() => {
                    output::note(format!("waiting: {error}"));
                    continue;
                }
                other => other.map_err(connection::failure)?,
            };
            let shown = &page.events[..left.min(page.events.len() as u64) as usize];
            if !shown.is_empty() {
                // The declarations are read for each page, because they can change while the command follows events.
                let accounts = shown.iter().flat_map(|event| [&event.debit_account, &event.credit_account]);
                let notation = Notation::of_accounts(&client, accounts).await;
                shown.iter().try_for_each(|event| print(global.output, event, &notation))?;
            }
            left -= shown.len() as u64;
            if let Some(last) = shown.last()
                && shown.len() < page.events.len()
            {
                // `--limit` was reached in the middle of the page.
                cursor = last.cursor();
                has_more = true;
            } else {
                cursor = page.cursor;
                has_more = page.has_more;
            }
        }
        if matches!(global.output, Output::Table) {
            output::note(format!("to continue from here: jangbu events {}", self.continuation(cursor)));
        } else if left == 0 && has_more {
            output::note_more(global.output, "", &self.continuation(cursor));
        }
        // Only a signal ends `--follow`: that is success.
        if self.follow { Ok(()) } else { shutdown.check() }
    }

    /// Returns the options that select the events after `cursor`.
    fn continuation(&self, cursor: Cursor) -> String {
        if let Some(id) = self.from_transfer
            && cursor == Cursor::START
        {
            return format!("--from-transfer {id}");
        }
        let since = if cursor.timestamp < self.since { format!(" --since {}", self.since) } else { String::new() };
        let ledger = self.ledger.as_ref().map(|ledger| format!(" --ledger {ledger}")).unwrap_or_default();
        format!("--cursor {cursor}{since}{ledger}")
    }
}

/// Passes all events up to now to `each_page`, in order. Stops at the first error.
///
/// The next page is read while `each_page` runs, so that the node and this process work at the same time.
pub async fn read_all(
    client: &Client,
    mut each_page: impl FnMut(&[ChangeEvent]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let pages = client.change_event_pages(ChangeEventsFilter::after(Cursor::START));
    let mut reading = tokio::spawn(pages.into_future());
    while let (Some(page), later_pages) = reading.await.map_err(io::Error::other)? {
        let page = page.map_err(connection::failure)?;
        reading = tokio::spawn(later_pages.into_future());
        each_page(&page.value.events)?;
    }
    Ok(())
}

fn print(format: Output, event: &ChangeEvent, notation: &Notation) -> Result<(), Failure> {
    match format {
        Output::Json => {
            let mut view = ChangeEventView::from(event);
            notation.name_transfer(&mut view.transfer);
            notation.name_account(&mut view.debit_account);
            notation.name_account(&mut view.credit_account);
            output::json_line(&view)
        }
        Output::Table => output::line(&format!(
            "{}  {:<17}  {}  {} -> {}  {}{}",
            text::timestamp_text(event.timestamp),
            event_kind_name(event.kind),
            event.transfer.id,
            notation.account(event.transfer.debit_account_id),
            notation.account(event.transfer.credit_account_id),
            notation.amount(event.transfer.ledger, event.transfer.amount),
            remarks(event),
        )),
    }
}

/// Returns the end of an event's line: the flag of a refund or a control transfer, the end of a closed period, a leg's
/// transaction, the reference and the memo. The author comes first, so that no client's text can pass for it.
fn remarks(event: &ChangeEvent) -> String {
    let transfer = &event.transfer;
    let author = if event.author.is_none() { String::new() } else { format!("by {}", event.author.as_str()) };
    let shown_flags = TransferFlags::CONTROL.with(TransferFlags::REFUND);
    let flag = TransferFlags(transfer.flags.0 & shown_flags.0).names().next();
    let until = transfer.closed_until().map(|until| format!("until {}", text::timestamp_text(until)));
    let transaction = transfer.text.leg().map(|leg| format!("transaction {}", leg.transaction_id));

    let mut remarks = String::new();
    for remark in [
        author.as_str(),
        flag.unwrap_or_default(),
        &until.unwrap_or_default(),
        &transaction.unwrap_or_default(),
        transfer.text.reference(),
        transfer.text.memo(),
    ] {
        if !remark.is_empty() {
            remarks.push_str("  ");
            remarks.push_str(remark);
        }
    }
    remarks
}
