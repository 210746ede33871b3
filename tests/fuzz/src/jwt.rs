//! JSON Web Tokens, key sets, and the settings that choose claims.

use std::sync::LazyLock;

use jangbu_jwt::{Claim, Expected, KeySet, Unverified, testing::Signer};

const ISSUER: &str = "https://login.test";
const EXPECTED: Expected = Expected::new(Some(ISSUER), "ours", 1_000);

static SIGNER: LazyLock<Signer> = LazyLock::new(|| Signer::new("a"));
static KEYS: LazyLock<KeySet> = LazyLock::new(|| SIGNER.key_set());

/// Uses the input as a token. Also splits it into lines: a header, claims, a key set, the audience's claim and the
/// subject's claim. The first two lines are signed, so that the fuzzer reaches the checks behind the signature.
pub fn jwt(bytes: &[u8]) {
    if let Ok(token) = str::from_utf8(bytes) {
        let _ = Unverified::parse(token);
        assert!(KEYS.verify(token, &EXPECTED).is_err(), "a token is accepted that the key hasn't signed");
    }

    let mut lines = bytes.splitn(5, |byte| *byte == b'\n');
    let (Some(header), Some(claims)) = (lines.next(), lines.next()) else { return };
    let token = SIGNER.sign_bytes(header, claims);
    if let Ok(other_keys) = KeySet::parse(lines.next().unwrap_or_default()) {
        assert!(other_keys.verify(&token, &EXPECTED).is_err(), "another key accepts the token");
    }

    let audience_claim = lines.next().and_then(parse_claim);
    let subject_claim = lines.next().and_then(parse_claim);
    let expected = Expected {
        audience_claim: audience_claim.as_ref().unwrap_or(Claim::AUD),
        subject_claim: subject_claim.as_ref().unwrap_or(Claim::SUB),
        ..EXPECTED
    };
    let claimed = Unverified::parse(&token);
    let Ok(verified) = KEYS.verify(&token, &expected) else { return };
    assert!(!verified.subject.is_empty());
    assert!(verified.expires_at_s > expected.now_s);
    assert!(verified.claims.to_string().contains(expected.audience), "a token is accepted without the audience");
    let claimed = claimed.expect("a valid token can be parsed");
    assert!(claimed.is_from(ISSUER) && claimed.is_for(expected.audience_claim, expected.audience));
}

fn parse_claim(line: &[u8]) -> Option<Claim> {
    let claim: Claim = str::from_utf8(line).ok()?.parse().ok()?;
    assert_eq!(claim.to_string().parse::<Claim>().as_ref(), Ok(&claim), "a claim is shown as another claim");
    Some(claim)
}
