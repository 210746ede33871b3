//! `jangbu cert`: issues certificates for small clusters that have no certificate authority of their own.
//!
//! ```text
//!     client-authority.crt .key        signs the certificates of clients, and those that nodes show to clients
//!     peer-authority.crt .key          signs the certificates that nodes show to each other
//!     node-1-peer.crt .key             node 1, to other nodes
//!     node-1-client-port.crt .key      node 1, to clients, with its host names
//!     client-shop.crt .key             a client, with its roles and ledgers
//! ```
//!
//! Invariants
//! * Nothing is overwritten without `--renew`, and a CA never is: everything it signed would become invalid.
//! * Only the owner can read a key (0600), from the moment it exists.
//! * The files of a command are created completely or not at all (`atomic_file`). Renewed files are replaced one by
//!   one; after an interruption, renew them again.
//!
//! Not here: what an identity contains (`proto::identity`), how a node reloads certificates (`node/src/auth/tls.rs`).

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    failure::Failure,
    issuer::{self, CertificateInfo, Files},
    output::{self, Output},
    small_file, text,
};
use jangbu_proto::identity::{Grant, Identity, Roles};
use serde::Serialize;

use crate::security::token;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create the two certificate authorities for a new cluster: one for clients and one for nodes.
    #[command(after_help = "Example:
  jangbu cert ca --cluster payments

Don't store the two .key files on the nodes: they can be used to issue a certificate for any identity.")]
    Ca(CaArgs),
    /// Issue a node's certificates: one for peer connections and one for client connections.
    #[command(after_help = "Examples:
  jangbu cert node 1 --host node1.example.org --host 10.0.0.1
  # replace the existing certificates; the node reloads them
  jangbu cert node 1 --host node1.example.org --renew")]
    Node(NodeArgs),
    /// Issue a client certificate with the given roles and ledgers.
    #[command(after_help = "Examples:
  jangbu cert client shop --roles writer --ledgers 700,710
  jangbu cert client anna --roles operator,auditor --ledgers all

Roles:
  reader         reads accounts, transfers and balances in its ledgers
  writer         creates accounts and transfers in its ledgers, and reads them
  freezer        freezes, unfreezes and reads accounts in its ledgers; can't move money
  account-admin  sets overdraft limits, and can do everything that a freezer can
  operator       operates the cluster: members, leader, snapshots, verification
  auditor        reads everything, including administrative data; can't change anything
  admin          manages tokens, and can do everything that an operator can; can't create transfers
  backup         takes and verifies backups, which contain all data; can't operate the cluster")]
    Client(ClientArgs),
    /// Show the identity, CA and expiry date of certificates.
    #[command(after_help = "Example:\n  jangbu cert show certs/*.crt")]
    Show(ShowArgs),
}

#[derive(Debug, Args)]
pub struct DirArg {
    /// The directory that contains the CAs and certificates.
    #[arg(long, value_name = "DIR", default_value = "certs")]
    pub dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct DaysArg {
    /// Days until the certificate expires.
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    pub days: u32,
    /// Replace an existing key and certificate.
    #[arg(long)]
    pub renew: bool,
}

#[derive(Debug, Args)]
pub struct CaArgs {
    /// The cluster name: letters, digits, dots, hyphens and underscores. Set tls.cluster to this name on each node.
    #[arg(long, value_name = "NAME")]
    pub cluster: String,
    #[command(flatten)]
    pub dir: DirArg,
    /// Days until the CA certificates expire.
    #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub days: u32,
}

#[derive(Debug, Args)]
pub struct NodeArgs {
    /// The node id.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub id: u64,
    /// A host name or address at which clients reach the node. May be repeated.
    #[arg(long = "host", value_name = "HOST", required = true)]
    pub hosts: Vec<String>,
    /// Issue the certificates for a read replica, which serves only reads and never votes.
    #[arg(long)]
    pub read_replica: bool,
    #[command(flatten)]
    pub dir: DirArg,
    #[command(flatten)]
    pub days: DaysArg,
}

#[derive(Debug, Args)]
pub struct ClientArgs {
    /// The client name: letters, digits, dots, hyphens and underscores.
    pub name: String,
    /// Comma-separated roles: reader, writer, freezer, account-admin, operator, auditor, admin, backup.
    #[arg(long, value_name = "ROLES", value_parser = roles)]
    pub roles: Roles,
    /// Comma-separated ledgers that the roles apply to, or `all`. A ledger's name is looked up in the cluster.
    #[arg(long, value_name = "LEDGERS", value_parser = token::ledgers)]
    pub ledgers: token::GrantedLedgers,
    #[command(flatten)]
    pub dir: DirArg,
    #[command(flatten)]
    pub days: DaysArg,
}

#[derive(Debug, Args)]
pub struct ShowArgs {
    /// Certificates (PEM).
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
}

fn roles(text: &str) -> Result<Roles, String> {
    match text.parse() {
        Ok(Roles::NONE) => Err("specify at least one role".into()),
        Ok(roles) => Ok(roles),
        Err(malformed) => Err(malformed.to_string()),
    }
}

impl Command {
    /// Issues the certificates that the subcommand asks for, if any, and prints their descriptions.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let made = match self {
            Command::Ca(args) => {
                issuer::create_cas(&args.dir.dir, &args.cluster, args.days)?;
                ["client-authority", "peer-authority"].map(|name| Files::of(&args.dir.dir, name)).to_vec()
            }
            Command::Node(args) => {
                let issue = if args.read_replica { issuer::read_replica } else { issuer::node };
                issue(&args.dir.dir, args.id, &hosts(&args.hosts)?, (&args.days).into())?.to_vec()
            }
            Command::Client(args) => {
                let grant = Grant { name: args.name, roles: args.roles, ledgers: args.ledgers.resolve(global).await? };
                vec![issuer::client(&args.dir.dir, grant, (&args.days).into())?]
            }
            Command::Show(args) => return show(global.output, &args.files),
        };
        let certificates: Vec<PathBuf> = made.into_iter().map(|files| files.certificate).collect();
        show(global.output, &certificates)
    }
}

impl From<&DaysArg> for issuer::Validity {
    fn from(args: &DaysArg) -> Self {
        Self { days: args.days, renew: args.renew }
    }
}

/// Checks that hosts are names or addresses, without a port.
fn hosts(named: &[String]) -> Result<Vec<String>, Failure> {
    let is_name =
        |host: &str| !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    match named.iter().find(|host| host.parse::<IpAddr>().is_err() && !is_name(host)) {
        Some(host) => Err(Failure::usage(format!("--host `{host}` is not a valid host name or IP address"))
            .advise("specify it without a port, such as node1.example.org or 10.0.0.1")),
        None => Ok(named.to_vec()),
    }
}

#[derive(Debug, Serialize)]
struct Shown {
    file: PathBuf,
    identity: String,
    hosts: Vec<String>,
    ca: String,
    expires: String,
}

fn show(output: Output, files: &[PathBuf]) -> Result<(), Failure> {
    let shown = files.iter().map(|file| describe_file(file)).collect::<Result<Vec<_>, _>>()?;
    output::show(output, &shown, |shown| {
        let rows = shown.iter().map(|one| {
            let hosts = if one.hosts.is_empty() { "-".into() } else { one.hosts.join(" ") };
            [one.file.display().to_string(), one.identity.clone(), hosts, one.ca.clone(), one.expires.clone()]
        });
        output::table(&["file", "identity", "hosts", "signed by", "expires"], rows)
    })
}

fn describe_file(file: &Path) -> Result<Shown, Failure> {
    let pem = small_file::read_pem(file)?;
    let CertificateInfo { identity, hosts, ca, expires_at_s } =
        issuer::read(pem.as_bytes()).map_err(|why| Failure::usage(format!("{}: {why}", file.display())))?;
    let identity = match Identity::from_uri(&identity) {
        Ok(parsed) => parsed.to_string(),
        // A common name or a malformed URI is shown as the certificate has it.
        Err(_) => identity,
    };
    let expires = text::timestamp_text(expires_at_s.max(0) as u64 * 1_000_000_000);
    Ok(Shown { file: file.to_owned(), identity, hosts, ca, expires })
}
