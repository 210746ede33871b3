//! Opens named accounts: when a step first uses them, or on request.
//!
//! The node looks up a request's named accounts in its own replica, creates the missing ones as the caller, and then
//! books the numeric steps. So the first use of a name takes two commits, and a step that is refused or never proposed
//! may have opened its accounts. A lagging replica sends a redundant creation, which changes nothing.
//!
//! Invariants
//! * No account is opened for a request that is malformed, or that the caller may not send.
//! * A new step isn't proposed if one of its named accounts is known not to match its kind.
//! * A step whose result is already stored gets that result, whatever the state of its accounts.
//! * If a limit prevents an opening, the steps that need the account get the limit's status, and store nothing. As in
//!   `group/quotas/steps.rs`, so do the steps linked to them, and the later steps of their transactions.
//!
//! Not here: resolving the names (`ledgers.rs`).

use std::collections::{BTreeMap, BTreeSet};

use jangbu_ledger::{Account, AccountId, CreateAccountStatus, Step, StepGroup, StepKey, StepResult, StepStatus};
use jangbu_proto::{
    batch::{EVENTS_MAX, EventResult, Operation, Packed, Replies, RepliesBuilder},
    names::NamedAccount,
    reason,
    request::PackedRequest,
};

use super::{CallContext, Created, CreatedSteps, EventStatus, LedgerService};
use crate::{
    error::{CallError, Reason},
    group::quotas,
    service::admission::{QUERY_ITEMS, ReadCost, ReadSource},
    telemetry::outcome_labels::WriteOutcome,
};

/// The named accounts that a replica doesn't have, and those that it has with other fields than their kinds require.
#[derive(Default)]
struct Comparison<'a> {
    missing: Vec<&'a NamedAccount>,
    mismatched: Vec<&'a NamedAccount>,
}

/// The limit that has prevented the opening of an account.
struct Limit {
    reason: Reason,
    message: String,
}

impl Limit {
    fn step_result(&self) -> StepResult {
        let status = match self.reason {
            reason::LOW_DISK_SPACE => StepStatus::LowDiskSpace,
            _ => StepStatus::QuotaExceeded,
        };
        StepResult {
            status,
            state: None,
            booked: false,
            items: Vec::new(),
            legs: Vec::new(),
            balances: Vec::new(),
            refusal: None,
        }
    }
}

impl LedgerService {
    /// Books steps that have named these accounts. Blocks on a quorum, and does so twice if it opens an account.
    pub async fn create_named_steps(
        &self,
        call: &CallContext,
        steps: &[Step],
        named: &[NamedAccount],
    ) -> Result<CreatedSteps, CallError> {
        if !named.is_empty() {
            let mut comparison = self.compare(Vec::from_iter(named)).await?;
            retain_required(&mut comparison.missing, steps);
            if !comparison.missing.is_empty() || !comparison.mismatched.is_empty() {
                // The future is boxed, so that the usual request doesn't carry its state.
                return Box::pin(self.open_and_create_steps(call, steps, comparison)).await;
            }
        }
        self.create_steps(call, steps).await
    }

    /// Opens one account. The result is `created`, or `exists` if the account matches its kind. Blocks on a quorum.
    pub async fn open_named_account(&self, call: &CallContext, named: &NamedAccount) -> Result<Created, CallError> {
        let mut created = self.create(call, opening_request(&[named])).await?;
        if created.outcomes()[0].exists() {
            return Ok(created);
        }

        // The ledger compares more than the kind requires. For example, the account may have been closed.
        self.catch_up(call).await?;
        let found = self.state.lookup_accounts(vec![named.id]).await?.value.pop();
        let existing = found.filter(|existing| named.matches(existing)).ok_or_else(|| mismatch(named))?;
        let result = EventResult { status: CreateAccountStatus::Exists.code(), timestamp: existing.timestamp };
        let mut replies = RepliesBuilder::new();
        replies.push(created.reply.timestamp, [result].into_iter());
        created.reply = Replies::parse(replies.finish()).expect("it was built here").into_views().remove(0);
        Ok(created)
    }

    async fn open_and_create_steps(
        &self,
        call: &CallContext,
        steps: &[Step],
        Comparison { missing, mismatched }: Comparison<'_>,
    ) -> Result<CreatedSteps, CallError> {
        let request = PackedRequest::of_steps(steps)?;
        call.caller.check_roles(request.roles)?;
        call.caller.check_request(&request.ledgers)?;
        drop(request);

        // No creation shows whether the leader has a `must_exist` account that this replica is missing.
        let (mut doubtful, to_open): (Vec<_>, Vec<_>) = missing.into_iter().partition(|account| account.must_exist);
        doubtful.extend(mismatched);
        self.check_kinds(call, steps, doubtful).await?;

        let mut limits = BTreeMap::new();
        for accounts in to_open.chunks(EVENTS_MAX) {
            let different = self.open(call, accounts, &mut limits).await?;
            self.check_kinds(call, steps, different).await?;
        }
        self.create_steps_within(call, steps, &limits).await
    }

    /// Compares named accounts with the accounts in this replica.
    async fn compare<'a>(&self, named: Vec<&'a NamedAccount>) -> Result<Comparison<'a>, CallError> {
        let ids: Vec<AccountId> = named.iter().map(|account| account.id).collect();
        let found = self.state.lookup_accounts(ids).await?.value;
        let mut found = found.iter().peekable();
        let mut comparison = Comparison::default();
        for account in named {
            match found.next_if(|existing| existing.id == account.id) {
                None => comparison.missing.push(account),
                Some(existing) if !account.matches(existing) => comparison.mismatched.push(account),
                Some(_) => {}
            }
        }
        Ok(comparison)
    }

    /// Fails if a new step uses one of the `doubtful` accounts, and that account doesn't match its kind. Blocks on a
    /// quorum, unless `doubtful` is empty.
    async fn check_kinds(
        &self,
        call: &CallContext,
        steps: &[Step],
        doubtful: Vec<&NamedAccount>,
    ) -> Result<(), CallError> {
        if doubtful.is_empty() {
            return Ok(());
        }
        self.catch_up(call).await?;
        let mismatched = self.compare(doubtful).await?.mismatched;
        let mismatched: BTreeMap<AccountId, &NamedAccount> =
            mismatched.into_iter().map(|account| (account.id, account)).collect();

        let groups: Vec<StepGroup<'_>> = StepGroup::all_of(steps).collect();
        for group in groups {
            let used = used_accounts(group.members()).iter().find_map(|used| mismatched.get(&used.id));
            if let Some(account) = used
                && !self.has_stored_result(call, group).await?
            {
                return Err(mismatch(account));
            }
        }
        Ok(())
    }

    /// Creates accounts, and adds those that meet a limit to `limits`. Returns the accounts that exist with other
    /// fields. Blocks on a quorum.
    async fn open<'a>(
        &self,
        call: &CallContext,
        accounts: &[&'a NamedAccount],
        limits: &mut BTreeMap<AccountId, Limit>,
    ) -> Result<Vec<&'a NamedAccount>, CallError> {
        let mut add_limit = |account: &NamedAccount, reason: Reason, cause: &str| {
            let message = format!("failed to open the account `{}`: {cause}", account.name);
            limits.insert(account.id, Limit { reason, message });
        };
        let created = match self.create(call, opening_request(accounts)).await {
            Ok(created) => created,
            Err(CallError::Precondition { reason, message }) => {
                accounts.iter().for_each(|account| add_limit(account, reason, &message));
                return Ok(Vec::new());
            }
            // Whether or not the accounts were opened, no step was proposed.
            Err(CallError::OutcomeUnknown { .. }) => return Err(CallError::NotProposed),
            Err(error) => return Err(error),
        };

        let mut different = Vec::new();
        for (account, outcome) in accounts.iter().zip(created.outcomes()) {
            match outcome.status {
                EventStatus::Account(CreateAccountStatus::QuotaExceeded) => {
                    add_limit(account, reason::QUOTA_EXCEEDED, "a quota was reached; see `jangbu quota show`");
                }
                EventStatus::Account(CreateAccountStatus::LowDiskSpace) => {
                    add_limit(account, reason::LOW_DISK_SPACE, "disk space is low; an operator must add disk space");
                }
                _ if outcome.exists() => {}
                _ => different.push(*account),
            }
        }
        Ok(different)
    }

    /// Books the steps that aren't affected by the `limits` on their accounts. Fails if all steps are affected.
    async fn create_steps_within(
        &self,
        call: &CallContext,
        steps: &[Step],
        limits: &BTreeMap<AccountId, Limit>,
    ) -> Result<CreatedSteps, CallError> {
        if limits.is_empty() {
            return self.create_steps(call, steps).await;
        }
        let mut admitted = Vec::new();
        let mut refused: Vec<(usize, &Limit)> = Vec::new();
        let mut refused_transactions: BTreeMap<StepKey, &Limit> = BTreeMap::new();

        let groups: Vec<StepGroup<'_>> = StepGroup::all_of(steps).collect();
        for group in groups {
            let members = group.members();
            let own_limit = required_accounts(members).iter().find_map(|id| limits.get(id));
            let earlier_limit =
                members.iter().find_map(|step| refused_transactions.get(&step.key().opening()).copied());
            if let Some(limit) = own_limit.or(earlier_limit)
                && !self.has_stored_result(call, group).await?
            {
                for step in members {
                    refused.push((admitted.len() + refused.len(), limit));
                    refused_transactions.insert(step.key().opening(), limit);
                }
            } else {
                admitted.extend_from_slice(members);
            }
        }

        if let Some((_, limit)) = refused.first() {
            if admitted.is_empty() {
                return Err(CallError::precondition(limit.reason, limit.message.clone()));
            }
            call.tracked.note_partial_failure(WriteOutcome::of_limit(limit.reason));
        }
        let mut created = self.create_steps(call, &admitted).await?;
        for (index, limit) in refused {
            created.results.insert(index, limit.step_result());
        }
        Ok(created)
    }

    /// Returns whether the ledger would answer a group or a lone step with a stored result. Blocks on the disk.
    async fn has_stored_result(&self, call: &CallContext, group: StepGroup<'_>) -> Result<bool, CallError> {
        let cost = ReadCost { items_count: QUERY_ITEMS, source: ReadSource::Disk };
        self.admission.run_query(call, cost, quotas::has_stored_result(&self.state, group)).await
    }
}

/// Keeps each account once, and only if the steps require it.
fn retain_required(accounts: &mut Vec<&NamedAccount>, steps: &[Step]) {
    if !accounts.is_empty() {
        let mut required = required_accounts(steps);
        accounts.retain(|account| required.remove(&account.id));
    }
}

/// Returns the accounts without which the steps would be refused.
fn required_accounts(steps: &[Step]) -> BTreeSet<AccountId> {
    used_accounts(steps).into_iter().filter(|used| !used.is_optional).map(|used| used.id).collect()
}

/// One mention of an account in a step.
struct UsedAccount {
    id: AccountId,
    /// Whether the account is an optional source, which pays nothing if it doesn't exist.
    is_optional: bool,
}

fn used_accounts(steps: &[Step]) -> Vec<UsedAccount> {
    let required = |id: AccountId| UsedAccount { id, is_optional: false };
    let mut used = Vec::new();
    for step in steps {
        used.extend(step.conditions.iter().map(|condition| required(condition.account_id)));
        used.extend(step.paid_by.map(required));
        for item in step.items() {
            used.extend(item.to.map(required));
            used.extend(item.splits.iter().map(|split| required(split.account_id)));
            for (index, source) in item.sources.iter().enumerate() {
                used.push(UsedAccount { id: source.account_id, is_optional: item.is_source_optional(index) });
            }
        }
    }
    used
}

fn opening_request(named: &[&NamedAccount]) -> PackedRequest {
    let accounts: Vec<Account> = named.iter().map(|account| account.to_account()).collect();
    PackedRequest::new(Operation::CreateAccounts, Packed::of_accounts(&accounts)).expect("the accounts fit a request")
}

/// Returns the error for an account that a numeric request has created with other fields than its kind requires.
pub(super) fn mismatch(account: &NamedAccount) -> CallError {
    let NamedAccount { id, name, code, flags, .. } = account;
    let limit_flag = flags.names().next().unwrap_or("no flag that limits its balance");
    let message = format!(
        "the account `{name}` exists, but doesn't match its kind, which requires the code {code} and {limit_flag}; \
         close that account (id {id}), and use another key"
    );
    CallError::precondition(reason::REFUSED, message)
}
