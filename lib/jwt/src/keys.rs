//! An issuer's public keys, parsed from a JSON Web Key Set (RFC 7517).

use std::{ops::RangeInclusive, sync::Arc};

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header,
    jwk::{AlgorithmParameters, CommonParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse},
};
use serde::Deserialize;
use serde_json::Value;

use crate::Invalid;

/// The sizes of an RSA modulus that `aws-lc-rs` accepts: 2,048 to 8,192 bits.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

/// The size of an uncompressed point of P-256: a tag and two coordinates.
const P256_POINT_BYTES: usize = 1 + 2 * 32;
const P384_POINT_BYTES: usize = 1 + 2 * 48;
const ED25519_POINT_BYTES: usize = 32;

const RSA_ALGORITHMS: &[Algorithm] =
    &[Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::PS256, Algorithm::PS384, Algorithm::PS512];

/// The usable keys of a JSON Web Key Set. The default set is empty, and verifies no token.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(try_from = "Document")]
pub struct KeySet {
    /// A published key is listed once for each algorithm that it may verify.
    keys: Vec<Arc<Key>>,
    published_count: usize,
}

/// The reason why a document can't serve as a key set.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("not a valid JSON Web Key Set: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the key set has no signing key of a supported type: RSA (2,048 to 8,192 bits), P-256, P-384 or Ed25519")]
    NoUsableKey,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl TryFrom<Document> for KeySet {
    type Error = KeySetError;

    fn try_from(document: Document) -> Result<Self, KeySetError> {
        let usable: Vec<Vec<Key>> = document.keys.into_iter().filter_map(Key::parse).collect();
        if usable.is_empty() {
            return Err(KeySetError::NoUsableKey);
        }
        let published_count = usable.len();
        Ok(Self { keys: usable.into_iter().flatten().map(Arc::new).collect(), published_count })
    }
}

impl KeySet {
    /// Parses a set that has at least one usable key. Keys of other algorithms or purposes are left out, as RFC 7517
    /// asks: providers publish them in the same set.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        serde_json::from_slice::<Document>(json)?.try_into()
    }

    pub fn len(&self) -> usize {
        self.published_count
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.keys.iter().any(|known| **known == *key)
    }

    /// Returns the key that a token's header names. The header needs no `kid` if only one key has its algorithm.
    pub(crate) fn key_for(&self, header: &Header) -> Result<&Arc<Key>, Invalid> {
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(Invalid::Malformed);
        }
        let mut candidates = self.keys.iter().filter(|key| key.algorithm == header.alg);
        if header.kid.is_some() {
            let is_named = |key: &Arc<Key>| key.id == header.kid;
            return match candidates.find(|key| is_named(key)) {
                Some(key) => Ok(key),
                None if self.keys.iter().any(is_named) => Err(Invalid::Algorithm),
                None => Err(Invalid::UnknownKey),
            };
        }
        match (candidates.next(), candidates.next()) {
            (Some(only), None) => Ok(only),
            (Some(_), Some(_)) => Err(Invalid::KeyIdMissing),
            (None, _) => Err(Invalid::UnknownKey),
        }
    }
}

/// A public key that verifies signatures of one algorithm.
#[derive(Debug)]
pub struct Key {
    id: Option<String>,
    numbers: AlgorithmParameters,
    pub(crate) algorithm: Algorithm,
    pub(crate) decoding: DecodingKey,
}

/// Two keys are equal if their algorithms, their ids and their numbers are.
impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.algorithm == other.algorithm && self.id == other.id && self.numbers == other.numbers
    }
}

impl Key {
    /// Returns a key for each algorithm that a JSON Web Key may verify, or `None` if there is no such algorithm. Only
    /// an RSA key without `alg` has several.
    fn parse(mut json: Value) -> Option<Vec<Self>> {
        normalize_base64(&mut json);
        let published: Jwk = serde_json::from_value(json).ok()?;
        let decoding = decoding_key(&published)?;
        let mut keys = Vec::new();
        for &algorithm in algorithms_of(&published.algorithm, &decoding) {
            if may_verify(&published.common, algorithm) {
                let id = published.common.key_id.clone();
                keys.push(Self { id, numbers: published.algorithm.clone(), algorithm, decoding: decoding.clone() });
            }
        }
        (!keys.is_empty()).then_some(keys)
    }
}

/// Rewrites a key's numbers as base64url without padding. Some providers pad them, or use the standard alphabet.
fn normalize_base64(key: &mut Value) {
    for name in ["n", "e", "x", "y"] {
        if let Some(Value::String(number)) = key.get_mut(name) {
            *number = number.trim_end_matches('=').replace('+', "-").replace('/', "_");
        }
    }
}

/// Returns the algorithms that fit a key's type, curve and size.
fn algorithms_of(numbers: &AlgorithmParameters, decoding: &DecodingKey) -> &'static [Algorithm] {
    let key_bytes = match decoding.kind() {
        DecodingKeyKind::RsaModulusExponent { n, .. } => n.len(),
        DecodingKeyKind::SecretOrDer(point) => point.len(),
    };
    match numbers {
        AlgorithmParameters::RSA(_) if MODULUS_BYTES.contains(&key_bytes) => RSA_ALGORITHMS,
        AlgorithmParameters::EllipticCurve(point) => match (&point.curve, key_bytes) {
            (EllipticCurve::P256, P256_POINT_BYTES) => &[Algorithm::ES256],
            (EllipticCurve::P384, P384_POINT_BYTES) => &[Algorithm::ES384],
            _ => &[],
        },
        AlgorithmParameters::OctetKeyPair(point) => match (&point.curve, key_bytes) {
            (EllipticCurve::Ed25519, ED25519_POINT_BYTES) => &[Algorithm::EdDSA],
            _ => &[],
        },
        _ => &[],
    }
}

/// Decodes a key. Some providers put a zero byte before an RSA modulus (RFC 7518, 6.3.1.1), which `aws-lc-rs` refuses.
fn decoding_key(published: &Jwk) -> Option<DecodingKey> {
    let key = DecodingKey::from_jwk(published).ok()?;
    let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() else { return Some(key) };
    Some(DecodingKey::from_rsa_raw_components(without_leading_zeros(n), without_leading_zeros(e)))
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros_count = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros_count..]
}

/// Returns whether a key's optional `alg`, `use` and `key_ops` allow it to verify signatures of `algorithm`.
fn may_verify(key: &CommonParameters, algorithm: Algorithm) -> bool {
    key.key_algorithm.is_none_or(|named| named == algorithm.into())
        && key.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature)
        && key.key_operations.as_ref().is_none_or(|operations| operations.contains(&KeyOperations::Verify))
}
