//! Performs administrative actions, and records them in the audit trail, which is replicated through the log.
//!
//! Changing a token, a quota, a declaration, the list of suspended callers or the cluster version takes a single log
//! entry. Applying that entry also produces the audit record. Other actions, such as a membership change, are recorded
//! by separate entries called *notes*. Usually the leader commits one note to record the request, performs the action
//! (see `membership.rs`, for example), and then commits a second note to record the outcome.
//!
//! A cluster below version 2 has no audit trail, and doesn't write notes.
//!
//! Invariants
//! * A membership change, or a leadership transfer by an operator, runs only after its request is recorded. The
//!   creation of a cluster is recorded afterwards, because no log exists before it.
//! * Actions on a single node (drain, snapshot) and reads of the whole state (backup, export) run even if their note
//!   can't be committed in time, because an operator may need them when the quorum is lost.
//! * However, such an action doesn't run if the cluster explicitly refuses its note. That happens only if the caller is
//!   suspended. The node that received the call may be lagging, and so may not have known about the suspension.
//! * A change of tokens or quotas is first validated against the state, and isn't proposed if it would be refused. A
//!   tenant that has reached its token limit therefore can't fill the log with refused changes.
//! * The cluster version is raised only when every member reports that its binary supports the new version. Read
//!   replicas are exempt: a read replica with an older binary stops, and must be replaced.
//!
//! Not here: what the actions mean (`jangbu_control`), who may request them (`authorization.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_proto::{
    Malformed,
    cluster::v1::{
        AdminCommand, AuditRecord, ChangeSuspension, CreateToken, DeclareLedger, FinalizeUpgradeReply, Note, Quota,
        RaiseVersion, RecordRequest, RevokeToken, Token, admin_command::Command,
    },
    reason,
};
use jangbu_raft_store::{
    StateReader,
    control::{
        MONITORED_BACKUPS_MAX, NOTE_DONE, TEXT_BYTES_MAX, VERSION_WITH_ADMIN, VERSION_WITH_NAMES, backup_note,
        check_fields, forget_note, lost_history_name, monitor_note,
    },
};
use prost::Message as _;
use tokio::{
    sync::{Mutex, oneshot},
    time::{Instant, sleep, timeout_at},
};

use crate::{
    error::{CallError, identity_suspended},
    group::{
        declarations::check_change_by_tenant,
        known_leader::Route,
        membership::Membership,
        read_index::Reader,
        write::proposer::{Proposer, Unapplied},
    },
    peers::Purpose,
    process::Tasks,
};

/// The caller on whose behalf an action is recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Actor {
    /// The caller's authenticated name, or `-` if the caller wasn't authenticated.
    pub name: String,
    /// The caller's IP address, which is empty if it isn't known.
    pub address: String,
    /// The node that has reported the name and the address. It is `None` if this node has authenticated the caller.
    pub forwarded_by: Option<u64>,
}

/// How long an action on one node waits for its record: longer than an election, but short for an operator.
const RECORD_LIMIT: Duration = Duration::from_secs(2);

/// The longest name of a backup's destination.
const LOCATION_BYTES_MAX: usize = 512;

/// The most accounts that the warnings of an upgrade list.
const LISTED_ACCOUNTS_MAX: usize = 100;

/// The pause between attempts to find the leader.
const RECORD_PAUSE: Duration = Duration::from_millis(20);

/// The outcome in the note that is recorded before its action is done.
const NOTE_REQUESTED: &str = "";

pub struct Administration {
    pub proposer: Arc<Proposer>,
    pub state: StateReader,
    pub reader: Arc<Reader>,
    pub membership: Arc<Membership>,
    pub tasks: Tasks,
    /// The lock that is held from the check of a change of tokens or quotas until its entry is applied or lost.
    pub changing: Arc<Mutex<()>>,
}

impl Administration {
    /// Records the request for an action, does `work`, and records its outcome. If the request can't be recorded,
    /// `work` isn't done. A cluster version without an audit trail records nothing. Runs on the leader, and blocks on a
    /// quorum.
    pub async fn audited<T>(
        &self,
        caller: &Actor,
        action: &str,
        detail: String,
        deadline: Instant,
        work: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        if !self.has_version(VERSION_WITH_ADMIN, deadline).await? {
            return work.await;
        }
        let note = |outcome: &str| Note { action: action.into(), detail: detail.clone(), outcome: outcome.into() };
        self.record(caller, note(NOTE_REQUESTED), deadline).await?;
        let done = work.await;
        // The leader may have changed by now; perhaps that was the action.
        if let Err(error) = self.record(caller, note(&outcome_of(&done)), deadline).await {
            tracing::info!(action, %error, "the audit trail has an action's request, but is missing its outcome");
        }
        done
    }

    /// Does `work` even if it can't be recorded, because it may be the cure for a cluster that commits nothing. Tries
    /// to record the request before, and the outcome after. Blocks on a quorum, at most for `RECORD_LIMIT` each time.
    pub async fn audited_if_possible<T>(
        &self,
        caller: &Actor,
        action: &str,
        detail: String,
        deadline: Instant,
        work: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        if self.state.version() < VERSION_WITH_ADMIN {
            return work.await;
        }
        let note = |outcome: &str| Note { action: action.into(), detail: detail.clone(), outcome: outcome.into() };
        self.record_unless_suspended(caller, note(NOTE_REQUESTED)).await?;
        let done = work.await;
        let limit = deadline.min(Instant::now() + RECORD_LIMIT);
        if let Err(error) = self.record(caller, note(&outcome_of(&done)), limit).await {
            tracing::warn!(action, caller = caller.name, %error, "failed to write an audit record");
        }
        done
    }

    /// Tries to record that a client reads this node's whole state. Fails only if the caller is suspended, because a
    /// backup must be possible without a quorum. Blocks on a quorum, at most for `RECORD_LIMIT`.
    pub async fn record_reading(&self, caller: &Actor, action: &str, detail: String) -> Result<(), CallError> {
        if self.state.version() < VERSION_WITH_ADMIN {
            return Ok(());
        }
        let detail = format!("node {}, {detail}", self.membership.identity.node_id);
        let note = Note { action: action.into(), detail, outcome: NOTE_DONE.into() };
        self.record_unless_suspended(caller, note).await
    }

    /// Tries to record a note. Fails if the cluster refuses it, which it does only for a suspended caller.
    ///
    /// This ignores the caller's deadline, because a very short one would let the caller escape the refusal.
    async fn record_unless_suspended(&self, caller: &Actor, note: Note) -> Result<(), CallError> {
        let action = note.action.clone();
        let outcome = note.outcome.clone();
        match self.record(caller, note, Instant::now() + RECORD_LIMIT).await {
            Ok(_) => {}
            Err(CallError::Precondition { reason: reason::REFUSED, .. }) => {
                return Err(identity_suspended(&caller.name));
            }
            Err(error) => {
                tracing::warn!(action, outcome, caller = caller.name, %error, "failed to write an audit record");
            }
        }
        Ok(())
    }

    /// Records that the cluster was created of the nodes at these addresses, once this node has applied its first
    /// entries. Blocks on a quorum.
    pub async fn record_bootstrap(
        &self,
        caller: &Actor,
        addresses: String,
        deadline: Instant,
    ) -> Result<(), CallError> {
        self.reader.check(deadline).await?;
        if self.state.version() >= VERSION_WITH_ADMIN {
            let note = Note { action: "cluster init".into(), detail: addresses, outcome: NOTE_DONE.into() };
            self.record(caller, note, deadline).await?;
        }
        Ok(())
    }

    /// Records a finished backup, so that every node knows of it. Blocks on a quorum.
    pub async fn record_backup(
        &self,
        caller: &Actor,
        log_index: u64,
        location: &str,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        self.require_admin_entries(deadline).await?;
        check_location(location)?;
        self.record(caller, backup_note(log_index, location), deadline).await
    }

    /// Makes every node monitor a continuous backup, unless they do already. Blocks on a quorum in that case.
    pub async fn monitor_backup(
        &self,
        caller: &Actor,
        log_index: u64,
        location: &str,
        deadline: Instant,
    ) -> Result<(), CallError> {
        if self.monitored_name(location).is_some() {
            return Ok(());
        }
        if self.state.monitored_backups().len() >= MONITORED_BACKUPS_MAX {
            let message = format!(
                "the cluster already monitors {MONITORED_BACKUPS_MAX} continuous backups; run `jangbu backup forget` \
                 for one that was retired"
            );
            return Err(CallError::precondition(reason::REFUSED, message));
        }
        self.require_admin_entries(deadline).await?;
        check_location(location)?;
        let log_index = log_index.min(self.state.applied().log_index);
        self.record(caller, monitor_note(log_index, location), deadline).await.map(drop)
    }

    /// Stops the monitoring of a continuous backup. Blocks on a quorum.
    pub async fn forget_backup(
        &self,
        caller: &Actor,
        location: &str,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        self.reader.check(deadline).await?;
        let Some(name) = self.monitored_name(location) else {
            let monitored = self.state.monitored_backups();
            let monitored: Vec<String> = monitored.into_iter().map(|backup| backup.location).collect();
            let known = if monitored.is_empty() { "none".into() } else { monitored.join(", ") };
            let message = format!("location: no continuous backup is monitored there; the monitored ones are: {known}");
            return Err(CallError::precondition(reason::REFUSED, message));
        };
        self.record(caller, forget_note(&name), deadline).await
    }

    /// Records that a backup has entries which the cluster has lost. Every node reports that until an operator forgets
    /// the backup. Blocks on a quorum.
    pub async fn record_lost_history(
        &self,
        caller: &Actor,
        location: &str,
        deadline: Instant,
    ) -> Result<(), CallError> {
        self.reader.check(deadline).await?;
        if self.monitored_name(location).is_some_and(|name| name == location) {
            self.record(caller, forget_note(location), deadline).await?;
        }
        // The backup can't be continued, so none of this cluster's entries counts as stored in it.
        self.monitor_backup(caller, 0, &lost_history_name(location), deadline).await
    }

    /// Returns the name under which a backup's location is monitored, if it is.
    fn monitored_name(&self, location: &str) -> Option<String> {
        let mut names = self.state.monitored_backups().into_iter().map(|backup| backup.location);
        names.find(|name| name == location || *name == lost_history_name(location))
    }

    /// Records an action that is done by other means, here or at the leader. While there is no leader, retries for up
    /// to `RECORD_LIMIT`. Blocks on a quorum.
    pub async fn record(&self, caller: &Actor, note: Note, deadline: Instant) -> Result<AuditRecord, CallError> {
        let command = self.command(caller, Command::Note(note));
        // The leader checks the fields too, but a refusal by another node would look like an unknown outcome.
        check_fields(&command)?;
        let leader_until = deadline.min(Instant::now() + RECORD_LIMIT);
        loop {
            match self.record_once(command.clone(), deadline).await {
                // It is in no log, so a retry can't record it twice.
                Err(CallError::Unavailable { .. }) if Instant::now() + RECORD_PAUSE < leader_until => {
                    sleep(RECORD_PAUSE).await;
                }
                recorded => return recorded,
            }
        }
    }

    /// Makes one attempt to record a note, here or at the leader. `Unavailable` means that the note is in no log.
    async fn record_once(&self, command: AdminCommand, deadline: Instant) -> Result<AuditRecord, CallError> {
        match self.membership.route() {
            Route::Here => self.propose(command, deadline).await,
            Route::There(leader, node) => {
                let link = self.membership.peers.link(leader, &node, Purpose::Append);
                let asked = async {
                    let request = RecordRequest { envelope: Some(link.envelope()), command: Some(command) };
                    link.client()?.record(request).await
                };
                match timeout_at(deadline, asked).await {
                    Ok(Ok(record)) => Ok(record.into_inner()),
                    Ok(Err(status)) if reason::details(&status).reason == reason::NOT_LEADER => {
                        Err(CallError::unavailable(reason::NOT_LEADER, "the leader has changed; try again"))
                    }
                    Ok(Err(status)) if reason::details(&status).reason == reason::REFUSED => {
                        Err(CallError::precondition(reason::REFUSED, status.message()))
                    }
                    Ok(Err(_)) | Err(_) => Err(CallError::outcome_unknown()),
                }
            }
            Route::Unknown => Err(CallError::unavailable(reason::NO_LEADER, "no leader is known")),
        }
    }

    /// Records an action on another member, at its request. Blocks on a quorum.
    pub async fn record_for(
        &self,
        member: u64,
        command: Option<AdminCommand>,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        let command = command.ok_or_else(|| Malformed::new("command", "is missing"))?;
        match command.command {
            Some(Command::Note(_)) if command.node_id == member => self.propose(command, deadline).await,
            _ => Err(Malformed::new("command", "isn't an audit note for an action on the sending node").into()),
        }
    }

    pub async fn create_token(
        &self,
        caller: &Actor,
        token: Token,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        self.change(caller, Command::CreateToken(CreateToken { token: Some(token) }), deadline).await
    }

    pub async fn revoke_token(
        &self,
        caller: &Actor,
        token_id: String,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        self.change(caller, Command::RevokeToken(RevokeToken { token_id }), deadline).await
    }

    pub async fn set_quota(&self, caller: &Actor, quota: Quota, deadline: Instant) -> Result<AuditRecord, CallError> {
        self.change(caller, Command::SetQuota(quota), deadline).await
    }

    /// Declares a ledger, or changes its declaration. `granted` has the caller's ledgers if the caller is a tenant. The
    /// cluster's version must support declarations. Runs on the leader, and blocks on a quorum.
    pub async fn declare_ledger(
        &self,
        caller: &Actor,
        granted: Option<&[u32]>,
        declare: DeclareLedger,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        let check_caller = || match granted {
            Some(granted) => check_change_by_tenant(&self.state.charts(), granted, &declare),
            None => Ok(()),
        };
        self.change_if(caller, Command::DeclareLedger(declare.clone()), check_caller, deadline).await
    }

    pub async fn change_suspension(
        &self,
        caller: &Actor,
        change: ChangeSuspension,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        self.change(caller, Command::ChangeSuspension(change), deadline).await
    }

    /// Fails if the state would refuse a change of the suspension.
    pub fn check_suspension_change(&self, caller: &Actor, change: &ChangeSuspension) -> Result<(), CallError> {
        let command = self.command(caller, Command::ChangeSuspension(change.clone()));
        check_fields(&command)?;
        self.state.check_admin(&command).map_err(|refused| CallError::precondition(reason::REFUSED, refused))
    }

    /// Proposes a change of tokens, quotas or the suspension, unless the state refuses it. Runs on the leader, and
    /// blocks on a quorum.
    async fn change(&self, caller: &Actor, command: Command, deadline: Instant) -> Result<AuditRecord, CallError> {
        self.change_if(caller, command, || Ok(()), deadline).await
    }

    /// Proposes a change, unless `check_caller` or the state refuses it. `check_caller` runs first, so that a caller
    /// learns nothing from the state's refusal of a change that it may not make.
    async fn change_if(
        &self,
        caller: &Actor,
        command: Command,
        check_caller: impl Fn() -> Result<(), CallError>,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        self.require_admin_entries(deadline).await?;
        let command = self.command(caller, command);
        check_fields(&command)?;
        if check_caller().is_err() || self.state.check_admin(&command).is_err() {
            // A new leader may have yet to apply the token that is revoked.
            self.reader.check(deadline).await?;
        }
        // One at a time, or concurrent duplicates would all pass the check.
        let turn =
            timeout_at(deadline, self.changing.clone().lock_owned()).await.map_err(|_| CallError::NotProposed)?;
        check_caller()?;
        self.state.check_admin(&command).map_err(|refused| CallError::precondition(reason::REFUSED, refused))?;

        let proposer = self.proposer.clone();
        let command = command.encode_to_vec();
        let (sender, receiver) = oneshot::channel();
        // In a task, so that a cancelled call doesn't release the lock while its entry is in flight.
        self.tasks.spawn(async move {
            let proposed = proposer.administer(&command).await;
            drop(turn);
            let _ = sender.send(proposed);
        });
        answer(async { receiver.await.unwrap_or(Err(Unapplied::Unknown)) }, deadline).await
    }

    /// Raises the cluster's version as far as every member's binary allows; with `dry_run`, only reports what it would
    /// do. Blocks on all members.
    pub async fn finalize(
        &self,
        caller: &Actor,
        dry_run: bool,
        deadline: Instant,
    ) -> Result<FinalizeUpgradeReply, CallError> {
        // No node joins between the check and the entry.
        let _changes_lock = self.membership.try_lock_changes()?;
        let nodes = self.membership.versions(deadline).await?;
        let version_before = self.state.version();
        let version = nodes.iter().map(|node| node.cluster_version_max).min().unwrap_or(version_before);
        if version < version_before {
            let behind =
                nodes.iter().find(|node| node.cluster_version_max < version_before).map_or(0, |node| node.node_id);
            let message =
                format!("node {behind} supports versions up to {version}, but the cluster is at {version_before}");
            return Err(CallError::precondition(reason::WRONG_VERSION, message));
        }
        let mut warnings = self.membership.read_replica_warnings(version, deadline).await;
        if version > version_before && !dry_run {
            let command = Command::RaiseVersion(RaiseVersion { version });
            self.propose(self.command(caller, command), deadline).await?;
        }
        // This follows the entry, after which no such account can be created.
        if version_before < VERSION_WITH_NAMES {
            warnings.extend(self.named_range_warnings().await);
        }
        Ok(FinalizeUpgradeReply { version_before, version, nodes, warnings })
    }

    /// Returns a warning for each of the first accounts that have no name, but an id in the range of named accounts.
    async fn named_range_warnings(&self) -> Vec<String> {
        let accounts = self.state.unnamed_accounts_in_named_range(LISTED_ACCOUNTS_MAX + 1).await;
        let mut warnings = Vec::new();
        for account in accounts.iter().take(LISTED_ACCOUNTS_MAX) {
            warnings.push(format!(
                "account {} in ledger {} has an id in the range of named accounts; it keeps working, but a name with \
                 the same id can't be used",
                account.id, account.ledger
            ));
        }
        if accounts.len() > LISTED_ACCOUNTS_MAX {
            warnings.push(format!("more than {LISTED_ACCOUNTS_MAX} accounts have ids in the range of named accounts"));
        }
        warnings
    }

    /// Returns whether the cluster's version is at least `version`. Before it returns false, it catches up with the
    /// leader, which blocks on a quorum.
    async fn has_version(&self, version: u32, deadline: Instant) -> Result<bool, CallError> {
        if self.state.version() < version {
            // This node may have yet to apply the entry that set the version.
            self.reader.check(deadline).await?;
        }
        Ok(self.state.version() >= version)
    }

    /// Fails unless the cluster's version supports administrative entries. May block on a quorum.
    pub async fn require_admin_entries(&self, deadline: Instant) -> Result<(), CallError> {
        self.require_version(VERSION_WITH_ADMIN, deadline).await
    }

    /// Fails unless the cluster's version is at least `version`. May block on a quorum.
    pub async fn require_version(&self, version: u32, deadline: Instant) -> Result<(), CallError> {
        if self.has_version(version, deadline).await? {
            return Ok(());
        }
        let message = format!(
            "this operation requires cluster version {version}: once every node is running the new binary, run: \
             jangbu upgrade finalize"
        );
        Err(CallError::precondition(reason::WRONG_VERSION, message))
    }

    fn command(&self, caller: &Actor, command: Command) -> AdminCommand {
        AdminCommand {
            actor: caller.name.clone(),
            address: caller.address.clone(),
            node_id: self.membership.identity.node_id,
            forwarded_by: caller.forwarded_by.unwrap_or(0),
            command: Some(command),
        }
    }

    /// Proposes a command, and returns its record. Fails unless this node leads. Blocks on a quorum.
    async fn propose(&self, command: AdminCommand, deadline: Instant) -> Result<AuditRecord, CallError> {
        check_fields(&command)?;
        let command = command.encode_to_vec();
        answer(self.proposer.administer(&command), deadline).await
    }
}

/// Waits for the record of a proposed command; a refusal in it is an error.
async fn answer(
    proposed: impl Future<Output = Result<AuditRecord, Unapplied>>,
    deadline: Instant,
) -> Result<AuditRecord, CallError> {
    match timeout_at(deadline, proposed).await {
        Ok(Ok(record)) if record.refused.is_empty() => Ok(record),
        Ok(Ok(record)) => Err(CallError::precondition(reason::REFUSED, record.refused)),
        Ok(Err(Unapplied::NotProposed)) => {
            Err(CallError::unavailable(reason::NOT_LEADER, "the leader has changed; try again"))
        }
        Ok(Err(Unapplied::Unknown)) | Err(_) => Err(CallError::outcome_unknown()),
    }
}

/// Returns an action's outcome as the text for its note. The text is cleaned and shortened so that [`check_fields`]
/// accepts it, because the action has already happened and should be recorded.
fn outcome_of<T>(done: &Result<T, CallError>) -> String {
    let outcome = match done {
        Ok(_) => NOTE_DONE.to_owned(),
        Err(error) => error.to_string(),
    };
    // A character has at most four bytes.
    outcome.replace(char::is_control, " ").chars().take(TEXT_BYTES_MAX / 4).collect()
}

fn check_location(location: &str) -> Result<(), Malformed> {
    if location.is_empty() {
        return Err(Malformed::new("location", "must not be empty"));
    }
    if location.len() > LOCATION_BYTES_MAX {
        let reason = format!("is {} bytes long; the maximum is {LOCATION_BYTES_MAX}", location.len());
        return Err(Malformed::new("location", reason));
    }
    Ok(())
}
