//! Extracts a client's token from the request headers, and authenticates calls on the peer (node-to-node) port.
//!
//! Invariants
//! * Every request on the client port, and every forwarded request, carries an [`Authorization`].
//! * Only a node can call the peer port, and only a cluster member can make a call on behalf of another caller.
//! * The peer port serves only `cluster.v1.Peer`, `Identify` and `FORWARDED_CALLS`.
//! * A read replica may make only the calls in `READ_REPLICA_CALLS`. The node recognizes a read replica by its
//!   certificate, not by looking it up in the cluster's membership.
//! * If the caller is a removed or unknown node, the peer port refuses the call before reading the message, which may
//!   be large.
//!
//! Not here: the client ports (`client_gate.rs`), what a caller may do (`authorization.rs`).

use std::sync::Arc;

use http::{Extensions, HeaderMap, header::AUTHORIZATION};
use jangbu_proto::{
    Malformed,
    identity::Identity,
    reason,
    token::{self, Bearer},
};
use jangbu_transport::{Authorizer, ConnectionInfo};
use tokio::time::Instant;
use tonic::{
    Request, Status,
    metadata::{MetadataMap, MetadataValue},
};

use super::status::to_status;
use crate::{
    auth::{authorization::Authorization, credentials::verify},
    clock::Clock,
    error::CallError,
    peers::envelope::{self, EnvelopeCheck, PeerIdentity},
};

/// The calls whose messages have an envelope, which their service checks.
const PEER_CALLS: &str = "/cluster.v1.Peer/";

/// The calls that a read replica may make. None of them changes anything.
const READ_REPLICA_CALLS: &[&str] =
    &["/cluster.v1.Peer/Digests", "/cluster.v1.Peer/ReadIndex", "/cluster.v1.Peer/ReadIndexStream"];

const IDENTIFY: &str = "/cluster.v1.Operator/Identify";

/// The calls of `cluster.v1.Operator` that only a leader can carry out: other nodes forward them to its peer port.
const FORWARDED_CALLS: &[&str] = &[
    "/cluster.v1.Operator/AddMember",
    "/cluster.v1.Operator/ChangeSuspension",
    "/cluster.v1.Operator/CreateToken",
    "/cluster.v1.Operator/DeclareLedger",
    "/cluster.v1.Operator/FinalizeUpgrade",
    "/cluster.v1.Operator/MoveLeader",
    "/cluster.v1.Operator/PromoteMember",
    "/cluster.v1.Operator/RemoveMember",
    "/cluster.v1.Operator/RevokeToken",
    "/cluster.v1.Operator/SetQuota",
    "/cluster.v1.Operator/UpdateMember",
];

/// The header of a forwarded call that holds the original caller's name.
const FORWARDED_NAME: &str = "jangbu-caller";
/// The header of a forwarded call that holds the original caller's address.
const FORWARDED_ADDRESS: &str = "jangbu-caller-address";
/// The header of a tenant's forwarded call that holds the tenant's ledgers, separated by commas.
const FORWARDED_LEDGERS: &str = "jangbu-caller-ledgers";

pub fn authorization_of<T>(request: &Request<T>) -> Authorization {
    request.extensions().get().cloned().expect("every port has an authorizer")
}

/// Returns a request's authorization, if the credential is still valid. The credential was checked when the headers
/// arrived, but the caller may have held back the message since then.
pub fn valid_authorization_of<T>(request: &Request<T>) -> Result<Authorization, Status> {
    let authorization = authorization_of(request);
    authorization.check_credential().map_err(to_status)?;
    Ok(authorization)
}

/// Returns the authorization of a call that changes something, if the credential is still valid. May block on a quorum:
/// see [`Authorization::check_credential_for_change`].
pub async fn authorization_for_change<T: Sync>(
    request: &Request<T>,
    deadline: Instant,
) -> Result<Authorization, Status> {
    let authorization = authorization_of(request);
    authorization.check_credential_for_change(deadline).await.map_err(to_status)?;
    Ok(authorization)
}

pub fn peer_identity_of<T>(request: &Request<T>) -> PeerIdentity {
    *request.extensions().get().expect("every port has an authorizer")
}

/// Names the caller on a request that is forwarded for it.
pub fn forward_for<T>(caller: &Authorization, request: &mut Request<T>) {
    let address = caller.address().map(|address| address.to_string()).unwrap_or_default();
    for (header, value) in [(FORWARDED_NAME, caller.name()), (FORWARDED_ADDRESS, &address)] {
        if let Ok(value) = MetadataValue::try_from(value) {
            request.metadata_mut().insert(header, value);
        }
    }
    if let Some(ledgers) = caller.ledgers() {
        let list = Vec::from_iter(ledgers.iter().map(u32::to_string)).join(",");
        request
            .metadata_mut()
            .insert(FORWARDED_LEDGERS, list.parse().expect("digits and commas are valid in a header"));
    }
}

/// Returns the ledgers of the client that made a call, also if the call was forwarded, or `None` for all ledgers.
pub fn ledgers_of_original_caller<T>(request: &Request<T>) -> Result<Option<Vec<u32>>, CallError> {
    let caller = authorization_of(request);
    if caller.forwarded_by().is_none() {
        return Ok(caller.ledgers().map(<[u32]>::to_vec));
    }
    let Some(header) = request.metadata().get(FORWARDED_LEDGERS) else { return Ok(None) };
    let ledgers: Result<Vec<u32>, _> = header.to_str().unwrap_or_default().split(',').map(str::parse).collect();
    ledgers.map(Some).map_err(|_| Malformed::new(FORWARDED_LEDGERS, "must be a list of ledgers").into())
}

/// Returns the token in the header `authorization`, or `None` if there is no such header.
pub fn bearer_token(headers: &HeaderMap) -> Result<Option<Bearer>, CallError> {
    let refused = |why: &str| CallError::unauthenticated(reason::NO_IDENTITY, format!("{}: {why}", token::HEADER));
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(refused("is specified more than once"));
    }

    let header = value.to_str().unwrap_or_default();
    let text = match header.split_at_checked(token::SCHEME.len()) {
        // The name of a scheme is case-insensitive (RFC 9110, 11.1).
        Some((scheme, text)) if scheme.eq_ignore_ascii_case(token::SCHEME) => text,
        _ => return Err(refused("must be `Bearer` followed by a token")),
    };
    Bearer::parse(text).map(Some).map_err(|malformed| refused(&malformed.to_string()))
}

/// Accepts nodes of this cluster on the peer port.
pub struct PeerAuthorizer {
    /// The cluster that a peer's certificate must name. It is `None` if the nodes don't use TLS.
    pub cluster: Option<String>,
    pub clock: Arc<dyn Clock>,
    pub envelope_check: Arc<EnvelopeCheck>,
}

impl PeerAuthorizer {
    /// Refuses what the caller may not call. Returns the authorization of a forwarded call.
    fn admit(&self, peer: PeerIdentity, path: &str, headers: &HeaderMap) -> Result<Option<Authorization>, CallError> {
        let metadata = || MetadataMap::from_headers(headers.clone());
        match (path, peer) {
            (_, PeerIdentity::ReadReplica(id)) if READ_REPLICA_CALLS.contains(&path) => {
                self.envelope_check.check_read_replica(id)?
            }
            (_, PeerIdentity::ReadReplica(id)) => {
                let message = format!("node {id} is a read replica, which may only request read indexes and digests");
                return Err(CallError::denied(reason::ROLE_MISSING, message));
            }
            (_, PeerIdentity::Node(id)) if path.starts_with(PEER_CALLS) => self.envelope_check.check_replica(id)?,
            (_, PeerIdentity::Unauthenticated) if path.starts_with(PEER_CALLS) => {}
            (IDENTIFY, _) => self.envelope_check.check_identify(peer, &envelope::of_header(&metadata())?)?,
            _ if FORWARDED_CALLS.contains(&path) => return self.forwarded(peer, &metadata()).map(Some),
            _ => {
                let message = "the peer port serves only node-to-node calls; use the client port";
                return Err(CallError::denied(reason::ROLE_MISSING, message));
            }
        }
        Ok(None)
    }

    /// Returns the authorization of a forwarded call. The sender must be a member, and is trusted to have authorized
    /// the original caller.
    fn forwarded(&self, peer: PeerIdentity, metadata: &MetadataMap) -> Result<Authorization, CallError> {
        let member = self.envelope_check.member(peer, Some(&envelope::of_header(metadata)?))?;
        let header = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        let name = header(FORWARDED_NAME).ok_or_else(|| Malformed::new(FORWARDED_NAME, "is missing"))?;
        let address = header(FORWARDED_ADDRESS).and_then(|address| address.parse().ok());
        Ok(Authorization::forwarded(member, name.to_owned(), address))
    }
}

/// Returns the node that a connection's certificate names. `cluster` is `None` if the nodes don't use TLS.
pub fn authenticate_peer(
    peer: &ConnectionInfo,
    cluster: Option<&str>,
    clock: &dyn Clock,
) -> Result<PeerIdentity, CallError> {
    let Some(cluster) = cluster else { return Ok(PeerIdentity::Unauthenticated) };
    let certificate = peer.certificate().ok_or_else(|| {
        CallError::unauthenticated(
            reason::NO_IDENTITY,
            "the peer port accepts only nodes, which must present a certificate",
        )
    })?;
    match verify(certificate, cluster, clock)? {
        Identity::Node { id, .. } => Ok(PeerIdentity::Node(*id)),
        Identity::Replica { id, .. } => Ok(PeerIdentity::ReadReplica(*id)),
        client @ Identity::Client { .. } => {
            let message = format!("the peer port accepts only nodes, and {client} isn't a node");
            Err(CallError::denied(reason::ROLE_MISSING, message))
        }
    }
}

impl Authorizer for PeerAuthorizer {
    /// Peers are trusted, because a stalled snapshot must not hold up votes.
    fn trusts_clients(&self) -> bool {
        true
    }

    fn authorize(
        &self,
        connection: &ConnectionInfo,
        path: &str,
        headers: &HeaderMap,
        extensions: &mut Extensions,
    ) -> Result<(), Status> {
        let peer = authenticate_peer(connection, self.cluster.as_deref(), &*self.clock).map_err(to_status)?;
        if let Some(forwarded) = self.admit(peer, path, headers).map_err(to_status)? {
            extensions.insert(forwarded);
        }
        connection.set_identity("node");
        extensions.insert(peer);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use jangbu_proto::{
        cluster::v1::{Role, Token},
        token::BearerToken,
    };

    use super::*;
    use crate::auth::{
        authorization::ClientAuthorizer,
        credentials::{Credentials, Tokens},
    };

    struct At(u64);
    impl Clock for At {
        fn wall_ns(&self) -> u64 {
            self.0
        }

        fn uptime_ns(&self) -> u64 {
            0
        }
    }

    struct Known {
        token: std::sync::Mutex<Token>,
        log_time_ns: u64,
    }
    impl Tokens for Known {
        fn token(&self, id: &str) -> Option<Token> {
            Some(self.token.lock().unwrap().clone()).filter(|token| token.token_id == id)
        }
        fn is_suspended(&self, _name: &str) -> bool {
            false
        }
        fn log_time_ns(&self) -> u64 {
            self.log_time_ns
        }
        fn has_caught_up(&self) -> bool {
            true
        }
        fn catch_up(&self, _deadline: Instant) -> BoxFuture<'_, Result<(), CallError>> {
            unreachable!("it has caught up")
        }
    }

    fn bearer() -> BearerToken {
        BearerToken::new("shop", [7; 32]).unwrap()
    }

    fn known() -> Token {
        let hash = bearer().hash().to_vec();
        Token { token_id: "shop".into(), secret_hash: hash.into(), role: Role::Writer.into(), ..Token::default() }
    }

    fn credentials(token: Token, wall_ns: u64, log_time_ns: u64) -> Credentials {
        let tokens = Known { token: token.into(), log_time_ns };
        Credentials { cluster: "test".into(), clock: Arc::new(At(wall_ns)), tokens: Arc::new(tokens), oidc: None }
    }

    fn call(credentials: Option<Credentials>, headers: &[&str]) -> Result<Authorization, CallError> {
        let headers = headers.iter().map(|value| (AUTHORIZATION, value.parse().unwrap())).collect();
        let authorizer = ClientAuthorizer::new(credentials, 0);
        let path = "/jangbu.v1.Ledger/CreateTransfers";
        authorizer.authorize(&ConnectionInfo::default(), path, || bearer_token(&headers))
    }

    fn refusal(answer: Result<Authorization, CallError>) -> &'static str {
        match answer.expect_err("it must be refused") {
            CallError::Unauthenticated { reason, .. } | CallError::Denied { reason, .. } => reason,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_token_grants_its_registered_roles_only_while_valid() {
        let header = format!("Bearer {}", bearer().to_secret().reveal());
        let call = |credentials| call(Some(credentials), &[&header]);
        let accepted =
            call(credentials(Token { expires_at: 100, ledgers: vec![710, 700], ..known() }, 99, 99)).unwrap();
        assert_eq!((accepted.name(), accepted.ledgers()), ("token:shop", Some(&[700, 710][..])));
        assert!(call(credentials(known(), 99, 99)).unwrap().ledgers().is_none(), "no ledgers named: all");

        let expiring = || Token { expires_at: 100, ..known() };
        assert_eq!(refusal(call(credentials(expiring(), 100, 0))), reason::IDENTITY_EXPIRED, "by the clock");
        let late_clock = refusal(call(credentials(expiring(), 0, 100)));
        assert_eq!(late_clock, reason::IDENTITY_EXPIRED, "by the log, if the clock is late");
        let revoked = Token { revoked_at: 1, ..known() };
        assert_eq!(refusal(call(credentials(revoked, 0, 0))), reason::IDENTITY_REVOKED);
        let other = Token { token_id: "other".into(), ..known() };
        assert_eq!(refusal(call(credentials(other, 0, 0))), reason::NO_IDENTITY);
        let of_another_secret = Token { secret_hash: vec![7; 32].into(), ..known() };
        assert_eq!(refusal(call(credentials(of_another_secret, 0, 0))), reason::NO_IDENTITY);
        for role in [Role::Reader, Role::Unspecified] {
            let token = Token { role: role.into(), ..known() };
            assert_eq!(refusal(call(credentials(token, 0, 0))), reason::ROLE_MISSING);
        }
    }

    #[test]
    fn a_token_claims_its_name_only_with_the_right_secret() {
        let expired = credentials(Token { expires_at: 1, ..known() }, 2, 2);
        let claimed_name = |token| expired.claimed_name(&ConnectionInfo::default(), Some(&Bearer::ApiToken(token)));
        assert_eq!(claimed_name(bearer()).as_deref(), Some("token:shop"));
        assert_eq!(claimed_name(BearerToken::new("shop", [0; 32]).unwrap()), None);
    }

    #[test]
    fn a_malformed_repeated_or_plain_text_token_is_refused() {
        let header = format!("Bearer {}", bearer().to_secret().reveal());
        let tls = || Some(credentials(known(), 0, 0));
        for headers in
            [&["Basic c2hvcDpob3A="][..], &["Bearer"], &["Bearer hunter2"], &["Bearer a.b.c"], &[&header, &header]]
        {
            assert_eq!(refusal(call(tls(), headers)), reason::NO_IDENTITY, "{headers:?}");
        }
        assert!(call(tls(), &[&header]).is_ok());
        assert!(call(None, &[]).is_ok(), "without TLS every caller may do everything, …");
        assert_eq!(refusal(call(None, &[&header])), reason::NO_IDENTITY, "… and a token is exposed");
    }

    #[test]
    fn the_scheme_of_a_token_may_have_any_case() {
        for scheme in ["bearer", "BEARER"] {
            let header = format!("{scheme} {}", bearer().to_secret().reveal());
            assert!(call(Some(credentials(known(), 0, 0)), &[&header]).is_ok(), "{scheme}");
        }
    }

    #[test]
    fn a_health_check_does_not_change_the_tenant_of_its_connection() {
        let authorizer = ClientAuthorizer::new(Some(credentials(Token { ledgers: vec![700], ..known() }, 0, 0)), 0);
        let client = ConnectionInfo::default();
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, format!("Bearer {}", bearer().to_secret().reveal()).parse().unwrap());
        for path in ["/jangbu.v1.Ledger/CreateTransfers", "/grpc.health.v1.Health/Check"] {
            authorizer.authorize(&client, path, || bearer_token(&headers)).unwrap();
            assert_eq!(client.tenant(), 700, "{path}");
        }
    }

    #[test]
    fn the_leader_learns_the_ledgers_of_a_forwarded_caller() {
        let header = format!("Bearer {}", bearer().to_secret().reveal());
        for (ledgers, expected) in [(vec![700, 710], Some(vec![700, 710])), (Vec::new(), None)] {
            let caller = call(Some(credentials(Token { ledgers, ..known() }, 0, 0)), &[&header]).unwrap();
            let mut request = Request::new(());
            forward_for(&caller, &mut request);
            request.extensions_mut().insert(Authorization::forwarded(2, caller.name().into(), None));
            assert_eq!(ledgers_of_original_caller(&request).unwrap(), expected);
        }
    }

    #[test]
    fn a_stream_ends_with_the_token_that_began_it() {
        let tokens = Arc::new(Known { token: known().into(), log_time_ns: 0 });
        let credentials =
            Credentials { cluster: "test".into(), clock: Arc::new(At(0)), tokens: tokens.clone(), oidc: None };
        let header = format!("Bearer {}", bearer().to_secret().reveal());
        let authorization = call(Some(credentials), &[&header]).unwrap();
        assert!(authorization.renew().is_ok());
        tokens.token.lock().unwrap().revoked_at = 1;
        assert!(authorization.renew().is_err());
    }
}
