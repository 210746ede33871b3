//! Applies log entries that an old version wrote, and notes those whose results may differ under today's rules.
//!
//! Clients have already been told the old results. So an entry in *doubt* is acceptable only if the state after it has
//! a digest that the old version recorded. A backup contains such digests, and a data directory doesn't.

use std::fmt;

use jangbu_ledger::{Account, AccountFlags, Action, ItemAmount, Selection, Step, StepStatus, Transfer, TransferFlags};
use jangbu_proto::{
    Malformed,
    batch::{Batch, Kind, Operation, RequestView},
    cluster::v1::AuditRecord,
};
use jangbu_raft_store::{
    Command, Entry,
    restore::{EntryResults, RestoreError, Restoring},
};
use openraft::EntryPayload;
use prost::Message as _;

use super::{OldFormat, state::digest_change};

/// An applied entry whose results may differ from those that the old version gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recovery) struct Doubt {
    pub(in crate::recovery) log_index: u64,
    /// What the entry contains, for example "an imported account".
    content: &'static str,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Doubt { log_index, content } = self;
        write!(f, "log entry {log_index} contains {content}, whose result could differ under this version's rules")
    }
}

/// The replay of the entries that follow a converted state.
pub(in crate::recovery) struct Replay {
    format: OldFormat,
    /// The difference between the current digest's sum over the history and that of the old format.
    digest_change: u128,
    /// The first entry in doubt since the last call of [`Self::confirm`].
    doubt: Option<Doubt>,
}

impl Replay {
    pub(super) fn new(format: OldFormat, digest_change: u128) -> Replay {
        Replay { format, digest_change, doubt: None }
    }

    /// Applies the next entry in memory.
    pub(in crate::recovery) async fn apply(
        &mut self,
        restoring: &mut Restoring,
        entry: Entry,
    ) -> Result<(), RestoreError> {
        let log_index = entry.log_id.index;
        let batch = match &entry.payload {
            EntryPayload::Normal(Command(body)) => Some(Batch::parse(body.clone()).map_err(unreadable_entry)?),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        let results = restoring.apply(entry).await?;

        for (key, refusal) in &results.step_refusals {
            self.digest_change = self.digest_change.wrapping_add(digest_change(self.format, key, refusal));
        }
        if self.doubt.is_none()
            && let Some(batch) = batch
            && let Some(content) = doubtful_content(self.format, &batch, &results)
        {
            self.doubt = Some(Doubt { log_index, content });
        }
        Ok(())
    }

    /// Returns the digest that the old version would compute for the current state.
    pub(in crate::recovery) fn old_digest(&self, restoring: &Restoring) -> [u8; 16] {
        let mut digest = restoring.digest();
        digest.journal = digest.journal.wrapping_sub(self.digest_change);
        digest.to_bytes()
    }

    /// Records that the state matches a digest from the old version, which settles all doubts so far.
    pub(in crate::recovery) fn confirm(&mut self) {
        self.doubt = None;
    }

    pub(in crate::recovery) fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }
}

/// Returns the error for an entry that only an old version can decode, such as an imported step of format 7.
pub(super) fn unreadable_entry(cause: Malformed) -> Malformed {
    Malformed::new("entry", format!("can be applied only by the version that wrote it ({cause})"))
}

/// Describes the part of an applied entry whose rules have changed since `format`, if there is one.
fn doubtful_content(format: OldFormat, batch: &Batch, results: &EntryResults) -> Option<&'static str> {
    match batch.kind() {
        Kind::Batch => batch.requests().find_map(|request| doubtful_request(format, request, results)),
        // The audit trail stores the reason for a refusal, and several reasons were reworded.
        Kind::Admin => {
            let is_accepted = AuditRecord::decode(&results.replies[..]).is_ok_and(|record| record.refused.is_empty());
            if is_accepted { None } else { Some("a refused administrative command") }
        }
        Kind::Expiry | Kind::Skipped => None,
    }
}

fn doubtful_request(format: OldFormat, request: &RequestView, results: &EntryResults) -> Option<&'static str> {
    match request.operation {
        Operation::CreateAccounts => request.packed.accounts().find_map(|account| doubtful_account(format, &account)),
        Operation::CreateTransfers => {
            request.packed.transfers().find_map(|transfer| doubtful_transfer(format, &transfer))
        }
        Operation::CreateSteps => request.steps.iter().find_map(|step| doubtful_step(format, step, results)),
    }
}

fn doubtful_account(format: OldFormat, account: &Account) -> Option<&'static str> {
    if !format.has_transactions() {
        return account.id.is_reserved().then_some("an account with a reserved id");
    }
    // An account could be imported into a closed period.
    account.flags.contains(AccountFlags::IMPORTED).then_some("an imported account")
}

fn doubtful_transfer(format: OldFormat, transfer: &Transfer) -> Option<&'static str> {
    // This flag was refused before it had a meaning.
    if transfer.flags.contains(TransferFlags::BACKDATED) {
        return Some("a backdated transfer");
    }
    if format.has_transactions() {
        return None;
    }
    if transfer.id.is_reserved() || transfer.pending_id.is_reserved() {
        return Some("a transfer with a reserved id");
    }
    let changed_flags = TransferFlags::FREEZING.with(TransferFlags::CLOSING_PERIOD);
    transfer.flags.intersects(changed_flags).then_some("a transfer that freezes an account or closes a period")
}

fn doubtful_step(format: OldFormat, step: &Step, results: &EntryResults) -> Option<&'static str> {
    // The same bit meant that the step was imported.
    if step.linked && !format.has_linked_steps() {
        return Some("an imported step");
    }

    // An item that found nothing to take, or to refund, caused a refusal of the whole step.
    let has_open_amount = match &step.action {
        Action::Refund { items: Selection::Listed(items), .. } => {
            items.iter().any(|item| item.amount == ItemAmount::All)
        }
        _ => step.items().iter().any(|item| item.amount == ItemAmount::All),
    };
    if has_open_amount {
        return Some("a step with an item whose amount is `all`");
    }

    // Such a refusal named the item's last source, even if that source still had funds.
    let has_several_sources = step.items().iter().any(|item| item.sources.len() > 1);
    let was_short = results.step_refusals.iter().any(|(_, refusal)| refusal.cause == StepStatus::SourcesInsufficient);
    (has_several_sources && was_short).then_some("a step with several sources")
}

#[cfg(test)]
mod tests {
    use std::{fs, process::Command};

    use jangbu_program::text;

    use super::*;
    use crate::recovery::old_formats::{FORMATS, directory::OldDirectory, workspace::Workspace};

    /// The archives' logs were never purged, so they include all steps and refusals that the flushed states have.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_whole_log_of_each_archive_leads_to_the_digest_that_its_version_recorded() {
        for number in FORMATS {
            let work = tempfile::tempdir().unwrap();
            let archive = format!("../../tests/fixtures/format-{number}.tar.gz");
            assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(work.path()).status().unwrap().success());
            let old = OldDirectory::open(&work.path().join("data")).unwrap();
            let new = work.path().join("new");
            let workspace = Workspace::claim(&new, "a test").unwrap();

            let mut restoring = Restoring::with_state(&new, 4, ([1; 16], [2; 16]), |_| Ok(())).await.unwrap();
            let mut replay = Replay::new(old.format, 0);
            for entry in old.read_log(&workspace, None).unwrap().entries {
                replay.apply(&mut restoring, entry).await.unwrap();
            }

            let verified: serde_json::Value =
                serde_json::from_slice(&fs::read(work.path().join("verify.json")).unwrap()).unwrap();
            let recorded = &verified["replicas"]["replicas"][0]["digest"];
            assert_eq!(*recorded, text::hex(&replay.old_digest(&restoring)), "format {number}");
            // The earlier logs have a freeze, and the later ones have a backdated transfer.
            assert_eq!(replay.doubt().is_none(), matches!(number, 7 | 8), "format {number}");
        }
    }
}
