//! A secret of 256 bits: the key from which the ledger's ids are derived, or the token of a gateway.

use aws_lc_rs::{
    hmac,
    rand::{SecureRandom, SystemRandom},
};

const BYTES: usize = 32;

/// A key for HMAC-SHA-256. It implements neither `Debug` nor `Display`, so that it can't get into a log.
#[derive(Clone)]
pub struct Secret(hmac::Key);

impl Secret {
    pub fn new(bytes: [u8; BYTES]) -> Secret {
        Secret(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    }

    /// Returns the text of a new secret, from the operating system's randomness.
    pub fn generate() -> String {
        let mut bytes = [0; BYTES];
        SystemRandom::new().fill(&mut bytes).expect("the operating system has randomness");
        jangbu_program::text::hex(&bytes)
    }

    /// Reads 64 hexadecimal digits.
    pub fn parse(text: &str) -> Result<Secret, String> {
        bytes(text).map(Secret::new)
    }

    /// Returns the first 128 bits of the HMAC of the concatenated parts.
    pub(crate) fn derive(&self, parts: &[&[u8]]) -> u128 {
        let mut context = hmac::Context::with_key(&self.0);
        for part in parts {
            context.update(part);
        }
        u128::from_be_bytes(*context.sign().as_ref().first_chunk().expect("a tag has 32 bytes"))
    }
}

/// Reads 64 hexadecimal digits.
pub(crate) fn bytes(text: &str) -> Result<[u8; BYTES], String> {
    let digits: Option<Vec<u32>> = text.trim().chars().map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| digits.len() == 2 * BYTES);
    let digits =
        digits.ok_or("a secret must be 64 hexadecimal digits: create one with `jangbu-vouchers new-secret`")?;
    Ok(std::array::from_fn(|index| (digits[2 * index] * 16 + digits[2 * index + 1]) as u8))
}

/// Compares in constant time.
impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        hmac::verify(&self.0, &[], hmac::sign(&other.0, &[]).as_ref()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_exactly_64_hexadecimal_digits() {
        assert!(Secret::parse(&format!("{}\n", "a7".repeat(32))).is_ok_and(|read| read == Secret::new([0xa7; 32])));
        assert!(Secret::parse(&Secret::generate()).unwrap() != Secret::parse(&Secret::generate()).unwrap());
        for text in [String::new(), "a7".repeat(31), "a7".repeat(33), "+7".repeat(32), "é".repeat(32)] {
            assert!(Secret::parse(&text).is_err(), "{text}");
        }
    }
}
