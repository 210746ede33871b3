//! Authenticates callers with JSON Web Tokens (JWTs) issued by OpenID Connect providers.
//!
//! A token is first looked up in a cache of verified tokens. If it isn't there, the node:
//! 1. Refuses the token if its connection has recently sent too many invalid tokens.
//! 2. Verifies the token's signature and claims.
//! 3. Applies the provider's configured rules to obtain the caller's *grant*: a name, roles and ledgers.
//!
//! Invariants
//! * The node never contacts a provider. It reads each provider's keys from a file.
//! * A token stops working when it expires or its key is removed from the file, even if the token is cached or was used
//!   to open a stream.
//! * Invalid tokens are rate-limited per connection, so forged tokens can't lock out callers on other connections.
//! * Invalid tokens are never cached.
//! * The cache holds only hashes of tokens, and tokens never appear in error messages or logs.
//!
//! Not here: parsing tokens and checking signatures (`lib/jwt`), the rationale
//! (`docs/internals/decisions/0044-oidc.md`).

mod key_file;
mod rules;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{Arc, RwLock},
    time::Duration,
};

use jangbu_jwt::{Expected, Invalid, Key, Unverified};
use jangbu_proto::{
    identity::{Grant, Roles},
    reason,
};
use jangbu_raft_store::panics::poisoned;
use jangbu_transport::ConnectionInfo;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep};

use self::key_file::KeyFile;
use crate::{
    config::oidc::ProviderConfig,
    error::CallError,
    telemetry::metrics::{Metrics, OidcOutcome},
};

/// How often the files of keys are read.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// The most tokens in the cache. An evicted token costs one more signature check.
const CACHED_TOKENS_MAX: usize = 10_000;

/// A connection may send one refused token in this time, after a burst of [`REFUSALS_BURST`].
const REFUSAL_COST: Duration = Duration::from_millis(250);
const REFUSALS_BURST: u32 = 8;

/// How long a provider's new key may take to reach the file. A younger token with an unknown key is worth a retry.
const KEY_ARRIVAL_S: u64 = 300;

type TokenHash = [u8; 32];

/// The configured providers, and a cache of their verified tokens.
pub struct Oidc {
    providers: Vec<Provider>,
    cache: RwLock<BTreeMap<TokenHash, Arc<VerifiedJwt>>>,
    metrics: Arc<Metrics>,
}

impl Oidc {
    /// Reads the providers' keys. A file that can't be used causes a warning, because other callers don't need it.
    pub fn open(configs: &[ProviderConfig], metrics: Arc<Metrics>) -> Self {
        let oidc = Self { providers: configs.iter().map(Provider::new).collect(), cache: RwLock::default(), metrics };
        oidc.refresh();
        oidc
    }

    /// Follows the changes of the files of keys, and never returns.
    pub async fn watch(self: Arc<Self>) {
        loop {
            sleep(REFRESH_EVERY).await;
            self.refresh();
        }
    }

    fn refresh(&self) {
        for provider in &self.providers {
            provider.key_file.refresh();
            self.metrics.record_oidc_keys(&provider.config.name, provider.key_file.fetched_at_s());
        }
        let unusable_count = self.providers.iter().filter(|provider| provider.key_file.has_fault()).count();
        self.metrics.oidc_key_files_unusable.set(unusable_count as i64);
    }

    /// Returns what a token proves at the time `now_s`, in seconds since the Unix epoch.
    pub fn authenticate(
        &self,
        client: &ConnectionInfo,
        token: &str,
        now_s: u64,
    ) -> Result<Arc<VerifiedJwt>, CallError> {
        let hash: TokenHash = Sha256::digest(token).into();
        let cached = self.cache.read().unwrap_or_else(poisoned).get(&hash).cloned();
        if let Some(jwt) = cached {
            jwt.verify_again(now_s)?;
            return Ok(jwt);
        }
        let jwt = Arc::new(self.verify_within_limit(client, token, now_s)?);
        self.remember(hash, jwt.clone());
        Ok(jwt)
    }

    /// Returns the name that a token claims, without verifying the token. The provider is the one that matches the
    /// token best, because the fault may be that its issuer or its audience has changed.
    pub fn claimed_name(&self, token: &str) -> Option<String> {
        let claimed = Unverified::parse(token).ok()?;
        let configs = self.providers.iter().map(|provider| &provider.config);
        let best = configs.max_by_key(|config| {
            (claimed.is_from(&config.issuer), claimed.is_for(&config.audience_claim, &config.audience))
        })?;
        Some(rules::name_of(best, &claimed.subject(&best.subject_claim)?))
    }

    /// Verifies a token, unless its connection has sent too many that were refused. A limit for the whole node, or for
    /// an address, would let forged tokens keep out the new tokens of other callers.
    fn verify_within_limit(&self, client: &ConnectionInfo, token: &str, now_s: u64) -> Result<VerifiedJwt, CallError> {
        let now = Instant::now();
        let mut refusals = client.refused_tokens();
        if let Err(retry_after) = refusals.check(now, REFUSAL_COST * (REFUSALS_BURST - 1)) {
            self.metrics.oidc_checked(OidcOutcome::Limited);
            let what = "this connection has sent too many invalid tokens";
            return Err(CallError::Overloaded { what, retry_after });
        }

        let verified = self.verify(token, now_s);
        let outcome = match &verified {
            Ok(jwt) if jwt.grant.roles == Roles::NONE => OidcOutcome::NoRule,
            Ok(_) => OidcOutcome::Accepted,
            Err(CallError::Unavailable { .. }) => OidcOutcome::KeyMissing,
            Err(_) => OidcOutcome::Invalid,
        };
        if matches!(outcome, OidcOutcome::NoRule | OidcOutcome::Invalid) {
            refusals.charge(now, REFUSAL_COST);
        }
        self.metrics.oidc_checked(outcome);
        verified
    }

    fn verify(&self, token: &str, now_s: u64) -> Result<VerifiedJwt, CallError> {
        let claimed = Unverified::parse(token).map_err(refusal)?;
        let mut of_issuer =
            self.providers.iter().filter(|provider| claimed.is_from(&provider.config.issuer)).peekable();
        if of_issuer.peek().is_none() {
            return Err(refusal(Invalid::Issuer));
        }
        match of_issuer.find(|provider| claimed.is_for(&provider.config.audience_claim, &provider.config.audience)) {
            Some(provider) => provider.verify(token, &claimed, now_s),
            None => {
                let message = "the token is for another audience or has no audience; compare its claims with \
                    oidc.audience and oidc.audience_claim";
                Err(CallError::unauthenticated(reason::NO_IDENTITY, message))
            }
        }
    }

    /// Adds a token to the cache. A full cache evicts the token with the next hash, which is as good as a random one.
    fn remember(&self, hash: TokenHash, jwt: Arc<VerifiedJwt>) {
        let mut cache = self.cache.write().unwrap_or_else(poisoned);
        if cache.len() >= CACHED_TOKENS_MAX {
            let next = cache.range(hash..).next().or(cache.first_key_value());
            let evicted = *next.expect("the cache is full").0;
            cache.remove(&evicted);
        }
        cache.insert(hash, jwt);
    }
}

struct Provider {
    config: ProviderConfig,
    key_file: Arc<KeyFile>,
}

impl Provider {
    fn new(config: &ProviderConfig) -> Self {
        Self { config: config.clone(), key_file: Arc::new(KeyFile::new(config.keys_file.clone())) }
    }

    fn verify(&self, token: &str, claimed: &Unverified, now_s: u64) -> Result<VerifiedJwt, CallError> {
        let ProviderConfig { name, issuer, audience, audience_claim, subject_claim, lifetime_s_max, .. } = &self.config;
        let expected = Expected { issuer: Some(issuer), audience, audience_claim, subject_claim, now_s };
        let keys = self.key_file.keys();
        let is_young = claimed.issued_at_s().is_some_and(|at_s| at_s.abs_diff(now_s) < KEY_ARRIVAL_S);
        let verified = match keys.verify(token, &expected) {
            Ok(verified) => verified,
            // A client tries again and elsewhere after "unavailable", but gives up after "unauthenticated".
            Err(Invalid::UnknownKey) if keys.is_empty() || is_young => {
                let message = format!(
                    "the token's key isn't in this node's keys_file for provider `{name}`; if the key is new, try \
                     again in a moment; otherwise get a new token, or check that `jangbu oidc keys` updates the file"
                );
                return Err(CallError::unavailable(reason::NOT_READY, message));
            }
            Err(Invalid::UnknownKey) => {
                let message = format!(
                    "the token's key isn't in this node's keys_file for provider `{name}`; get a new token, or check \
                     that `jangbu oidc keys` updates the file"
                );
                return Err(CallError::unauthenticated(reason::NO_IDENTITY, message));
            }
            Err(invalid) => return Err(refusal(invalid)),
        };

        let lifetime_s = verified.expires_at_s.saturating_sub(verified.issued_at_s.unwrap_or(now_s));
        if lifetime_s > *lifetime_s_max {
            let message = format!("the token is valid for {lifetime_s} s, but oidc.lifetime_s_max is {lifetime_s_max}");
            return Err(CallError::unauthenticated(reason::NO_IDENTITY, message));
        }
        let grant = Arc::new(rules::grant_of(&self.config, &verified).map_err(refusal)?);
        Ok(VerifiedJwt {
            grant,
            omits_groups: rules::omits_groups(&self.config, &verified),
            expires_at_s: verified.expires_at_s,
            key: verified.key,
            key_file: self.key_file.clone(),
        })
    }
}

/// The grant of a token that was valid, and what can end its validity.
pub struct VerifiedJwt {
    pub grant: Arc<Grant>,
    /// Whether the provider has left out the caller's groups, so that only rules for its subject could match.
    pub omits_groups: bool,
    expires_at_s: u64,
    key: Arc<Key>,
    key_file: Arc<KeyFile>,
}

impl VerifiedJwt {
    /// Checks that the token hasn't expired, and that the provider still has the key that signed it.
    pub fn verify_again(&self, now_s: u64) -> Result<(), CallError> {
        if self.expires_at_s <= now_s {
            return Err(refusal(Invalid::Expired));
        }
        if !self.key_file.keys().contains(&self.key) {
            let message = "the provider has withdrawn the key that signed the token; get a new token";
            return Err(CallError::unauthenticated(reason::IDENTITY_REVOKED, message));
        }
        Ok(())
    }
}

fn refusal(invalid: Invalid) -> CallError {
    let reason = if invalid == Invalid::Expired { reason::IDENTITY_EXPIRED } else { reason::NO_IDENTITY };
    CallError::unauthenticated(reason, invalid.to_string())
}
