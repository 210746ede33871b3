//! `jangbu suspend` and `jangbu resume`: suspend the cluster's ledger writes or one identity, and undo that.
//!
//! Not here: showing what is suspended (`jangbu cluster health`), the rules (`raft-store/control/src/suspension.rs`).

use clap::Subcommand;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{failure::Failure, operator::Operator, output};
use jangbu_proto::{
    cluster::v1::{ChangeSuspension, ResumeWrites, SuspendWrites, change_suspension::Change},
    token,
};
use serde::Serialize;

#[derive(Debug, Subcommand)]
pub enum Suspend {
    /// Refuse the ledger writes of all identities, except those that you list. Reads and operators' calls continue.
    #[command(after_help = "Examples:
  jangbu suspend writes
  jangbu suspend writes --except token:rebooking

Once the command has returned, no suspended write is booked. Clients get Unavailable, and can retry with the same ids \
later. Holds continue to expire. `jangbu cluster health` shows what is suspended. Requires the operator or admin role \
for all ledgers.")]
    Writes {
        /// An identity that may still write: a certificate's name, token:ID or oidc:PROVIDER:SUBJECT. May be repeated.
        /// Replaces any earlier exceptions.
        #[arg(long, value_name = "IDENTITY")]
        except: Vec<String>,
    },
    /// Refuse all calls of one identity, including reads and open streams.
    #[command(after_help = "Examples:
  jangbu suspend identity checkout
  jangbu suspend identity token:shop
  jangbu suspend identity oidc:corp:5f1c9a

You can't suspend the identity that you are using. Requires the operator or admin role for all ledgers.")]
    Identity {
        /// The name that the identity's records show as their author: a certificate's name, token:ID or
        /// oidc:PROVIDER:SUBJECT.
        identity: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum Resume {
    /// Accept ledger writes again. Suspended identities stay suspended.
    #[command(after_help = "Example:\n  jangbu resume writes")]
    Writes,
    /// Accept the calls of a suspended identity again.
    #[command(after_help = "Example:\n  jangbu resume identity token:shop")]
    Identity {
        /// The suspended identity, as `jangbu cluster health` shows it.
        identity: String,
    },
}

#[derive(Serialize)]
struct Done {
    change: String,
    audit_record: u64,
}

impl Suspend {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let operator = nodes::reachable(global).await?;
        let (change, identities) = match self {
            Suspend::Writes { except } => {
                (Change::SuspendWrites(SuspendWrites { allowed_writers: except.clone() }), except)
            }
            Suspend::Identity { identity } => (Change::SuspendIdentity(identity.clone()), vec![identity]),
        };
        apply(global, &operator, change).await?;
        warn_of_token_ids(&operator, &identities).await;
        Ok(())
    }
}

impl Resume {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let change = match self {
            Resume::Writes => Change::ResumeWrites(ResumeWrites {}),
            Resume::Identity { identity } => Change::ResumeIdentity(identity),
        };
        apply(global, &nodes::reachable(global).await?, change).await
    }
}

async fn apply(global: &GlobalOptions, operator: &Operator, change: Change) -> Result<(), Failure> {
    let change = ChangeSuspension { change: Some(change) };
    let (action, detail) = describe(&change);
    let audit_record = operator.change_suspension(change).await?.number;
    let done = Done { change: format!("{action} {detail}").trim_end().to_owned(), audit_record };
    output::show(global.output, &done, |done| format!("done: {}", done.change))
}

/// Warns if a token's id was given without its prefix, because that names a certificate instead of the token.
async fn warn_of_token_ids(operator: &Operator, identities: &[String]) {
    let tokens = operator.list_tokens().await.unwrap_or_default().tokens;
    for id in tokens.iter().map(|token| &token.token_id).filter(|id| identities.contains(id)) {
        output::note(format!(
            "warning: {id} refers to a certificate; the token {id} is named {}{id}",
            token::NAME_PREFIX
        ));
    }
}

/// Returns the command that makes a change, and its arguments, as the audit trail shows them.
pub fn describe(change: &ChangeSuspension) -> (&'static str, String) {
    match &change.change {
        Some(Change::SuspendWrites(suspend)) if suspend.allowed_writers.is_empty() => ("suspend writes", String::new()),
        Some(Change::SuspendWrites(suspend)) => {
            ("suspend writes", format!("except {}", suspend.allowed_writers.join(", ")))
        }
        Some(Change::ResumeWrites(_)) => ("resume writes", String::new()),
        Some(Change::SuspendIdentity(identity)) => ("suspend identity", identity.clone()),
        Some(Change::ResumeIdentity(identity)) => ("resume identity", identity.clone()),
        None => ("?", "unknown to this version".into()),
    }
}
