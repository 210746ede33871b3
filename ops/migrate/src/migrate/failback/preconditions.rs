//! Checks what `failback --finish` requires of the cluster, so that the same money can't be spent in both systems.
//!
//! * The cluster's writes are suspended, without exceptions.
//! * Each ledger with a change event or a new account since the cutover is either copied back or explicitly ignored.
//!
//! Not here: the check for later changes in the ledgers that are copied back (`failback.rs`).

use std::collections::BTreeSet;

use futures_util::TryStreamExt as _;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_ledger::ChangeEventsFilter;
use jangbu_program::{
    failure::{Failure, Kind},
    operator::Operator,
};

use crate::target::{self, Position, Target};

/// The ledger of a filter that selects the records of all ledgers.
const ALL_LEDGERS: u32 = 0;

/// The preconditions of `--finish`, which held when this value was created.
pub(super) struct Preconditions<'a> {
    target: Target<'a>,
    /// The node that reports the suspension. It is chosen in advance, because a check may hold the source's locks.
    operator: Operator,
    /// The ledgers that are copied back or ignored.
    covered: BTreeSet<u32>,
    /// The position up to which no other ledger has changed.
    checked: Position,
}

impl<'a> Preconditions<'a> {
    /// Fails unless writes are suspended, and only copied or ignored ledgers have changed after `since`. Blocks on a
    /// quorum.
    pub(super) async fn require(
        global: &GlobalOptions,
        target: Target<'a>,
        copied: &BTreeSet<u32>,
        ignored: &[u32],
        since: Position,
    ) -> Result<Preconditions<'a>, Failure> {
        if let Some(ledger) = ignored.iter().find(|ledger| copied.contains(*ledger)) {
            let message = format!("--ignore-ledgers: the source has accounts in ledger {ledger}, so it is copied back");
            return Err(Failure::usage(message).advise("remove the ledger from --ignore-ledgers"));
        }

        let operator = nodes::reachable(global).await?;
        let covered = copied.iter().chain(ignored).copied().collect();
        let preconditions = Preconditions { target, operator, covered, checked: since };
        let checked = preconditions.check().await?;
        Ok(Preconditions { checked, ..preconditions })
    }

    /// Fails unless the preconditions still hold. Returns the position up to which it has checked. Blocks on a quorum.
    pub(super) async fn check(&self) -> Result<Position, Failure> {
        // The suspension is checked first, so that the position includes every write that preceded it.
        self.require_suspension().await?;
        let now = target::now(self.target).await?.0;
        let changed = self.changed_ledgers(now).await?;

        let left_out: Vec<String> = changed.difference(&self.covered).map(u32::to_string).collect();
        if left_out.is_empty() {
            return Ok(now);
        }
        let left_out = left_out.join(",");
        let message = format!("the source has no accounts in ledger(s) {left_out}, whose changes aren't copied back");
        Err(Failure::new(Kind::Conflict, message).advise(format!(
            "add these ledgers' accounts and transfers to the source: see this message in \
             docs/reference/migration.md. If the old application doesn't need them, add --ignore-ledgers {left_out}"
        )))
    }

    /// Fails unless the cluster refuses the writes of every identity. Blocks on a quorum.
    async fn require_suspension(&self) -> Result<(), Failure> {
        let status = nodes::confirmed_status(&self.operator).await.map_err(|failure| match failure.kind {
            Kind::Denied => failure.advise("--finish requires the auditor role for all ledgers"),
            _ => failure,
        })?;
        if !nodes::has_quorum(&status) {
            return Err(nodes::no_leader(&self.operator.address));
        }

        let suspension = status.suspension.unwrap_or_default();
        let message = if !suspension.writes_suspended {
            "the cluster's writes aren't suspended".to_owned()
        } else if !suspension.allowed_writers.is_empty() {
            format!("the cluster still accepts the writes of {}", suspension.allowed_writers.join(", "))
        } else {
            return Ok(());
        };
        Err(Failure::new(Kind::Conflict, message)
            .advise("run `jangbu suspend writes` without --except, and then run this command again"))
    }

    /// Returns the ledgers with a change event or a new account between the checked position and `now`. Blocks on a
    /// quorum.
    async fn changed_ledgers(&self, now: Position) -> Result<BTreeSet<u32>, Failure> {
        let mut ledgers = BTreeSet::new();
        let mut cursor = self.checked.cursor;
        let mut pages = self.target.client.change_event_pages(ChangeEventsFilter::after(cursor));
        while cursor.next_number() < now.cursor.next_number() {
            let Some(page) = pages.try_next().await? else { break };
            ledgers.extend(page.value.events.iter().map(|event| event.transfer.ledger));
            cursor = page.value.cursor;
        }

        let timestamps = self.checked.log_time + 1..=now.log_time;
        target::each_account(self.target, &BTreeSet::from([ALL_LEDGERS]), timestamps, |account| {
            ledgers.insert(account.ledger);
        })
        .await?;
        Ok(ledgers)
    }
}
