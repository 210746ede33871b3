//! Signs and forges tokens, for the tests of the crates that verify them.

use aws_lc_rs::{
    hmac,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use crate::KeySet;

/// A random ES256 key.
pub struct Signer {
    key_id: String,
    pair: EcdsaKeyPair,
}

impl Signer {
    pub fn new(key_id: &str) -> Self {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("the system has entropy");
        Self { key_id: key_id.to_owned(), pair }
    }

    /// Returns the public key as a JSON Web Key.
    pub fn public_key(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.key_id, "x": encode(x), "y": encode(y)})
    }

    /// Returns a set of only this key.
    pub fn key_set(&self) -> KeySet {
        KeySet::parse(key_set_json(&[self]).as_bytes()).expect("the key is usable")
    }

    pub fn sign(&self, claims: &Value) -> String {
        let header = json!({"alg": "ES256", "kid": self.key_id});
        self.sign_bytes(header.to_string().as_bytes(), claims.to_string().as_bytes())
    }

    /// Signs a header and a payload that needn't be well-formed.
    pub fn sign_bytes(&self, header: &[u8], payload: &[u8]) -> String {
        let message = format!("{}.{}", encode(header), encode(payload));
        let signature = self.pair.sign(&SystemRandom::new(), message.as_bytes()).expect("the system has entropy");
        format!("{message}.{}", encode(signature))
    }

    /// Forges a token with `alg: none`.
    pub fn forge_unsigned(&self, claims: &Value) -> String {
        format!("{}.", self.message("none", claims))
    }

    /// Forges a token with HS256, whose secret is the public key.
    pub fn forge_with_public_key(&self, claims: &Value) -> String {
        let message = self.message("HS256", claims);
        let secret = hmac::Key::new(hmac::HMAC_SHA256, self.pair.public_key().as_ref());
        format!("{message}.{}", encode(hmac::sign(&secret, message.as_bytes())))
    }

    fn message(&self, algorithm: &str, claims: &Value) -> String {
        let header = json!({"alg": algorithm, "kid": self.key_id});
        format!("{}.{}", encode(header.to_string()), encode(claims.to_string()))
    }
}

/// Returns the JSON Web Key Set of the signers' public keys.
pub fn key_set_json(signers: &[&Signer]) -> String {
    let keys: Vec<Value> = signers.iter().map(|signer| signer.public_key()).collect();
    json!({"keys": keys}).to_string()
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}
