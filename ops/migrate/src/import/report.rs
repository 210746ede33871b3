//! The result of an import or an assessment: control totals, problems, what was created, and balances that differ.
//!
//! A row is *held back* if it waits for a later row, and so is created out of order.

use std::{
    collections::{BTreeMap, HashSet},
    io,
};

use jangbu_formats::import::extract::{ControlTotals, Extract, Problem, ProblemKind};
use jangbu_ledger::AccountId;
use jangbu_program::{
    failure::{Failure, Kind},
    output, text,
};
use serde::Serialize;

use super::{plan::Plan, run::Loaded};
use crate::{
    compare::{Sums, account_key, money},
    excerpt::first_lines,
    target::Target,
};

#[derive(Debug, Serialize)]
pub struct Report {
    pub source: String,
    pub dry_run: bool,
    pub control_totals: ControlTotals,
    /// The problems of the rows. If there is any, nothing is created.
    pub problems: Vec<Problem>,
    /// Columns of the transfers that aren't loaded.
    pub unused_columns: Vec<String>,
    pub warnings: Vec<String>,
    /// The number of rows that wait for a later row.
    pub held_back: u64,
    /// Whether the new transfers keep their dates. It is `None` if no transfer is to be created.
    pub dates: Option<Dates>,
    /// The number of transfers whose timestamp is more than a second later than their date.
    pub dates_moved: u64,
    /// The reason why the source's dates can't be kept. If there is one, nothing is created.
    #[serde(skip)]
    pub dates_failure: Option<Failure>,
    /// The balances that differ. It is `None` if the source records no balance, or the rows weren't tried.
    pub end_balance_mismatches: Option<Vec<EndBalance>>,
    /// What the import has created. It is `None` after a dry run, or if a problem has prevented the import.
    pub loaded: Option<Loaded>,
}

/// Whether new transfers get the dates of their rows as timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Dates {
    Kept,
    NotKept,
}

impl Dates {
    pub fn of(plan: &Plan) -> Dates {
        if plan.dated_after.is_some() { Dates::Kept } else { Dates::NotKept }
    }
}

/// A recorded balance that isn't the account's after the source's last transfer. Amounts are in the source's unit.
#[derive(Debug, PartialEq, Serialize)]
pub struct EndBalance {
    pub account_id: String,
    pub key: String,
    pub recorded: String,
    pub balance: String,
    pub difference: String,
}

impl Report {
    pub fn of(extract: &Extract, source: String, dry_run: bool) -> Report {
        Report {
            source,
            dry_run,
            control_totals: extract.control_totals(),
            problems: extract.problems.iter().chain(&extract.unbalanced).cloned().collect(),
            unused_columns: extract.unused_columns.clone(),
            warnings: extract.first_not_normalized.iter().map(Problem::to_string).collect(),
            held_back: 0,
            dates: None,
            dates_moved: 0,
            dates_failure: None,
            end_balance_mismatches: None,
            loaded: None,
        }
    }

    /// Adds what the plan has found, and compares the balances that it predicts.
    pub fn add_plan(&mut self, extract: &Extract, plan: &Plan) {
        self.problems.extend(plan.problems.iter().cloned());
        // A derived id depends on the row, so the source can't have reused it.
        if let Some(line) = plan.unconfirmed_lines.first()
            && !extract.has_derived_ids
        {
            self.warnings.push(format!(
                "{} row(s), such as line {line}, were treated as already imported because their ids and fields match, \
                 but their dates aren't in the ledger. If the source reuses an id for several payments, give each new \
                 payment its own id",
                text::grouped(plan.unconfirmed_lines.len() as u64)
            ));
        }
        self.held_back = plan.held_back;
        self.dates_moved = plan.dates_moved(extract);
        self.dates = if plan.transfers.is_empty() { None } else { Some(Dates::of(plan)) };

        let differing = recorded(extract).filter_map(|(id, recorded)| differs(extract, id, recorded, plan.balance(id)));
        if recorded(extract).next().is_some() {
            self.end_balance_mismatches = Some(differing.collect());
        }
    }

    /// Reports each account's first rows if their recorded balance doesn't follow from the ledger's. Blocks on the
    /// disk.
    pub fn check_first_rows(&mut self, extract: &Extract, plan: &Plan) -> io::Result<()> {
        // Without new rows, the ledger may have later transfers. With problems, the plan's balances lack some rows.
        if plan.transfers.is_empty() || !plan.problems.is_empty() || !extract.problems.is_empty() {
            return Ok(());
        }
        let reported: HashSet<u64> = extract.unbalanced.iter().map(|problem| problem.line).collect();
        let problems = extract.check_balances_ending_at(|id| plan.balance(id))?.problems;
        self.problems.extend(problems.into_iter().filter(|problem| !reported.contains(&problem.line)));
        Ok(())
    }

    /// Compares the recorded balances with the ledger's as of a timestamp (0: now), so that later payments make no
    /// difference. Blocks on a quorum.
    pub async fn compare_as_of(&mut self, extract: &Extract, target: Target<'_>, at: u64) -> Result<(), Failure> {
        let accounts = target.accounts(recorded(extract).map(|(id, _)| id)).await?;
        let mut differing = Vec::new();
        for (id, recorded) in recorded(extract) {
            let mut sums = accounts.get(&id).map(Sums::of).unwrap_or_default();
            if sums.balance() != Some(recorded) && at != 0 {
                sums = match target.client.get_balance_at(id, at).await?.value {
                    Some(balance) => Sums { debits: balance.debits_posted.0, credits: balance.credits_posted.0 },
                    None => Sums::default(),
                };
            }
            differing.extend(differs(extract, id, recorded, sums.balance()));
        }
        if recorded(extract).next().is_some() {
            self.end_balance_mismatches = Some(differing);
        }
        Ok(())
    }

    pub fn differing(&self) -> &[EndBalance] {
        self.end_balance_mismatches.as_deref().unwrap_or_default()
    }

    /// Fails if a row has a problem, the dates can't be kept, or an end balance differs.
    pub fn check(&self) -> Result<(), Failure> {
        check(&self.problems)?;
        if let Some(failure) = &self.dates_failure {
            return Err(failure.clone());
        }
        let created = if self.loaded.is_some() { "the rows are in the ledger" } else { "nothing was created" };
        match self.differing().len() {
            0 => Ok(()),
            count => Err(Failure::new(Kind::Unhealthy, format!("{count} end balance(s) differ; {created}"))
                .advise("a row is missing, or the recorded balance is wrong; an opening balance needs its own row")),
        }
    }

    /// Formats the totals and counts as a table.
    fn summary(&self) -> String {
        let totals = &self.control_totals;
        let mut pairs =
            vec![("accounts", text::grouped(totals.accounts)), ("transfers", text::grouped(totals.transfers))];
        let sums = totals.ledgers.iter().map(|total| format!("{} in ledger {}", total.amount, total.ledger));
        pairs.extend(sums.map(|sum| ("sum in ledger units", sum)));
        if !self.unused_columns.is_empty() {
            pairs.push(("columns not loaded", self.unused_columns.join(", ")));
        }
        if self.held_back > 0 {
            pairs.push(("rows held back", format!("{}, until a later row covers them", text::grouped(self.held_back))));
        }
        if let Some(dates) = self.dates {
            pairs.push(("dates", dates_text(dates, self.dates_moved)));
        }
        pairs.push(("rows with problems", text::grouped(self.problems.len() as u64)));
        pairs.push(match &self.end_balance_mismatches {
            Some(differing) => ("end balances that differ", text::grouped(differing.len() as u64)),
            None => ("end balances", "not compared".into()),
        });

        let counted =
            |created: u64, there: u64| format!("{} ({} already existed)", text::grouped(created), text::grouped(there));
        match &self.loaded {
            Some(loaded) => pairs.extend([
                ("accounts created", counted(loaded.accounts_created, loaded.accounts_existing)),
                ("transfers created", counted(loaded.transfers_created, loaded.transfers_existing)),
                ("took", format!("{:.2} s", loaded.seconds)),
            ]),
            None if self.dry_run => pairs.push(("created", "nothing: this is a dry run".into())),
            None => pairs.push(("created", "nothing".into())),
        }

        output::pairs(pairs)
    }

    /// Formats the report for people: the summary, then warnings, problems and balances that differ.
    pub fn text(&self) -> String {
        let mut lines = vec![self.summary()];
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));

        // Each cause gets its own excerpt, so that one wrong column doesn't hide all other problems. The cause is the
        // reason's first word: a field or a status.
        let mut by_cause: BTreeMap<_, Vec<&Problem>> = BTreeMap::new();
        for problem in &self.problems {
            by_cause.entry((problem.record, problem.reason.split(' ').next())).or_default().push(problem);
        }
        for problems in by_cause.into_values() {
            lines.extend(first_lines(problems.into_iter().map(Problem::to_string), "use -o json for the full list"));
        }

        let balance = |EndBalance { key, recorded, balance, .. }: &EndBalance| {
            format!("account {key}: the source records {recorded}, but its transfers add up to {balance}")
        };
        lines.extend(first_lines(self.differing().iter().map(balance), "use -o json for the full list"));
        lines.join("\n")
    }
}

/// Says whether dates are kept, and how many rows were `moved` to a later time.
pub fn dates_text(dates: Dates, moved: u64) -> String {
    match dates {
        Dates::NotKept => {
            "not kept (requires a `timestamp` column and no newer records): new rows are timestamped with their import \
             time"
                .into()
        }
        Dates::Kept if moved == 0 => "kept".into(),
        Dates::Kept => {
            format!("kept, but {} row(s) were given a later date to preserve their order", text::grouped(moved))
        }
    }
}

/// Fails if there are problems, with the exit code of the most basic kind.
pub fn check(problems: &[Problem]) -> Result<(), Failure> {
    let kinds = [
        (
            ProblemKind::Invalid,
            Kind::Usage,
            "are invalid",
            "correct the rows, or the options that control how they are parsed",
        ),
        (
            ProblemKind::BalanceAfter,
            Kind::Unhealthy,
            "don't match their recorded balance",
            "remove pending and reverted rows, and add a row for each fee that has its own column; check the direction \
             and --newest-first; if an account's first row is listed, the ledger is missing its opening balance or \
             an earlier row, or already has some of these rows",
        ),
        (
            ProblemKind::Journal,
            Kind::Unhealthy,
            "are the last line of an unbalanced journal",
            "correct the journals' lines",
        ),
        (
            ProblemKind::Taken,
            Kind::Conflict,
            "have ids that are already used in another ledger",
            "give the rows different ids",
        ),
        (
            ProblemKind::Different,
            Kind::Conflict,
            "already exist in the ledger with different fields",
            "records are immutable: correct the source",
        ),
        (
            ProblemKind::Repeated,
            Kind::Conflict,
            "appear to be booked already under other ids",
            "use the original file, because a spreadsheet may have dropped seconds or digits, and the options of the \
             earlier import; if these are different payments, use a statement that also has the earlier ones",
        ),
        (
            ProblemKind::Refused,
            Kind::Conflict,
            "would be refused",
            "correct the rows, or add the accounts and rows that they depend on",
        ),
    ];
    for (problem_kind, kind, what, advice) in kinds {
        let count = problems.iter().filter(|problem| problem.kind == problem_kind).count();
        if count > 0 {
            return Err(Failure::new(kind, format!("{count} row(s) {what}; nothing was created")).advise(advice));
        }
    }
    Ok(())
}

/// Returns the balances that the source records: in the accounts' file, and in each account's last row.
fn recorded(extract: &Extract) -> impl Iterator<Item = (AccountId, i128)> {
    let listed = extract.accounts.iter().filter_map(|row| Some((row.account.id, row.balance?)));
    let mut recorded: Vec<_> =
        listed.chain(extract.closing_balances.iter().map(|(id, balance)| (*id, *balance))).collect();
    recorded.sort_unstable();
    recorded.dedup();
    recorded.into_iter()
}

fn differs(extract: &Extract, id: AccountId, recorded: i128, balance: Option<i128>) -> Option<EndBalance> {
    let scale = extract.scale_of_account(id);
    if balance == Some(recorded) {
        return None;
    }
    Some(EndBalance {
        account_id: id.to_string(),
        key: account_key(extract, id),
        recorded: money(Some(recorded), scale),
        balance: money(balance, scale),
        difference: money(balance.and_then(|balance| recorded.checked_sub(balance)), scale),
    })
}
