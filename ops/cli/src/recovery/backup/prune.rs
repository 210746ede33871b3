//! `jangbu backup prune`: removes old full backups, the log before the oldest that is kept, and file pieces that no
//! backup needs.
//!
//! Invariants
//! * Everything from one full backup on is kept: it, newer ones, and the log after it. The newest is always kept.
//! * Nothing is removed unless every piece of the kept backups exists, and no full backup unless they are intact.
//! * Nothing is removed from the location of another cluster than the one that the command is connected to.
//! * Only objects with names of the forms that a backup writes are removed.
//! * A record is removed before its pieces: after an interruption, every listed backup is still complete.
//! * A backup that runs at the same time may rely on a piece that is being removed. It checks its pieces after it has
//!   stored its record, and `prune` checks them after the removal: at least one of the two notices and reports it.
//!
//! Not here: whether the kept backups can be restored (`verify.rs`, `test_restore.rs`).

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_formats::backup::repository::Repository;
use jangbu_program::{
    clock::now_ns,
    failure::{Failure, Kind},
    interruption, output, progress, text,
};
use serde::Serialize;

use super::{
    LocationArguments,
    catalog::{Catalog, FullBackup, LogScope, is_record_or_piece},
    megabytes,
    read_ahead::REQUESTS_MAX,
    verify,
};

const DAY_NS: u64 = 24 * 3_600 * 1_000_000_000;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    pub location: LocationArguments,
    /// Keep the newest N full backups, and the log after the oldest of them.
    #[arg(long, value_name = "N", required_unless_present = "keep_days", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Keep everything needed to restore to any point in the last DAYS days.
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub keep_days: Option<u32>,
    /// Show what would be removed without removing anything.
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Serialize)]
struct Report {
    location: String,
    dry_run: bool,
    full_backups_kept: usize,
    /// Everything from this entry on stays restorable.
    kept_from: u64,
    /// The log time of the entry `kept_from`.
    kept_from_time: String,
    full_backups_removed: usize,
    segments_removed: usize,
    pieces_removed: usize,
    bytes_removed: String,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let repository = self.location.existing(global).await?;
        check_cluster(global, &repository).await?;
        let plan = self.plan(&repository).await?;
        if !self.dry_run {
            plan.carry_out(&repository).await?;
        }
        output::show(global.output, &plan.report(&repository, self.dry_run), text_of)
    }

    /// Decides which objects to remove, and removes nothing. Fails if a kept backup lacks a piece. If a full backup is
    /// really to be removed, it also verifies the files of the kept backups.
    async fn plan(&self, repository: &Repository) -> Result<Plan, Failure> {
        let catalog = Catalog::read(repository, LogScope::All).await?;
        catalog.warn_of_damage();
        let since = self.keep_days.map(|days| now_ns().saturating_sub(u64::from(days) * DAY_NS));
        let Some(first) = first_kept(&catalog.fulls, self.keep, since) else {
            return Err(Failure::new(Kind::Unhealthy, format!("{}: no full backup found", repository.location()))
                .advise("nothing was removed; take a full backup: jangbu backup run LOCATION"));
        };
        let pieces = repository.list("files").await?;
        let (old, kept) = catalog.fulls.split_at(first);
        let needed = check_pieces(repository, kept, &pieces)?;

        // If the intact backups alone don't meet the retention, a damaged record before them may belong to a backup
        // that must be kept. Then the log and the damaged records are kept from index 0 on.
        let is_retention_met = self.keep.is_none_or(|keep| kept.len() >= keep as usize)
            && since.is_none_or(|since| kept[0].timestamp <= since);
        let oldest = if is_retention_met { kept[0].last.index } else { 0 };
        let old_segments = catalog.log.segments.iter().filter(|(span, _)| span.last <= oldest);
        let damaged = catalog.damaged.iter().filter(|record| record.index().is_some_and(|index| index < oldest));
        let damaged = damaged.map(|record| record.name.clone()).filter(|name| is_record_or_piece(name));

        // While a damaged record stays, no piece is removed: the record can be mended from a copy, and nothing tells
        // which pieces it needs.
        let are_needed_pieces_known =
            catalog.damaged.iter().all(|record| record.index().is_none_or(|index| index < oldest));
        let is_unneeded = |name: &String| are_needed_pieces_known && is_record_or_piece(name) && !needed.contains(name);
        let fulls: Vec<String> = old.iter().map(FullBackup::name).chain(damaged).collect();
        if !self.dry_run && !fulls.is_empty() {
            read_files(repository, kept).await?;
        }
        Ok(Plan {
            oldest: kept[0].clone(),
            full_backups_kept: kept.len(),
            fulls,
            segments: old_segments.map(|(span, bytes)| (span.name(), *bytes)).collect(),
            pieces: pieces.into_iter().filter(|(name, _)| is_unneeded(name)).collect(),
        })
    }
}

/// Fails unless the repository belongs to the cluster at the endpoints, if there are any. After a restore or a
/// recovery, a scheduled job would otherwise delete the old cluster's history.
async fn check_cluster(global: &GlobalOptions, repository: &Repository) -> Result<(), Failure> {
    if !global.has_cluster()? {
        return Ok(());
    }
    let checked = async {
        let (_operator, status) = nodes::any(global).await?;
        repository.check_cluster(&text::hex(&status.cluster_id))
    };
    checked.await.map_err(|failure| {
        failure.advise("nothing was removed; to prune a location without its cluster, add --endpoints ''")
    })
}

/// Returns the position of the oldest backup to keep in `fulls`, which is sorted oldest first. At least `keep` backups
/// are kept, and all that are needed to restore any log time from `since` on.
fn first_kept(fulls: &[FullBackup], keep: Option<u32>, since: Option<u64>) -> Option<usize> {
    let newest = fulls.len().checked_sub(1)?;
    let by_count = keep.map(|keep| fulls.len().saturating_sub(keep as usize));
    // To restore the moment `since`, the last full backup before that moment is needed.
    let by_time = since.map(|since| fulls.iter().rposition(|full| full.timestamp <= since).unwrap_or(0));
    Some(by_count.into_iter().chain(by_time).min().unwrap_or(0).min(newest))
}

/// Returns the names of the pieces that these backups need. Fails if a piece is missing, or has the wrong size.
fn check_pieces(
    repository: &Repository,
    fulls: &[FullBackup],
    stored_pieces: &BTreeMap<String, u64>,
) -> Result<BTreeSet<String>, Failure> {
    let mut needed = BTreeSet::new();
    for full in fulls {
        for (name, bytes) in full.pieces()? {
            if stored_pieces.get(&name) != Some(&bytes) {
                let message = format!(
                    "{} is missing, but the full backup at entry {} needs it",
                    repository.named(&name),
                    full.last.index
                );
                return Err(Failure::new(Kind::Unhealthy, message)
                    .advise("take a new full backup now (jangbu backup run), then run jangbu backup verify"));
            }
            needed.insert(name);
        }
    }
    Ok(needed)
}

/// Fails if a file of these backups is damaged: an older backup may then be the only intact one.
async fn read_files(repository: &Repository, fulls: &[FullBackup]) -> Result<(), Failure> {
    let files = verify::files_of(fulls)?;
    let bar = progress::bar("verifying the retained backups", files.len() as u64);
    let mut pieces = verify::reader_of(repository, &files);
    for (xxh3_128, bytes) in files {
        verify::read_file(&mut pieces, &xxh3_128, bytes, std::io::sink()).await?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(())
}

/// The names of the objects to remove. Segments and pieces come with their sizes.
struct Plan {
    /// The oldest full backup that is kept.
    oldest: FullBackup,
    full_backups_kept: usize,
    fulls: Vec<String>,
    segments: BTreeMap<String, u64>,
    pieces: BTreeMap<String, u64>,
}

impl Plan {
    /// Removes the objects, records first, and then checks that the remaining backups have all their pieces.
    async fn carry_out(&self, repository: &Repository) -> Result<(), Failure> {
        let count = self.fulls.len() + self.segments.len() + self.pieces.len();
        let bar = progress::bar("removing", count as u64);
        // Records are removed oldest first. Without the record that ends it, a gap in the log would look like a loss.
        for name in &self.fulls {
            remove(repository, name, &bar, count).await?;
        }
        let removals = self.segments.keys().chain(self.pieces.keys()).map(|name| remove(repository, name, &bar, count));
        stream::iter(removals).buffer_unordered(REQUESTS_MAX).try_collect::<()>().await?;
        interruption::progress(format!("{count} of {count} objects were removed"));
        bar.finish_and_clear();
        let left = Catalog::read(repository, LogScope::None).await?;
        check_pieces(repository, &left.fulls, &repository.list("files").await?).map(drop)
    }

    fn report(&self, repository: &Repository, dry_run: bool) -> Report {
        Report {
            location: repository.location().to_owned(),
            dry_run,
            full_backups_kept: self.full_backups_kept,
            kept_from: self.oldest.last.index,
            kept_from_time: text::timestamp_text(self.oldest.timestamp),
            full_backups_removed: self.fulls.len(),
            segments_removed: self.segments.len(),
            pieces_removed: self.pieces.len(),
            bytes_removed: self.segments.values().chain(self.pieces.values()).sum::<u64>().to_string(),
        }
    }
}

/// Removes one of `count` objects, and shows the progress.
async fn remove(repository: &Repository, name: &str, bar: &ProgressBar, count: usize) -> Result<(), Failure> {
    interruption::progress(format!("{} of {count} objects were removed, and possibly a few more", bar.position()));
    repository.remove(name).await?;
    bar.inc(1);
    Ok(())
}

fn text_of(report: &Report) -> String {
    let kept = format!(
        "{} full backup(s), restorable from entry {} onwards, log time {}",
        report.full_backups_kept,
        text::grouped(report.kept_from),
        report.kept_from_time
    );
    let removed = format!(
        "{} full backup(s), {} log segment(s), {} file piece(s): {}",
        report.full_backups_removed,
        report.segments_removed,
        report.pieces_removed,
        megabytes(report.bytes_removed.parse().unwrap_or(0))
    );
    let verb = if report.dry_run { "would be removed" } else { "removed" };
    output::pairs([("location", report.location.clone()), ("kept", kept), (verb, removed)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fulls(timestamps: &[u64]) -> Vec<FullBackup> {
        timestamps.iter().map(|timestamp| FullBackup::at(*timestamp)).collect()
    }

    #[test]
    fn retention_by_count_and_by_age_is_combined() {
        let fulls = fulls(&[10, 20, 30, 40]);
        for (keep, since, first) in [
            (Some(1), None, 3),
            (Some(3), None, 1),
            (Some(9), None, 0),
            (None, Some(30), 2),
            (None, Some(29), 1),
            (None, Some(5), 0),
            (None, Some(99), 3),
            (Some(1), Some(25), 1),
            (Some(3), Some(99), 1),
        ] {
            assert_eq!(first_kept(&fulls, keep, since), Some(first), "{keep:?} {since:?}");
        }
        assert_eq!(first_kept(&[], Some(1), None), None);
    }
}
