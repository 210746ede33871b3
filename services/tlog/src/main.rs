//! `jangbu-tlog`: a transparency log of the change events, its audit, and receipts.
//!
//! ```text
//!     change events ─► record ─► tree ─► tiles, and a signed checkpoint          write
//!     a replica's events ─► the same tree ─► equal? ─► a cosigned checkpoint     audit
//!     one event + tiles + checkpoint ─► receipt ─► checked offline               receipt, verify
//! ```
//!
//! Formats: docs/reference/tlog.md. Each command may be killed at any time.

mod log;
mod metrics;
mod note;
mod receipt;
mod record;
mod replay;
mod rounds;
mod tree;

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Args, Parser, Subcommand};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, Leg, TransferId};
use jangbu_program::{
    Failure, Output,
    atomic_file::create_line,
    backoff::Backoff,
    connection::{self, Cluster},
    failure::{IoContext as _, Kind},
    interruption,
    metrics::{MeteredAllocator, MetricsListener},
    program::{self, print},
    small_file, text,
};
use jangbu_proto::json::{TransferView, event_kind_name};
use serde_json::json;
use tokio::runtime::Builder;

use crate::{
    log::{Log, is_alarm},
    metrics::Metrics,
    note::{Policy, Role, Signed, Signer},
    receipt::{Issuer, Proven},
    record::Salts,
    replay::{Depth, Source},
    rounds::{Auditor, Outcome},
};

#[global_allocator]
static ALLOCATOR: MeteredAllocator = MeteredAllocator;

/// How many receipts of an account are made at the same time. Each receipt waits for several reads.
const RECEIPTS_AT_ONCE: usize = 8;

/// Maintains a tamper-evident log of Jangbu's change events, and issues transfer receipts that can be verified offline.
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  jangbu-tlog keygen ledger.example/1 --out log.key
  jangbu-tlog keygen auditor.example --out auditor.key --cosigner
  jangbu-tlog saltgen --out salt
  cat log.key.pub auditor.key.pub > policy
  jangbu-tlog write log --signing-key log.key --salt-file salt --interval 1s
  jangbu-tlog audit log --policy policy --signing-key auditor.key --salt-file salt --out cosigned --init
  jangbu-tlog receipt log --policy policy --salt-file salt --checkpoint cosigned --transfer 77
  jangbu-tlog verify --policy policy 77.tlog-proof"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Subcommand)]
enum Command {
    /// Create a signing key, and print its verifier key.
    Keygen {
        /// The key's name, such as ledger.example/1. The name of a log's key is also the log's origin.
        #[arg(value_parser = note::key_name)]
        name: String,
        /// Write the private key to FILE and the verifier key to FILE.pub. Neither file may already exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Create an auditor key instead of a log key.
        #[arg(long)]
        cosigner: bool,
    },
    /// Create the secret that is used to salt the log's records. Back it up, because audits and receipts require it.
    Saltgen {
        /// The file to create. It must not already exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Append the cluster's events to the log, and sign checkpoints. Prints the size and root of each checkpoint.
    Write {
        /// The log's private key.
        #[arg(long, value_name = "FILE")]
        signing_key: PathBuf,
        #[command(flatten)]
        repeat: Repeat,
        #[command(flatten)]
        source: SourceArgs,
    },
    /// Check the log against the cluster's events, and cosign its checkpoint. Prints the size and root of each
    /// checkpoint.
    Audit(AuditArgs),
    /// Write a receipt for a transfer, or for each transfer on an account. Prints the paths of the files.
    Receipt(ReceiptArgs),
    /// Verify receipts offline, and print what each receipt proves.
    Verify {
        /// A file containing the verifier keys of the log and its auditors, one per line. A signature from every key is
        /// required.
        #[arg(long, value_name = "FILE")]
        policy: PathBuf,
        /// Receipt files created by `receipt`.
        #[arg(required = true)]
        receipts: Vec<PathBuf>,
        #[arg(from_global)]
        output: Output,
    },
}

#[derive(Args)]
struct AuditArgs {
    /// A file containing verifier keys. The log's signature is required. With --checkpoint, the signatures of the other
    /// auditors are also required.
    #[arg(long, value_name = "FILE")]
    policy: PathBuf,
    /// The auditor's private key.
    #[arg(long, value_name = "FILE")]
    signing_key: PathBuf,
    /// Where to store the cosigned checkpoint. This is the auditor's state, so the operator must have only read access.
    #[arg(long, value_name = "LOCATION")]
    out: String,
    /// Run the first audit, when --out doesn't contain a cosigned checkpoint yet.
    #[arg(long, conflicts_with = "interval")]
    init: bool,
    /// Cosign the checkpoint in another auditor's --out, and keep the cosignatures of the auditors in the policy.
    #[arg(long, value_name = "LOCATION")]
    checkpoint: Option<String>,
    /// Check all events, not just the new ones. This is the only way to detect that an old event was altered.
    #[arg(long)]
    full: bool,
    /// The maximum merge delay. Exit with code 3 if an event has been missing from the log for longer than this.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = text::duration)]
    delay_max: Duration,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Args)]
struct SourceArgs {
    /// The location of the log: a directory, or s3://BUCKET/PREFIX.
    location: String,
    /// The salt file created by `saltgen`.
    #[arg(long, value_name = "FILE")]
    salt_file: PathBuf,
}

#[derive(Args)]
struct Repeat {
    /// Run continuously with this interval between rounds, such as 500ms or 2s, and keep retrying during outages.
    /// Default: exit when caught up.
    #[arg(long, value_name = "DURATION", value_parser = text::duration)]
    interval: Option<Duration>,
    #[command(flatten)]
    metrics: MetricsListener,
}

#[derive(Args)]
struct ReceiptArgs {
    /// A file containing the verifier keys whose signatures the receipts must have.
    #[arg(long, value_name = "FILE")]
    policy: PathBuf,
    /// Use the checkpoint from an auditor's --out. Default: the log's own checkpoint, which has no cosignature.
    #[arg(long, value_name = "LOCATION")]
    checkpoint: Option<String>,
    /// The transfer's id.
    #[arg(long, value_name = "ID", value_parser = text::id, required_unless_present = "account")]
    transfer: Option<u128>,
    /// The account's id. Writes a receipt for each row of the account's statement.
    #[arg(long, value_name = "ID", value_parser = text::id, conflicts_with = "transfer")]
    account: Option<u128>,
    /// The start of the statement period (RFC 3339, or nanoseconds since 1970).
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, conflicts_with = "transfer")]
    since: Option<u64>,
    /// The end of the statement period, inclusive.
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, conflicts_with = "transfer")]
    until: Option<u64>,
    /// The directory to write the receipts to. Each file is named ID.tlog-proof.
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    out: PathBuf,
    /// How long to wait for a checkpoint that covers a transfer.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = text::duration)]
    wait: Duration,
    #[command(flatten)]
    source: SourceArgs,
}

fn main() -> ExitCode {
    program::service(&mut Builder::new_multi_thread(), run)
}

/// Runs the command that the command line names.
async fn run(Cli { command, cluster }: Cli) -> Result<(), Failure> {
    match command {
        Command::Keygen { name, out, cosigner } => {
            let role = if cosigner { Role::Cosigner } else { Role::Log };
            let signer = Signer::new(name, role, random_secret()?);
            let verifier = signer.verifier.to_string();
            create_line(&out, 0o600, &signer.private_text())?;
            create_line(&out.with_added_extension("pub"), 0o644, &verifier)?;
            print(&json!({"verifier_key": verifier}), &verifier)
        }
        Command::Saltgen { out } => create_line(&out, 0o600, &BASE64_STANDARD.encode(random_secret()?)),
        Command::Write { signing_key, repeat, source } => {
            let signer = Signer::read(&signing_key, Role::Log)?;
            let source = source.open(&cluster)?;
            let metrics = Metrics::start(&repeat.metrics).await?;
            source.log.create_directory().await?;
            repeat.run(&metrics, async || rounds::write(&source, &signer, &metrics).await).await
        }
        Command::Audit(args) => args.run(&cluster).await,
        Command::Receipt(args) => args.run(&cluster).await,
        Command::Verify { policy, receipts, output } => verify(&Policy::read(&policy)?, &receipts, output),
    }
}

impl AuditArgs {
    /// Audits the log once, or round after round. After an alarm, also reports which events are still proven unchanged.
    async fn run(self, cluster: &Cluster) -> Result<(), Failure> {
        let signer = Signer::read(&self.signing_key, Role::Cosigner)?;
        // The log's own checkpoint has no cosignatures. Another auditor's must have those of all other auditors.
        let follows_another_auditor = self.checkpoint.is_some();
        let policy = Policy::read(&self.policy)?;
        let auditor = Auditor {
            policy: policy.with_cosigners(|key| follows_another_auditor && *key != signer.verifier),
            signer,
            offered: Log::at(self.checkpoint.as_ref().unwrap_or(&self.source.location))?,
            cosigned: Log::at(&self.out)?,
            is_new: self.init,
            delay_max: self.delay_max,
            metrics: Metrics::start(&self.repeat.metrics).await?,
        };
        let source = self.source.open(cluster)?;
        if self.init {
            auditor.cosigned.create_directory().await?;
        }

        let depth = if self.full { Depth::Full } else { Depth::Incremental };
        let audited = self.repeat.run(&auditor.metrics, async || auditor.audit(&source, depth).await).await;
        // The proof runs outside the rounds. A signal ends the rounds with success, which would hide the alarm.
        match audited {
            Err(alarm) if is_alarm(&alarm) => Err(auditor.add_proof(&source, alarm, depth).await),
            audited => audited,
        }
    }
}

impl SourceArgs {
    fn open(&self, cluster: &Cluster) -> Result<Source, Failure> {
        Ok(Source { log: Log::at(&self.location)?, salts: Salts::read(&self.salt_file)?, client: cluster.client()? })
    }
}

impl Repeat {
    /// Runs the rounds. With `--interval`, a signal is their normal end, and not a failure.
    async fn run(self, metrics: &Metrics, round: impl AsyncFnMut() -> Result<Outcome, Failure>) -> Result<(), Failure> {
        if self.interval.is_some() {
            interruption::until_signal(self.rounds(metrics, round)).await
        } else {
            self.rounds(metrics, round).await
        }
    }

    /// Repeats `round` until it has caught up, and prints each checkpoint that it stores.
    ///
    /// With `--interval`, pauses then and starts again, and waits out outages and expired credentials.
    async fn rounds(
        self,
        metrics: &Metrics,
        mut round: impl AsyncFnMut() -> Result<Outcome, Failure>,
    ) -> Result<(), Failure> {
        let runs_for_ever = self.interval.is_some();
        let mut backoff = Backoff::new("cluster or the storage", metrics.failures.clone());
        loop {
            let outcome = match round().await {
                Ok(outcome) => outcome,
                Err(failure) if runs_for_ever && (failure.kind == Kind::Unavailable || failure.is_unauthenticated) => {
                    backoff.failed(&failure.message).await;
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            backoff.succeeded();

            match outcome {
                Outcome::Stored { checkpoint, has_more } => {
                    print_checkpoint(&checkpoint)?;
                    if has_more {
                        continue;
                    }
                }
                Outcome::Unchanged(_) | Outcome::Overtaken if runs_for_ever => {}
                // A single run always ends by printing the checkpoint that it has reached.
                Outcome::Unchanged(checkpoint) => print_checkpoint(&checkpoint)?,
                Outcome::Overtaken => continue,
            }
            let Some(pause) = self.interval else { return Ok(()) };
            tokio::time::sleep(pause).await;
        }
    }
}

fn print_checkpoint(checkpoint: &Signed) -> Result<(), Failure> {
    let size = checkpoint.size.to_string();
    let root = BASE64_STANDARD.encode(checkpoint.root);
    print(&json!({"tree_size": size, "root": root}), &format!("{size} {root}"))
}

impl ReceiptArgs {
    /// Writes the receipt of `--transfer`, or the receipts of `--account`.
    async fn run(self, cluster: &Cluster) -> Result<(), Failure> {
        let signed = Log::at(self.checkpoint.as_ref().unwrap_or(&self.source.location))?;
        let issuer =
            Issuer { source: self.source.open(cluster)?, policy: Policy::read(&self.policy)?, signed, wait: self.wait };
        if self.checkpoint.is_none() && issuer.policy.has_cosigners() {
            let failure =
                Failure::usage("the policy includes an auditor, but the log's own checkpoint has no cosignature");
            return Err(failure.advise("set --checkpoint to the auditor's --out location"));
        }

        match self.account {
            Some(id) => self.write_account_receipts(&issuer, AccountId(id)).await,
            None => self.write_receipts(&issuer, self.transfer.map(TransferId)).await,
        }
    }

    /// Writes a receipt for each transfer of an account between `--since` and `--until`.
    async fn write_account_receipts(&self, issuer: &Issuer, account_id: AccountId) -> Result<(), Failure> {
        let client = &issuer.source.client;
        let found = client.lookup_accounts(&[account_id]).await.map_err(connection::failure)?;
        if found.value.is_empty() {
            return Err(Failure::general(format!("account {account_id} not found")));
        }

        let first = AccountFilter {
            account_id,
            timestamp_min: self.since.unwrap_or(0),
            // The range ends at the present, or a busy account's pages would never end. The value 0 would mean no
            // bound.
            timestamp_max: self.until.unwrap_or(u64::MAX).min(found.at.timestamp).max(1),
            limit: EVENTS_MAX as u32,
            flags: AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS),
            ..AccountFilter::default()
        };
        if self.until.is_some_and(|until| until < first.timestamp_min) {
            return Err(Failure::usage("--until is before --since"));
        }

        let mut count = 0;
        let is_range_empty = first.timestamp_min > first.timestamp_max;
        let mut next = if is_range_empty { None } else { Some(first) };
        while let Some(filter) = next {
            let page = client.get_account_transfers(&filter).await.map_err(connection::failure)?.value;
            self.write_receipts(issuer, page.items.iter().map(|transfer| transfer.id)).await?;
            count += page.items.len();
            next = page.next_account_filter(&filter);
        }
        eprintln!("receipts for account {account_id}: {count}");
        Ok(())
    }

    /// Writes each transfer's receipt to a file in `--out`, and prints the file's path.
    async fn write_receipts(&self, issuer: &Issuer, ids: impl IntoIterator<Item = TransferId>) -> Result<(), Failure> {
        fs::create_dir_all(&self.out).during(|| format!("creating {}", self.out.display()))?;
        let receipts = stream::iter(ids).map(async |id| issuer.receipt(id).await.map(|receipt| (id, receipt)));
        let mut receipts = std::pin::pin!(receipts.buffered(RECEIPTS_AT_ONCE));
        while let Some((id, receipt)) = receipts.try_next().await? {
            let path = self.out.join(format!("{id}.tlog-proof"));
            // The file is created anew, so that no link or pipe under this name is opened. `atomic_file` would sync
            // twice for each receipt.
            let _ = fs::remove_file(&path);
            let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
            file.and_then(|mut file| file.write_all(&receipt)).during(|| format!("writing {}", path.display()))?;
            print(&json!({"file": path.to_string_lossy()}), &path.to_string_lossy())?;
        }
        Ok(())
    }
}

/// Checks each receipt, and prints what it proves or why it is invalid. Fails at the end if any receipt is invalid.
fn verify(policy: &Policy, paths: &[PathBuf], output: Output) -> Result<(), Failure> {
    let mut invalid_count = 0;
    for path in paths {
        let receipt = small_file::read(path).map_err(|failure| failure.message);
        match receipt.and_then(|receipt| receipt::verify(receipt.as_bytes(), policy)) {
            Ok(proven) => show(path, &proven)?,
            Err(reason) => {
                invalid_count += 1;
                eprintln!("{}", text::printable(&format!("{:?}: INVALID: {reason}", path.display())));
                if output == Output::Json {
                    print(&json!({"file": path.display().to_string(), "valid": false, "reason": reason}), "")?;
                }
            }
        }
    }
    match invalid_count {
        0 => Ok(()),
        count => Err(Failure::new(Kind::Unhealthy, format!("{count} of {} receipts are invalid", paths.len()))),
    }
}

/// Prints what a valid receipt proves, as JSON or as a table without its empty rows.
fn show(path: &Path, Proven { number, record, checkpoint }: &Proven) -> Result<(), Failure> {
    let transfer = TransferView::from(&record.transfer);
    let kind = event_kind_name(record.kind);
    let time_text = |seconds: u64| text::timestamp_text(seconds.saturating_mul(1_000_000_000));
    let cosignatures = || checkpoint.cosignatures().map(|(name, time)| (name, time_text(time)));
    let view = json!({
        "file": path.display().to_string(),
        "valid": true,
        "origin": checkpoint.origin,
        "number": number.to_string(),
        "timestamp": record.timestamp.to_string(),
        "type": kind,
        "transfer": transfer,
        "tree_size": checkpoint.size.to_string(),
        "cosignatures": Vec::from_iter(cosignatures().map(|(name, time)| json!({"name": name, "time": time}))),
    });

    let mut cosigned = Vec::from_iter(cosignatures().map(|(name, time)| format!("{name} at {time}"))).join(", ");
    if cosigned.is_empty() {
        cosigned = "not checked: the policy doesn't include an auditor".to_owned();
    }
    let TransferView { id, amount, debit_account_id: from, credit_account_id: to, ledger, code, .. } = &transfer;
    let leg = record.transfer.text.leg();
    let effective_at = leg.map(|leg| leg.effective_at).or(record.transfer.backdated_to());
    let rows = [
        ("transfer", format!("{id}: {amount} from account {from} to account {to}, in ledger {ledger}, code {code}")),
        ("type", format!("{kind}: {}", meaning(record))),
        ("flags", transfer.flags.join(", ")),
        ("refers to", Some(record.transfer.named_id().to_string()).filter(|id| id != "0").unwrap_or_default()),
        ("leg", leg.map(leg_text).unwrap_or_default()),
        ("effective", effective_at.map(text::timestamp_text).unwrap_or_default()),
        ("closes to", record.transfer.closed_until().map(text::timestamp_text).unwrap_or_default()),
        ("reference", transfer.reference.clone()),
        ("memo", transfer.memo.clone()),
        ("recorded", format!("{}, as event {number} of {}", text::timestamp_text(record.timestamp), checkpoint.origin)),
        ("cosigned", cosigned),
    ];
    let mut table = format!("{:?}: valid", path.display());
    for (name, value) in rows {
        if !value.is_empty() {
            table += &format!("\n  {name:<10} {value}");
        }
    }
    print(&view, &table)
}

/// Describes a leg's place in its transaction. The count tells the reader how many receipts prove the whole step.
fn leg_text(leg: &Leg) -> String {
    let Leg { transaction_id, step, refund_id, item, role, index, count, .. } = leg;
    let mut text = format!("{} of {count} in transaction {transaction_id}, step {}", index + 1, step.name());
    if !refund_id.is_empty() {
        text += &format!(" {refund_id}");
    }
    if !item.is_empty() {
        text += &format!(", item {item}");
    }
    format!("{text}, role {}", role.name())
}

/// Says what has happened to a record's amount. A hold and a void have an amount too, and must not pass for payments.
fn meaning(record: &record::Record) -> &'static str {
    use jangbu_client::EventKind::*;
    match record.kind {
        SinglePhase | Posted => "the amount was transferred",
        Pending => "the amount was reserved, NOT paid",
        Voided | Expired => "the amount was released, NOT paid",
    }
}

fn random_secret() -> Result<[u8; 32], Failure> {
    let random = aws_lc_rs::rand::generate(&aws_lc_rs::rand::SystemRandom::new());
    random
        .map(aws_lc_rs::rand::Random::expose)
        .map_err(|_| Failure::general("the operating system's random number generator failed"))
}
