//! `jangbu close-period`: closes a ledger's books up to a past time, with a control transfer.

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_ledger::{EFFECTIVE_TIME_MIN, Transfer, TransferId};
use jangbu_program::{charts::LedgerArgument, failure::Failure};

use crate::{
    common::{
        named_options::{AccountArgument, PeriodEnd},
        query::{TextArgs, transfer_id},
    },
    ledger::transfer,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu close-period --ledger eur --until 2026-11-30 --account bank --against fees
  jangbu close-period --ledger 700 --until 2026-11-30T23:59:59.999999999+09:00 --account 1 --against 2

Once the period is closed, the ledger refuses any transaction step that is effective at or before that time.
A closed period can't be reopened. Requires the account-admin role.")]
pub struct Arguments {
    /// The name or number of the ledger whose books to close.
    #[arg(long)]
    ledger: LedgerArgument,
    /// The end of the period, inclusive: a day in the ledger's declared time zone, a time in RFC 3339, or nanoseconds
    /// since 1970. Must be in the past.
    #[arg(long, value_name = "TIME", value_parser = end_of_period)]
    until: PeriodEnd,
    /// Any account in the ledger. The closing is recorded as a zero-amount transfer from this account.
    #[arg(long)]
    account: AccountArgument,
    /// Any other account in the ledger, to receive the zero-amount transfer.
    #[arg(long, value_name = "ACCOUNT")]
    against: AccountArgument,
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
        let ledger = self.ledger.look_up(&client).await?;
        let account = self.account.id(Some(ledger), &client).await?;
        let against = self.against.id(Some(ledger), &client).await?;
        let until = self.until.timestamp(Some(ledger), &client).await?;
        let closing = Transfer::closing_period(id, account, against, until);
        transfer::create(&client, Transfer { ledger, code: self.code, text, ..closing }, global).await
    }
}

/// Parses `--until`. A number of seconds would close nothing but a moment of 1970, and still look like a success.
fn end_of_period(time: &str) -> Result<PeriodEnd, String> {
    let until: PeriodEnd = time.parse()?;
    if matches!(until, PeriodEnd::Time(timestamp) if timestamp < EFFECTIVE_TIME_MIN) {
        return Err("the time is before March 1973; a number is interpreted as nanoseconds since 1970".into());
    }
    Ok(until)
}
