//! An issuer's public keys, parsed from a JSON Web Key Set (RFC 7517).

use std::{ops::RangeInclusive, sync::Arc};

use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind, Header,
    jwk::{AlgorithmParameters, CommonParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse},
};
use serde::Deserialize;
use serde_json::Value;

use crate::Invalid;

/// The sizes of an RSA modulus that `aws-lc-rs` accepts: 2,048 to 8,192 bits.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

/// The size of an uncompressed point of P-256: a tag and two coordinates.
const POINT_BYTES: usize = 65;

/// The usable keys of a JSON Web Key Set. The default set is empty, and verifies no token.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(try_from = "Document")]
pub struct KeySet {
    keys: Vec<Arc<Key>>,
}

/// The reason why a document can't serve as a key set.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("it isn't a JSON Web Key Set: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("it has no signing key for RS256 (2,048 to 8,192 bits) or ES256")]
    NoUsableKey,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl TryFrom<Document> for KeySet {
    type Error = KeySetError;

    fn try_from(document: Document) -> Result<Self, KeySetError> {
        let keys: Vec<_> = document.keys.into_iter().filter_map(Key::parse).map(Arc::new).collect();
        if keys.is_empty() {
            return Err(KeySetError::NoUsableKey);
        }
        Ok(Self { keys })
    }
}

impl KeySet {
    /// Parses a set that has at least one usable key. Keys of other algorithms or purposes are left out, as RFC 7517
    /// asks: providers publish them in the same set.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        serde_json::from_slice::<Document>(json)?.try_into()
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.keys.iter().any(|known| **known == *key)
    }

    /// Returns the key that a token's header names. The header needs no `kid` if only one key has its algorithm.
    pub(crate) fn key_for(&self, header: &Header) -> Result<&Arc<Key>, Invalid> {
        if !matches!(header.alg, Algorithm::RS256 | Algorithm::ES256) {
            return Err(Invalid::Malformed);
        }
        let mut candidates = self.keys.iter().filter(|key| key.algorithm == header.alg);
        if header.kid.is_some() {
            return candidates.find(|key| key.published.common.key_id == header.kid).ok_or(Invalid::UnknownKey);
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
    published: Jwk,
    pub(crate) algorithm: Algorithm,
    pub(crate) decoding: DecodingKey,
}

/// Two keys are equal if their ids and their numbers are.
impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.published.common.key_id == other.published.common.key_id
            && self.published.algorithm == other.published.algorithm
    }
}

impl Key {
    /// Returns `None` unless the JSON Web Key can verify RS256 or ES256.
    fn parse(json: Value) -> Option<Self> {
        let published: Jwk = serde_json::from_value(json).ok()?;
        let algorithm = match &published.algorithm {
            AlgorithmParameters::RSA(_) => Algorithm::RS256,
            AlgorithmParameters::EllipticCurve(point) if point.curve == EllipticCurve::P256 => Algorithm::ES256,
            _ => return None,
        };
        let decoding = decoding_key(&published)?;
        let has_right_size = match decoding.kind() {
            DecodingKeyKind::RsaModulusExponent { n, .. } => MODULUS_BYTES.contains(&n.len()),
            DecodingKeyKind::SecretOrDer(point) => point.len() == POINT_BYTES,
        };
        let is_usable = has_right_size && may_verify(&published.common, algorithm);
        is_usable.then_some(Self { published, algorithm, decoding })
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
