//! Derives an account's id from the application's own name for the account.
//!
//! Invariants
//! * The derivation is the same in the libraries of all languages, and never changes.

use aws_lc_rs::hmac;
use jangbu_ledger::AccountId;
use jangbu_proto::Malformed;
use unicode_normalization::is_nfc;

/// This prefix keeps the ids apart from anything else that the application derives from the same secret.
const DOMAIN: &[u8] = b"jangbu account id v1\0";

/// A shorter secret could be guessed from one known id.
const SECRET_BYTES_MIN: usize = 16;

/// Derives the id of the account identified by `key`, such as `rider:1`, in `ledger`. This means that an application
/// doesn't need to store a table of account ids.
///
/// Ids are unique across the cluster, and the secret prevents other tenants from claiming an id first. The secret must
/// contain at least 16 random bytes and must never change, because a different secret produces different ids.
///
/// The key must be in Unicode form NFC, because two spellings that look the same would otherwise be two accounts.
pub fn account_id(secret: &[u8], ledger: u32, key: &str) -> Result<AccountId, Malformed> {
    if !is_nfc(key) {
        let reason = "must be in Unicode form NFC: normalize new keys; to reach an account that was created with this \
                      key, use account_id_unchecked";
        return Err(Malformed::new("key", reason));
    }
    account_id_unchecked(secret, ledger, key)
}

/// Derives an id like [`account_id()`], but also accepts a key that isn't in Unicode form NFC. Use it only to reach an
/// account that was created with such a key.
pub fn account_id_unchecked(secret: &[u8], ledger: u32, key: &str) -> Result<AccountId, Malformed> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(Malformed::new("secret", format!("must be at least {SECRET_BYTES_MIN} bytes long")));
    }
    let message = [DOMAIN, &ledger.to_be_bytes(), key.as_bytes()].concat();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &message);
    let mut id = u128::from_be_bytes(*tag.as_ref().first_chunk().expect("the tag has 32 bytes"));

    // With these two bits fixed, the id is never 0, the maximum, or in a reserved range.
    id |= 1 << 127;
    id &= !(1 << 126);
    Ok(AccountId(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"0123456789abcdef";

    /// The vectors were computed with Python's module `hmac`.
    #[test]
    fn ids_match_the_test_vectors() {
        for (ledger, key, id) in [
            (978, "rider:1", 0x88ec_0345_4e40_3fcb_e7fb_6760_6059_3fd6),
            (978, "rider:2", 0x8ca0_f20e_a80e_e34f_5c62_048d_110a_d439),
            (410, "rider:1", 0x884c_dbc3_bda2_1358_c6d3_54ba_27e5_71d6),
            (410, "지갑", 0x8c0f_9131_5c92_ab08_7338_9343_b645_cd0a),
            (1, "", 0xa7d2_f3a5_e45b_61cb_36a2_d0ea_e0f3_6b58),
        ] {
            assert_eq!(account_id(SECRET, ledger, key), Ok(AccountId(id)), "{key} in ledger {ledger}");
        }
    }

    #[test]
    fn a_decomposed_key_is_refused_but_its_account_can_be_reached() {
        let decomposed = "Jose\u{301}";
        assert_eq!(account_id(SECRET, 978, decomposed).unwrap_err().field, "key");
        let id = AccountId(0x9140_23ad_4af3_0cae_c744_20f3_9440_a09f);
        assert_eq!(account_id_unchecked(SECRET, 978, decomposed), Ok(id));
    }

    #[test]
    fn a_short_secret_is_refused() {
        assert_eq!(account_id(&SECRET[1..], 978, "rider:1").unwrap_err().field, "secret");
    }
}
