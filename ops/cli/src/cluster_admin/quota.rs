//! `jangbu quota`: shows and sets the maximums of what every replica holds in memory.
//!
//! Not here: the defaults (`raft-store/control/src/quotas.rs`), what is refused beyond a quota
//! (`node/src/group/quotas.rs`).

use clap::{Args, Subcommand};
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{charts::LedgerArgument, failure::Failure, output, text};
use jangbu_proto::cluster::v1::{Quota, QuotaUsage, Resource};
use jangbu_raft_store::control::EACH_LEDGER;
use serde::Serialize;

use crate::common::named_options::{ledger_number, one_ledger};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show quotas and their usage, first for the cluster and then for each ledger, highest usage first.
    #[command(after_help = "Examples:\n  jangbu quota show\n  jangbu quota show --ledger 700 -o json")]
    Show {
        /// Show this ledger instead of all ledgers.
        #[arg(long, value_name = "LEDGER", value_parser = one_ledger)]
        ledger: Option<LedgerArgument>,
    },
    /// Set a quota. It takes effect immediately on all nodes, and applies to the whole cluster unless you specify
    /// --ledger or --each-ledger.
    #[command(after_help = "Examples:
  jangbu quota set accounts 20000000
  jangbu quota set accounts 15000000 --ledger 700
  jangbu quota set pendings 100000 --each-ledger
  jangbu quota set accounts default --ledger 700

Before you raise a cluster quota, make sure that every node has enough memory: 1 GiB, plus 330 bytes per account and \
70 bytes per pending transfer. Setting a quota below the current usage doesn't delete anything. Requires the \
operator or admin role for all ledgers.")]
    Set(Set),
}

#[derive(Debug, Args)]
pub struct Set {
    /// accounts, pendings (open pending transfers with a timeout) or ledgers.
    #[arg(value_parser = resource)]
    resource: Resource,
    /// A number, or `default`.
    #[arg(value_parser = max)]
    max: Max,
    /// Set the quota for this ledger.
    #[arg(long, value_name = "LEDGER", value_parser = one_ledger)]
    ledger: Option<LedgerArgument>,
    /// Set the quota for every ledger that doesn't have its own.
    #[arg(long, conflicts_with = "ledger")]
    each_ledger: bool,
}

/// The maximum that the user gave. `None` restores the default.
#[derive(Clone, Copy, Debug)]
struct Max(Option<u64>);

fn resource(text: &str) -> Result<Resource, String> {
    let known = Resource::ALL.into_iter().find(|resource| resource.name() == text);
    known.ok_or_else(|| "expected accounts, pendings or ledgers".into())
}

fn max(text: &str) -> Result<Max, String> {
    match text {
        "default" => Ok(Max(None)),
        number => number.parse().map(|max| Max(Some(max))).map_err(|_| "expected a number or `default`".into()),
    }
}

#[derive(Serialize)]
struct Row {
    resource: &'static str,
    /// The quota's scope: a ledger's number, `all` for all ledgers together, or `each` for each ledger that has no
    /// quota of its own.
    ledger: String,
    /// The current usage. The row for `each` has none.
    used: Option<u64>,
    max: u64,
    is_default: bool,
}

impl Row {
    fn new(usage: &QuotaUsage) -> Row {
        let quota = usage.quota.unwrap_or_default();
        Row {
            resource: quota.resource().name(),
            ledger: match quota.ledger {
                None => "all".into(),
                Some(EACH_LEDGER) => "each".into(),
                Some(ledger) => ledger.to_string(),
            },
            used: if quota.ledger == Some(EACH_LEDGER) { None } else { Some(usage.used) },
            max: quota.max(),
            is_default: usage.is_default,
        }
    }

    /// Returns the usage as a percentage of the maximum. A quota of 0 counts as full.
    fn percent(&self) -> Option<u64> {
        self.used.map(|used| (used * 100).checked_div(self.max).unwrap_or(100))
    }

    fn cells(&self) -> [String; 6] {
        [
            self.resource.to_owned(),
            self.ledger.clone(),
            self.used.map_or("-".into(), text::grouped),
            text::grouped(self.max),
            self.percent().map_or("-".into(), |percent| format!("{percent} %")),
            if self.is_default { "default" } else { "set" }.into(),
        ]
    }
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let operator = nodes::reachable(global).await?;
        match self {
            Command::Show { ledger } => {
                let ledger = ledger_number(ledger.as_ref(), &global.client()?).await?;
                let rows = rows(&operator.list_quotas().await?.quotas, ledger);
                output::show(global.output, &rows, |rows| {
                    output::table(
                        &["resource", "ledger", "used", "max", "usage", "source"],
                        rows.iter().map(Row::cells),
                    )
                })
            }
            Command::Set(Set { resource, max: Max(max), ledger, each_ledger }) => {
                #[derive(Serialize)]
                struct Done {
                    quota: String,
                    audit_record: u64,
                }
                let ledger = ledger_number(ledger.as_ref(), &global.client()?).await?;
                let ledger = if each_ledger { Some(EACH_LEDGER) } else { ledger };
                let quota = Quota { resource: resource.into(), ledger, max };
                let done = Done { audit_record: operator.set_quota(quota).await?.number, quota: describe(&quota) };
                output::show(global.output, &done, |done| format!("quota set: {}", done.quota))
            }
        }
    }
}

/// Returns the rows of the cluster and of the defaults, then the ledgers' rows, fullest first. If `only` names a
/// ledger, the other ledgers are left out.
fn rows(quotas: &[QuotaUsage], only: Option<u32>) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut of_ledgers = Vec::new();
    for usage in quotas {
        match usage.quota.unwrap_or_default().ledger {
            None | Some(EACH_LEDGER) => rows.push(Row::new(usage)),
            Some(ledger) if only.is_none_or(|only| only == ledger) => of_ledgers.push(Row::new(usage)),
            Some(_) => {}
        }
    }
    of_ledgers.sort_by_key(|row| std::cmp::Reverse((row.percent(), row.used)));
    rows.extend(of_ledgers);
    rows
}

/// Describes a change of a quota in words, as the audit trail shows it.
pub fn describe(quota: &Quota) -> String {
    let scope = match quota.ledger {
        None => "the cluster".into(),
        Some(EACH_LEDGER) => "each ledger".into(),
        Some(ledger) => format!("ledger {ledger}"),
    };
    format!("{} for {scope} = {}", quota.resource().name(), quota.max.map_or("the default".into(), text::grouped))
}
