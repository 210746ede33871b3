//! Signs and forges tokens, for the tests of the crates that verify them.

use aws_lc_rs::{
    hmac,
    rand::SystemRandom,
    rsa::{KeySize, PublicKeyComponents},
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use crate::KeySet;

/// A random key.
pub struct Signer {
    key_id: String,
    algorithm: &'static str,
    pair: Pair,
}

impl Signer {
    /// Generates a key for ES256.
    pub fn new(key_id: &str) -> Self {
        Self::with_algorithm(key_id, "ES256")
    }

    /// Generates a key for RS256, ES256, ES384 or EdDSA.
    pub fn with_algorithm(key_id: &str, algorithm: &'static str) -> Self {
        let pair = match algorithm {
            "RS256" => RsaKeyPair::generate(KeySize::Rsa2048).map(Pair::Rsa),
            "ES256" => EcdsaKeyPair::generate(&signature::ECDSA_P256_SHA256_FIXED_SIGNING).map(Pair::Ecdsa),
            "ES384" => EcdsaKeyPair::generate(&signature::ECDSA_P384_SHA384_FIXED_SIGNING).map(Pair::Ecdsa),
            "EdDSA" => Ed25519KeyPair::generate().map(Pair::Ed25519),
            other => panic!("no key can be generated for {other}"),
        };
        Self { key_id: key_id.to_owned(), algorithm, pair: pair.expect("the system has entropy") }
    }

    /// Returns the public key as a JSON Web Key without `alg`.
    pub fn public_key(&self) -> Value {
        let bytes = self.pair.public_bytes();
        match &self.pair {
            Pair::Rsa(pair) => {
                let numbers = PublicKeyComponents::<Vec<u8>>::from(pair.public_key());
                json!({"kty": "RSA", "kid": self.key_id, "n": encode(numbers.n), "e": encode(numbers.e)})
            }
            Pair::Ecdsa(_) => {
                let coordinates = &bytes[1..];
                let (x, y) = coordinates.split_at(coordinates.len() / 2);
                let curve = format!("P-{}", 8 * x.len());
                json!({"kty": "EC", "crv": curve, "kid": self.key_id, "x": encode(x), "y": encode(y)})
            }
            Pair::Ed25519(_) => json!({"kty": "OKP", "crv": "Ed25519", "kid": self.key_id, "x": encode(bytes)}),
        }
    }

    /// Returns a set of only this key.
    pub fn key_set(&self) -> KeySet {
        KeySet::parse(key_set_json(&[self]).as_bytes()).expect("the key is usable")
    }

    pub fn sign(&self, claims: &Value) -> String {
        let header = json!({"alg": self.algorithm, "kid": self.key_id});
        self.sign_bytes(header.to_string().as_bytes(), claims.to_string().as_bytes())
    }

    /// Signs a header and a payload that needn't be well-formed.
    pub fn sign_bytes(&self, header: &[u8], payload: &[u8]) -> String {
        let message = format!("{}.{}", encode(header), encode(payload));
        let signature = self.pair.sign(message.as_bytes());
        format!("{message}.{}", encode(signature))
    }

    /// Forges a token with `alg: none`.
    pub fn forge_unsigned(&self, claims: &Value) -> String {
        format!("{}.", self.message("none", claims))
    }

    /// Forges a token with HS256, whose secret is the public key.
    pub fn forge_with_public_key(&self, claims: &Value) -> String {
        let message = self.message("HS256", claims);
        let secret = hmac::Key::new(hmac::HMAC_SHA256, self.pair.public_bytes());
        format!("{message}.{}", encode(hmac::sign(&secret, message.as_bytes())))
    }

    fn message(&self, algorithm: &str, claims: &Value) -> String {
        let header = json!({"alg": algorithm, "kid": self.key_id});
        format!("{}.{}", encode(header.to_string()), encode(claims.to_string()))
    }
}

enum Pair {
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl Pair {
    fn public_bytes(&self) -> &[u8] {
        match self {
            Self::Rsa(pair) => pair.public_key().as_ref(),
            Self::Ecdsa(pair) => pair.public_key().as_ref(),
            Self::Ed25519(pair) => pair.public_key().as_ref(),
        }
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(pair) => {
                let mut bytes = vec![0; pair.public_modulus_len()];
                pair.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut bytes).expect("the signature fits");
                bytes
            }
            Self::Ecdsa(pair) => pair.sign(&random, message).expect("the system has entropy").as_ref().to_vec(),
            Self::Ed25519(pair) => pair.sign(message).as_ref().to_vec(),
        }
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
