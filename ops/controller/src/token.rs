//! Verifies a pod's projected service account token, which is a JSON Web Token, with the API server's public keys.
//!
//! A TokenReview would need a right outside the namespace.
//!
//! Invariants
//! * Nothing of a token is parsed before its signature is verified. Its header is never read: the key decides the
//!   algorithm, which is RS256 or ES256.
//!
//! Not here: whether the pod still exists (`admission.rs`).

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::signature::{ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;

const TOKEN_BYTES_MAX: usize = 8 << 10;

/// How far the API server's clock may be ahead of this one.
const CLOCK_SKEW_S: i64 = 60;

/// The first byte of a curve point that has both coordinates (SEC 1).
const UNCOMPRESSED_POINT: u8 = 4;

/// A JSON Web Key Set.
#[derive(Default, Deserialize)]
pub(crate) struct KeySet {
    keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(tag = "kty")]
enum Key {
    #[serde(rename = "RSA")]
    Rsa { n: String, e: String },
    #[serde(rename = "EC")]
    EllipticCurve { x: String, y: String },
    #[serde(other)]
    Unsupported,
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
    aud: Vec<String>,
    nbf: i64,
    exp: i64,
    #[serde(rename = "kubernetes.io")]
    binding: Binding,
}

#[derive(Deserialize)]
struct Binding {
    pod: BoundPod,
}

#[derive(Deserialize)]
struct BoundPod {
    uid: String,
}

/// What a token must say.
pub(crate) struct Expected {
    pub(crate) audience: String,
    /// The allowed service accounts, each as `system:serviceaccount:NAMESPACE:NAME`.
    pub(crate) subjects: Vec<String>,
}

impl KeySet {
    /// Returns the UID of the pod to which a valid token is bound, or the reason why the token is refused.
    pub(crate) fn verify(&self, token: &str, expected: &Expected, now_s: i64) -> Result<String, &'static str> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err("the token is too long");
        }
        let payload = self.signed_payload(token).ok_or("the token isn't signed by the API server (RS256 or ES256)")?;
        let claims: Claims = serde_json::from_slice(&payload).map_err(|_| "the token isn't bound to a pod")?;
        if !claims.aud.contains(&expected.audience) {
            return Err("the token is for another audience");
        }
        if !expected.subjects.contains(&claims.sub) {
            return Err("the token is of another service account");
        }
        if claims.exp <= now_s || claims.nbf > now_s + CLOCK_SKEW_S {
            return Err("the token has expired, or isn't valid yet");
        }
        Ok(claims.binding.pod.uid)
    }

    fn signed_payload(&self, token: &str) -> Option<Vec<u8>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = decode(signature)?;
        self.keys.iter().find_map(|key| key.verify(signed.as_bytes(), &signature))?;
        let (_header, payload) = signed.split_once('.')?;
        decode(payload)
    }
}

impl Key {
    /// Returns `None` unless this key has signed the message.
    fn verify(&self, message: &[u8], signature: &[u8]) -> Option<()> {
        match self {
            Key::Rsa { n, e } => {
                let key = RsaPublicKeyComponents { n: decode(n)?, e: decode(e)? };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature).ok()
            }
            Key::EllipticCurve { x, y } => {
                let point = [vec![UNCOMPRESSED_POINT], decode(x)?, decode(y)?].concat();
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature).ok()
            }
            Key::Unsupported => None,
        }
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use ring::{
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
    };
    use serde_json::{Value, json};

    use super::*;

    const VOTER: &str = "system:serviceaccount:pay:jangbu-voter";

    fn encode(bytes: impl AsRef<[u8]>) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    fn claims() -> Value {
        json!({"sub": VOTER, "aud": ["ours"], "nbf": 900, "exp": 1_500, "kubernetes.io": {"pod": {"uid": "u"}}})
    }

    /// Signs the claims with a new key, and returns that key's set and the token.
    fn sign(claims: &Value) -> (KeySet, String) {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, document.as_ref(), &random).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let keys = json!({"keys": [{"kty": "OKP"}, {"kty": "EC", "x": encode(x), "y": encode(y)}]});
        let signed = format!("{}.{}", encode(r#"{"alg":"ES256"}"#), encode(claims.to_string()));
        let signature = encode(pair.sign(&random, signed.as_bytes()).unwrap());
        (serde_json::from_value(keys).unwrap(), format!("{signed}.{signature}"))
    }

    fn verify(keys: &KeySet, token: &str) -> Result<String, &'static str> {
        keys.verify(token, &Expected { audience: "ours".into(), subjects: vec![VOTER.into()] }, 1_000)
    }

    #[test]
    fn a_valid_token_names_its_pod() {
        let (keys, token) = sign(&claims());
        assert_eq!(verify(&keys, &token), Ok("u".into()));
    }

    #[test]
    fn each_claim_is_checked() {
        for (name, value, why) in [
            ("aud", json!(["other"]), "audience"),
            ("sub", json!("system:serviceaccount:shop:jangbu-voter"), "service account"),
            ("sub", json!("system:serviceaccount:pay:default"), "service account"),
            ("exp", json!(1_000), "expired"),
            ("nbf", json!(1_100), "valid yet"),
            ("kubernetes.io", json!({}), "bound"),
            ("padding", json!("a".repeat(TOKEN_BYTES_MAX)), "too long"),
        ] {
            let mut claims = claims();
            claims[name] = value;
            let (keys, token) = sign(&claims);
            assert!(verify(&keys, &token).unwrap_err().contains(why), "{name}");
        }
    }

    #[test]
    fn forged_tokens_are_refused() {
        let (keys, genuine) = sign(&json!({}));
        let payload = encode(claims().to_string());
        let altered = genuine.replace(&format!(".{}.", encode("{}")), &format!(".{payload}."));
        let unsigned = format!("{}.{payload}.", encode(r#"{"alg":"none"}"#));
        let (_, of_another_key) = sign(&claims());
        for token in [altered.as_str(), &unsigned, &of_another_key, "", ".."] {
            assert!(verify(&keys, token).unwrap_err().contains("isn't signed"), "{token}");
        }
    }
}
