use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use serde_json::json;

use super::{
    testing::{Signer, key_set_json},
    *,
};

const EXPECTED: Expected = Expected::new(Some("https://login.test"), "ours", 1_000);

fn claims() -> Value {
    json!({"iss": "https://login.test", "aud": "ours", "sub": "anna", "exp": 1_500})
}

fn subject(keys: &KeySet, token: &str) -> Result<String, Invalid> {
    keys.verify(token, &EXPECTED).map(|verified| verified.subject)
}

fn parse(keys: &[Value]) -> Result<KeySet, KeySetError> {
    KeySet::parse(json!({"keys": keys}).to_string().as_bytes())
}

#[test]
fn an_rs256_signature_by_openssl_is_verified() {
    let example: Value = serde_json::from_str(include_str!("rs256_example.json")).unwrap();
    let message = example["message"].as_str().unwrap();
    let signature = example["signature"].as_str().unwrap();
    let mut padded = example["keys"][0].clone();
    padded["n"] = example["padded_modulus"].clone();
    for key in [example["keys"][0].clone(), padded] {
        let keys = parse(&[key]).unwrap();
        assert_eq!(subject(&keys, &format!("{message}.{signature}")), Ok("anna".into()));
        assert_eq!(subject(&keys, &format!("{message}A.{signature}")), Err(Invalid::Signature));
    }
}

/// A token that OpenSSL has signed, and its key. All keys have the same id, and the RSA examples share one key.
#[derive(serde::Deserialize)]
struct Example {
    key: Value,
    token: String,
}

fn examples() -> Vec<Example> {
    serde_json::from_str(include_str!("algorithm_examples.json")).unwrap()
}

#[test]
fn a_key_verifies_only_the_algorithm_that_it_names() {
    for Example { key, .. } in examples() {
        let algorithm = key["alg"].clone();
        let keys = parse(&[key]).unwrap();
        for signed in examples() {
            let expected = if signed.key["alg"] == algorithm { Ok("anna".into()) } else { Err(Invalid::Algorithm) };
            assert_eq!(subject(&keys, &signed.token), expected, "{} with a key for {algorithm}", signed.key["alg"]);
        }
    }
}

#[test]
fn a_key_that_names_no_algorithm_verifies_only_those_of_its_type() {
    for Example { mut key, .. } in examples() {
        key.as_object_mut().unwrap().remove("alg");
        let curve = key["crv"].clone();
        let keys = parse(&[key]).unwrap();
        assert_eq!(keys.len(), 1);
        for signed in examples() {
            let expected = if signed.key["crv"] == curve { Ok("anna".into()) } else { Err(Invalid::Algorithm) };
            assert_eq!(subject(&keys, &signed.token), expected, "{} with the curve {curve}", signed.key["alg"]);
        }
    }
}

#[test]
fn the_numbers_of_a_key_may_be_in_standard_base64_with_padding() {
    for Example { mut key, token } in examples() {
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(number)) = key.get_mut(name) {
                *number = BASE64_STANDARD.encode(BASE64_URL_SAFE_NO_PAD.decode(number.as_str()).unwrap());
            }
        }
        assert_eq!(subject(&parse(&[key]).unwrap(), &token), Ok("anna".into()));
    }
}

#[test]
fn no_type_of_key_accepts_a_forgery() {
    for algorithm in ["RS256", "ES256", "ES384", "EdDSA"] {
        let signer = Signer::with_algorithm("a", algorithm);
        let refusal_of = |token: String| subject(&signer.key_set(), &token).err();
        assert_eq!(refusal_of(signer.sign(&claims())), None, "{algorithm}");
        assert_eq!(refusal_of(signer.forge_with_public_key(&claims())), Some(Invalid::Malformed), "{algorithm}");
        let forger = Signer::with_algorithm("a", algorithm);
        assert_eq!(refusal_of(forger.sign(&claims())), Some(Invalid::Signature), "{algorithm}");
    }
}

#[test]
fn each_claim_is_checked() {
    let signer = Signer::new("a");
    for (name, value, refusal) in [
        ("aud", json!(["other", "ours"]), None),
        ("aud", json!("other"), Some(Invalid::Audience)),
        ("aud", json!("not ours"), Some(Invalid::Audience)),
        ("aud", json!(null), Some(Invalid::Audience)),
        ("aud", json!([]), Some(Invalid::Audience)),
        ("iss", json!("https://login.test/"), Some(Invalid::Issuer)),
        ("sub", json!(""), Some(Invalid::Claim("sub".into()))),
        ("exp", json!(1_001.5), None),
        ("exp", json!(1_000), Some(Invalid::Expired)),
        ("exp", json!("1500"), Some(Invalid::Claim("exp".into()))),
        ("nbf", json!(1_060), None),
        ("nbf", json!(1_061), Some(Invalid::NotYetValid)),
        ("iat", json!(1_061), Some(Invalid::NotYetValid)),
        ("events", json!({"logout": {}}), Some(Invalid::SecurityEvent)),
        ("cnf", json!({"jkt": "thumbprint"}), Some(Invalid::SenderConstrained)),
        ("padding", json!("a".repeat(TOKEN_BYTES_MAX)), Some(Invalid::TooLong)),
    ] {
        let mut claims = claims();
        claims[name] = value;
        assert_eq!(subject(&signer.key_set(), &signer.sign(&claims)).err(), refusal, "{claims}");
    }
}

#[test]
fn only_the_types_of_id_tokens_and_access_tokens_are_accepted() {
    let signer = Signer::new("a");
    let refusal_of = |media_type: &str| {
        let header = json!({"alg": "ES256", "typ": media_type}).to_string();
        let token = signer.sign_bytes(header.as_bytes(), claims().to_string().as_bytes());
        subject(&signer.key_set(), &token).err()
    };
    for media_type in ["JWT", "at+jwt", "application/jwt", "Application/AT+JWT"] {
        assert_eq!(refusal_of(media_type), None, "{media_type}");
    }
    for media_type in ["logout+jwt", "application/secevent+jwt", "text/jwt", ""] {
        assert_eq!(refusal_of(media_type), Some(Invalid::Type), "{media_type}");
    }
}

#[test]
fn a_missing_claim_is_refused_by_name() {
    let signer = Signer::new("a");
    for name in ["iss", "aud", "sub", "exp"] {
        let mut claims = claims();
        claims.as_object_mut().unwrap().remove(name);
        assert_eq!(subject(&signer.key_set(), &signer.sign(&claims)), Err(Invalid::Claim(name.into())));
    }
}

#[test]
fn forged_tokens_are_refused() {
    let signer = Signer::new("a");
    let forger = Signer::new("a");
    let payload = claims().to_string();
    let own_key = json!({"alg": "ES256", "jwk": forger.public_key()}).to_string();
    for (token, refusal) in [
        (signer.forge_unsigned(&claims()), Invalid::Malformed),
        (signer.forge_with_public_key(&claims()), Invalid::Malformed),
        (forger.sign(&claims()), Invalid::Signature),
        (forger.sign_bytes(own_key.as_bytes(), payload.as_bytes()), Invalid::Signature),
        (Signer::new("b").sign(&claims()), Invalid::UnknownKey),
        (signer.sign_bytes(br#"{"alg":"RS256","kid":"a"}"#, payload.as_bytes()), Invalid::Algorithm),
        (signer.sign_bytes(br#"{"alg":"ES256","crit":["x"]}"#, payload.as_bytes()), Invalid::CriticalExtension),
        ("..".into(), Invalid::Malformed),
    ] {
        assert_eq!(subject(&signer.key_set(), &token), Err(refusal), "{token}");
    }
}

#[test]
fn a_token_needs_a_key_id_only_among_several_keys() {
    let signer = Signer::new("a");
    let token = signer.sign_bytes(br#"{"alg":"ES256"}"#, claims().to_string().as_bytes());
    assert!(subject(&signer.key_set(), &token).is_ok());
    let both = KeySet::parse(key_set_json(&[&signer, &Signer::new("b")]).as_bytes()).unwrap();
    assert_eq!(subject(&both, &token), Err(Invalid::KeyIdMissing));
    assert_eq!(subject(&KeySet::default(), &token), Err(Invalid::UnknownKey));
}

#[test]
fn unusable_keys_are_left_out_of_a_set() {
    let usable = Signer::new("a").public_key();
    let mut keys = vec![json!({"kty": "oct", "k": "AQAB"}), json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"})];
    for (name, value) in
        [("use", json!("enc")), ("alg", json!("ES384")), ("crv", json!("secp256k1")), ("key_ops", json!(["encrypt"]))]
    {
        let mut key = usable.clone();
        key[name] = value;
        keys.push(key);
    }
    assert!(matches!(parse(&keys), Err(KeySetError::NoUsableKey)));
    keys.push(usable);
    assert_eq!(parse(&keys).unwrap().len(), 1);
    assert!(matches!(KeySet::parse(b"<html>"), Err(KeySetError::Malformed(_))));
}

#[test]
fn a_claim_is_found_by_its_name_or_by_a_pointer() {
    for (text, claims, names) in [
        ("cognito:groups", json!({"cognito:groups": ["a", 7, "b"]}), "a|b"),
        ("https://example.com/~roles", json!({"https://example.com/~roles": ["a"]}), "a"),
        ("/realm_access/roles", json!({"realm_access": {"roles": ["a"]}}), "a"),
        ("/realm_access/roles", json!({"realm_access/roles": ["a"]}), ""),
        ("/kubernetes.io/namespace", json!({"kubernetes.io": {"namespace": "a"}}), "a"),
        ("scope", json!({"scope": "a b"}), "a|b"),
        ("/scp", json!({"scp": "a b"}), "a|b"),
        ("scp", json!({"scp": ["a", "b"]}), "a|b"),
        ("groups", json!({"groups": "former admins"}), "former admins"),
    ] {
        assert_eq!(text.parse::<Claim>().unwrap().names(&claims).join("|"), names, "{text}");
    }
}

#[test]
fn a_claim_that_can_never_match_is_refused() {
    for text in ["", "a ", "a.b", "a/b", "$.a", "a[0]", "a,b", "/", "/a/", "/a/*/b", "/a~b", "/https://a", "/exp"] {
        assert!(text.parse::<Claim>().is_err(), "{text}");
    }
}

#[test]
fn chosen_claims_replace_the_standard_ones() {
    let signer = Signer::new("a");
    let client_id: Claim = "client_id".parse().unwrap();
    let expected = Expected { audience_claim: &client_id, subject_claim: Claim::EMAIL, ..EXPECTED };
    for (mut claims, refusal) in [
        (json!({"client_id": "ours", "email": "a@b"}), None),
        (json!({"client_id": "ours", "email": "a@b", "email_verified": true}), None),
        (json!({"client_id": "ours", "email": "a@b", "email_verified": false}), Some(Invalid::UnverifiedEmail)),
        (json!({"client_id": "ours", "email": "a@b", "email_verified": "false"}), Some(Invalid::UnverifiedEmail)),
        (json!({"client_id": "ours", "sub": "anna"}), Some(Invalid::Claim("email".into()))),
        (json!({"client_id": "other", "aud": "ours", "email": "a@b"}), Some(Invalid::Audience)),
        (json!({"aud": "ours", "email": "a@b"}), Some(Invalid::Claim("client_id".into()))),
    ] {
        claims["iss"] = json!("https://login.test");
        claims["exp"] = json!(1_500);
        assert_eq!(signer.key_set().verify(&signer.sign(&claims), &expected).err(), refusal, "{claims}");
    }
}
