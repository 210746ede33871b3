//! The command line of `jangbu`: the tree of subcommands, and their groups in `--help`.
//!
//! Not here: what a subcommand does (its own file), global options (`ops/cluster/src/connection.rs`).

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand, builder::Styles};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_migrate::{import, migrate, reconcile};
use jangbu_program::{
    failure::{EXIT_CODES, Failure},
    output,
};
use serde::Serialize;

use crate::{
    cluster_admin::{cluster, leader, member, node, quota, upgrade},
    development::{demo, dev, load},
    ledger::{account, balances, close_period, declaration, events, export, transaction, transfer},
    monitoring::{inspect, support_bundle, verify},
    recovery::{backup, recover, skip_entry},
    security::{audit, cert, oidc, suspend, token},
};

/// The sections of `jangbu --help`, by task. Every command is in exactly one.
const GROUPS: &[(&str, &[&str])] = &[
    ("Development", &["dev", "demo", "load"]),
    ("Ledger", &["ledger", "account", "transaction", "transfer", "balances", "close-period", "events", "export"]),
    ("Import and migration", &["import", "migrate", "reconcile"]),
    ("Cluster", &["cluster", "member", "node", "leader", "upgrade", "quota"]),
    ("Security", &["cert", "token", "oidc", "suspend", "resume", "audit"]),
    ("Monitoring and diagnostics", &["console", "verify", "inspect", "support-bundle"]),
    ("Backup and recovery", &["backup", "recover", "skip-entry"]),
    ("Other", &["completion", "version"]),
];

/// Manage and query Jangbu, a high-availability ledger cluster.
#[derive(Debug, Parser)]
#[command(name = "jangbu", version, propagate_version = true, arg_required_else_help = true, max_term_width = 110)]
#[command(help_template = help_template(), after_help = format!("To get started:
  # start a three-node cluster on this machine
  jangbu dev start
  # show the status of its nodes
  jangbu cluster status

{EXIT_CODES}"))]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalOptions,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a local cluster: start, stop, status, env, kill, restart.
    #[command(subcommand)]
    Dev(dev::Command),
    /// Create a cluster, show its status and health, and resolve clock jumps.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Issue certificates for CAs, nodes and clients.
    #[command(subcommand)]
    Cert(cert::Command),
    /// Manage bearer tokens for clients without a certificate: create, list, revoke.
    #[command(subcommand)]
    Token(token::Command),
    /// Fetch an OpenID Connect provider's public keys for the nodes: keys.
    #[command(subcommand)]
    Oidc(oidc::Command),
    /// Suspend all writes, or all calls of one identity: writes, identity.
    #[command(subcommand)]
    Suspend(suspend::Suspend),
    /// Undo a suspension: writes, identity.
    #[command(subcommand)]
    Resume(suspend::Resume),
    /// Limit the number of accounts, pending transfers and ledgers: show, set.
    #[command(subcommand)]
    Quota(quota::Command),
    /// Manage the members of a cluster: list, add, update, promote, remove.
    #[command(subcommand)]
    Member(member::Command),
    /// Take a node out of service: drain, undrain, decommission, replace.
    #[command(subcommand)]
    Node(node::Command),
    /// Manage the cluster's version: status, finalize.
    #[command(subcommand)]
    Upgrade(upgrade::Command),
    /// Read the audit trail of administrative actions: list, verify.
    #[command(subcommand)]
    Audit(audit::Command),
    /// Back up and restore a cluster: run, list, verify, restore, test-restore, prune.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Create a new cluster from one stopped survivor after permanent loss of quorum.
    Recover(recover::Arguments),
    /// Skip a log entry that crashes every node on startup.
    SkipEntry(skip_entry::Arguments),
    /// Show the leader, or transfer leadership: show, move.
    #[command(subcommand)]
    Leader(leader::Command),
    /// Declare a ledger's currency and kinds of account: init, apply, list, show, from-names.
    #[command(subcommand)]
    Ledger(declaration::Command),
    /// Create, read and control accounts: create, open, show, history, list, freeze, unfreeze, set-limit.
    #[command(subcommand)]
    Account(account::Command),
    /// Book and read transactions: pay, hold, capture, void, refund, show.
    #[command(subcommand)]
    Transaction(transaction::Command),
    /// Create and read transfers: create, show, post, void, refund, list.
    #[command(subcommand)]
    Transfer(transfer::Command),
    /// Show all balances at a point in time, or the trial balance.
    Balances(balances::Arguments),
    /// Close a ledger's books up to a past time, so that nothing can be backdated into the period.
    ClosePeriod(close_period::Arguments),
    /// List or follow change events, in order and without gaps.
    Events(events::Arguments),
    /// Import accounts and transfers from CSV.
    Import(import::Arguments),
    /// Migrate a live ledger from PostgreSQL or CSV: assess, run, cutover, failback.
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Compare the ledger with a migration source.
    Reconcile(reconcile::Arguments),
    /// Export a consistent view of accounts, transfers and postings as CSV or Parquet.
    Export(export::Arguments),
    /// Generate load, and measure throughput and latency.
    Load(load::Command),
    /// Serve the web console: cluster status, accounts and transfers.
    Console(jangbu_console::Arguments),
    /// Inspect the data directory of a stopped node.
    #[command(subcommand)]
    Inspect(inspect::Command),
    /// Collect diagnostic data into one file, with secrets redacted.
    SupportBundle(support_bundle::Arguments),
    /// Check that replicas agree, debits equal credits, and no acknowledged transfer is lost.
    Verify(verify::Arguments),
    /// Demonstrate a failover: start, pay, kill the leader, continue, verify.
    Demo(demo::Arguments),
    /// Print a shell completion script.
    #[command(after_help = "Example:\n  jangbu completion bash > ~/.local/share/bash-completion/completions/jangbu")]
    Completion {
        /// bash, zsh, fish, elvish or powershell.
        shell: clap_complete::Shell,
    },
    /// Print the version.
    Version,
}

/// Runs the command that the arguments of this process name, and returns its exit code.
///
/// The body of an async function is compiled in the crate that polls it. If this call stood in `main.rs`, the binary
/// would compile all commands, and could begin with that only after RocksDB and all libraries were built.
pub fn main() -> ExitCode {
    jangbu_program::program::main(Cli::run)
}

impl Cli {
    /// Runs the subcommand that the command line names.
    pub async fn run(self) -> Result<(), Failure> {
        let global = self.global;
        match self.command {
            Command::Dev(command) => command.run(global.output, global.timeout).await,
            Command::Cluster(command) => command.run(&global).await,
            Command::Cert(command) => command.run(&global).await,
            Command::Token(command) => command.run(&global).await,
            Command::Oidc(command) => command.run(&global).await,
            Command::Suspend(command) => command.run(&global).await,
            Command::Resume(command) => command.run(&global).await,
            Command::Quota(command) => command.run(&global).await,
            Command::Member(command) => command.run(&global).await,
            Command::Node(command) => command.run(&global).await,
            Command::Upgrade(command) => command.run(&global).await,
            Command::Audit(command) => command.run(&global).await,
            Command::Backup(command) => command.run(&global).await,
            Command::Recover(arguments) => arguments.run(&global).await,
            Command::SkipEntry(arguments) => arguments.run(&global).await,
            Command::Leader(command) => command.run(&global).await,
            Command::Ledger(command) => command.run(&global).await,
            Command::Account(command) => command.run(&global).await,
            Command::Transaction(command) => command.run(&global).await,
            Command::Transfer(command) => command.run(&global).await,
            Command::Balances(arguments) => arguments.run(&global).await,
            Command::ClosePeriod(arguments) => arguments.run(&global).await,
            Command::Events(arguments) => arguments.run(&global).await,
            Command::Import(arguments) => arguments.run(&global).await,
            Command::Migrate(command) => command.run(&global).await,
            Command::Reconcile(arguments) => arguments.run(&global).await,
            Command::Export(arguments) => arguments.run(&global).await,
            Command::Load(command) => command.run(&global).await,
            Command::Console(arguments) => arguments.run(&global).await,
            Command::Inspect(command) => command.run(global.output),
            Command::SupportBundle(arguments) => arguments.run(&global).await,
            Command::Verify(arguments) => arguments.run(&global).await,
            Command::Demo(arguments) => arguments.run(&global).await,
            Command::Completion { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Cli::command(), "jangbu", &mut script);
                output::line(&String::from_utf8_lossy(&script))
            }
            Command::Version => {
                output::show(global.output, &Version { version: env!("CARGO_PKG_VERSION") }, |version| {
                    format!("jangbu {}", version.version)
                })
            }
        }
    }
}

/// Returns the layout of `jangbu --help`. It lists the commands itself, as clap has only one heading for all of them.
fn help_template() -> String {
    let commands = Command::augment_subcommands(clap::Command::new("jangbu"));
    let styles = Styles::default();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (group, names) in GROUPS {
        template += &format!("\n{header}{group} commands:{header:#}\n");
        for command in names.iter().filter_map(|name| commands.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().unwrap_or_default();
            template += &format!("  {literal}{name:14}{literal:#}  {about}\n");
        }
    }
    format!("{template}\n{header}Global options:{header:#}\n{{options}}{{after-help}}")
}

#[derive(Serialize)]
struct Version {
    version: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_of_commands_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = Cli::command();
        let mut defined: Vec<&str> = root.get_subcommands().map(clap::Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }

    #[test]
    fn help_lists_a_commands_own_options_before_the_global_ones() {
        let help = Cli::try_parse_from(["jangbu", "account", "create", "--help"]).unwrap_err().to_string();
        let (own, global) = help.split_once("Global options:").expect("global options have a heading");
        assert!(own.contains("--ledger") && !own.contains("--endpoints") && !own.contains("--token-file"), "{help}");
        assert!(global.contains("--endpoints") && global.contains("--token-file"), "{help}");
    }

    #[test]
    fn every_command_in_the_runbook_is_valid() {
        let runbook = "../../docs/operating/runbook";
        let mut tried = 0;
        for page in std::fs::read_dir(runbook).expect("there is a runbook") {
            let page = page.expect("it can be listed").path();
            let text = std::fs::read_to_string(&page).expect("it is text");
            for command in text.split('`').filter(|span| span.starts_with("jangbu ")) {
                let typed = command.replace("PEER", "10.0.0.4:7401").replace(" N", " 2");
                // A command without its subcommand stands for all of them.
                let named = |words: &str| Cli::try_parse_from(words.split_whitespace());
                let known =
                    named(&typed).is_ok() || named(&format!("{typed} --help")).is_err_and(|error| !error.use_stderr());
                assert!(known, "{}: `{command}`", page.display());
                tried += 1;
            }
        }
        assert!(tried > 20, "only {tried} commands were found");
    }

    #[test]
    fn every_command_says_what_it_does() {
        fn check(command: &clap::Command) {
            assert!(command.get_about().is_some(), "`{}` has no description", command.get_name());
            for argument in command.get_arguments().filter(|argument| argument.get_id() != "help") {
                assert!(argument.get_help().is_some(), "`{}` of `{}`", argument.get_id(), command.get_name());
            }
            command.get_subcommands().filter(|command| command.get_name() != "help").for_each(check);
        }
        check(&Cli::command());
    }
}
