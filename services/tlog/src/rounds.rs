//! One round of the writer, and one of the auditor.
//!
//! The writer appends the cluster's change events to a Merkle tree, stores the tree as *tiles*, and signs its size and
//! root: a *checkpoint*. The auditor doesn't trust the log's operator. It is *offered* a checkpoint, computes the root
//! from the events itself, and *cosigns* the checkpoint. An *alarm* is the failure when events, tiles and signatures
//! disagree.
//!
//! Invariants
//! * All tiles of a checkpoint are stored before it.
//! * A checkpoint that is stored extends the one that it replaces, so several writers, or auditors, may run at once.
//! * The auditor cosigns only a root that it has computed from the cluster's events, and that extends its last cosigned
//!   one.
//! * The auditor cosigns no checkpoint that leaves out an event older than the maximum merge delay.

use std::time::{Duration, SystemTime};

use jangbu_program::{Failure, connection, failure::Kind, interruption, output};

use crate::{
    log::{Log, Sighting, Stored, alarm, is_alarm},
    metrics::Metrics,
    note::{Policy, Signed, Signer},
    replay::{Depth, Replay, Source, for_each_file, unchanged_count},
};

/// The most events between two checkpoints: a second or two of catching up, which is what a crash loses.
const ROUND_EVENTS_MAX: u64 = 1 << 18;

/// The result of a round.
pub(crate) enum Outcome {
    /// There was nothing to add to this checkpoint.
    Unchanged(Signed),
    /// The round has stored a new checkpoint. With `has_more`, it has stopped at its limit of events.
    Stored { checkpoint: Signed, has_more: bool },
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
        Some(old) => Replay::at(source, &old.checkpoint, Depth::Incremental).await?,
        None => Replay::from_start(source),
    };

    // Each tile that fills is stored at once. The partial tiles of the tree's right edge follow at the end.
    let size_max = replay.tree.size() + ROUND_EVENTS_MAX;
    let old_edge = replay.tree.partial_tiles();
    replay.advance(size_max, |file| log.create(file)).await?;
    let size = replay.tree.size();
    let edge = replay.tree.partial_tiles();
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

    // The partial forms of a tile that is now full only take room, so the round succeeds even if they remain.
    for (old_tile, _) in old_edge {
        let is_still_partial = edge.iter().any(|(tile, _)| tile.full() == old_tile.full());
        if !is_still_partial && let Err(failure) = log.remove_partial(old_tile).await {
            eprintln!("warning: partial tiles remain: {failure}");
        }
    }
    Ok(Outcome::Stored { checkpoint, has_more: size == size_max })
}

pub(crate) struct Auditor {
    pub(crate) signer: Signer,
    pub(crate) policy: Policy,
    /// The location of the checkpoint to check: the log, or another auditor's output.
    pub(crate) offered: Log,
    /// This location has all that the auditor remembers: its last cosigned checkpoint, and its last sighting.
    pub(crate) cosigned: Log,
    /// Whether this is the first audit, which alone may start without a cosigned checkpoint. An auditor that has lost
    /// its memory would cosign any history.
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
    /// Runs one round of the auditor: checks the offered checkpoint against the cluster's events, and cosigns it.
    ///
    /// If the log is consistent but shorter than what was cosigned, as after a restore, the round fails as unavailable.
    pub(crate) async fn audit(&self, source: &Source, depth: Depth) -> Result<Outcome, Failure> {
        // The delay is measured at this time, because a full audit may end hours after it has read the checkpoint.
        let started_at = SystemTime::now();
        // The cosigned checkpoint is read first. Another process of this auditor may cosign between the two reads, and
        // in the other order the offered checkpoint would then seem to have shrunk.
        let old = self.last_cosigned().await?;
        let cosigned = old.as_ref().map(|old| &old.checkpoint);
        let offered = self.read_offered(cosigned).await?;
        // A second auditor is offered the first auditor's checkpoint, which a restored log may not reach.
        let short_log = source.log.checkpoint_below(&self.policy, offered.size).await?;
        let available = short_log.as_ref().unwrap_or(&offered);

        let replay = self.check_history(source, cosigned, &offered, available, depth).await?;
        let covered_until = self.check_delay(source, &replay, started_at).await?;
        if available.size < replay.tree.size() {
            let log = if short_log.is_some() { &source.log } else { &self.offered };
            return Err(log.behind(available.size, replay.tree.size()));
        }

        let outcome = self.cosign(old, offered).await?;
        self.metrics.set_covered_until(covered_until);
        Ok(outcome)
    }

    /// Cosigns a checkpoint that was checked, and stores it in place of `old`, unless it adds nothing.
    async fn cosign(&self, old: Option<Stored>, offered: Signed) -> Result<Outcome, Failure> {
        // An old checkpoint of the same size is replaced only if it lacks the cosignature of another auditor.
        if old.as_ref().is_some_and(|old| old.checkpoint.size == offered.size && self.policy.open(&old.note).is_ok()) {
            return Ok(Outcome::Unchanged(offered));
        }
        let now_seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let checkpoint = self.signer.cosign(offered, now_seconds);
        let is_stored = self.cosigned.replace_checkpoint(old, &checkpoint).await?;
        Ok(if is_stored { Outcome::Stored { checkpoint, has_more: false } } else { Outcome::Overtaken })
    }

    /// Adds to an alarm's advice which of the cosigned events are proven unchanged.
    ///
    /// The event that the alarm itself names was found in the operator's tiles, and proves nothing. If a signal ends
    /// the proof, the alarm is still returned.
    pub(crate) async fn add_proof(&self, source: &Source, alarm: Failure, depth: Depth) -> Failure {
        let mut shutdown = interruption::graceful_shutdown("");
        if depth == Depth::Full {
            // The proof reads all events, which may take hours.
            output::note(format!("alarm: {alarm}"));
        }
        let proven = match shutdown.or(self.what_is_proven(source, depth)).await {
            Ok(Proof::NothingCosigned) => return alarm,
            Ok(Proof::NeedsFullAudit) => "no events can be proven unchanged without --full".to_owned(),
            Ok(Proof::Unchanged { count, cosigned_size }) => {
                format!("the first {count} of the {cosigned_size} cosigned events are proven unchanged")
            }
            Ok(Proof::OnlyFilesDamaged { cosigned_size }) => {
                return alarm.advise(format!(
                    "all {cosigned_size} cosigned events are proven unchanged, and only the log's files are damaged: \
                     see \"Repair the log's files\" in docs/guides/transparency-log.md"
                ));
            }
            Err(failure) => format!("no events can be proven unchanged: {failure}"),
        };
        let advice = format!("{proven}; {}", alarm.advice.as_deref().unwrap_or_default());
        alarm.advise(advice)
    }

    /// Finds out, after an alarm, how many of the cosigned events the cluster still has unchanged.
    ///
    /// If all events give the cosigned root, all are unchanged. Otherwise they are compared with the log's entries one
    /// by one.
    async fn what_is_proven(&self, source: &Source, depth: Depth) -> Result<Proof, Failure> {
        let Some(cosigned) = self.last_cosigned().await? else { return Ok(Proof::NothingCosigned) };
        if depth == Depth::Incremental {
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

    /// Reads the offered checkpoint. Fails if it is missing, or if nothing was cosigned and this isn't the first audit.
    async fn read_offered(&self, cosigned: Option<&Signed>) -> Result<Signed, Failure> {
        let offered = self.offered.checkpoint(&self.policy).await?;
        if cosigned.is_none() && !self.is_new {
            return Err(Failure::usage(format!("{} has no cosigned checkpoint", self.cosigned.location))
                .advise("check --out, or restore it from a backup; if this is the log's first audit, add --init"));
        }
        let location = &self.offered.location;
        match offered {
            Some(offered) => Ok(offered.checkpoint),
            None if cosigned.is_some() => {
                Err(alarm(format!("{location}: the checkpoint is missing, although one was cosigned earlier")))
            }
            None => Err(Failure::new(Kind::Unavailable, format!("{location} has no checkpoint yet"))),
        }
    }

    /// Fails unless the cluster's events give the roots of all these checkpoints. Returns the replay at the largest
    /// checkpoint.
    ///
    /// `available` is the checkpoint up to which the log has tiles. It is normally the largest, and the tiles are
    /// compared with the events too. A log that was restored from a backup may be behind: then only the roots are
    /// checked beyond the smallest checkpoint.
    async fn check_history<'a>(
        &self,
        source: &'a Source,
        cosigned: Option<&Signed>,
        offered: &Signed,
        available: &Signed,
        depth: Depth,
    ) -> Result<Replay<'a>, Failure> {
        let mut checkpoints = vec![available, offered];
        checkpoints.extend(cosigned);
        checkpoints.sort_by_key(|checkpoint| checkpoint.size);
        let is_log_behind = checkpoints.iter().any(|checkpoint| checkpoint.size > available.size);
        if is_log_behind {
            let mut replay = Replay::at(source, checkpoints[0], depth).await?;
            for checkpoint in checkpoints {
                if !replay.reaches(checkpoint).await? {
                    return Err(alarm(format!(
                        "the log's checkpoint is older than the cosigned checkpoint, and the cluster's events don't \
                         match the root that was signed for size {}",
                        checkpoint.size
                    )));
                }
            }
            return Ok(replay);
        }

        let mut replay = match cosigned {
            Some(cosigned) => Replay::at(source, cosigned, depth).await?,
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
            format!("was recorded {age:.0?} ago")
        } else if lead > self.delay_max {
            format!("is dated {lead:.0?} in the future")
        } else if known_for > self.delay_max {
            format!("the cluster already had {known_for:.0?} ago")
        } else {
            return Ok(recorded_at.min(seen_at).min(started_at));
        };
        let message = format!(
            "the maximum merge delay of {:?} was exceeded: the checkpoint in {} is missing event {}, which {evidence}",
            self.delay_max, self.offered.location, event.number
        );
        Err(Failure::new(Kind::Unhealthy, message).advise(
            "this event and all later events can still be changed without detection. Check this machine's clock, and \
             check that `write` is running; see docs/operating/runbook/JangbuTlogBehind.md",
        ))
    }

    /// Returns when this auditor first noted that the cluster has the event with this number. If the stored sighting
    /// doesn't cover the event, stores a new sighting and returns the present time.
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
