//! The command line of `jangbu`: the tree of subcommands.
//!
//! Not here: what a subcommand does (its own file), global options (`connection.rs`).

use clap::{CommandFactory as _, Parser, Subcommand};
use serde::Serialize;

use crate::{
    account, audit, backup, cert, cluster,
    connection::Global,
    console, demo, dev, drill,
    error::{EXIT_CODES, Failure},
    events, export, import, inspect, leader, load, member, node, output, quota, recover, skip_entry, support_bundle,
    token, top, transfer, upgrade, verify,
};

/// Operates Jangbu, a high-availability ledger cluster.
#[derive(Debug, Parser)]
#[command(name = "jangbu", version, propagate_version = true, arg_required_else_help = true, max_term_width = 110)]
#[command(after_help = format!("To begin:
  jangbu dev start       starts a cluster of three nodes on this machine
  jangbu cluster status  shows their status

{EXIT_CODES}"))]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a local cluster: start, stop, status, kill, restart.
    #[command(subcommand)]
    Dev(dev::Command),
    /// Create a cluster, and show its status and health.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Issue certificates: for authorities, nodes and clients.
    #[command(subcommand)]
    Cert(cert::Command),
    /// Manage bearer tokens, for clients without a certificate: create, list, revoke.
    #[command(subcommand)]
    Token(token::Command),
    /// Limit what clients can make the nodes hold in memory: show, set.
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
    /// Back up and restore a cluster: run, list, verify, drill, restore, prune.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Recover from a permanently lost majority, with one stopped survivor.
    Recover(recover::Arguments),
    /// Skip the requests that stop every node at each start.
    SkipEntry(skip_entry::Arguments),
    /// Show the leader, or transfer leadership: show, move, balance.
    #[command(subcommand)]
    Leader(leader::Command),
    /// Create and read accounts: create, show, history, list.
    #[command(subcommand)]
    Account(account::Command),
    /// Create and read transfers: create, show, post, void, list.
    #[command(subcommand)]
    Transfer(transfer::Command),
    /// List or follow change events, in order and without gaps.
    Events(events::Arguments),
    /// Import accounts and transfers from CSV or an export.
    Import(import::Arguments),
    /// Export accounts and transfers as of one moment, as CSV or Parquet.
    Export(export::Arguments),
    /// Generate load, and measure what clients see.
    Load(load::Arguments),
    /// Watch a cluster live: leader, throughput, latency, errors.
    Top(top::Arguments),
    /// Serve web pages that show the cluster and its books.
    Console(console::Arguments),
    /// Inspect the data folder of a stopped node.
    #[command(subcommand)]
    Inspect(inspect::Command),
    /// Collect diagnostic data in one file, without secrets.
    SupportBundle(support_bundle::Arguments),
    /// Check that replicas agree, debits equal credits, and no acknowledged transfer is lost.
    Verify(verify::Arguments),
    /// Demonstrate a failover: start, pay, kill the leader, continue, verify.
    Demo(demo::Arguments),
    /// Replay the day of an outage, and report what people could do: a plan, a service, a crowd.
    Drill(drill::Arguments),
    /// Print completions for a shell.
    #[command(after_help = "Example:\n  jangbu completion bash > ~/.local/share/bash-completion/completions/jangbu")]
    Completion {
        /// bash, zsh, fish, elvish or powershell.
        shell: clap_complete::Shell,
    },
    /// Print the version.
    Version,
}

impl Cli {
    pub async fn run(self) -> Result<(), Failure> {
        let global = self.global;
        match self.command {
            Command::Dev(command) => command.run(global.output, global.timeout).await,
            Command::Cluster(command) => command.run(&global).await,
            Command::Cert(command) => command.run(global.output),
            Command::Token(command) => command.run(&global).await,
            Command::Quota(command) => command.run(&global).await,
            Command::Member(command) => command.run(&global).await,
            Command::Node(command) => command.run(&global).await,
            Command::Upgrade(command) => command.run(&global).await,
            Command::Audit(command) => command.run(&global).await,
            Command::Backup(command) => command.run(&global).await,
            Command::Recover(arguments) => arguments.run(global.output).await,
            Command::SkipEntry(arguments) => arguments.run(global.output).await,
            Command::Leader(command) => command.run(&global).await,
            Command::Account(command) => command.run(&global).await,
            Command::Transfer(command) => command.run(&global).await,
            Command::Events(arguments) => arguments.run(&global).await,
            Command::Import(arguments) => arguments.run(&global).await,
            Command::Export(arguments) => arguments.run(&global).await,
            Command::Load(arguments) => arguments.run(&global).await,
            Command::Top(arguments) => arguments.run(&global).await,
            Command::Console(arguments) => arguments.run(&global).await,
            Command::Inspect(command) => command.run(global.output),
            Command::SupportBundle(arguments) => arguments.run(&global).await,
            Command::Verify(arguments) => arguments.run(&global).await,
            Command::Demo(arguments) => arguments.run(&global).await,
            Command::Drill(arguments) => arguments.run(&global).await,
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
