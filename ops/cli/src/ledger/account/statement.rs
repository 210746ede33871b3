//! `jangbu account statement`: shows an account's statement, with one line for each step or single transfer.
//!
//! Not here: a line for each leg, hold or void (`jangbu account history`).

use clap::Args;
use jangbu_client::{
    Client,
    named::{AccountRef, KindAmount, Line, Origin, StatementQuery},
};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{charts::LedgerArgument, failure::Failure, text};
use jangbu_proto::{json::LineView, statement::LINES_MAX};

use super::{check_all_found, read_accounts};
use crate::common::{
    named_options::AccountArgument,
    notation::Notation,
    query::{Found, ReadConsistency, Window, sparse_table, upper_bound},
};

#[derive(Debug, Args)]
pub struct StatementArgs {
    /// The account's id, or its name with --ledger.
    account: AccountArgument,
    /// The name or number of the account's ledger.
    #[arg(long)]
    ledger: Option<LedgerArgument>,
    /// Start of the time range, inclusive (RFC 3339, or nanoseconds since 1970).
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, default_value = "0", hide_default_value = true)]
    since: u64,
    /// End of the time range, inclusive.
    #[arg(long, value_name = "TIME", value_parser = upper_bound)]
    until: Option<u64>,
    /// Maximum number of lines.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    #[command(flatten)]
    consistency: ReadConsistency,
}

impl StatementArgs {
    pub(super) async fn run(&self, global: &GlobalOptions) -> Result<(), Failure> {
        let client = self.consistency.client(global)?;
        let ledger = self.ledger_number(&client).await?;
        let lines = self.read_lines(ledger, &client).await?;
        let notation = Notation::read(&client, Vec::new()).await;
        lines.show(global.output, |_: &mut LineView| {}, |_| lines_text(ledger, &lines.items, &notation))
    }

    /// Returns the number of `--ledger`. Without that option, it reads the account.
    async fn ledger_number(&self, client: &Client) -> Result<u32, Failure> {
        if let Some(ledger) = &self.ledger {
            return ledger.look_up(client).await;
        }
        let (ids, accounts) = read_accounts(std::slice::from_ref(&self.account), None, client).await?;
        check_all_found(&ids, &accounts)?;
        Ok(accounts[0].ledger)
    }

    /// Reads pages until the limit is exceeded or the statement ends.
    async fn read_lines(&self, ledger: u32, client: &Client) -> Result<Found<Line>, Failure> {
        let window = Window { since: self.since, until: self.until, limit: self.limit, reversed: true };
        let account = match &self.account {
            AccountArgument::Id(id) => AccountRef::Id(*id),
            AccountArgument::Name(name) => AccountRef::Name(name.clone()),
        };
        let limit = window.page_size().min(LINES_MAX);
        let mut query = StatementQuery { since: window.since, until: window.timestamp_max(), limit };

        let mut lines = Vec::new();
        while lines.len() as u64 <= window.limit {
            let Some(page) = client.ledger(ledger).statement(account.clone(), query).await? else {
                return Err(Failure::general(format!("account {} not found in ledger {ledger}", self.account)));
            };
            lines.extend(page.lines);
            let Some(until) = page.next_until else { break };
            query.until = until;
        }
        Ok(window.truncate(lines))
    }
}

fn lines_text(ledger: u32, lines: &[Line], notation: &Notation) -> String {
    let rows = lines.iter().map(|line| {
        let (id, step) = match &line.origin {
            Origin::Step { transaction_id, step, refund_id } => {
                (transaction_id.to_string(), format!("{} {refund_id}", step.name()).trim_end().to_owned())
            }
            Origin::Transfer(id) => (id.to_string(), "transfer".to_owned()),
        };
        let counterparty = match line.counterparty_name.as_str() {
            "" => line.counterparty_id.to_string(),
            name => name.to_owned(),
        };
        [
            text::timestamp_text(line.timestamp),
            id,
            step,
            counterparty,
            notation.amount(ledger, line.amount),
            notation.amount(ledger, line.balance_after),
            kinds_text(ledger, &line.by_kind, notation),
            line.reference.clone(),
            line.memo.clone(),
        ]
    });
    let always = ["time", "id", "step", "counterparty", "amount", "balance", "kind"];
    sparse_table(&always, &["reference", "memo"], rows.collect())
}

/// Returns a line's only kind of transfer, or each of several kinds with its amount.
fn kinds_text(ledger: u32, parts: &[KindAmount], notation: &Notation) -> String {
    let kind = |part: &KindAmount| notation.transfer_kind(ledger, part.code);
    if let [only] = parts {
        return kind(only);
    }
    let with_amounts = parts.iter().map(|part| format!("{} {}", kind(part), notation.amount(ledger, part.amount)));
    with_amounts.collect::<Vec<_>>().join(", ")
}
