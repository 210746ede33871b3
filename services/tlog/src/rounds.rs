//! One round of the writer, and one of the auditor.
//!
//! Invariants
//! * All tiles of a checkpoint are stored before it.
//! * A checkpoint that is stored extends the one that it replaces, so several writers, or auditors, may run at once.
//! * The auditor cosigns only a root that it has computed from the cluster's events, and that extends its last cosigned one.

use std::time::SystemTime;

use jangbu_shared::{Failure, failure::Kind, interruption, output};

use crate::{
    log::{Log, Stored, alarm},
    note::{Policy, Signed, Signer},
    replay::{Replay, Source, for_each_file, unchanged_count},
};

/// The most events between two checkpoints: a second or two of catching up, which is what a crash loses.
const ROUND_EVENTS_MAX: u64 = 1 << 18;

pub(crate) enum Outcome {
    /// There was nothing to add to this checkpoint.
    Unchanged(Signed),
    Stored {
        checkpoint: Signed,
        has_more: bool,
    },
    /// Another process has stored a checkpoint meanwhile.
    Overtaken,
}

/// Appends the events that have happened since the log's checkpoint, and signs a new one.
pub(crate) async fn write(source: &Source, signer: &Signer) -> Result<Outcome, Failure> {
    let log = &source.log;
    let old = log.checkpoint(&Policy::of(vec![signer.verifier.clone()])).await?;
    let mut replay = match &old {
        Some(old) => Replay::at(source, &old.checkpoint, false).await?,
        None => Replay::from_start(source),
    };
    let (size_max, old_edge) = (replay.tree.size() + ROUND_EVENTS_MAX, replay.tree.partial_tiles());
    replay.advance(size_max, |file| log.create(file)).await?;
    let (size, edge) = (replay.tree.size(), replay.tree.partial_tiles());
    let old = match old {
        Some(old) if old.checkpoint.size == size => return Ok(Outcome::Unchanged(old.checkpoint)),
        old => old,
    };
    let changed = edge.iter().filter(|file| !old_edge.contains(file)).cloned().collect();
    for_each_file(changed, |file| log.create(file)).await?;
    let checkpoint = signer.sign(size, replay.tree.root());
    if !log.replace_checkpoint(old, &checkpoint).await? {
        return Ok(Outcome::Overtaken);
    }
    for (tile, _) in old_edge.iter().filter(|(old, _)| edge.iter().all(|(tile, _)| tile.full() != old.full())) {
        // They only take room.
        if let Err(failure) = log.remove_partial(*tile).await {
            eprintln!("warning: partial tiles remain: {failure}");
        }
    }
    Ok(Outcome::Stored { checkpoint, has_more: size == size_max })
}

pub(crate) struct Auditor {
    pub(crate) signer: Signer,
    pub(crate) policy: Policy,
    /// Has the checkpoint to check: the log, or another auditor's output.
    pub(crate) offered: Log,
    /// Has the last checkpoint that was cosigned, which is all that the auditor remembers.
    pub(crate) cosigned: Log,
    /// Whether it may have none. An auditor that has lost its memory would cosign any history.
    pub(crate) is_new: bool,
}

impl Auditor {
    /// Checks the offered checkpoint against the cluster's events since the last cosigned one, or against all, and cosigns it.
    pub(crate) async fn audit(&self, source: &Source, is_full: bool) -> Result<Outcome, Failure> {
        // In this order: another process of this auditor may cosign in between.
        let old = self.last_cosigned().await?;
        let offered = self.check(source, old.as_ref().map(|old| &old.checkpoint), is_full).await?;
        // One of the same size may lack the cosignatures of the other auditors.
        if old.as_ref().is_some_and(|old| old.checkpoint.size == offered.size && self.policy.open(&old.note).is_ok()) {
            return Ok(Outcome::Unchanged(offered));
        }
        let checkpoint = self.signer.cosign(offered, SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        let is_stored = self.cosigned.replace_checkpoint(old, &checkpoint).await?;
        Ok(if is_stored { Outcome::Stored { checkpoint, has_more: false } } else { Outcome::Overtaken })
    }

    /// Adds to an alarm which of the cosigned events are unchanged: the event that it names comes from the operator's tiles, and
    /// proves nothing. A signal ends the proof, and the alarm is still returned.
    pub(crate) async fn add_proof(&self, source: &Source, alarm: Failure, is_full: bool) -> Failure {
        let mut shutdown = interruption::graceful_shutdown("");
        if is_full {
            // The proof reads all events, which may take hours.
            output::note(format!("alarm: {alarm}"));
        }
        let proven = match shutdown.or(self.what_is_proven(source, is_full)).await {
            Ok(Some(proven)) => proven,
            Ok(None) => return alarm,
            Err(failure) => format!("no event is proven unchanged: {failure}"),
        };
        let advice = format!("{proven}; {}", alarm.advice.as_deref().unwrap_or_default());
        alarm.advise(advice)
    }

    /// `None`: nothing was cosigned yet.
    async fn what_is_proven(&self, source: &Source, is_full: bool) -> Result<Option<String>, Failure> {
        let Some(Stored { checkpoint, .. }) = self.last_cosigned().await? else { return Ok(None) };
        if !is_full {
            return Ok(Some("no event is proven unchanged without --full".to_owned()));
        }
        let count = unchanged_count(source, &checkpoint).await?;
        Ok(Some(format!("the first {count} of the {} cosigned events are proven unchanged", checkpoint.size)))
    }

    async fn last_cosigned(&self) -> Result<Option<Stored>, Failure> {
        let own_policy = Policy::of(vec![self.policy.log_key().clone(), self.signer.verifier.clone()]);
        self.cosigned.checkpoint(&own_policy).await
    }

    /// Returns the offered checkpoint, if it extends the cosigned one and agrees with the cluster's events.
    async fn check(&self, source: &Source, cosigned: Option<&Signed>, is_full: bool) -> Result<Signed, Failure> {
        let offered = self.offered.checkpoint(&self.policy).await?.map(|stored| stored.checkpoint);
        let place = &self.offered.place;
        let mut replay = match cosigned {
            Some(old) if offered.as_ref().is_none_or(|offered| offered.size < old.size) => {
                let size = old.size;
                return Err(alarm(format!(
                    "{place}: the checkpoint is missing, or older than the cosigned one of size {size}"
                )));
            }
            Some(old) => Replay::at(source, old, is_full).await?,
            None if self.is_new => Replay::from_start(source),
            None => {
                let failure = Failure::usage(format!("{} has no cosigned checkpoint", self.cosigned.place));
                return Err(
                    failure.advise("check --out, or restore it from its backup; for a log's first audit, add --init")
                );
            }
        };
        let offered =
            offered.ok_or_else(|| Failure::new(Kind::Unavailable, format!("{place} has no checkpoint yet")))?;
        replay.check_up_to(&offered).await?;
        Ok(offered)
    }
}
