//! `jangbu events`: lists or follows change events, in order and without gaps.
//!
//! Invariants
//! * A reader that continues after the last printed timestamp misses nothing, and sees nothing twice.

use std::time::Duration;

use clap::Args;
use jangbu_client::{ChangeEvent, Client};
use jangbu_ledger::{ChangeEventsFilter, EVENTS_MAX, Transfer, TransferFlags};
use jangbu_proto::json::{ChangeEventView, event_kind_name};

use crate::{
    connection,
    connection::Global,
    error::{Failure, Kind},
    interruption,
    output::{self, Output},
    query::ReadConsistency,
    text,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu events --limit 20
  # until Ctrl-C
  jangbu events --follow
  # one JSON value per line
  jangbu events --follow -o json --since 1763838000000000001")]
pub struct Arguments {
    /// First timestamp (RFC 3339, or nanoseconds since 1970): to continue, one more than the last that you have seen.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, default_value = "0", hide_default_value = true)]
    since: u64,
    /// Maximum number of events. Default: all.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Wait for new events.
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    consistency: ReadConsistency,
}

/// Between two requests of `--follow` when there are no new events.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Arguments {
    pub async fn run(self, global: &Global) -> Result<(), Failure> {
        let client = self.consistency.client(global)?;
        let mut since = self.since;
        let mut left = self.limit.unwrap_or(u64::MAX);
        let mut shutdown = interruption::graceful_shutdown("");
        while left > 0 {
            let page = tokio::select! {
                biased;
                () = shutdown.requested() => break,
                page = page(&client, &mut since, left) => page,
            };
            let events = match page {
                // `--follow` continues after an election.
                Err(failure) if self.follow && failure.kind == Kind::Unavailable => {
                    output::note(format!("waiting: {failure}"));
                    Vec::new()
                }
                other => other?,
            };
            for event in &events {
                print(global.output, event)?;
            }
            left -= events.len() as u64;
            match events.last() {
                Some(_) => {}
                None if self.follow => _ = shutdown.requested_within(POLL_INTERVAL).await,
                None => break,
            }
        }
        let mut ahead = since;
        if matches!(global.output, Output::Table) {
            output::note(format!("to continue from here: jangbu events --since {since}"));
        } else if left == 0 && page(&client, &mut ahead, 1).await.is_ok_and(|next| !next.is_empty()) {
            output::note_more(global.output, "", &format!("--since {since}"));
        }
        // Only a signal ends `--follow`: that is success.
        if self.follow { Ok(()) } else { shutdown.check() }
    }
}

/// Returns the next events from `since` on, and advances it past them and those of other ledgers. Empty at the end.
pub async fn page(client: &Client, since: &mut u64, limit: u64) -> Result<Vec<ChangeEvent>, Failure> {
    let limit = limit.min(EVENTS_MAX as u64) as u32;
    loop {
        let filter = ChangeEventsFilter { timestamp_min: *since, timestamp_max: 0, limit };
        let read = client.get_change_events(&filter).await.map_err(connection::failure)?;
        *since = read.value.next_after + 1;
        if !read.value.events.is_empty() || *since > read.at.timestamp {
            return Ok(read.value.events);
        }
    }
}

fn print(format: Output, event: &ChangeEvent) -> Result<(), Failure> {
    match format {
        Output::Json => output::json_line(&ChangeEventView::from(event)),
        Output::Table => output::line(&format!(
            "{}  {:<17}  {}  {} -> {}  {}{}",
            text::timestamp_text(event.timestamp),
            event_kind_name(event.kind),
            event.transfer.id,
            event.transfer.debit_account_id,
            event.transfer.credit_account_id,
            event.transfer.amount,
            remarks(&event.transfer),
        )),
    }
}

/// The flag that tells a refund or a control transfer from a payment, then reference and memo.
fn remarks(transfer: &Transfer) -> String {
    let flag = TransferFlags(transfer.flags.0 & TransferFlags::CONTROL.with(TransferFlags::REFUND).0).names().next();
    let remarks = [flag.unwrap_or_default(), transfer.text.reference(), transfer.text.memo()];
    remarks.into_iter().filter(|remark| !remark.is_empty()).flat_map(|remark| ["  ", remark]).collect()
}
