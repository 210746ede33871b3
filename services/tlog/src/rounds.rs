//! One round of the writer, and one of the auditor.
//!
//! Invariants
//! * All tiles of a checkpoint are stored before it.
//! * A checkpoint that is stored extends the one that it replaces, so several writers, or auditors, may run at once.
//! * The auditor cosigns only a root that it has computed from the cluster's events, and that extends its last cosigned one.
//! * The auditor cosigns no checkpoint that leaves out an event older than the maximum merge delay.

use std::time::{Duration, SystemTime};

use jangbu_shared::{Failure, connection, failure::Kind, interruption, output};

use crate::{
    log::{Log, Sighting, Stored, alarm, is_alarm},
    metrics::Metrics,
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

/// Runs one round of the writer, and updates its lag.
pub(crate) async fn write(source: &Source, signer: &Signer, metrics: &Metrics) -> Result<Outcome, Failure> {
    let started_at = SystemTime::now();
    let outcome = append(source, signer).await?;
    // A writer that was overtaken counts as caught up: the slower of two healthy writers may lose every round.
    if !matches!(outcome, Outcome::Stored { has_more: true, .. }) {
        metrics.set_covered_until(started_at);
    }
    Ok(outcome)
}

/// Appends the events that have happened since the log's checkpoint, and signs a new one.
async fn append(source: &Source, signer: &Signer) -> Result<Outcome, Failure> {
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
    /// This place has all that the auditor remembers: its last cosigned checkpoint, and its last sighting.
    pub(crate) cosigned: Log,
    /// Whether it may have none. An auditor that has lost its memory would cosign any history.
    pub(crate) is_new: bool,
    /// The maximum merge delay: how long an event may stay outside the offered checkpoint.
    pub(crate) delay_max: Duration,
    pub(crate) metrics: Metrics,
}

/// What is still proven after an alarm.
enum Proof {
    NothingCosigned,
    NeedsFullAudit,
    /// The first `count` of the cosigned events are unchanged.
    Unchanged {
        count: u64,
        cosigned_size: u64,
    },
    /// The cluster's events give the roots of both the cosigned and the offered checkpoint.
    OnlyFilesDamaged {
        cosigned_size: u64,
    },
}

impl Auditor {
    /// Checks the offered checkpoint against the cluster's events since the last cosigned one, or against all, and cosigns it.
    pub(crate) async fn audit(&self, source: &Source, is_full: bool) -> Result<Outcome, Failure> {
        // The delay is measured at this time, because a full audit may end hours after it has read the checkpoint.
        let started_at = SystemTime::now();
        // In this order: another process of this auditor may cosign in between.
        let old = self.last_cosigned().await?;
        let cosigned = old.as_ref().map(|old| &old.checkpoint);
        let offered = self.read_offered(cosigned).await?;
        // A second auditor is offered the first auditor's checkpoint, which a restored log may not reach.
        let short_log = source.log.checkpoint_below(&self.policy, offered.size).await?;
        let available = short_log.as_ref().unwrap_or(&offered);
        let replay = self.check_history(source, cosigned, &offered, available, is_full).await?;
        let covered_until = self.check_delay(source, &replay, started_at).await?;
        if available.size < replay.tree.size() {
            let log = if short_log.is_some() { &source.log } else { &self.offered };
            return Err(log.behind(available.size, replay.tree.size()));
        }
        let outcome = self.cosign(old, offered).await?;
        self.metrics.set_covered_until(covered_until);
        Ok(outcome)
    }

    async fn cosign(&self, old: Option<Stored>, offered: Signed) -> Result<Outcome, Failure> {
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
            Ok(Proof::NothingCosigned) => return alarm,
            Ok(Proof::NeedsFullAudit) => "no event is proven unchanged without --full".to_owned(),
            Ok(Proof::Unchanged { count, cosigned_size }) => {
                format!("the first {count} of the {cosigned_size} cosigned events are proven unchanged")
            }
            Ok(Proof::OnlyFilesDamaged { cosigned_size }) => {
                return alarm.advise(format!(
                    "all {cosigned_size} cosigned events are proven unchanged, and only the log's files are damaged: \
                     see \"Repair the log's files\" in docs/guides/transparency-log.md"
                ));
            }
            Err(failure) => format!("no event is proven unchanged: {failure}"),
        };
        let advice = format!("{proven}; {}", alarm.advice.as_deref().unwrap_or_default());
        alarm.advise(advice)
    }

    async fn what_is_proven(&self, source: &Source, is_full: bool) -> Result<Proof, Failure> {
        let Some(cosigned) = self.last_cosigned().await? else { return Ok(Proof::NothingCosigned) };
        if !is_full {
            return Ok(Proof::NeedsFullAudit);
        }
        let cosigned_size = cosigned.checkpoint.size;
        let mut replay = Replay::from_start(source);
        match replay.reaches(&cosigned.checkpoint).await {
            Ok(true) => {}
            Err(failure) if !is_alarm(&failure) => return Err(failure),
            Ok(false) | Err(_) => {
                let count = unchanged_count(source, &cosigned.checkpoint).await?;
                return Ok(Proof::Unchanged { count, cosigned_size });
            }
        }
        // The alarm may also be about the offered checkpoint, or about events that aren't cosigned yet.
        if let Ok(Some(offered)) = self.offered.checkpoint(&self.policy).await
            && let Ok(true) = replay.reaches(&offered.checkpoint).await
            && replay.next_event().await.is_ok()
        {
            return Ok(Proof::OnlyFilesDamaged { cosigned_size });
        }
        Ok(Proof::Unchanged { count: cosigned_size, cosigned_size })
    }

    async fn last_cosigned(&self) -> Result<Option<Stored>, Failure> {
        let own_policy = Policy::of(vec![self.policy.log_key().clone(), self.signer.verifier.clone()]);
        self.cosigned.checkpoint(&own_policy).await
    }

    async fn read_offered(&self, cosigned: Option<&Signed>) -> Result<Signed, Failure> {
        let offered = self.offered.checkpoint(&self.policy).await?;
        if cosigned.is_none() && !self.is_new {
            return Err(Failure::usage(format!("{} has no cosigned checkpoint", self.cosigned.place))
                .advise("check --out, or restore it from its backup; for a log's first audit, add --init"));
        }
        let place = &self.offered.place;
        match offered {
            Some(offered) => Ok(offered.checkpoint),
            None if cosigned.is_some() => {
                Err(alarm(format!("{place}: the checkpoint is missing, and one was cosigned")))
            }
            None => Err(Failure::new(Kind::Unavailable, format!("{place} has no checkpoint yet"))),
        }
    }

    /// Fails unless the cluster's events give the roots of all these checkpoints. Returns the replay at the largest.
    ///
    /// No tile beyond `available` is read, because a log that was restored from a backup has none.
    async fn check_history<'a>(
        &self,
        source: &'a Source,
        cosigned: Option<&Signed>,
        offered: &Signed,
        available: &Signed,
        is_full: bool,
    ) -> Result<Replay<'a>, Failure> {
        let mut checkpoints = vec![available, offered];
        checkpoints.extend(cosigned);
        checkpoints.sort_by_key(|checkpoint| checkpoint.size);
        if checkpoints.iter().any(|checkpoint| checkpoint.size > available.size) {
            let mut replay = Replay::at(source, checkpoints[0], is_full).await?;
            for checkpoint in checkpoints {
                if !replay.reaches(checkpoint).await? {
                    return Err(alarm(format!(
                        "the log's checkpoint is older than the cosigned one, and the cluster's events don't give the \
                         root that was signed for size {}",
                        checkpoint.size
                    )));
                }
            }
            return Ok(replay);
        }
        let mut replay = match cosigned {
            Some(cosigned) => Replay::at(source, cosigned, is_full).await?,
            None => Replay::from_start(source),
        };
        replay.check_up_to(offered).await?;
        Ok(replay)
    }

    /// Fails if the first event beyond the replay was older than the maximum merge delay at `started_at`.
    /// Returns the time before which the replay has all events.
    async fn check_delay(
        &self,
        source: &Source,
        replay: &Replay<'_>,
        started_at: SystemTime,
    ) -> Result<SystemTime, Failure> {
        let Some(event) = replay.next_event().await? else { return Ok(started_at) };
        let recorded_at = SystemTime::UNIX_EPOCH + Duration::from_nanos(event.timestamp);
        let age = started_at.duration_since(recorded_at).unwrap_or_default();
        // The operator sets the cluster's clocks, and could keep an event young by dating it in the future.
        let lead = recorded_at.duration_since(SystemTime::now()).unwrap_or_default();
        // The operator can also book the event anew, with a later date. So the auditor's own memory counts too.
        let seen_at = self.first_seen_at(source, event.number).await?;
        let known_for = started_at.duration_since(seen_at).unwrap_or_default();
        let evidence = if age > self.delay_max {
            format!("is dated {age:.0?} ago")
        } else if lead > self.delay_max {
            format!("is dated {lead:.0?} in the future")
        } else if known_for > self.delay_max {
            format!("the cluster already had {known_for:.0?} ago")
        } else {
            return Ok(recorded_at.min(seen_at).min(started_at));
        };
        let message = format!(
            "the maximum merge delay of {:?} is exceeded: the checkpoint in {} lacks event {}, which {evidence}",
            self.delay_max, self.offered.place, event.number
        );
        Err(Failure::new(Kind::Unhealthy, message).advise(
            "the events from this one on can still be changed unnoticed. Check this machine's clock, and that `write` \
             runs; see docs/operating/runbook/JangbuTlogBehind.md",
        ))
    }

    /// Returns when this auditor noted that the cluster has an event with this number. Notes it now, if it hasn't.
    async fn first_seen_at(&self, source: &Source, number: u64) -> Result<SystemTime, Failure> {
        let old = self.cosigned.sighting().await?;
        if let Some(old) = old
            && number < old.events_count
        {
            return Ok(SystemTime::UNIX_EPOCH + Duration::from_nanos(old.at_ns));
        }
        let end = source.client.latest_cursor().await.map_err(connection::failure)?;
        let now = SystemTime::now();
        let at_ns = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        let events_count = end.next_number().max(number + 1);
        self.cosigned.replace_sighting(old, Sighting { events_count, at_ns }).await?;
        Ok(now)
    }
}
