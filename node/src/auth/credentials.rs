//! Verifies callers' credentials: certificates issued for this cluster, API tokens, and JWTs from OIDC providers.
//!
//! Invariants
//! * A credential that expires, is revoked or is suspended also stops working on open connections and streams.
//! * A node that has just started may not know yet that an API token was revoked. A call that uses an API token to make
//!   a change therefore waits until the node has caught up with the log. Reads don't wait, and neither do calls that
//!   use other credentials.
//! * If a caller sends a token, the caller's certificate is ignored. If the token is invalid, the call fails.
//!
//! Not here: signatures of certificates (`transport`), the formats (`proto::identity`, `proto::token`), how tokens are
//! created and revoked (`group/administration.rs`), the keys and rules of providers (`oidc.rs`).

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use jangbu_jwt::{CLOCK_SKEW_S, Unverified};
use jangbu_proto::{
    cluster::v1::{self, Token},
    identity::{Grant, Identity, Ledgers, Role, Roles},
    reason,
    token::{Bearer, BearerToken},
};
use jangbu_transport::{CertificateInfo, ConnectionInfo};
use tokio::time::Instant;

use crate::{
    auth::oidc::{Oidc, VerifiedJwt},
    clock::Clock,
    error::{CallError, identity_suspended},
};

/// The tokens and suspended identities that a replica knows, and its log time.
pub trait Tokens: Send + Sync + 'static {
    /// Returns the token with this id, even if it has expired or was revoked.
    fn token(&self, id: &str) -> Option<Token>;
    /// Returns whether an operator has suspended all calls of the caller with this name.
    fn is_suspended(&self, name: &str) -> bool;
    /// Returns the time of the last applied entry, in nanoseconds since the Unix epoch.
    fn log_time_ns(&self) -> u64;
    /// Returns whether the replica has caught up since the node started. Until then it may lack even old tokens.
    fn has_caught_up(&self) -> bool;
    /// Waits until the replica has caught up. Blocks on a quorum.
    fn catch_up(&self, deadline: Instant) -> BoxFuture<'_, Result<(), CallError>>;
}

/// What certificates and tokens are checked against.
pub struct Credentials {
    /// The cluster whose certificates are accepted.
    pub cluster: String,
    pub clock: Arc<dyn Clock>,
    pub tokens: Arc<dyn Tokens>,
    /// The verifier of JWTs, which is absent if no provider is configured.
    pub oidc: Option<Arc<Oidc>>,
}

impl Credentials {
    /// Verifies the token, or the connection's certificate if no token was sent. Returns the caller's grant, and the
    /// credential that proves it.
    pub fn authenticate(
        self: &Arc<Self>,
        client: &ConnectionInfo,
        token: Option<Bearer>,
    ) -> Result<(Arc<Grant>, VerifiedCredential), CallError> {
        let (grant, credential) = match token {
            Some(token) => self.verify_bearer(client, token)?,
            None => self.verify_certificate(client)?,
        };
        self.check_not_suspended(&grant)?;
        Ok((grant.clone(), VerifiedCredential { grant, credential, credentials: self.clone() }))
    }

    /// Returns the name that [`Self::authenticate`] would grant if the credential were valid. An API token with
    /// the wrong secret has no name, because anyone can guess a token's id.
    pub fn claimed_name(&self, client: &ConnectionInfo, token: Option<&Bearer>) -> Option<String> {
        match token {
            Some(Bearer::ApiToken(token)) => self.stored_token(token).map(|known| name_of_token(&known.token_id)),
            Some(Bearer::Jwt(token)) => self.oidc.as_ref()?.claimed_name(token.reveal()),
            None => match &client.certificate()?.identity {
                Ok(Identity::Client { grant, .. }) => Some(grant.name.clone()),
                _ => None,
            },
        }
    }

    fn check_not_suspended(&self, grant: &Grant) -> Result<(), CallError> {
        if self.tokens.is_suspended(&grant.name) { Err(identity_suspended(&grant.name)) } else { Ok(()) }
    }

    fn verify_certificate(&self, client: &ConnectionInfo) -> Result<(Arc<Grant>, Credential), CallError> {
        let Some(certificate) = client.certificate() else {
            let message = "the caller isn't authenticated: use a client certificate for this cluster (jangbu: --cert \
                and --key), or a token (--token-file)";
            return Err(CallError::unauthenticated(reason::NO_IDENTITY, message));
        };
        let grant = match verify(certificate, &self.cluster, &*self.clock) {
            Ok(Identity::Client { grant, .. }) => grant.clone(),
            Ok(Identity::Node { id, .. } | Identity::Replica { id, .. }) => {
                let message = format!("the client port does not accept node certificates (node {id})");
                return Err(CallError::unauthenticated(reason::NO_IDENTITY, message));
            }
            Err(error) => {
                // The client may have a new certificate, and only a new connection can show it.
                client.close_soon();
                return Err(error);
            }
        };
        Ok((grant, Credential::Certificate(certificate.clone())))
    }

    fn verify_bearer(&self, client: &ConnectionInfo, bearer: Bearer) -> Result<(Arc<Grant>, Credential), CallError> {
        match (bearer, &self.oidc) {
            (Bearer::ApiToken(token), _) => {
                let grant = grant_of(self.verify_token(&token)?);
                Ok((Arc::new(grant), Credential::Token(token)))
            }
            (Bearer::Jwt(token), Some(oidc)) => {
                let jwt = oidc.authenticate(client, token.reveal(), self.verification_time_s(token.reveal()))?;
                Ok((jwt.grant.clone(), Credential::Jwt(jwt)))
            }
            (Bearer::Jwt(_), None) => {
                let message = "the token looks like a JWT, but this node's configuration has no [[oidc]] provider";
                Err(CallError::unauthenticated(reason::NO_IDENTITY, message))
            }
        }
    }

    /// Returns the later of clock and log time, so that a clock that is behind doesn't lengthen a token's life.
    fn now_ns(&self) -> u64 {
        self.clock.wall_ns().max(self.tokens.log_time_ns())
    }

    /// Returns the time at which a JWT must be valid. A jump of the clock that this node ignores may be right, so the
    /// machine's clock applies to a JWT that isn't valid yet at the trusted time.
    fn verification_time_s(&self, jwt: &str) -> u64 {
        let machine_s = Duration::from_nanos(self.clock.machine_ns()).as_secs();
        let trusted_s = self.now_s();
        if machine_s <= trusted_s {
            return trusted_s;
        }
        let issued_at_s = Unverified::parse(jwt).ok().and_then(|claimed| claimed.issued_at_s());
        if issued_at_s.is_some_and(|at_s| at_s > trusted_s + CLOCK_SKEW_S) { machine_s } else { trusted_s }
    }

    fn now_s(&self) -> u64 {
        self.now_ns() / 1_000_000_000
    }

    /// Returns the stored record of the token `shown`, if its secret is right.
    fn stored_token(&self, shown: &BearerToken) -> Option<Token> {
        self.tokens.token(shown.id()).filter(|known| known.secret_hash[..] == shown.hash())
    }

    /// Returns the stored record of the token `shown`, if its secret is right and it is neither revoked nor expired.
    fn verify_token(&self, shown: &BearerToken) -> Result<Token, CallError> {
        let Some(known) = self.stored_token(shown) else {
            // The token may be valid at other nodes. A client tries those after "unavailable", but gives up after
            // "unauthenticated".
            if !self.tokens.has_caught_up() {
                let message =
                    "this node doesn't recognise the token, and hasn't joined a cluster or caught up with it yet";
                return Err(CallError::unavailable(reason::NOT_READY, message));
            }
            let message = "this node doesn't recognise the token; if the token is new, try again in a moment";
            return Err(CallError::unauthenticated(reason::NO_IDENTITY, message));
        };
        if known.revoked_at > 0 {
            let message = format!("token `{}` was revoked", shown.id());
            return Err(CallError::unauthenticated(reason::IDENTITY_REVOKED, message));
        }
        if known.expires_at > 0 && known.expires_at <= self.now_ns() {
            let message = format!("token `{}` has expired", shown.id());
            return Err(CallError::unauthenticated(reason::IDENTITY_EXPIRED, message));
        }
        Ok(known)
    }
}

/// A credential that was valid, and what to check it against again.
pub struct VerifiedCredential {
    grant: Arc<Grant>,
    credential: Credential,
    credentials: Arc<Credentials>,
}

enum Credential {
    Certificate(CertificateInfo),
    Token(BearerToken),
    Jwt(Arc<VerifiedJwt>),
}

impl VerifiedCredential {
    pub fn is_jwt(&self) -> bool {
        matches!(self.credential, Credential::Jwt(_))
    }

    /// Returns whether this is a JWT from which the provider has left out the caller's groups.
    pub fn omits_groups(&self) -> bool {
        matches!(&self.credential, Credential::Jwt(jwt) if jwt.omits_groups)
    }

    /// Verifies the credential before a change. For an API token, blocks on a quorum until the node has caught up once:
    /// after a start, the state may predate a revocation, even a revocation that this node had applied.
    pub async fn verify_for_change(&self, deadline: Instant) -> Result<(), CallError> {
        let tokens = &self.credentials.tokens;
        if matches!(self.credential, Credential::Token(_)) && !tokens.has_caught_up() {
            tokens.catch_up(deadline).await.map_err(|error| match error {
                CallError::Unavailable { reason, message } => {
                    let message = format!(
                        "this node can't verify a token for a change to the cluster until it has caught up \
                         ({message}); use another node, or a certificate"
                    );
                    CallError::unavailable(reason, message)
                }
                error => error,
            })?;
        }
        self.verify_again()
    }

    /// Checks that the credential has not expired, or been revoked or suspended, since it was first verified.
    pub fn verify_again(&self) -> Result<(), CallError> {
        self.credentials.check_not_suspended(&self.grant)?;
        let Credentials { cluster, clock, .. } = &*self.credentials;
        match &self.credential {
            Credential::Certificate(certificate) => verify(certificate, cluster, &**clock).map(drop),
            Credential::Token(token) => self.credentials.verify_token(token).map(drop),
            Credential::Jwt(jwt) => jwt.verify_again(self.credentials.now_s()),
        }
    }
}

impl fmt::Debug for VerifiedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.credential {
            Credential::Certificate(certificate) => write!(f, "{certificate:?}"),
            Credential::Token(token) => write!(f, "{token:?}"),
            Credential::Jwt(jwt) => write!(f, "Jwt({})", jwt.grant.name),
        }
    }
}

/// Returns the name of a token's identity. It has a prefix that no certificate's name can have, so a token and a
/// certificate with the same name are two identities.
fn name_of_token(id: &str) -> String {
    format!("{}{id}", jangbu_proto::token::NAME_PREFIX)
}

fn grant_of(token: Token) -> Grant {
    let roles = match token.role() {
        v1::Role::Unspecified => Roles::NONE,
        v1::Role::Reader => Roles::of([Role::Reader]),
        v1::Role::Writer => Roles::of([Role::Writer]),
        v1::Role::Freezer => Roles::of([Role::Freezer]),
        v1::Role::AccountAdmin => Roles::of([Role::AccountAdmin]),
        v1::Role::Operator => Roles::of([Role::Operator]),
        v1::Role::Auditor => Roles::of([Role::Auditor]),
        v1::Role::Admin => Roles::of([Role::Admin]),
        v1::Role::Backup => Roles::of([Role::Backup]),
    };
    let mut ledgers = token.ledgers;
    ledgers.sort_unstable();
    ledgers.dedup();
    let ledgers = if ledgers.is_empty() { Ledgers::All } else { Ledgers::Only(ledgers) };
    Grant { name: name_of_token(&token.token_id), roles, ledgers }
}

/// Returns the identity that a certificate proves, if the certificate is of this cluster and hasn't expired.
pub fn verify<'a>(
    certificate: &'a CertificateInfo,
    cluster: &str,
    clock: &dyn Clock,
) -> Result<&'a Identity, CallError> {
    let identity = match &certificate.identity {
        Ok(identity) => identity,
        Err(malformed) => return Err(CallError::unauthenticated(reason::NO_IDENTITY, malformed.to_string())),
    };
    if certificate.expires_at_s <= (clock.wall_ns() / 1_000_000_000) as i64 {
        let message = format!("the certificate of {identity} has expired");
        return Err(CallError::unauthenticated(reason::IDENTITY_EXPIRED, message));
    }
    if identity.cluster() != cluster {
        let message = format!("{identity} belongs to another cluster; this cluster is {cluster}");
        return Err(CallError::denied(reason::WRONG_CLUSTER, message));
    }
    Ok(identity)
}
