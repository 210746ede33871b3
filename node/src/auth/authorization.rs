//! Decides what each caller may do: which RPCs it may call, which ledgers it may access, and at what rate.
//!
//! `credentials.rs` verifies the caller's certificate or token, and produces a `Grant`: the caller's name, its roles
//! and the ledgers that it may access. If the grant has the roles that the RPC requires (`required_roles`), the call
//! receives an `Authorization`.
//!
//! Invariants
//! * Access is denied by default. If an RPC isn't listed in `operations.rs` or in this file, nobody can call it.
//! * A call is authorized before its message is read. The contents of a write may require further roles or access to
//!   particular ledgers, so a write is checked again once it is decoded. A call that fails either check has no effect.
//! * Without TLS, callers can't be authenticated, and every caller may do everything: see `tls.mode` in
//!   `config/tls.rs`.
//!
//! Not here: whether a certificate or a token is valid (`credentials.rs`), reading them from a call
//! (`api/authentication.rs`).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{
    cluster::v1::Token,
    identity::{Grant, Ledgers, Role, Roles},
    reason,
    request::RequestLedgers,
    token::Bearer,
};
use jangbu_raft_store::panics::poisoned;
use jangbu_transport::{ConnectionInfo, RateLimiter};
use tokio::time::Instant;

use crate::{
    auth::{
        credentials::{Credentials, VerifiedCredential},
        operations::OPERATIONS,
    },
    environment::CallerName,
    error::CallError,
    limits::{
        per_identity::IdentityKey,
        tenant::{Scope, Tenant},
    },
};

/// The roles that an RPC requires of its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredRoles {
    /// The RPC is open to unauthenticated callers, because load balancers ask whether a node serves.
    None,
    /// The caller needs one of these roles.
    AnyOf(Roles),
    /// The caller needs one of these roles and a grant of all ledgers, because the call changes or reveals what all
    /// ledgers share.
    OfAllLedgers(Roles),
}

/// A backup needs the status to choose the node that it reads from.
const VIEW_STATUS: RequiredRoles =
    RequiredRoles::AnyOf(Roles::of([Role::Operator, Role::Auditor, Role::Admin, Role::Backup]));
const INSPECT: RequiredRoles = RequiredRoles::AnyOf(Roles::of([Role::Operator, Role::Auditor, Role::Admin]));
/// The audit trail names the tokens of all ledgers, and a hash chain with records left out can't be verified.
/// `jangbu backup verify` and `test-restore` look up the end of a backup in the audit trail.
const AUDIT: RequiredRoles =
    RequiredRoles::OfAllLedgers(Roles::of([Role::Operator, Role::Auditor, Role::Admin, Role::Backup]));
const BACK_UP: RequiredRoles = RequiredRoles::OfAllLedgers(Roles::of([Role::Operator, Role::Admin, Role::Backup]));
const OPERATE: RequiredRoles = RequiredRoles::OfAllLedgers(Roles::of([Role::Operator, Role::Admin]));
const GRANT: RequiredRoles = RequiredRoles::AnyOf(Roles::of([Role::Admin]));
const AUTHENTICATED: RequiredRoles = RequiredRoles::AnyOf(Roles::of(Role::ALL));

/// The RPCs of the client port other than the ledger's [`OPERATIONS`], in order of their paths.
pub(crate) const REQUIRED_ROLES: &[(&str, RequiredRoles)] = &[
    ("/cluster.v1.Operator/AcceptClock", OPERATE),
    ("/cluster.v1.Operator/AcknowledgeLogTime", OPERATE),
    ("/cluster.v1.Operator/AddMember", OPERATE),
    ("/cluster.v1.Operator/Audit", AUDIT),
    ("/cluster.v1.Operator/ChangeSuspension", OPERATE),
    ("/cluster.v1.Operator/CreateToken", GRANT),
    ("/cluster.v1.Operator/DeclareLedger", GRANT),
    ("/cluster.v1.Operator/Drain", OPERATE),
    ("/cluster.v1.Operator/FinalizeUpgrade", OPERATE),
    ("/cluster.v1.Operator/ForgetBackup", OPERATE),
    ("/cluster.v1.Operator/Identify", INSPECT),
    ("/cluster.v1.Operator/Initialize", OPERATE),
    ("/cluster.v1.Operator/ListQuotas", INSPECT),
    ("/cluster.v1.Operator/ListTokens", INSPECT),
    ("/cluster.v1.Operator/LocateMembers", OPERATE),
    ("/cluster.v1.Operator/MoveLeader", OPERATE),
    ("/cluster.v1.Operator/PromoteMember", OPERATE),
    ("/cluster.v1.Operator/ReadLog", BACK_UP),
    ("/cluster.v1.Operator/ReadSnapshot", BACK_UP),
    ("/cluster.v1.Operator/RecordBackup", BACK_UP),
    ("/cluster.v1.Operator/RemoveMember", OPERATE),
    ("/cluster.v1.Operator/ReportBackup", BACK_UP),
    ("/cluster.v1.Operator/RevokeToken", GRANT),
    ("/cluster.v1.Operator/SetQuota", OPERATE),
    ("/cluster.v1.Operator/Status", VIEW_STATUS),
    ("/cluster.v1.Operator/TakeSnapshot", BACK_UP),
    ("/cluster.v1.Operator/UpdateMember", OPERATE),
    ("/cluster.v1.Operator/Verify", INSPECT),
    ("/grpc.health.v1.Health/Check", RequiredRoles::None),
    ("/grpc.health.v1.Health/List", RequiredRoles::None),
    ("/grpc.health.v1.Health/Watch", RequiredRoles::None),
    ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", AUTHENTICATED),
];

/// Returns the roles that a call to `path` requires. No role is enough for a path that is in neither table.
pub fn required_roles(path: &str) -> RequiredRoles {
    if let Some(operation) = OPERATIONS.iter().find(|operation| operation.grpc_path == path) {
        return RequiredRoles::AnyOf(operation.roles);
    }
    match REQUIRED_ROLES.binary_search_by(|(known, _)| (*known).cmp(path)) {
        Ok(at) => REQUIRED_ROLES[at].1,
        Err(_) => RequiredRoles::AnyOf(Roles::NONE),
    }
}

/// Returns the roles that may send an event whose weakest sufficient role is `weakest`.
pub(crate) fn roles_that_include(weakest: Role) -> Roles {
    match weakest {
        Role::Freezer => Roles::of([Role::Freezer, Role::AccountAdmin]),
        _ => Roles::of([weakest]),
    }
}

/// Returns whether a read replica serves the RPC at `path`: the ledger's reads, health checks and reflection.
fn is_served_by_read_replica(path: &str) -> bool {
    path.starts_with("/grpc.") || OPERATIONS.iter().any(|operation| operation.grpc_path == path && operation.is_read())
}

/// The origin of a call that another node has authorized and forwarded.
#[derive(Debug, Clone)]
struct Forwarded {
    by_node: u64,
    /// The caller's name, as the forwarding node reports it.
    caller_name: String,
}

/// The identity and the permissions of the caller of an RPC.
#[derive(Debug, Clone, Default)]
pub struct Authorization {
    /// The caller's roles and ledgers. Without a grant everything is allowed: either TLS is off, or another node has
    /// authorized the call.
    grant: Option<Arc<Grant>>,
    /// The certificate or token that proved the grant.
    credential: Option<Arc<VerifiedCredential>>,
    forwarded: Option<Forwarded>,
    /// The address that the caller's connection came from.
    address: Option<IpAddr>,
    rate_limit: Option<Arc<RateLimit>>,
}

impl Authorization {
    /// Returns the authorization of a call that node `by` has authorized and forwarded.
    pub fn forwarded(by: u64, name: String, address: Option<IpAddr>) -> Self {
        let forwarded = Forwarded { by_node: by, caller_name: name };
        Self { forwarded: Some(forwarded), address, ..Self::default() }
    }

    /// Returns the node that forwarded the call, or `None` if the caller is connected to this node.
    pub fn forwarded_by(&self) -> Option<u64> {
        self.forwarded.as_ref().map(|forwarded| forwarded.by_node)
    }

    /// Returns the caller's name, or `-` if the caller isn't authenticated.
    pub fn name(&self) -> &str {
        if let Some(forwarded) = &self.forwarded {
            return &forwarded.caller_name;
        }
        match &self.grant {
            Some(grant) => grant.name.as_str(),
            None => "-",
        }
    }

    /// Returns the caller's address, if it is known. The address of a forwarded call is reported by the forwarding
    /// node.
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Returns the granted ledgers, or `None` if the caller may use all ledgers.
    pub fn ledgers(&self) -> Option<&[u32]> {
        match &self.grant.as_ref()?.ledgers {
            Ledgers::All => None,
            Ledgers::Only(ledgers) => Some(ledgers),
        }
    }

    /// Returns the key under which the limits per tenant count this caller: its first granted ledger.
    ///
    /// Callers of all ledgers have the key 0. A caller without any ledger has the highest key, so that its load doesn't
    /// count against the callers of all ledgers.
    pub fn tenant_key(&self) -> u32 {
        match self.ledgers() {
            None => 0,
            Some([]) => u32::MAX,
            Some([first, ..]) => *first,
        }
    }

    /// Returns whether the caller is a tenant, and which one.
    pub fn scope(&self) -> Scope {
        match self.ledgers() {
            Some(_) => Scope::Tenant(Tenant(self.tenant_key())),
            None => Scope::AllLedgers,
        }
    }

    /// Returns the key under which the limits per identity count this caller.
    pub fn identity_key(&self) -> IdentityKey {
        let address = if self.is_authenticated() { None } else { self.address() };
        IdentityKey { name: self.name().to_owned(), address }
    }

    /// Returns whether the caller was granted `ledger`. Only a grant of all ledgers includes ledger 0.
    pub fn includes(&self, ledger: u32) -> bool {
        self.grant.as_ref().is_none_or(|grant| grant.ledgers.include(ledger))
    }

    /// Returns whether the caller was granted every ledger of `token`. A token that names no ledger has all ledgers.
    pub fn includes_token(&self, token: &Token) -> bool {
        let named: &[u32] = if token.ledgers.is_empty() { &[0] } else { &token.ledgers };
        named.iter().all(|ledger| self.includes(*ledger))
    }

    /// Refuses to create a token of ledgers that weren't granted, and any token if the caller has signed in by OIDC.
    pub fn check_new_token(&self, token: &Token) -> Result<(), CallError> {
        if self.credential.as_ref().is_some_and(|credential| credential.is_jwt()) {
            let message = "a caller signed in with OIDC can't create an API token, which would outlive the sign-in; \
                use an admin's certificate or API token";
            return Err(CallError::denied(reason::ROLE_MISSING, message));
        }
        if self.includes_token(token) {
            return Ok(());
        }
        match token.ledgers.iter().find(|ledger| !self.includes(**ledger)) {
            Some(ledger) => Err(self.not_granted(&format!("the caller can't grant ledger {ledger}"))),
            None => Err(self.not_granted("the caller can't grant all ledgers")),
        }
    }

    /// Refuses to revoke a token of ledgers that weren't granted. A token that this node doesn't know (`None`) may have
    /// any ledger, so it is treated as a token of all ledgers.
    pub fn check_token(&self, token: Option<&Token>) -> Result<(), CallError> {
        let token_of_all_ledgers = Token::default();
        if self.includes_token(token.unwrap_or(&token_of_all_ledgers)) {
            return Ok(());
        }
        Err(self.not_granted("the token covers other ledgers or is unknown to this node"))
    }

    /// Refuses to declare a ledger that wasn't granted, whether or not it is declared.
    pub fn check_declared_ledger(&self, ledger: u32) -> Result<(), CallError> {
        if self.includes(ledger) {
            return Ok(());
        }
        Err(self.not_granted(&format!("the caller can't declare ledger {ledger}")))
    }

    /// Refuses a request with an event that no role of the caller allows. `needed` holds the weakest sufficient role
    /// for each event of the request.
    pub fn check_roles(&self, needed: Roles) -> Result<(), CallError> {
        let Some(grant) = &self.grant else { return Ok(()) };
        for role in needed.iter() {
            let action = match role {
                Role::Freezer => "freezing or unfreezing",
                Role::AccountAdmin => "setting a limit or closing a period",
                _ => "creating accounts or moving money",
            };
            let sufficient = roles_that_include(role);
            if !grant.roles.has_any_of(sufficient) {
                return Err(role_missing(grant, action, sufficient));
            }
        }
        Ok(())
    }

    /// Refuses a request with events of ledgers that weren't granted.
    ///
    /// A post, void or refund may give ledger 0, to inherit the ledger of the transfer that it names. That needs a
    /// grant of all ledgers, because the real ledger is known only when the event is applied.
    pub fn check_request(&self, ledgers: &RequestLedgers) -> Result<(), CallError> {
        match ledgers.first_outside(|ledger| self.includes(ledger)) {
            None => Ok(()),
            Some((index, ledger)) => Err(self.not_granted(&format!("event {index} belongs to ledger {ledger}"))),
        }
    }

    /// Refuses a query over all ledgers, or over one that wasn't granted.
    pub fn check_query(&self, ledger: u32) -> Result<(), CallError> {
        if self.includes(ledger) {
            return Ok(());
        }
        match ledger {
            0 => Err(self.not_granted("this query covers all ledgers: set the filter's `ledger`")),
            ledger => Err(self.not_granted(&format!("this query covers ledger {ledger}"))),
        }
    }

    /// Refuses a caller that was granted only some ledgers. Calls whose effect or result spans all ledgers use this.
    pub fn check_all_ledgers(&self) -> Result<(), CallError> {
        match self.ledgers() {
            None => Ok(()),
            Some(_) => Err(self.not_granted("this call requires access to all ledgers")),
        }
    }

    fn not_granted(&self, what: &str) -> CallError {
        let granted = self.grant.as_ref().map(|grant| grant.ledgers.to_string()).unwrap_or_default();
        let message = format!("{what}; `{}` is granted ledgers {granted}", self.name());
        CallError::denied(reason::LEDGER_NOT_GRANTED, message)
    }

    /// Counts a call against the caller's rate limit.
    pub fn count_call(&self) -> Result<(), CallError> {
        match &self.rate_limit {
            Some(rate_limit) => rate_limit.take(),
            None => Ok(()),
        }
    }

    /// Authorizes one more request of a stream: the credential shown when the stream began must still be valid.
    pub fn renew(&self) -> Result<(), CallError> {
        self.check_credential()?;
        self.count_call()
    }

    /// Refuses a caller whose credential has expired or was revoked since its call began. Called after every wait.
    pub fn check_credential(&self) -> Result<(), CallError> {
        match &self.credential {
            Some(credential) => credential.verify_again(),
            None => Ok(()),
        }
    }

    /// Refuses a change by a caller whose credential has expired or was revoked. Blocks on a quorum if the caller has a
    /// token and this node hasn't caught up since its start.
    pub async fn check_credential_for_change(&self, deadline: Instant) -> Result<(), CallError> {
        match &self.credential {
            Some(credential) => credential.verify_for_change(deadline).await,
            None => Ok(()),
        }
    }

    pub fn is_authenticated(&self) -> bool {
        self.credential.is_some()
    }
}

/// The calls that one caller may make: a number per second, and as many at once.
#[derive(Debug)]
struct RateLimit {
    call_cost: Duration,
    limiter: Mutex<RateLimiter>,
}

impl RateLimit {
    fn new(calls_per_second: u32) -> Self {
        Self { call_cost: Duration::from_secs(1) / calls_per_second, limiter: Mutex::default() }
    }

    fn take(&self) -> Result<(), CallError> {
        let now = Instant::now();
        let mut limiter = self.limiter.lock().unwrap_or_else(poisoned);
        // The calls of one second may come at once, and this call is one of them.
        let burst = Duration::from_secs(1) - self.call_cost;
        if let Err(retry_after) = limiter.check(now, burst) {
            let what = "this caller has exceeded its rate limit (limits.identity_calls_per_second)";
            return Err(CallError::Overloaded { what, retry_after });
        }
        limiter.charge(now, self.call_cost);
        Ok(())
    }
}

/// The most callers whose rate is tracked. With one more caller, all counts restart. An OIDC provider may have more
/// subjects than this, but a restart gives each caller only one more burst.
const RATE_LIMITS_MAX: usize = 10_000;

/// Authorizes the calls of clients, whatever the protocol.
pub struct ClientAuthorizer {
    /// The verifier of certificates and tokens, which is absent if TLS is off.
    credentials: Option<Arc<Credentials>>,
    calls_per_second: u32,
    rate_limits: Mutex<BTreeMap<String, Arc<RateLimit>>>,
    is_read_replica: bool,
    caller_name_without_tls: Option<CallerName>,
}

impl ClientAuthorizer {
    /// Creates an authorizer that allows each caller `calls_per_second`. A rate of 0 means no limit.
    pub fn new(credentials: Option<Credentials>, calls_per_second: u32) -> Self {
        Self {
            credentials: credentials.map(Arc::new),
            calls_per_second,
            rate_limits: Mutex::default(),
            is_read_replica: false,
            caller_name_without_tls: None,
        }
    }

    /// Makes the authorizer refuse writes and administration, so that their callers turn to a voter.
    pub fn of_read_replica(self) -> Self {
        Self { is_read_replica: true, ..self }
    }

    /// Sets how callers are named if TLS is off (`Environment::caller_name_without_tls`).
    pub fn naming_callers(self, caller_name_without_tls: Option<CallerName>) -> Self {
        Self { caller_name_without_tls, ..self }
    }

    /// Authenticates the caller, and checks that it has a role that the RPC at `path` requires.
    ///
    /// Also labels the connection with the caller's identity and tenant, for the limits on connections. `read_token` is
    /// called only if the RPC requires a role.
    pub fn authorize(
        &self,
        client: &ConnectionInfo,
        path: &str,
        read_token: impl FnOnce() -> Result<Option<Bearer>, CallError>,
    ) -> Result<Authorization, CallError> {
        if self.is_read_replica && !is_served_by_read_replica(path) {
            let message = "this node is a read replica: send writes and administrative calls to a voter";
            return Err(CallError::unavailable(reason::READ_REPLICA, message));
        }

        let address = client.address();
        let required = required_roles(path);
        let (RequiredRoles::AnyOf(roles) | RequiredRoles::OfAllLedgers(roles)) = required else {
            // The RPC is open to all. Its caller gets an empty grant, because an absent grant would allow everything.
            let nothing = Grant { name: "-".into(), roles: Roles::NONE, ledgers: Ledgers::Only(Vec::new()) };
            return Ok(Authorization { grant: Some(Arc::new(nothing)), address, ..Authorization::default() });
        };

        let token = read_token()?;
        let Some(credentials) = &self.credentials else {
            let grant = token.map(|token| self.grant_without_tls(&token)).transpose()?;
            // Without TLS every caller may do everything, and is identified by its address.
            let name = address.map(|address| address.to_string()).unwrap_or_default();
            client.set_identity(&name);
            let rate_limit = self.rate_limit(&name);
            return Ok(Authorization { grant, address, rate_limit, ..Authorization::default() });
        };

        let (grant, credential) = credentials.authenticate(client, token)?;
        if credential.is_jwt() && grant.roles == Roles::NONE {
            return Err(no_rule_matches(&grant, &credential));
        }
        if !grant.roles.has_any_of(roles) {
            let method = path.rsplit('/').next().unwrap_or(path);
            return Err(role_missing(&grant, method, roles));
        }

        client.set_identity(&grant.name);
        let rate_limit = self.rate_limit(&grant.name);
        let credential = Some(Arc::new(credential));
        let authorization = Authorization { grant: Some(grant), credential, forwarded: None, address, rate_limit };
        client.set_tenant(authorization.tenant_key());
        if let RequiredRoles::OfAllLedgers(_) = required {
            authorization.check_all_ledgers()?;
        }
        Ok(authorization)
    }

    /// Returns the name of the identity that a caller's token or certificate claims, without verifying it.
    pub fn claimed_name(&self, client: &ConnectionInfo, token: Option<&Bearer>) -> Option<String> {
        self.credentials.as_ref()?.claimed_name(client, token)
    }

    /// Refuses a token that was sent without TLS, unless the environment names callers by their tokens.
    fn grant_without_tls(&self, token: &Bearer) -> Result<Arc<Grant>, CallError> {
        if let Some(name_of) = self.caller_name_without_tls
            && let Bearer::ApiToken(token) = token
        {
            return Ok(Arc::new(Grant { name: name_of(token), roles: Roles::of(Role::ALL), ledgers: Ledgers::All }));
        }
        let message = "a token was sent in plain text, where others can read it: revoke it, and use TLS (--ca)";
        Err(CallError::unauthenticated(reason::NO_IDENTITY, message))
    }

    /// Returns the rate limit that all calls of the caller `name` share, or `None` if rates aren't limited.
    fn rate_limit(&self, name: &str) -> Option<Arc<RateLimit>> {
        if self.calls_per_second == 0 {
            return None;
        }
        let mut rate_limits = self.rate_limits.lock().unwrap_or_else(poisoned);
        if let Some(rate_limit) = rate_limits.get(name) {
            return Some(rate_limit.clone());
        }
        if rate_limits.len() >= RATE_LIMITS_MAX {
            rate_limits.clear();
        }
        let rate_limit = Arc::new(RateLimit::new(self.calls_per_second));
        rate_limits.insert(name.to_owned(), rate_limit.clone());
        Some(rate_limit)
    }
}

fn role_missing(grant: &Grant, action: &str, required: Roles) -> CallError {
    let message = if required == Roles::NONE {
        format!("no role allows {action}")
    } else {
        let names = |roles: Roles| roles.iter().map(Role::name).collect::<Vec<_>>();
        let granted = if grant.roles == Roles::NONE { "none".into() } else { names(grant.roles).join(", ") };
        format!("{action} needs the role {}; `{}` is granted {granted}", names(required).join(" or "), grant.name)
    };
    CallError::denied(reason::ROLE_MISSING, message)
}

/// Returns the refusal of a JWT without a role. Each rule gives a role, so such a token has matched no rule.
fn no_rule_matches(grant: &Grant, credential: &VerifiedCredential) -> CallError {
    let advice = if credential.omits_groups() {
        "the provider omitted the groups from the token (groups overage): configure it to send only the groups that \
         are assigned to the application, or add a rule for the subject"
    } else {
        "add a rule to its [[oidc]] provider in the nodes' configuration, or check its groups_claim"
    };
    let message = format!(
        "the token is valid, but no rule matches its subject or groups, so `{}` is granted no roles; {advice}",
        grant.name
    );
    CallError::denied(reason::ROLE_MISSING, message)
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Transfer;
    use jangbu_proto::{
        batch::{Operation, Packed},
        request::PackedRequest,
    };

    use super::*;

    fn granted(ledgers: &str) -> Authorization {
        let grant = Grant { name: "shop".into(), roles: Roles::of(Role::ALL), ledgers: ledgers.parse().unwrap() };
        Authorization { grant: Some(Arc::new(grant)), ..Authorization::default() }
    }

    #[test]
    fn the_table_is_in_order_so_that_each_call_is_found() {
        assert!(REQUIRED_ROLES.is_sorted_by(|a, b| a.0 < b.0));
        for (path, roles) in REQUIRED_ROLES {
            assert_eq!(required_roles(path), *roles);
        }
    }

    #[test]
    fn an_unlisted_rpc_is_denied_to_every_caller() {
        for path in ["", "/", "/jangbu.v1.Ledger", "/jangbu.v1.Ledger/Steal", "/cluster.v1.Peer/Forward"] {
            assert_eq!(required_roles(path), RequiredRoles::AnyOf(Roles::NONE), "{path}");
        }
    }

    #[test]
    fn records_of_another_ledger_are_refused_by_index() {
        let transfers = [700, 700, 710].map(|ledger| Transfer { ledger, ..Transfer::default() });
        let request = PackedRequest::new(Operation::CreateTransfers, Packed::of_transfers(&transfers)).unwrap();
        let check = |ledgers| granted(ledgers).check_request(&request.ledgers);
        assert!(check("all").is_ok());
        assert!(check("700+710").is_ok());
        let refused = check("700").unwrap_err().to_string();
        assert!(refused.contains("event 2 belongs to ledger 710"), "{refused}");
        assert!(check("").is_err());
    }

    #[test]
    fn a_caller_without_ledgers_has_the_limits_of_a_tenant() {
        assert_eq!(
            ["all", "700", ""].map(|ledgers| granted(ledgers).scope()),
            [Scope::AllLedgers, Scope::Tenant(Tenant(700)), Scope::Tenant(Tenant(u32::MAX))]
        );
    }

    #[test]
    fn a_refusal_names_the_missing_ledger_or_roles() {
        let token = Token { ledgers: vec![700, 710], ..Token::default() };
        let refused = granted("700").check_new_token(&token).unwrap_err().to_string();
        assert!(refused.contains("can't grant ledger 710"), "{refused}");
        let grant = Grant { name: "shop".into(), roles: Roles::NONE, ledgers: Ledgers::All };
        let refused = role_missing(&grant, "Status", Roles::of([Role::Operator, Role::Admin])).to_string();
        assert!(refused.contains("needs the role operator or admin"), "{refused}");
    }

    #[test]
    fn a_query_over_all_ledgers_needs_all_ledgers() {
        assert!(granted("all").check_query(0).is_ok() && granted("all").check_all_ledgers().is_ok());
        assert!(granted("700").check_query(700).is_ok());
        assert!(granted("700").check_query(0).is_err() && granted("700").check_query(710).is_err());
        assert!(granted("700").check_all_ledgers().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_rate_limit_allows_a_burst_of_one_second() {
        let rate_limit = RateLimit::new(10);
        let burst = (0..100).filter(|_| rate_limit.take().is_ok()).count();
        assert_eq!(burst, 10);
        let CallError::Overloaded { retry_after, .. } = rate_limit.take().unwrap_err() else { panic!("overloaded") };
        tokio::time::advance(retry_after).await;
        assert!(rate_limit.take().is_ok(), "it is told when to come back");
        assert!(rate_limit.take().is_err());
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!((0..100).filter(|_| rate_limit.take().is_ok()).count(), 10, "what was not used is not kept");
    }
}
