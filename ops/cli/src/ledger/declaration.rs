//! `jangbu ledger`: writes, applies, lists and shows the declarations of ledgers.
//!
//! Invariants
//! * `apply` sends nothing if the file changes nothing, so it adds no audit record.

mod file;
mod from_names;
mod init;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{
    charts::{self, LedgerArgument},
    failure::{Failure, Kind},
    interruption,
    output::{self, Output},
};
use jangbu_proto::{cluster::v1::DeclareLedger, jangbu::v1::Declaration, json::DeclarationView};
use jangbu_raft_store::control::check_change;
use serde::Serialize;

use self::{file::DeclarationFile, from_names::FromNamesArgs, init::InitArgs};

const RETRY_ADVICE: &str = "run the same command again: it changes the declaration only once";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print a commented declaration to start from.
    #[command(after_help = "Examples:
  jangbu ledger init eur --currency EUR --time-zone Europe/Berlin > eur.toml
  jangbu ledger init loyalty --currency points --decimals 0 > loyalty.toml")]
    Init(InitArgs),
    /// Declare a ledger, or change its declaration, and show the changes. Applying a file again changes nothing.
    #[command(after_help = "Examples:
  jangbu ledger apply eur.toml --dry-run
  jangbu ledger apply eur.toml
  # another ledger with the same kinds, such as one for a test
  jangbu ledger apply eur.toml --name test_17 --number 9017

Requires the admin role, for all ledgers if the declaration is new. Kinds can't be removed, so the file must list all
of them. Exits with code 7 if the change isn't allowed. See docs/reference/ledgers.md for the file's format.")]
    Apply(ApplyArgs),
    /// List the declared ledgers that you have access to.
    List,
    /// Print a ledger's declaration as a file for `ledger apply`.
    #[command(after_help = "Example:\n  jangbu ledger show eur > eur.toml")]
    Show {
        /// The ledger's name or number.
        ledger: LedgerArgument,
    },
    /// Print declarations for the ledgers in a names file of an earlier version, for you to review and apply.
    #[command(after_help = "Example:
  jangbu ledger from-names names.toml --ledger 410 > krw.toml
  jangbu ledger apply krw.toml

If the file has several ledgers, the command asks the cluster which ledger each labelled account belongs to.")]
    FromNames(FromNamesArgs),
}

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The declaration, in TOML.
    file: PathBuf,
    /// Show the changes without making them.
    #[arg(long)]
    dry_run: bool,
    /// Allow a change of the currency, the decimals or the time zone. Stored amounts aren't converted.
    #[arg(long)]
    correct: bool,
    /// Use this name instead of the one in the file.
    #[arg(long)]
    name: Option<String>,
    /// Use this number instead of the one in the file.
    #[arg(long, value_name = "N")]
    number: Option<u32>,
}

#[derive(Serialize)]
struct Applied {
    name: String,
    number: u32,
    /// What the command did: `declared`, `changed`, `unchanged` or `dry_run`.
    status: &'static str,
    changes: Vec<String>,
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Init(args) => show_file(&args.text()?, global),
            Command::Apply(args) => apply(args, global).await,
            Command::List => list(global).await,
            Command::Show { ledger } => show(&ledger, global).await,
            Command::FromNames(args) => show_file(&args.text(global).await?, global),
        }
    }
}

/// Prints the text of a file. With `--output json`, the text is one JSON string.
fn show_file(text: &str, global: &GlobalOptions) -> Result<(), Failure> {
    output::show(global.output, &text, |_| text.to_owned())
}

async fn apply(args: ApplyArgs, global: &GlobalOptions) -> Result<(), Failure> {
    let mut written: DeclarationFile = file::read(&args.file)?;
    written.name = args.name.unwrap_or(written.name);
    written.number = args.number.unwrap_or(written.number);
    let follow =
        |old: Option<&Declaration>| written.declaration(old).map_err(|reason| file::invalid(&args.file, &reason));
    // A mistake in the file is reported even if no node is reachable.
    follow(None)?;

    let charts = charts::read(&global.client()?).await?;
    let old = charts.get(written.number).or_else(|| charts.named(&written.name));
    let new = follow(old)?;
    let changes = file::changes(old, &new);
    let status = match old {
        _ if changes.is_empty() => "unchanged",
        _ if args.dry_run => "dry_run",
        Some(_) => "changed",
        None => "declared",
    };

    if !changes.is_empty() {
        if global.output == Output::Table {
            output::line(&changes.join("\n"))?;
        }
        let declare = DeclareLedger { declaration: Some(new), correct: args.correct };
        let is_number_taken = old.is_some() && charts.named(&written.name).is_none();
        let advice = if is_number_taken {
            "nothing was changed; to declare a new ledger, choose another `number` than those in `jangbu ledger list`"
        } else {
            "nothing was changed; compare the file with the declaration: jangbu ledger show NAME"
        };
        check_change(old, &declare).map_err(|reason| Failure::new(Kind::Conflict, reason).advise(advice))?;
        if !args.dry_run {
            send(declare, global).await?;
        }
    }

    let applied = Applied { name: written.name, number: written.number, status, changes };
    output::show(global.output, &applied, |applied| {
        let status = if status == "dry_run" { "nothing was changed, because of --dry-run" } else { status };
        format!("ledger {} ({}): {status}", applied.name, applied.number)
    })
}

async fn send(declare: DeclareLedger, global: &GlobalOptions) -> Result<(), Failure> {
    let operator = nodes::reachable(global).await?;
    interruption::advise(RETRY_ADVICE);
    match operator.declare_ledger(declare).await {
        Ok(_) => Ok(()),
        Err(failure) if failure.kind == Kind::OutcomeUnknown => Err(failure.advise(RETRY_ADVICE)),
        Err(failure) => Err(failure),
    }
}

async fn list(global: &GlobalOptions) -> Result<(), Failure> {
    let declarations = global.client()?.ledgers().await?;
    let views: Vec<_> = declarations.iter().map(DeclarationView::from).collect();
    output::show(global.output, &views, |_| {
        let rows = declarations.iter().map(|declaration| {
            [
                declaration.name.clone(),
                declaration.number.to_string(),
                declaration.currency.clone(),
                declaration.decimals.to_string(),
                declaration.time_zone.clone(),
                declaration.label.clone(),
            ]
        });
        output::table(&["name", "number", "currency", "decimals", "time zone", "label"], rows)
    })
}

async fn show(ledger: &LedgerArgument, global: &GlobalOptions) -> Result<(), Failure> {
    let charts = charts::read(&global.client()?).await?;
    let Some(declaration) = charts.get(ledger.resolve(&charts)?) else {
        return Err(Failure::usage(format!("ledger {ledger} isn't declared, or you don't have access to it")));
    };
    output::show(global.output, &DeclarationView::from(declaration), |_| file::to_toml(declaration))
}

/// Describes a declaration in words, as the audit trail shows it.
pub fn describe(declare: &DeclareLedger) -> String {
    let Declaration { name, number, revision, currency, decimals, time_zone, .. } =
        declare.declaration.clone().unwrap_or_default();
    let zone = if time_zone.is_empty() { String::new() } else { format!(", {time_zone}") };
    let correction = if declare.correct { ", with --correct" } else { "" };
    format!("{name} ({number}), revision {revision}: {currency} with {decimals} decimals{zone}{correction}")
}
