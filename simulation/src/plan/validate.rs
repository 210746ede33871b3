//! Refuses plans that would panic, or would test something else than they say.
//!
//! Each error begins with the field as a scenario file spells it.
//!
//! Not here: the ranges of the fields of faults (`reference.rs`), and faults that turn out to be impossible only during
//! the run (`cluster/skipped.rs`).

use std::{fmt::Display, ops::RangeInclusive};

use anyhow::{Result, anyhow, bail, ensure};
use jangbu_vouchers::terms::Scheme;

use super::{
    ClientPlan, Crowd, DOWN_FOR_SNAPSHOT_MS_MIN, Damage, Engine, Fault, GrowthStage, Kind, MEASURING_MS, Plan,
    QuotaScope, RequestMix, STEPS, Target, Tuning, file,
    reference::{self, Values},
};
use crate::marks;

/// No time in a plan exceeds a day, so that sums of times fit into nanoseconds.
const TIME_MS_MAX: u64 = 86_400_000;

/// `fit_faults` makes no fault shorter than the shortest that is drawn.
const FITTED_MS_MIN: u64 = 10;

/// The cluster as the earlier faults of a plan leave it.
struct Shape {
    voters_count: usize,
    /// How many nodes have a name, including read replicas and replaced nodes.
    nodes_count: usize,
    has_replaced: bool,
}

impl Shape {
    /// Adds the nodes that join because of a fault.
    fn apply(&mut self, kind: &Kind) {
        if kind.grows() {
            self.voters_count += 2;
            self.nodes_count += 2;
        }
        if matches!(kind, Kind::Replace { .. }) {
            self.nodes_count += 1;
            self.has_replaced = true;
        }
    }
}

impl Plan {
    /// Checks that the plan can run as it is written. Its faults need not be sorted.
    pub fn validate(&self) -> Result<()> {
        ensure!(matches!(self.nodes, 3 | 5), "nodes: must be 3 or 5, not {}", self.nodes);
        within("read_replicas", self.read_replicas, 0..=4)?;
        within("duration_ms", self.duration_ms, 1..=TIME_MS_MAX)?;
        within("quiet_from_ms", self.quiet_from_ms.unwrap_or(0), 0..=self.duration_ms)?;
        within("callers_sharing", self.callers_sharing, 0..=100)?;
        ensure!(self.older >> self.nodes == 0, "older: must list only initial voters, n1 to n{}", self.nodes);
        if let Some(init) = self.interrupted_init {
            ensure!(
                init.power_off >> self.nodes == 0,
                "interrupted_init.power_off: must list only initial voters, n1 to n{}",
                self.nodes
            );
            ensure!(
                init.cancels || init.power_off != 0,
                "interrupted_init: set `cancels`, or list a node in `power_off`"
            );
        }
        ensure!(self.leaders_max != Some(0), "leaders_max: must be at least 1, because the first leader counts");
        for (index, name) in self.must_reach.iter().enumerate() {
            let is_known = marks::TABLE.iter().any(|mark| mark.name == name.as_str());
            ensure!(is_known, "must_reach[{index}]: unknown mark `{name}`; see `jangbu-sim list`");
        }

        validate_tuning(&self.tuning).map_err(|error| anyhow!("tuning.{error}"))?;
        ensure!(self.clients.len() <= 100, "client: at most 100 clients are allowed");
        for (index, client) in self.clients.iter().enumerate() {
            validate_client(client).map_err(|error| anyhow!("client[{index}].{error}"))?;
        }
        self.validate_workloads()?;
        self.validate_faults()
    }

    /// Checks the optional workloads: the vouchers, the quota of pending transfers, and the changes of members.
    fn validate_workloads(&self) -> Result<()> {
        if let Some(terms) = &self.vouchers {
            Scheme::parse(terms)
                .map_err(|error| anyhow!("vouchers: expected `true` or the contents of a terms file: {error}"))?;
        }
        if let Some(crowd) = &self.crowd {
            ensure!(self.vouchers.is_some(), "crowd: requires the voucher service; set `vouchers = true`");
            validate_crowd(crowd, self.duration_ms).map_err(|error| anyhow!("crowd.{error}"))?;
        }
        if let Some(quota) = &self.pendings_quota {
            within("pendings_quota.max", quota.max, 1..=1_000_000)?;
            let spares_vouchers = self.vouchers.is_none() || quota.scope == QuotaScope::OneLedger;
            ensure!(spares_vouchers, "pendings_quota.scope: must be `one-ledger` when `vouchers` is set");
        }
        if let Some(from_ms) = self.changes_members_from_ms {
            within("changes_members_from_ms", from_ms, 0..=self.duration_ms - 1)?;
            ensure!(
                self.allows_member_changes(),
                "changes_members_from_ms: can't be combined with faults that add a node, skip an entry, or destroy \
                 synced data"
            );
        }
        Ok(())
    }

    /// Checks the faults in the order of their times, each against the cluster that the earlier faults leave.
    fn validate_faults(&self) -> Result<()> {
        let nodes_count = self.nodes + self.read_replicas;
        let mut shape = Shape { voters_count: self.nodes, nodes_count, has_replaced: false };
        let mut order = Vec::from_iter(0..self.faults.len());
        order.sort_by_key(|index| self.faults[*index].at_ms);

        for index in order {
            let fault = &self.faults[index];
            self.validate_fault(fault, &shape).map_err(|error| anyhow!("fault[{index}].{error}"))?;
            shape.apply(&fault.kind);
        }
        self.validate_liveness_phase(&shape)
    }

    fn validate_liveness_phase(&self, shape: &Shape) -> Result<()> {
        let Some(minority) = &self.stays_faulty else { return Ok(()) };
        let minority_max = shape.voters_count / 2;
        ensure!(minority.len() <= minority_max, "stays_faulty: must list at most {minority_max} of the voters");
        ensure!(
            self.changes_members_from_ms.is_none() && self.crowd.is_none(),
            "stays_faulty: a liveness phase can't be combined with `changes_members_from_ms` or `crowd`"
        );
        minority.iter().try_for_each(|target| validate_target("stays_faulty", *target, shape))
    }

    fn validate_fault(&self, fault: &Fault, shape: &Shape) -> Result<()> {
        validate_fields(&fault.kind, shape)?;
        self.validate_kind(&fault.kind, shape)?;
        self.validate_times(fault, shape)
    }

    /// Checks that a fault has a duration if it needs one, and takes all its steps before the load ends.
    fn validate_times(&self, fault: &Fault, shape: &Shape) -> Result<()> {
        let end_ms = self.duration_ms;
        ensure!(fault.at_ms < end_ms, "at_ms: must be less than `duration_ms` ({end_ms}), not {}", fault.at_ms);
        within("for_ms", fault.for_ms, 0..=TIME_MS_MAX)?;
        let is_lasting_damage = matches!(fault.kind, Kind::Damage(damage) if damage.damage.is_lasting());
        let needs_duration = reference::duration(&fault.kind).is_some() && !is_lasting_damage;
        ensure!(fault.for_ms > 0 || !needs_duration, "for_ms: must be greater than 0 for `{}`", fault.kind.name());
        if let Kind::GradualPartition(course) = fault.kind {
            let steps_ms = course.one_way_ms + course.retransmitted_ms;
            ensure!(steps_ms < fault.for_ms, "for_ms: must exceed the sum of `one_way_ms` and `retransmitted_ms`");
        }
        let last_ms = last_step_ms(fault, shape.voters_count);
        ensure!(last_ms < end_ms, "for_ms: the last step ({last_ms} ms) must come before `duration_ms` ({end_ms})");
        Ok(())
    }

    /// Checks what a fault needs of its other fields, and of the rest of the plan.
    fn validate_kind(&self, kind: &Kind, shape: &Shape) -> Result<()> {
        let replicas = self.read_replica_indexes();
        if let Some([first, second]) = kind.link_ends() {
            let field = if matches!(kind, Kind::OneWay { .. }) { "to" } else { "b" };
            ensure!(first != second, "{field}: the two ends of a link must be different nodes");
        }
        match kind {
            Kind::Partition { first } => {
                ensure!(*first >> shape.nodes_count == 0, "first: must list only nodes n1 to n{}", shape.nodes_count);
                let members_count = shape.voters_count + self.read_replicas;
                let listed_count = first.count_ones() as usize;
                ensure!((1..members_count).contains(&listed_count), "first: each side must have at least one node");
            }
            Kind::DiskLow { count, .. } => within("count", *count, 1..=shape.voters_count)?,
            Kind::Ring if shape.voters_count == 3 => bail!("kind: `ring` has no effect on 3 nodes; set `nodes = 5`"),
            Kind::CrashAtStep { step, .. } if !STEPS.contains(&(step.act, step.place)) => {
                bail!("step: expected one of these `act` and `place` pairs: {}", reference::steps())
            }
            Kind::RetryStorm if self.clients.is_empty() => {
                bail!("kind: `retry-storm` requires at least one `[[client]]`")
            }
            Kind::Grow if shape.voters_count > 5 => bail!("kind: a cluster can't grow beyond 7 voters"),
            Kind::LeaderDeposedGrowing { stages } => {
                ensure!(shape.voters_count == 3, "kind: `leader-deposed-growing` requires a cluster of 3 voters");
                let Some((last, earlier)) = stages.split_last() else { bail!("stages: must not be empty") };
                ensure!(
                    earlier.iter().all(|stage| stage.leaves_learners()),
                    "stages: `promoting` or `replicated` must be the last stage, because it may complete the promotion"
                );
                if let GrowthStage::Promoting { after_ms } = last {
                    within("stages.promoting.after_ms", *after_ms, 0..=1_000)?;
                }
            }
            Kind::Replace { .. } if shape.has_replaced => bail!("kind: `replace` can be used only once per run"),
            Kind::Replace { node: Target::Node(index) } if replicas.contains(index) => {
                bail!("node: must be a voter; a read replica can't be replaced")
            }
            Kind::Damage(Damage { node: Target::Node(index), .. })
            | Kind::WrongDigest { node: Target::Node(index) }
            | Kind::DiskRolledBack { node: Target::Node(index) }
                if replicas.contains(index) =>
            {
                bail!("node: must be a voter, not a read replica")
            }
            Kind::WrongDigest { .. } if self.takes_backups => {
                bail!("kind: `wrong-digest` can't be combined with `takes_backups`, because a backup trusts its node")
            }
            Kind::DiskRestored { node } => {
                ensure!(*node != Target::Leader, "node: must be a follower, not the leader");
                ensure!(self.engine == Engine::Memory, "kind: `disk-restored` requires the `memory` engine");
            }
            Kind::DiskRolledBack { .. } if self.engine != Engine::Memory => {
                bail!("kind: `disk-rolled-back` requires the `memory` engine")
            }
            Kind::Finalize | Kind::RollingUpgrade { back: false, .. } if self.older == 0 => {
                bail!("kind: `{}` requires nodes that start on the older binary; list them in `older`", kind.name())
            }
            _ => {}
        }
        Ok(())
    }
}

impl Kind {
    /// Returns the two nodes of a fault that affects one link.
    pub fn link_ends(&self) -> Option<[Target; 2]> {
        match *self {
            Kind::OneWay { from, to } => Some([from, to]),
            Kind::Partial { a, b } | Kind::Hold { a, b } => Some([a, b]),
            Kind::SlowLink { a, b, .. } | Kind::Loss { a, b, .. } => Some([a, b]),
            _ => None,
        }
    }
}

/// Shortens the faults whose last step would come after the end, and removes those that can't happen. The faults must
/// be sorted.
pub fn fit_faults(faults: &mut Vec<Fault>, voters_count: usize, duration_ms: u64) {
    let is_late = |fault: &Fault| last_step_ms(fault, voters_count) >= duration_ms;
    for fault in faults.iter_mut() {
        while is_late(fault) && fault.for_ms / 2 >= FITTED_MS_MIN {
            fault.for_ms /= 2;
        }
    }
    faults.retain(|fault| !is_late(fault));

    // A ring of three nodes cuts no link.
    faults.retain(|fault| fault.kind != Kind::Ring || voters_count > 3);
    keep_only_first(faults, |kind| matches!(kind, Kind::Replace { .. }));
}

/// Removes each fault that `is_limited` selects, except for the first.
fn keep_only_first(faults: &mut Vec<Fault>, is_limited: fn(&Kind) -> bool) {
    let Some(first) = faults.iter().position(|fault| is_limited(&fault.kind)) else { return };
    let mut later = faults.split_off(first + 1);
    later.retain(|fault| !is_limited(&fault.kind));
    faults.extend(later);
}

/// Returns when a fault takes its last step. Reverting a fault doesn't count, because the end of the load reverts all
/// faults.
pub(super) fn last_step_ms(fault: &Fault, voters_count: usize) -> u64 {
    // A rolling fault gives each voter a turn of `for_ms`.
    let all_turns_ms = fault.for_ms * voters_count as u64;
    let last_turn_ms = all_turns_ms - fault.for_ms;
    let after_ms = match fault.kind {
        Kind::RollingUpgrade { finalize_percent: Some(percent), .. } => last_turn_ms.max(all_turns_ms * percent / 100),
        Kind::RollingRestart | Kind::RollingUpgrade { .. } => last_turn_ms,
        Kind::SnapshotCut { .. } | Kind::SnapshotDamaged | Kind::SnapshotForeign => {
            fault.for_ms.max(DOWN_FOR_SNAPSHOT_MS_MIN)
        }
        Kind::DiskRestored { .. } | Kind::DiskRolledBack { .. } | Kind::CrashLoop { .. } | Kind::TornLog { .. } => {
            fault.for_ms
        }
        _ => 0,
    };
    fault.at_ms + after_ms
}

/// Checks each field of a fault against the values that `list` shows for it.
fn validate_fields(kind: &Kind, shape: &Shape) -> Result<()> {
    for (name, value) in file::kind_fields(kind) {
        let Some(field) = reference::field(kind.name(), &name) else { continue };
        // A number that is too large for `i64` is outside every range.
        let number = value.as_i64().unwrap_or(i64::MAX);
        match field.values {
            _ if value.is_null() => {}
            Values::Node => validate_target(&name, serde_json::from_value(value)?, shape)?,
            Values::Between(min, max) => within(&name, number, min..=max)?,
            Values::Signed(max) => {
                within(&name, number, -max..=max)?;
                ensure!(number != 0, "{name}: must not be 0");
            }
            Values::Step | Values::Other(_) => {}
        }
    }
    Ok(())
}

/// Checks that the node or follower exists when its fault begins.
fn validate_target(field: &str, target: Target, shape: &Shape) -> Result<()> {
    let name = String::from(target);
    let followers_count = shape.voters_count - 1;
    match target {
        Target::Node(index) if index >= shape.nodes_count => {
            bail!("{field}: {name} doesn't exist at that time; the nodes are n1 to n{}", shape.nodes_count)
        }
        Target::Follower(index) if index >= followers_count => {
            bail!("{field}: {name} doesn't exist at that time; the leader has {followers_count} followers")
        }
        _ => Ok(()),
    }
}

/// Keeps the sizes within what a node accepts in its configuration.
fn validate_tuning(tuning: &Tuning) -> Result<()> {
    // Simulated disks are in memory, so a segment is smaller than a node would allow.
    within("segment_bytes", tuning.segment_bytes, 16 << 10..=64 << 20)?;
    within("cache_bytes", tuning.cache_bytes, 4 << 10..=1 << 30)?;
    within("snapshot_after_log_bytes", tuning.snapshot_after_log_bytes, 4 << 10..=1 << 40)?;
    within("log_retention_entries", tuning.log_retention_entries, 0..=1_000_000)?;
    within("absent_voter_log_bytes", tuning.absent_voter_log_bytes, 0..=1 << 40)?;
    within("flush_events", tuning.flush_events, 1..=10_000_000)?;
    within("deadline_ms", tuning.deadline_ms, 10..=60_000)?;
    within("scrub_pause_ms", tuning.scrub_pause_ms, 1..=TIME_MS_MAX)?;
    within("disk_delay_ms", tuning.disk_delay_ms, 0..=100)?;
    within("hurried_calls_percent", tuning.hurried_calls_percent, 0..=100)?;
    // The ids of more wallets would be those of the merchants.
    within("wallets", tuning.wallets, 1..=900)?;

    let optional = |field: &str, size: Option<usize>| match size {
        Some(size) => within(field, size, 1..=10_000_000),
        None => Ok(()),
    };
    optional("accounts_per_stripe", tuning.accounts_per_stripe)?;
    optional("page_text_bytes_max", tuning.page_text_bytes_max)?;
    optional("expiries_per_entry_max", tuning.expiries_per_entry_max)?;
    optional("cached_pendings_max", tuning.cached_pendings_max)?;
    let has_whole_pages = tuning.accounts_per_stripe.is_none_or(|count| count.is_multiple_of(32));
    ensure!(has_whole_pages, "accounts_per_stripe: must be a multiple of 32");
    Ok(())
}

fn validate_client(client: &ClientPlan) -> Result<()> {
    ensure!(!client.habits.is_empty(), "habits: at least one is required; see `jangbu-sim list`");
    within("think_ms", client.think_ms, 1..=2_000)?;
    within("events_max", client.events_max, 1..=1_000)
}

/// Checks a crowd's sizes, that its phases fit into the load, and that its imports and outages fit into its phases.
fn validate_crowd(crowd: &Crowd, duration_ms: u64) -> Result<()> {
    within("wallets", crowd.wallets, 1..=100_000)?;
    within("instances", crowd.instances, 1..=10_000)?;
    within("in_flight", crowd.in_flight, 1..=1_000)?;

    let RequestMix { balances, payments, purchases } = crowd.requests;
    let percent = u64::from(balances) + u64::from(payments) + u64::from(purchases);
    ensure!(percent <= 100, "requests: the percentages must add up to at most 100, not {percent}");
    ensure!(payments > 0, "requests: the percentage of payments must be greater than 0");
    ensure!(percent == 100 || purchases > 0, "requests: the remainder are refunds, so purchases can't be 0");

    ensure!(!crowd.phases.is_empty(), "phases: at least one is required");
    let mut end_ms = MEASURING_MS.end;
    for (index, phase) in crowd.phases.iter().enumerate() {
        within(&format!("phases[{index}].for_ms"), phase.for_ms, 1_000..=TIME_MS_MAX)?;
        within(&format!("phases[{index}].percent"), phase.percent, 1..=2_000)?;
        end_ms += phase.for_ms;
    }
    ensure!(end_ms <= duration_ms, "phases: must end by `duration_ms` ({duration_ms}), not at {end_ms} ms");

    for (index, import) in crowd.imports.iter().enumerate() {
        within(&format!("imports[{index}][0]"), import.at_ms, MEASURING_MS.end..=end_ms - 1)?;
        within(&format!("imports[{index}][1]"), import.wallets, 1..=100_000)?;
    }
    ensure!(crowd.imports.is_sorted_by_key(|import| import.at_ms), "imports: must be in chronological order");

    for (index, outage) in crowd.outages_ms.iter().enumerate() {
        ensure!(crowd.instances > 1, "outages_ms: requires at least 2 instances");
        within(&format!("outages_ms[{index}].start"), outage.start, MEASURING_MS.end..=end_ms - 1)?;
        within(&format!("outages_ms[{index}].end"), outage.end, outage.start + 1..=end_ms)?;
    }
    let is_sorted = crowd.outages_ms.is_sorted_by_key(|outage| outage.start);
    ensure!(is_sorted, "outages_ms: must be in chronological order");
    Ok(())
}

fn within<T: PartialOrd + Display>(field: &str, value: T, range: RangeInclusive<T>) -> Result<()> {
    ensure!(range.contains(&value), "{field}: must be between {} and {}, not {value}", range.start(), range.end());
    Ok(())
}
