//! JSON Web Tokens and key sets.

use std::sync::LazyLock;

use jangbu_jwt::{Expected, KeySet, Unverified, testing::Signer};

const ISSUER: &str = "https://login.test";
const EXPECTED: Expected = Expected { issuer: Some(ISSUER), audience: "ours", now_s: 1_000 };

static SIGNER: LazyLock<Signer> = LazyLock::new(|| Signer::new("a"));
static KEYS: LazyLock<KeySet> = LazyLock::new(|| SIGNER.key_set());

/// Uses the input as a token. Also splits it into lines for a header, claims and a key set, and signs the first two,
/// so that the fuzzer reaches the checks behind the signature.
pub fn jwt(bytes: &[u8]) {
    if let Ok(token) = str::from_utf8(bytes) {
        let _ = Unverified::parse(token);
        assert!(KEYS.verify(token, &EXPECTED).is_err(), "a token is accepted that the key hasn't signed");
    }

    let mut lines = bytes.splitn(3, |byte| *byte == b'\n');
    let (Some(header), Some(claims)) = (lines.next(), lines.next()) else { return };
    let token = SIGNER.sign_bytes(header, claims);
    if let Ok(other_keys) = KeySet::parse(lines.next().unwrap_or_default()) {
        assert!(other_keys.verify(&token, &EXPECTED).is_err(), "another key accepts the token");
    }

    let claimed = Unverified::parse(&token);
    let Ok(verified) = KEYS.verify(&token, &EXPECTED) else { return };
    assert!(!verified.subject.is_empty());
    assert!(verified.expires_at_s > EXPECTED.now_s);
    if let Ok(claimed) = claimed {
        assert!(claimed.is_from(ISSUER) && claimed.is_for(EXPECTED.audience), "the two parsers disagree");
    }
}
