//! `jangbu suspend` and `jangbu resume`: suspend the cluster's ledger writes or one identity, and undo that.
//!
//! Not here: showing what is suspended (`jangbu cluster health`), the rules (`raft-store/control/src/suspension.rs`).

use clap::Subcommand;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{failure::Failure, operator::Operator, output};
use jangbu_proto::{
    cluster::v1::{ChangeSuspension, RecoveryConfirmation, ResumeWrites, SuspendWrites, change_suspension::Change},
    token,
};
use serde::Serialize;

use crate::recovery::old_cluster::OldClusterOptions;

#[derive(Debug, Subcommand)]
pub enum Suspend {
    /// Refuse the ledger writes of all identities, except those that you list. Reads and operators' calls continue.
    #[command(after_help = "Examples:
  jangbu suspend writes
  jangbu suspend writes --except token:rebooking

Once the command has returned, no suspended write is booked. Clients get Unavailable, and can retry with the same ids \
later. Holds continue to expire. `jangbu cluster health` shows what is suspended. Requires the operator or admin role \
for all ledgers.

After a recovery, the first exception stops the old cluster permanently, as `jangbu resume writes` does.")]
    Writes {
        /// An identity that may still write: a certificate's name, token:ID or oidc:PROVIDER:SUBJECT. May be repeated.
        /// Replaces any earlier exceptions.
        #[arg(long, value_name = "IDENTITY")]
        except: Vec<String>,
        #[command(flatten)]
        old_cluster: OldClusterOptions,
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
    #[command(after_help = "Example:
  jangbu resume writes

After a recovery, this command stops the old cluster permanently. It refuses while an old node is running, or if the old \
backup has grown. See docs/operating/recovery.md.")]
    Writes {
        #[command(flatten)]
        old_cluster: OldClusterOptions,
    },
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
        match self {
            Suspend::Writes { except, old_cluster } => {
                let confirmation =
                    if except.is_empty() { None } else { Some(old_cluster.confirm(global, &operator).await?) };
                let suspend = SuspendWrites { allowed_writers: except.clone(), pending_recovery: None };
                apply(global, &operator, Change::SuspendWrites(suspend), confirmation).await?;
                warn_of_token_ids(&operator, &except).await;
            }
            Suspend::Identity { identity } => {
                apply(global, &operator, Change::SuspendIdentity(identity.clone()), None).await?;
                warn_of_token_ids(&operator, &[identity]).await;
            }
        }
        Ok(())
    }
}

impl Resume {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let operator = nodes::reachable(global).await?;
        match self {
            Resume::Writes { old_cluster } => {
                let confirmation = old_cluster.confirm(global, &operator).await?;
                apply(global, &operator, Change::ResumeWrites(ResumeWrites {}), Some(confirmation)).await
            }
            Resume::Identity { identity } => apply(global, &operator, Change::ResumeIdentity(identity), None).await,
        }
    }
}

async fn apply(
    global: &GlobalOptions,
    operator: &Operator,
    change: Change,
    confirmation: Option<RecoveryConfirmation>,
) -> Result<(), Failure> {
    let change = ChangeSuspension { change: Some(change) };
    let (action, detail) = describe(&change);
    let audit_record = operator.change_suspension(change, confirmation).await?.number;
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
