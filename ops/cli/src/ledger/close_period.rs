//! `jangbu close-period`: closes a ledger's books up to a past time, with a control transfer.

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_ledger::{AccountId, EFFECTIVE_TIME_MIN, Transfer, TransferId};
use jangbu_program::{failure::Failure, text};

use crate::{
    common::query::{TextArgs, account_id, transfer_id},
    ledger::transfer,
};

#[derive(Debug, Args)]
#[command(after_help = "Example:
  jangbu close-period --ledger 700 --until 2026-11-30T23:59:59.999999999+09:00 --account 1 --against 2

Once the period is closed, the ledger refuses any transaction step that is effective at or before that time.
A closed period can't be reopened. Requires the account-admin role.")]
pub struct Arguments {
    /// The ledger whose books to close.
    #[arg(long)]
    ledger: u32,
    /// The end of the period, inclusive (RFC 3339, or nanoseconds since 1970). Must be in the past.
    #[arg(long, value_name = "TIME", value_parser = end_of_period)]
    until: u64,
    /// Any account in the ledger. The closing is recorded as a zero-amount transfer from this account.
    #[arg(long, value_parser = account_id)]
    account: AccountId,
    /// Any other account in the ledger, to receive the zero-amount transfer.
    #[arg(long, value_name = "ACCOUNT", value_parser = account_id)]
    against: AccountId,
    /// The transfer id, which makes retries safe. Default: a new time-ordered id.
    #[arg(long, value_parser = transfer_id)]
    id: Option<TransferId>,
    /// An application-defined code for the type of transfer.
    #[arg(long, default_value_t = u16::MAX)]
    code: u16,
    #[command(flatten)]
    text: TextArgs,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let text = self.text.checked()?;
        let client = global.client()?;
        let id = self.id.unwrap_or_else(|| TransferId(client.next_id()));
        let closing = Transfer::closing_period(id, self.account, self.against, self.until);
        transfer::create(&client, Transfer { ledger: self.ledger, code: self.code, text, ..closing }, global).await
    }
}

/// Parses `--until`. A number of seconds would close nothing but a moment of 1970, and still look like a success.
fn end_of_period(time: &str) -> Result<u64, String> {
    let until = text::timestamp(time)?;
    if until < EFFECTIVE_TIME_MIN {
        return Err("the time is before March 1973; a number is interpreted as nanoseconds since 1970".into());
    }
    Ok(until)
}
