//! `jangbu verify`: checks that the replicas agree, that debits equal credits, and that no acknowledged transfer is
//! lost.
//!
//! ```text
//!     replicas      every node recounts at one log index: digests equal, debits equal credits, limits kept
//!     replay        with --acknowledged or --audit: checks all events against the balances, limits, freezes,
//!                   refunds, steps, closed periods and a load's ack log
//!     transfer_ids  the replay's checks of ids and refunds, in bounded memory
//!     stored_data   with --deep: every node reads everything that it has stored
//! ```
//!
//! It changes nothing, and can run during normal operation.
//!
//! Not here: the module `replicas`, which the console uses too (`ops/cluster`).

pub mod replay;
pub mod stored_data;
pub mod transfer_ids;

use std::{env, io, path::PathBuf};

use clap::Args;
use jangbu_client::Client;
use jangbu_cluster::{
    connection::GlobalOptions,
    replicas::{self, Replicas},
};
use jangbu_ledger::Transfer;
use jangbu_program::{
    failure::{Failure, Kind},
    output, progress, text,
};
use serde::Serialize;

use self::{replay::Replay, stored_data::StoredData};
use crate::{development::load::ack_log, ledger::events};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu verify
  # check the file written by `jangbu load --ack-log acks`
  jangbu verify --acknowledged acks
  # check that the balances in each change event follow from the preceding events
  jangbu verify --audit
  # verify the checksums of all data on every node's disk
  jangbu verify --deep --timeout 60s

Exits with code 3 if there is a problem.")]
pub struct Arguments {
    /// A log of acknowledged transfers or steps (jangbu load --ack-log). Each must exist exactly once and match its
    /// acknowledgement.
    #[arg(long, value_name = "FILE")]
    pub acknowledged: Option<PathBuf>,
    /// Read all change events and recompute their balances. Implied by --acknowledged. Uses up to 0.5 GiB of memory in
    /// addition to the accounts and the acknowledgement log. Above 7 million transfers, it also needs disk space in
    /// TMPDIR.
    #[arg(long)]
    pub audit: bool,
    /// Have each node read all its stored data, one node at a time. A node that finds damage reports it and repairs
    /// itself. Requires a credential for all ledgers.
    #[arg(long)]
    pub deep: bool,
    /// Succeed if a majority of the voters respond. Damaged state is still reported as a problem.
    #[arg(long)]
    pub allow_absent: bool,
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub replicas: Replicas,
    pub audit: Option<AuditReport>,
    /// The result of each node's check of its stored data. It is empty without --deep.
    pub deep: Vec<StoredData>,
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct AuditReport {
    pub events: u64,
    /// The number of transfers in the ack log, including the legs of steps.
    pub acknowledged: u64,
    /// The number of steps in the ack log, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_steps: Option<u64>,
    pub lost: u64,
    pub duplicated: u64,
    pub altered: u64,
    /// The number of times that an account's balances didn't follow from its events.
    pub balance_mismatches: u64,
    /// The number of events after which an account exceeded its limit.
    pub over_limit: u64,
    /// The number of events that debited a frozen account, or changed a freeze without a control transfer.
    pub freeze_violations: u64,
    /// The number of refunds of more than was left of their original.
    pub over_refunded: u64,
    /// The number of legs that lack the previous or the next leg of their step.
    pub step_violations: u64,
    /// The number of transfers that changed a closed period.
    pub period_violations: u64,
    pub out_of_order: u64,
    /// The ids of some transfers and accounts that have problems, lost transfers first.
    pub examples: Vec<String>,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let report = self.report_of(global).await?;
        output::show(global.output, &report, Report::text)?;
        match report.problems.len() {
            0 => Ok(()),
            count => Err(Failure::new(Kind::Unhealthy, format!("{count} problem(s) found")).advise(
                "if the only problem is that nodes didn't respond, try again, possibly with a longer --timeout; if a \
                 node is repairing itself, try again when it has finished; for any other problem, stop writing, keep \
                 all data directories, and inspect the nodes listed above",
            )),
        }
    }

    /// Compares the replicas, runs the further checks that the arguments ask for, and collects all problems.
    pub async fn report_of(&self, global: &GlobalOptions) -> Result<Report, Failure> {
        let replicas = replicas::ask(global).await?;
        let audit = if self.audit || self.acknowledged.is_some() {
            let acknowledged = match &self.acknowledged {
                Some(path) => ack_log::read(path)?,
                None => Vec::new(),
            };
            Some(audited(&global.client()?, acknowledged).await?)
        } else {
            None
        };
        let deep = if self.deep { stored_data::read_all(global, &replicas).await? } else { Vec::new() };
        let mut problems = replicas.problems(self.allow_absent);
        problems.extend(audit.iter().flat_map(AuditReport::problems));
        problems.extend(deep.iter().filter_map(|deep| deep.problem.clone()));
        Ok(Report { replicas, audit, deep, problems })
    }
}

/// Replays all change events up to now, and reports the problems.
async fn audited(client: &Client, acknowledged: Vec<Transfer>) -> Result<AuditReport, Failure> {
    let acknowledged_count = acknowledged.len() as u64;
    let mut audit = Replay::new(acknowledged, true);
    let bar = progress::spinner("checking all events");
    events::read_all(client, |events| {
        for event in events {
            audit.event(event).map_err(temporary_file_failure)?;
        }
        bar.set_message(format!("{} events checked", text::grouped(audit.events_count)));
        Ok(())
    })
    .await?;

    bar.set_message("checking transfer ids and refunds");
    let finished = tokio::task::spawn_blocking(move || audit.finish()).await.map_err(io::Error::other)?;
    let audit = finished.map_err(temporary_file_failure)?;
    bar.finish_and_clear();
    let examples = audit.lost.iter().chain(&audit.duplicated).chain(&audit.altered).chain(&audit.over_refunded);
    let examples =
        examples.chain(&audit.step_violations).chain(&audit.period_violations).map(|id| format!("transfer {id}"));
    let accounts = audit.balance_mismatches.iter().chain(&audit.over_limit).chain(&audit.freeze_violations);
    let accounts = accounts.map(|id| format!("account {id}"));
    let steps_count = audit.acknowledged_steps_count();
    Ok(AuditReport {
        events: audit.events_count,
        acknowledged: acknowledged_count,
        acknowledged_steps: (steps_count > 0).then_some(steps_count),
        lost: audit.lost.len() as u64,
        duplicated: audit.duplicated.len() as u64,
        altered: audit.altered.len() as u64,
        balance_mismatches: audit.balance_mismatches.len() as u64,
        over_limit: audit.over_limit.len() as u64,
        freeze_violations: audit.freeze_violations.len() as u64,
        over_refunded: audit.over_refunded.len() as u64,
        step_violations: audit.step_violations.len() as u64,
        period_violations: audit.period_violations.len() as u64,
        out_of_order: audit.out_of_order_count,
        examples: examples.chain(accounts).take(EXAMPLES_MAX).collect(),
    })
}

fn temporary_file_failure(error: io::Error) -> Failure {
    Failure::general(format!(
        "failed to store transfer ids in a temporary file in {}: {error}",
        env::temp_dir().display()
    ))
    .advise("set TMPDIR to a writable directory with enough free space: see docs/operating/capacity.md")
}

const EXAMPLES_MAX: usize = 10;

impl AuditReport {
    fn problems(&self) -> Vec<String> {
        let found = [
            (self.lost, "acknowledged transfer(s) are lost"),
            (self.duplicated, "transfer(s) moved money twice"),
            (self.altered, "transfer(s) differ from what was acknowledged"),
            (self.balance_mismatches, "balance(s) don't follow from their events"),
            (self.over_limit, "event(s) left an account over its limit"),
            (self.freeze_violations, "event(s) violated a freeze"),
            (self.over_refunded, "refund(s) exceed the original amount"),
            (self.step_violations, "leg(s) belong to an incomplete step"),
            (self.period_violations, "transfer(s) changed a closed period"),
            (self.out_of_order, "event(s) out of order"),
        ];
        let mut problems: Vec<String> =
            found.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
        if !problems.is_empty() {
            problems.push(format!("examples: {}", self.examples.join(", ")));
        }
        problems
    }
}

impl Report {
    fn text(&self) -> String {
        let mut lines = vec![self.replicas.text()];
        if let Some(audit) = &self.audit {
            let mut pairs = vec![("events checked", text::grouped(audit.events))];
            if let Some(count) = audit.acknowledged_steps {
                pairs.push(("acknowledged steps", text::grouped(count)));
            }
            pairs.extend([
                ("acknowledged transfers", text::grouped(audit.acknowledged)),
                ("lost", audit.lost.to_string()),
                ("duplicated", audit.duplicated.to_string()),
                ("altered", audit.altered.to_string()),
                ("balance mismatches", audit.balance_mismatches.to_string()),
            ]);
            lines.push(output::pairs(pairs));
        }
        if !self.deep.is_empty() {
            lines.push(stored_data::text(&self.deep));
        }
        match self.problems.is_empty() {
            true => {
                lines.extend(self.replicas.absent.iter().map(|absent| format!("not compared: {absent}")));
                lines.push("no problems found".into());
            }
            false => lines.extend(self.problems.iter().map(|problem| format!("PROBLEM: {problem}"))),
        }
        lines.join("\n\n")
    }
}
