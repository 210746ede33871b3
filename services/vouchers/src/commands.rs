//! The operator's commands for paper, expiry and settlement.
//!
//! Terms
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.

use std::{
    fmt::Write as _,
    io::{BufWriter, IsTerminal as _, Write as _},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use jangbu_program::{Failure, atomic_file, failure::Kind, output::Stdout, program::print, small_file::read_secret};
use jangbu_vouchers::{
    bank::file::PayoutFile,
    chart::Chart,
    note::{NUMBER_MAX, Serial, SigningKey},
    secret::Secret,
    service::{self, Expired, NoteState, Progress},
    terms::Day,
};
use serde_json::json;

use crate::{Cluster, Error, Files, create_private, read};

#[derive(Subcommand)]
#[command(after_help = "Examples:
  jangbu-vouchers paper new-key sign.key          # add the output to terms.toml: paper_keys = [\"…\"]
  jangbu-vouchers paper print --terms terms.toml --signing-key sign.key --url https://vouchers.example \\
    --series 2026-A --amount 10000 --count 10000 --out notes.csv
  jangbu-vouchers paper cancel --terms terms.toml 2026-A-10000-0000017
  jangbu-vouchers paper expire --terms terms.toml")]
pub(crate) enum Paper {
    /// Write a new signing key to a file that only its owner can read, and print the public key.
    NewKey {
        /// The file to create. It must not already exist. Don't store it on the hosts that run `serve`.
        file: PathBuf,
    },
    /// Write notes to a CSV file for the printer. Doesn't need a cluster or record anything, because a note has no
    /// value until it is sold. Once it is sold, its codes are as valuable as cash.
    Print(Print),
    /// Permanently cancel stolen notes. The value of a sold note goes to the budget. Exits with code 7 if a note was
    /// already redeemed.
    Cancel {
        #[command(flatten)]
        cluster: Cluster,
        /// Also cancel notes that were never sold, such as stolen stock. Without this option, such serials are treated
        /// as typing errors, and nothing is cancelled.
        #[arg(long)]
        unsold: bool,
        #[arg(required = true)]
        serials: Vec<Serial>,
    },
    /// Move the value of expired notes to the budget. Afterwards, an extension can no longer make them valid again.
    Expire {
        #[command(flatten)]
        cluster: Cluster,
    },
}

#[derive(Args)]
pub(crate) struct Print {
    #[command(flatten)]
    files: Files,
    /// The file containing the signing key.
    #[arg(long)]
    signing_key: PathBuf,
    /// The URL at which merchants access the service. Each QR code opens the /merchant page at this URL.
    #[arg(long)]
    url: String,
    /// 1 to 8 capital letters, digits and hyphens.
    #[arg(long)]
    series: String,
    /// The face value of each note, in won.
    #[arg(long)]
    amount: u32,
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(NUMBER_MAX)))]
    count: u32,
    /// The number of the first note. Printing the same series, amount and number again produces the same note.
    #[arg(long, default_value_t = 1)]
    first: u32,
    /// The file to create, which only its owner can read. It must not already exist.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Args)]
#[command(after_help = "Examples:
  jangbu-vouchers settle --terms terms.toml > payout.csv                     # on each business day
  jangbu-vouchers settle --terms terms.toml --day 2026-12-29 > payout.csv    # the same file again
  jangbu-vouchers settle --terms terms.toml --result answer.csv

These commands are safe to kill, repeat or run concurrently. There is one payout file per day.
Send the file only after the command exits with code 0 and a subsequent `jangbu backup run` has succeeded.")]
pub(crate) struct Settle {
    #[command(flatten)]
    cluster: Cluster,
    /// The payout day. Default: today in Korea. For an earlier day, the command only finishes or reprints an existing
    /// settlement.
    #[arg(long)]
    day: Option<Day>,
    /// Book the bank's response: the payout file, with each `payout` replaced by `paid` or `rejected`.
    #[arg(long, value_name = "FILE", conflicts_with = "day")]
    result: Option<PathBuf>,
}

#[derive(Args)]
#[command(after_help = "Examples:
  jangbu-vouchers expire --terms terms.toml

Use the same terms as the running instances. After this command has expired a voucher, no extension can restore it.
The command is safe to kill, repeat or run concurrently.")]
pub(crate) struct Expire {
    #[command(flatten)]
    cluster: Cluster,
}

impl Expire {
    /// Ends the expired digital vouchers, and prints what was done as JSON. Fails at the end if a wallet was skipped.
    pub(crate) async fn run(self) -> Result<(), Error> {
        let progress = |so_far: &Expired| {
            if std::io::stderr().is_terminal() {
                eprint!("{} wallets\r", so_far.wallets);
            }
        };
        let vouchers = self.cluster.checked_for_job().await?;
        let Expired { wallets, lots, amount, skipped } =
            vouchers.expire_vouchers(progress).await.map_err(unfinished)?;

        let skipped: Vec<String> = skipped.iter().map(u128::to_string).collect();
        let report = json!({"wallets": wallets, "lots": lots, "amount": amount.to_string(), "skipped": skipped});
        writeln!(Stdout, "{report}")?;
        if skipped.is_empty() {
            return Ok(());
        }
        let message = format!("{} frozen, closed or busy wallet(s) still have expired vouchers", skipped.len());
        Err(Failure::new(Kind::Conflict, message).advise("run the command again once they can be debited").into())
    }
}

impl Paper {
    pub(crate) async fn run(self) -> Result<(), Error> {
        let mut output = Stdout;
        match self {
            Paper::NewKey { file } => {
                atomic_file::create_line(&file, 0o600, &Secret::generate())?;
                let key = read_secret(&file, SigningKey::parse)?.public_key().to_string();
                print(&json!({"public_key": key}), &key)?;
            }
            Paper::Print(command) => command.run()?,
            Paper::Cancel { cluster, unsold, serials } => cancel_notes(&cluster, serials, unsold).await?,
            Paper::Expire { cluster } => {
                let (count, amount) = cluster.checked_for_job().await?.expire_notes().await.map_err(unfinished)?;
                writeln!(output, "{}", json!({"notes": count, "amount": amount.to_string()}))?;
            }
        }
        Ok(())
    }
}

/// Cancels notes, and prints the state of each. Cancels none if one was never sold, unless `may_be_unsold`. Fails at
/// the end if a note had been redeemed.
async fn cancel_notes(cluster: &Cluster, serials: Vec<Serial>, may_be_unsold: bool) -> Result<(), Error> {
    let vouchers = cluster.checked().await?;
    if !may_be_unsold {
        for serial in &serials {
            if vouchers.read_note(*serial).await?.state == NoteState::Unsold {
                let message = format!("note {serial} was never sold, so nothing was cancelled");
                return Err(Failure::new(Kind::Conflict, message)
                    .advise("check the serial; for stolen stock, pass --unsold")
                    .into());
            }
        }
    }

    let mut output = Stdout;
    let mut redeemed_count = 0;
    writeln!(output, "serial,status,was_sold")?;
    for serial in serials {
        let state = vouchers.cancel_note(serial).await.map_err(unfinished)?;
        let was_sold = vouchers.read_note(serial).await.map_err(unfinished)?.valid_until.is_some();
        writeln!(output, "{serial},{},{was_sold}", state.name())?;
        if state == NoteState::Redeemed {
            redeemed_count += 1;
        }
    }
    if redeemed_count > 0 {
        let message = format!("{redeemed_count} note(s) had already been redeemed; the others were cancelled");
        return Err(Failure::new(Kind::Conflict, message).into());
    }
    Ok(())
}

impl Print {
    /// Checks the signing key, the URL and the serials, and then writes a row of CSV for each note.
    fn run(self) -> Result<(), Error> {
        let scheme = self.files.scheme()?;
        let key = read_secret(&self.signing_key, SigningKey::parse)?;
        let chart = Chart::new(scheme.ledger, &self.files.secret()?);
        let url = self.url.trim_end_matches('/');
        if !scheme.paper_keys.contains(&key.public_key()) {
            let advice = format!("add \"{}\" to paper_keys on every instance", key.public_key());
            return Err(Failure::usage(
                "--signing-key: the key isn't listed in the terms, so its notes would be refused",
            )
            .advise(advice)
            .into());
        }
        let is_host_character = |character: char| character.is_ascii_alphanumeric() || ".-:[]".contains(character);
        let is_plain = |host: &str| !host.is_empty() && host.chars().all(is_host_character);
        if !matches!(url.split_once("://"), Some(("https" | "http", host)) if is_plain(host)) {
            return Err(Failure::usage("--url: must be a URL without a path, such as https://vouchers.example").into());
        }
        // If the last serial is valid, all are. So an invalid option fails before the first row.
        let last = self.first.saturating_add(self.count - 1);
        Serial::new(&self.series, self.amount, last).map_err(Failure::usage)?;

        let mut csv = String::from("serial,amount,short_code,url\n");
        for number in self.first..=last {
            let serial = Serial::new(&self.series, self.amount, number)?;
            let short_code = serial.short_code(&chart);
            let code = key.code(scheme.ledger, serial);
            writeln!(csv, "{serial},{},{short_code},{url}/merchant#{code}", self.amount)?;
        }
        create_private(&self.out, &csv)?;
        let text = format!("wrote {} note(s) to {}", self.count, self.out.display());
        Ok(print(&json!({"notes": self.count}), &text)?)
    }
}

impl Settle {
    /// Books the bank's answer if `--result` is given. Otherwise settles the day, and prints its payout file.
    pub(crate) async fn run(self) -> Result<(), Error> {
        let answer = match &self.result {
            Some(path) => Some(PayoutFile::read(&path.display().to_string(), &read(path)?)?),
            None => None,
        };
        let vouchers = self.cluster.checked_for_job().await?;
        let mut output = BufWriter::new(Stdout);
        if let Some(answer) = answer {
            writeln!(output, "{}", json!(vouchers.book_answer(&answer).await?))?;
            output.flush()?;
            let open = vouchers.unanswered().await.map_err(unfinished)?;
            eprintln!("Across all payout files, {open} won is awaiting the bank's response");
            return Ok(());
        }

        let mut merchants_count = 0;
        let mut withheld = Vec::new();
        let mut was_finished = true;
        let progress = |page: Progress| {
            merchants_count += page.merchants;
            withheld.extend(page.withheld);
            was_finished = false;
            if std::io::stderr().is_terminal() {
                eprint!("{merchants_count} merchants\r");
            }
        };
        let file = vouchers.settle(self.day.unwrap_or(vouchers.today()), progress).await.map_err(unfinished)?;
        let open = vouchers.unanswered().await.map_err(unfinished)?;
        write!(output, "{file}")?;
        output.flush()?;

        let day = file.day;
        let count = file.rows.len();
        let sum = file.sum();
        eprintln!(
            "{day}: {count} payout(s), {sum} won. Across all payout files, {open} won is awaiting the bank's response"
        );
        if was_finished {
            eprintln!(
                "{day} was already settled: this is the same file, and newer sales will be paid out on a later day"
            );
        }
        if !withheld.is_empty() {
            let count = withheld.len();
            eprintln!("This run withheld the sales of {count} frozen, closed or busy merchant(s): {withheld:?}");
        }
        Ok(())
    }
}

/// Converts the failure of a command that makes several writes. An unavailable or overloaded ledger becomes an unknown
/// outcome, because earlier writes may be done.
fn unfinished(failure: service::Failure) -> Error {
    use jangbu_client::ClientError::{Overloaded, Unavailable};
    match failure {
        service::Failure::Ledger(error @ (Unavailable { .. } | Overloaded { .. })) => {
            Failure::new(Kind::OutcomeUnknown, format!("the command didn't finish: {error}"))
                .advise("run the command again")
                .into()
        }
        other => other.into(),
    }
}
