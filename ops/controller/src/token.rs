//! Verifies a pod's projected service account token, which is a JSON Web Token, with the API server's public keys.
//!
//! A TokenReview would need a right outside the namespace.
//!
//! Not here: the format and the signature (`lib/jwt`), whether the pod still exists (`admission.rs`).

use jangbu_jwt::KeySet;

/// What a token must say.
pub(crate) struct Expected {
    pub(crate) audience: String,
    /// The allowed service accounts, each as `system:serviceaccount:NAMESPACE:NAME`.
    pub(crate) subjects: Vec<String>,
}

/// Returns the UID of the pod to which a valid token is bound, or the reason why the token is refused.
pub(crate) fn verify(keys: &KeySet, token: &str, expected: &Expected, now_s: i64) -> Result<String, String> {
    // Only the API server has these keys, and it may have several names as an issuer.
    let required = jangbu_jwt::Expected::new(None, &expected.audience, now_s as u64);
    let verified = keys.verify(token, &required).map_err(|invalid| invalid.to_string())?;
    if !expected.subjects.contains(&verified.subject) {
        return Err("the token belongs to a different service account".into());
    }
    let pod_uid = verified.claims["kubernetes.io"]["pod"]["uid"].as_str().ok_or("the token isn't bound to a pod")?;
    Ok(pod_uid.to_owned())
}

#[cfg(test)]
mod tests {
    use jangbu_jwt::{TOKEN_BYTES_MAX, testing::Signer};
    use serde_json::{Value, json};

    use super::*;

    const VOTER: &str = "system:serviceaccount:pay:jangbu-voter";

    fn claims() -> Value {
        json!({"sub": VOTER, "aud": ["ours"], "nbf": 900, "exp": 1_500, "kubernetes.io": {"pod": {"uid": "u"}}})
    }

    /// Signs the claims with a new key, and returns that key's set and the token.
    fn sign(claims: &Value) -> (KeySet, String) {
        let signer = Signer::new("a");
        (signer.key_set(), signer.sign(claims))
    }

    fn verify(keys: &KeySet, token: &str) -> Result<String, String> {
        super::verify(keys, token, &Expected { audience: "ours".into(), subjects: vec![VOTER.into()] }, 1_000)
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
    fn a_token_of_another_key_is_refused() {
        let (keys, _) = sign(&claims());
        let (_, forged) = sign(&claims());
        assert!(verify(&keys, &forged).unwrap_err().contains("signature"));
    }
}
