//! The cluster's administrative state machine: the cluster version, API tokens, quotas, suspensions, the declarations
//! of ledgers and the audit trail. It is replicated through the Raft log, and does no I/O.
//!
//! Each admin command is a log entry. Applying the entry updates the state and appends a record to the audit trail.
//! That record is also the reply to the caller.
//!
//! Invariants
//! * A command's effect depends only on that command and the earlier ones, so every replica has the same audit trail.
//! * Each audit record includes the hash of the previous record (`proto::audit_chain`).
//! * The audit record of a refused command includes the error message, which is hashed with the rest of the record.
//!   Error messages are therefore part of the format, and every release must word them identically.
//! * The cluster version never decreases. If a command raises it to a version that this binary doesn't support, the
//!   replica stops.
//! * Every command from a suspended identity is refused, regardless of which node accepted the request.
//! * An admin who is restricted to specific ledgers (a *tenant*) can create only a limited number of tokens. A tenant
//!   can't evade this limit by creating more admins, because the tokens that those admins create count toward the
//!   tenant's limit.
//! * All tokens, quotas and declarations are kept in memory. Audit records stay in memory only until they are flushed.
//!
//! Not here: who may send a command (`node`), and the accounting rules (`ledger`).

mod backups;
mod ledgers;
mod quotas;
mod suspension;

use std::{collections::BTreeMap, sync::Arc};

pub use backups::{
    MONITORED_BACKUPS_MAX, NOTE_BACKUP, NOTE_RECOVER, NOTE_RESTORE, backup_note, backup_of, forget_note,
    lost_history_location, lost_history_name, monitor_note, monitored_after,
};
use jangbu_proto::{
    Malformed, audit_chain,
    chart::Charts,
    cluster::v1::{
        AdminCommand, AdminState, AuditRecord, ChangeSuspension, DeclareLedger, MonitoredBackup, Note, Role, Token,
        admin_command::Command, change_suspension::Change,
    },
    identity::LEDGERS_MAX,
    token,
};
pub use ledgers::{DECLARATION_BYTES_MAX, DECLARATIONS_BYTES_MAX, check_change, check_declaration};
use prost::Message;
pub use quotas::{EACH_LEDGER, Quotas};
pub use suspension::{Suspension, suspension_in};

use self::backups::Backups;

/// The first cluster version, and that of a replica which has applied no entry yet.
pub const VERSION_MIN: u32 = 1;

/// The newest cluster version that this binary knows.
pub const VERSION_MAX: u32 = 5;

/// The first version with administrative entries.
pub const VERSION_WITH_ADMIN: u32 = 2;

/// The first version with declarations of ledgers, and with the ledger's rules for named accounts.
pub const VERSION_WITH_NAMES: u32 = 3;

/// The first version in which a refund can have `paid_by`, and in which a void keeps the refusal that it replaces.
pub const VERSION_WITH_PAID_BY: u32 = 4;

/// The first version in which an imported transfer must follow the last expiry, and in which a retry of an imported
/// record doesn't need the flag `imported`.
pub const VERSION_WITH_REVISED_IMPORTS: u32 = 5;

/// The outcome of an audit note on an action that was completed.
pub const NOTE_DONE: &str = "done";

/// The action of the audit note on requests that were skipped.
pub const NOTE_SKIPPED: &str = "skip-entry";

/// The most tokens that a cluster can have, revoked ones included.
pub const TOKENS_MAX: usize = 10_000;

/// How many of the [`TOKENS_MAX`] tokens are reserved, so that only admins of all ledgers can create them.
pub const TOKENS_RESERVED: usize = 1_000;

/// The most tokens that one tenant can create. It is enough for years of monthly rotation, and a fiftieth of all
/// tokens.
pub const TENANT_TOKENS_MAX: usize = 200;

/// The longest text in a command: the addresses of a dozen members fit, and the five texts of a note fit into an entry.
pub const TEXT_BYTES_MAX: usize = 4 << 10;

/// Returns the encoded command that records skipped requests in the audit trail. Every replica makes this command
/// itself, so its bytes are part of the format, as the texts of refusals are.
pub fn skipped_note(requests_count: usize, events_count: usize) -> Vec<u8> {
    let detail = format!("not executed: {events_count} events in {requests_count} requests");
    let note = Note { action: NOTE_SKIPPED.into(), detail, outcome: NOTE_DONE.into() };
    AdminCommand { actor: "-".into(), command: Some(Command::Note(note)), ..AdminCommand::default() }.encode_to_vec()
}

/// The reason why a replica can't apply a committed command, and must stop.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The command raises the cluster to a version that this binary doesn't know.
    #[error("version {version} is newer than the latest supported version, {version_max}")]
    TooNew { version: u32, version_max: u32 },
    /// The command can't be decoded. It was proposed by a newer binary, or by one with a bug.
    #[error("admin: {0}")]
    Unreadable(String),
}

/// The control state of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlState {
    version: u32,
    records_count: u64,
    last_hash: [u8; audit_chain::HASH_BYTES],
    tokens: BTreeMap<String, Token>,
    quotas: Quotas,
    suspension: Suspension,
    backups: Backups,
    /// The declarations. A change copies the index if a reader still has it.
    charts: Arc<Charts>,
    /// The audit records that are not flushed yet, oldest first.
    recent: Vec<AuditRecord>,
    /// How many of the oldest records in `recent` are being flushed.
    sealed: usize,
}

impl Default for ControlState {
    fn default() -> ControlState {
        ControlState {
            version: VERSION_MIN,
            records_count: 0,
            last_hash: [0; audit_chain::HASH_BYTES],
            tokens: BTreeMap::new(),
            quotas: Quotas::default(),
            suspension: Suspension::default(),
            backups: Backups::default(),
            charts: Arc::default(),
            recent: Vec::new(),
            sealed: 0,
        }
    }
}

impl ControlState {
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Sets the version at which a new cluster begins. It leaves no audit record: the cluster has had no other version.
    pub fn begin_at_version(&mut self, version: u32) {
        self.version = version;
    }

    /// Returns the number of audit records that were ever made.
    pub fn records_count(&self) -> u64 {
        self.records_count
    }

    /// Returns the hash of the last audit record, which covers the whole trail. It is all zeros before the first
    /// record.
    pub fn last_hash(&self) -> [u8; audit_chain::HASH_BYTES] {
        self.last_hash
    }

    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &Token> {
        self.tokens.values()
    }

    pub fn token(&self, id: &str) -> Option<&Token> {
        self.tokens.get(id)
    }

    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    pub fn suspension(&self) -> &Suspension {
        &self.suspension
    }

    pub fn charts(&self) -> &Arc<Charts> {
        &self.charts
    }

    /// Returns when the last backup was completed, in log time, or 0 if there was none. Only the metrics use this.
    pub fn backed_up_at(&self) -> u64 {
        self.backups.recorded_at
    }

    /// Returns the index of the last entry that a backup has reported as archived, or 0 if there is none. Only the
    /// metrics use this.
    pub fn backed_up_index(&self) -> u64 {
        self.backups.stored_index
    }

    /// Returns the continuous backups that the cluster monitors, in the order of their locations.
    pub fn monitored_backups(&self) -> &[MonitoredBackup] {
        &self.backups.monitored
    }

    /// Returns the audit records that are still in memory, from `number` on.
    pub fn recent_from(&self, number: u64) -> impl Iterator<Item = &AuditRecord> {
        self.recent.iter().filter(move |record| record.number >= number)
    }

    /// Executes an encoded command, and returns the audit record that it adds. A refused command is recorded too, with
    /// the reason.
    ///
    /// Fails, and records nothing, if the command can't be decoded or raises the version beyond `version_max`, the
    /// latest version that this replica knows.
    pub fn apply(
        &mut self,
        log_index: u64,
        timestamp: u64,
        command: &[u8],
        version_max: u32,
    ) -> Result<&AuditRecord, ControlError> {
        let parsed = AdminCommand::decode(command).map_err(|error| ControlError::Unreadable(error.to_string()))?;
        let asked = parsed.command.ok_or_else(|| ControlError::Unreadable("unknown command".into()))?;

        let outcome = match asked {
            _ if self.suspension.is_identity_suspended(&parsed.actor) => Err(actor_is_suspended(&parsed.actor)),
            Command::Note(note) => {
                self.backups.apply(&note, log_index, timestamp);
                Ok(())
            }
            Command::RaiseVersion(raise) if raise.version > version_max => {
                return Err(ControlError::TooNew { version: raise.version, version_max });
            }
            Command::RaiseVersion(raise) => self.raise_version(raise.version),
            Command::CreateToken(create) => self.create_token(create.token.unwrap_or_default(), timestamp),
            Command::RevokeToken(revoke) => self.revoke_token(&revoke.token_id, timestamp),
            Command::SetQuota(quota) => self.quotas.set(quota),
            Command::ChangeSuspension(change) => self.change_suspension(&parsed.actor, change),
            Command::DeclareLedger(declare) => self.declare_ledger(declare),
        };

        // The record of an accepted command has an empty refusal.
        let refusal = outcome.err().unwrap_or_default();
        self.record(log_index, timestamp, command, refusal);
        Ok(self.recent.last().expect("it was recorded a moment ago"))
    }

    /// Returns the refusal that [`Self::apply`] would record now for a command on tokens, quotas, declarations or the
    /// suspension. Also refuses the command of a revoked token, which a node that lags may have forwarded.
    pub fn check(&self, command: &AdminCommand) -> Result<(), String> {
        if self.token_of(&command.actor).is_some_and(|token| token.revoked_at > 0) {
            return Err(format!("{} is revoked", command.actor));
        }
        if self.suspension.is_identity_suspended(&command.actor) {
            return Err(actor_is_suspended(&command.actor));
        }
        match &command.command {
            Some(Command::CreateToken(create)) => self.check_create(create.token.as_ref().unwrap_or(&Token::default())),
            Some(Command::RevokeToken(revoke)) => self.check_revoke(&revoke.token_id),
            Some(Command::SetQuota(quota)) => self.quotas.check(quota),
            Some(Command::ChangeSuspension(change)) => self.check_suspension(&command.actor, change),
            Some(Command::DeclareLedger(declare)) => self.check_declare(declare),
            Some(Command::Note(_) | Command::RaiseVersion(_)) | None => Ok(()),
        }
    }

    fn raise_version(&mut self, version: u32) -> Result<(), String> {
        if version <= self.version {
            return Err(format!("the cluster is at version {} already", self.version));
        }
        self.version = version;
        Ok(())
    }

    fn create_token(&mut self, token: Token, timestamp: u64) -> Result<(), String> {
        self.check_create(&token)?;
        let tenant = self.tenant_of(&token.tenant).to_owned();
        let token = Token { created_at: timestamp, revoked_at: 0, tenant, ..token };
        self.tokens.insert(token.token_id.clone(), token);
        Ok(())
    }

    /// Fails with the refusal if the token is malformed, if its id was used before, or if it exceeds the cluster's or
    /// its tenant's limit of tokens.
    fn check_create(&self, token: &Token) -> Result<(), String> {
        check_token(token).map_err(|malformed| malformed.to_string())?;
        // The id is checked before the limits, so that a retry learns that its token exists.
        if self.tokens.contains_key(&token.token_id) {
            return Err(format!("token_id: {} was used before", token.token_id));
        }
        if self.tokens.len() >= TOKENS_MAX {
            return Err(format!("there are {TOKENS_MAX} tokens already"));
        }

        let tenant = self.tenant_of(&token.tenant);
        if tenant.is_empty() {
            // An admin of all ledgers creates the token, so the limits of tenants don't apply.
            return Ok(());
        }
        if self.tokens.len() >= TOKENS_MAX - TOKENS_RESERVED {
            return Err(format!("only an admin of all ledgers can create the last {TOKENS_RESERVED} tokens"));
        }
        if self.tokens().filter(|token| token.tenant == tenant).count() >= TENANT_TOKENS_MAX {
            return Err(format!(
                "this tenant has created {TENANT_TOKENS_MAX} tokens; ask an admin of all ledgers for a new admin token"
            ));
        }
        Ok(())
    }

    /// Returns the tenant that a caller belongs to. If a tenant created the caller's token, it is that tenant.
    /// Otherwise it is the caller itself.
    fn tenant_of<'a>(&'a self, caller: &'a str) -> &'a str {
        match self.token_of(caller) {
            Some(token) if !token.tenant.is_empty() => &token.tenant,
            _ => caller,
        }
    }

    /// Returns the token that a caller's name refers to, or `None` if it isn't the name of a known token.
    fn token_of(&self, caller: &str) -> Option<&Token> {
        self.token(caller.strip_prefix(token::NAME_PREFIX)?)
    }

    fn revoke_token(&mut self, id: &str, timestamp: u64) -> Result<(), String> {
        self.check_revoke(id)?;
        self.tokens.get_mut(id).expect("it was found a moment ago").revoked_at = timestamp;
        Ok(())
    }

    fn check_revoke(&self, id: &str) -> Result<(), String> {
        match self.token(id) {
            None => Err(format!("token_id: there is no token {id}")),
            Some(token) if token.revoked_at > 0 => Err(format!("token_id: {id} is revoked already")),
            Some(_) => Ok(()),
        }
    }

    fn change_suspension(&mut self, actor: &str, change: ChangeSuspension) -> Result<(), String> {
        self.check_suspension(actor, &change)?;
        self.suspension.apply(change);
        Ok(())
    }

    fn check_suspension(&self, actor: &str, change: &ChangeSuspension) -> Result<(), String> {
        self.suspension.check(actor, change)?;
        // A misspelt token would have no effect, although the command had succeeded.
        let identities = match &change.change {
            Some(Change::SuspendIdentity(identity)) => std::slice::from_ref(identity),
            Some(Change::SuspendWrites(suspend)) => &suspend.allowed_writers,
            _ => &[],
        };
        let mut token_ids = identities.iter().filter_map(|identity| identity.strip_prefix(token::NAME_PREFIX));
        match token_ids.find(|id| self.token(id).is_none()) {
            Some(id) => Err(format!("identity: there is no token {id}")),
            None => Ok(()),
        }
    }

    fn declare_ledger(&mut self, declare: DeclareLedger) -> Result<(), String> {
        self.check_declare(&declare)?;
        Arc::make_mut(&mut self.charts).insert(declare.declaration.expect("it was checked a moment ago"));
        Ok(())
    }

    fn check_declare(&self, declare: &DeclareLedger) -> Result<(), String> {
        if self.version < VERSION_WITH_NAMES {
            return Err(format!("a declaration requires cluster version {VERSION_WITH_NAMES}"));
        }
        ledgers::check(&self.charts, declare)
    }

    /// Appends a record to the audit trail, chained to the record before by its hash. `refused` is empty if the command
    /// was accepted.
    fn record(&mut self, log_index: u64, timestamp: u64, command: &[u8], refused: String) {
        let mut record = AuditRecord {
            number: self.records_count + 1,
            log_index,
            timestamp,
            command: command.to_vec().into(),
            refused,
            previous_hash: self.last_hash.to_vec().into(),
            hash: Default::default(),
        };
        self.last_hash = audit_chain::hash_of(&record);
        record.hash = self.last_hash.to_vec().into();
        self.records_count = record.number;
        self.recent.push(record);
    }

    /// Returns the records to flush, and keeps them until [`Self::forget_sealed`].
    pub fn seal(&mut self) -> Vec<AuditRecord> {
        assert_eq!(self.sealed, 0, "one flush at a time");
        self.sealed = self.recent.len();
        self.recent.clone()
    }

    /// Drops the audit records whose flush has completed from memory.
    pub fn forget_sealed(&mut self) {
        self.recent.drain(..std::mem::take(&mut self.sealed));
    }

    /// Encodes the whole state except the audit records.
    pub fn encode(&self) -> Vec<u8> {
        let is_anything_suspended = self.suspension != Suspension::default();
        AdminState {
            version: self.version,
            records_count: self.records_count,
            last_hash: self.last_hash.to_vec().into(),
            tokens: self.tokens.values().cloned().collect(),
            quotas: self.quotas.iter().collect(),
            backed_up_at: self.backups.recorded_at,
            backed_up_index: self.backups.stored_index,
            monitored_backups: self.backups.monitored.clone(),
            suspension: is_anything_suspended.then(|| self.suspension.to_wire()),
            ledgers: self.charts.iter().cloned().collect(),
        }
        .encode_to_vec()
    }

    /// Decodes what [`Self::encode`] has written. Returns `None` if the payload is malformed.
    pub fn decode(payload: &[u8]) -> Option<ControlState> {
        let state = AdminState::decode(payload).ok()?;
        Some(ControlState {
            version: state.version,
            records_count: state.records_count,
            last_hash: state.last_hash[..].try_into().ok()?,
            tokens: state.tokens.into_iter().map(|token| (token.token_id.clone(), token)).collect(),
            quotas: Quotas::of(state.quotas),
            suspension: Suspension::from_wire(state.suspension.unwrap_or_default()),
            backups: Backups {
                recorded_at: state.backed_up_at,
                stored_index: state.backed_up_index,
                monitored: state.monitored_backups,
            },
            charts: Arc::new(Charts::from_iter(state.ledgers)),
            recent: Vec::new(),
            sealed: 0,
        })
    }
}

fn actor_is_suspended(actor: &str) -> String {
    format!("{actor} is suspended")
}

/// Checks that every field of a command is bounded and has no control characters. Called before it is proposed: the
/// audit trail keeps a command whole, even a refused one.
pub fn check_fields(command: &AdminCommand) -> Result<(), Malformed> {
    check_text("actor", &command.actor)?;
    check_text("address", &command.address)?;
    match &command.command {
        Some(Command::Note(Note { action, detail, outcome })) => {
            check_text("action", action)?;
            check_text("detail", detail)?;
            check_text("outcome", outcome)
        }
        Some(Command::CreateToken(create)) => check_token(create.token.as_ref().unwrap_or(&Token::default())),
        Some(Command::RevokeToken(revoke)) => token::check_id(&revoke.token_id),
        Some(Command::ChangeSuspension(change)) => suspension::check_fields(change),
        Some(Command::DeclareLedger(declare)) => check_declaration(ledgers::declaration_of(declare)?),
        Some(Command::RaiseVersion(_) | Command::SetQuota(_)) => Ok(()),
        None => Err(Malformed::new("command", "is missing")),
    }
}

fn check_text(field: &str, text: &str) -> Result<(), Malformed> {
    if text.len() > TEXT_BYTES_MAX || text.contains(char::is_control) {
        let rule = format!("must be at most {TEXT_BYTES_MAX} bytes long, without control characters");
        return Err(Malformed::new(field, rule));
    }
    Ok(())
}

/// Checks the fields of a new token, without regard to the tokens that exist.
fn check_token(token: &Token) -> Result<(), Malformed> {
    token::check_id(&token.token_id)?;
    check_text("tenant", &token.tenant)?;
    if token.secret_hash.len() != token::HASH_BYTES {
        return Err(Malformed::new("secret_hash", format!("must be {} bytes long", token::HASH_BYTES)));
    }
    let ledgers = &token.ledgers;
    if ledgers.len() > LEDGERS_MAX || has_duplicates(ledgers) {
        return Err(Malformed::new("ledgers", format!("must list at most {LEDGERS_MAX} ledgers, without duplicates")));
    }
    match token.role() {
        Role::Unspecified => Err(Malformed::new("role", "is required")),
        _ => Ok(()),
    }
}

fn has_duplicates(ledgers: &[u32]) -> bool {
    (1..ledgers.len()).any(|index| ledgers[..index].contains(&ledgers[index]))
}

#[cfg(test)]
mod tests {
    use jangbu_proto::{
        cluster::v1::{CreateToken, RaiseVersion, RevokeToken},
        identity::Ledgers,
    };

    use super::*;

    fn command(command: Command) -> Vec<u8> {
        let actor = "kim".into();
        let address = "127.0.0.1:9".into();
        AdminCommand { actor, address, node_id: 1, forwarded_by: 0, command: Some(command) }.encode_to_vec()
    }

    fn note(action: &str) -> Vec<u8> {
        command(Command::Note(Note { action: action.into(), ..Note::default() }))
    }

    fn backup(outcome: &str) -> Vec<u8> {
        let note = Note { action: NOTE_BACKUP.into(), outcome: outcome.into(), ..Note::default() };
        command(Command::Note(note))
    }

    fn token(id: &str) -> Vec<u8> {
        token_by("", id)
    }

    fn token_by(tenant: &str, id: &str) -> Vec<u8> {
        let token = Token {
            token_id: id.into(),
            tenant: tenant.into(),
            secret_hash: vec![7; 32].into(),
            role: Role::Writer.into(),
            ..Token::default()
        };
        command(Command::CreateToken(CreateToken { token: Some(token) }))
    }

    fn apply(control: &mut ControlState, command: &[u8]) -> AuditRecord {
        let index = control.records_count() + 10;
        control.apply(index, index * 100, command, VERSION_MAX).unwrap().clone()
    }

    #[test]
    fn the_version_rises_and_never_goes_back() {
        let mut control = ControlState::default();
        let raise = |version| command(Command::RaiseVersion(RaiseVersion { version }));
        assert_eq!(apply(&mut control, &raise(2)).refused, "");
        assert_eq!(apply(&mut control, &raise(1)).refused, "the cluster is at version 2 already");
        assert_eq!(control.version(), 2);
        let refused = control.apply(99, 99, &raise(VERSION_MAX + 1), VERSION_MAX);
        assert!(
            matches!(refused, Err(ControlError::TooNew { .. })),
            "an unknown version stops the replica: {refused:?}"
        );
        assert_eq!(control.records_count(), 2);
    }

    #[test]
    fn a_token_is_created_once_and_revoked_once() {
        let mut control = ControlState::default();
        assert_eq!(apply(&mut control, &token("shop")).refused, "");
        assert_eq!(apply(&mut control, &token("shop")).refused, "token_id: shop was used before");
        assert_eq!(apply(&mut control, &token("a b")).refused, "token_id: must be 1 to 64 letters, digits, '-' or '_'");
        let revoke = |id: &str| command(Command::RevokeToken(RevokeToken { token_id: id.into() }));
        assert_eq!(apply(&mut control, &revoke("shop")).refused, "");
        assert_eq!(control.token("shop").unwrap().revoked_at, 1_300);
        assert_eq!(apply(&mut control, &revoke("shop")).refused, "token_id: shop is revoked already");
        assert_eq!(apply(&mut control, &revoke("x")).refused, "token_id: there is no token x");
    }

    #[test]
    fn a_tenant_and_the_admins_that_it_creates_share_one_limit_of_tokens() {
        let mut control = ControlState::default();
        let mut create = |by: &str, id: &str| apply(&mut control, &token_by(by, id)).refused;
        assert_eq!(create("", "0"), "");
        for number in 0..TENANT_TOKENS_MAX {
            assert_eq!(create(&format!("token:{number}"), &(number + 1).to_string()), "");
        }
        for by in ["token:0", "token:1", "token:200"] {
            assert!(create(by, "more").starts_with("this tenant has created 200 tokens"), "{by}");
        }
        assert_eq!(create("token:199", "200"), "token_id: 200 was used before");
        assert_eq!(create("another", "of-another"), "");
        assert_eq!(create("", "successor"), "");
        assert_eq!(create("token:successor", "more"), "");
    }

    #[test]
    fn a_token_takes_as_many_ledgers_on_the_command_line_as_in_the_state() {
        for (ledgers_count, is_accepted) in [(256, true), (257, false)] {
            let ledgers: Vec<u32> = (1..=ledgers_count).collect();
            let argument = Ledgers::Only(ledgers.clone()).to_string();
            assert_eq!(argument.parse::<Ledgers>().is_ok(), is_accepted, "{ledgers_count}");

            let token = Token {
                token_id: "shop".into(),
                secret_hash: vec![7; 32].into(),
                role: Role::Writer.into(),
                ledgers,
                ..Token::default()
            };
            assert_eq!(check_token(&token).is_ok(), is_accepted, "{ledgers_count}");
        }
    }

    #[test]
    fn the_last_tokens_are_reserved_for_admins_of_all_ledgers() {
        let mut control = ControlState::default();
        for number in 0..TOKENS_MAX {
            if number == TOKENS_MAX - TOKENS_RESERVED {
                assert!(apply(&mut control, &token_by("shop", "more")).refused.starts_with("only an admin of all"));
            }
            assert_eq!(apply(&mut control, &token(&number.to_string())).refused, "");
        }
        assert_eq!(apply(&mut control, &token("more")).refused, "there are 10000 tokens already");
    }

    #[test]
    fn of_two_operators_that_suspend_each_other_only_the_first_succeeds() {
        let mut control = ControlState::default();
        let mut suspend = |actor: &str, identity: &str| {
            let change = ChangeSuspension { change: Some(Change::SuspendIdentity(identity.into())) };
            let command = Some(Command::ChangeSuspension(change));
            apply(&mut control, &AdminCommand { actor: actor.into(), command, ..Default::default() }.encode_to_vec())
        };
        assert_eq!(suspend("lee", "token:typo").refused, "identity: there is no token typo");
        assert_eq!(suspend("lee", "kim").refused, "");
        assert_eq!(suspend("kim", "lee").refused, "kim is suspended");
        assert_eq!(apply(&mut control, &note("member remove")).refused, "kim is suspended");
        assert_eq!(ControlState::decode(&control.encode()).unwrap().suspension(), control.suspension());
    }

    #[test]
    fn the_audit_trail_is_an_unbroken_hash_chain() {
        let mut control = ControlState::default();
        let records: Vec<AuditRecord> = (0..4).map(|at| apply(&mut control, &note(&format!("act {at}")))).collect();
        assert_eq!(audit_chain::verify((0, vec![0; 32]), &records), Ok((4, control.last_hash().to_vec())));
    }

    #[test]
    fn the_newest_backup_is_the_last_completed_one() {
        let mut control = ControlState::default();
        assert_eq!(control.backed_up_at(), 0);
        let done = apply(&mut control, &backup(NOTE_DONE)).timestamp;
        apply(&mut control, &backup("broken off"));
        apply(&mut control, &note("leader move"));
        assert_eq!(control.backed_up_at(), done);
        let again = apply(&mut control, &backup(NOTE_DONE)).timestamp;
        assert_eq!(control.backed_up_at(), again);
    }

    #[test]
    fn the_archived_index_is_the_highest_that_was_reported_and_precedes_its_report() {
        let mut control = ControlState::default();
        for archived_index in [7, 5, u64::MAX] {
            apply(&mut control, &command(Command::Note(backup_note(archived_index, "location"))));
            assert_eq!(control.backed_up_index(), 7);
        }
        assert_eq!(ControlState::decode(&control.encode()).unwrap().backed_up_index(), 7);
    }

    #[test]
    fn a_state_from_before_backups_were_recorded_has_none() {
        // AdminState as it was: version 2, one record, its hash, no token.
        let flushed = [&[0x08, 2, 0x10, 1, 0x1a, 32][..], &[7; 32]].concat();
        let mut control = ControlState::decode(&flushed).expect("it is read as it was written");
        assert_eq!((control.version(), control.records_count(), control.last_hash()), (2, 1, [7; 32]));
        assert_eq!(control.backed_up_at(), 0);
        assert_eq!(control.encode(), flushed, "nor does anything else of it change");
        apply(&mut control, &backup(NOTE_DONE));
        assert_eq!(ControlState::decode(&control.encode()).unwrap().backed_up_at(), control.backed_up_at());
        assert!(control.backed_up_at() > 0);
    }

    #[test]
    fn the_note_on_skipped_requests_never_changes() {
        let bytes = b"\x0a\x01-\x52\x39\x0a\x0askip-entry\x12\x25not executed: 12 events in 3 requests\x1a\x04done";
        assert_eq!(skipped_note(3, 12).escape_ascii().to_string(), bytes.escape_ascii().to_string());
    }

    #[test]
    fn an_invalid_command_is_refused_and_changes_nothing() {
        let mut control = ControlState::default();
        assert!(control.apply(1, 1, b"\xff\xff", VERSION_MAX).is_err());
        assert!(control.apply(1, 1, &AdminCommand::default().encode_to_vec(), VERSION_MAX).is_err());
        assert_eq!(control, ControlState::default());
    }

    #[test]
    fn the_state_decodes_without_the_audit_records() {
        let mut control = ControlState::default();
        apply(&mut control, &token("shop"));
        assert_eq!(control.seal().len(), 1);
        apply(&mut control, &note("later"));
        control.forget_sealed();
        assert_eq!(control.recent_from(1).map(|record| record.number).collect::<Vec<_>>(), [2]);
        assert_eq!(control.seal().len(), 1);
        control.forget_sealed();
        assert_eq!(ControlState::decode(&control.encode()), Some(control));
    }
}
