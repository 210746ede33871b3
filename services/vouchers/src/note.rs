//! The two codes that prove that a paper note was printed.
//!
//! ```text
//! serial      2026-A-10000-0000017                series, amount in won, number
//! short code  2026-A-10000-0000017.52840193       8 digits of an HMAC, for the telephone; the service checks it
//! QR code     2026-A-10000-0000017.Zm9v…          an Ed25519 signature, which a phone checks without a network
//! ```
//!
//! Invariants
//! * A serial has one spelling, and contains its amount. So printing needs no record, and printing again gives the same
//!   notes.
//!
//! Not here: whether a note is sold or spent (`service/paper.rs`). A photocopy has the same codes.

use std::{fmt, str::FromStr};

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde::Deserialize;

pub use crate::serial::{NUMBER_MAX, Serial};
use crate::{chart::Chart, secret};

const SHORT_CODE_DIGITS: usize = 8;

impl Serial {
    /// Returns the code that can be typed, or read out on the telephone.
    pub fn short_code(self, chart: &Chart) -> String {
        format!("{self}.{:0SHORT_CODE_DIGITS$}", self.short_proof(chart))
    }

    fn short_proof(self, chart: &Chart) -> u32 {
        (chart.digest("short code", &self.0.to_be_bytes()) % 10_u128.pow(SHORT_CODE_DIGITS as u32)) as u32
    }

    /// Returns the text that the printer signs. The merchant's page builds the same text.
    fn signed_text(self, ledger: u32) -> String {
        format!("jangbu-vouchers note\n{ledger}\n{self}")
    }
}

/// A serial with a proof that isn't checked yet. A code is worth money, so it implements neither `Debug` nor `Display`.
#[derive(Clone)]
pub struct Code {
    serial: Serial,
    proof: Proof,
}

#[derive(Clone)]
enum Proof {
    Short(u32),
    Signature([u8; 64]),
}

impl Code {
    pub(crate) fn is_short(&self) -> bool {
        matches!(self.proof, Proof::Short(_))
    }

    /// Returns the serial if the note is genuine.
    pub(crate) fn verify(&self, chart: &Chart, keys: &[PublicKey]) -> Option<Serial> {
        let is_genuine = match &self.proof {
            Proof::Short(digits) => *digits == self.serial.short_proof(chart),
            Proof::Signature(signature) => {
                let text = self.serial.signed_text(chart.ledger);
                keys.iter()
                    .any(|key| UnparsedPublicKey::new(&ED25519, key.0).verify(text.as_bytes(), signature).is_ok())
            }
        };
        is_genuine.then_some(self.serial)
    }
}

impl FromStr for Code {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Code, &'static str> {
        const FORM: &str =
            "a code must be a serial, a full stop, and either 8 digits or the signature from the QR code";
        let (serial, proof) = text.split_once('.').ok_or(FORM)?;
        let is_short = proof.len() == SHORT_CODE_DIGITS && proof.bytes().all(|byte| byte.is_ascii_digit());
        let proof = if is_short { proof.parse().ok().map(Proof::Short) } else { decode(proof).map(Proof::Signature) };
        Ok(Code { serial: serial.parse()?, proof: proof.ok_or(FORM)? })
    }
}

/// The key that verifies a printer's signatures. Its text is base64url without padding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicKey([u8; 32]);

impl TryFrom<String> for PublicKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<PublicKey, &'static str> {
        decode(&text).map(PublicKey).ok_or("must be a key printed by `jangbu-vouchers paper new-key`")
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64.encode(self.0))
    }
}

/// The printer's key. No instance of the service has it.
pub struct SigningKey(Ed25519KeyPair);

impl SigningKey {
    /// Reads 64 hexadecimal digits.
    pub fn parse(text: &str) -> Result<SigningKey, String> {
        Ed25519KeyPair::from_seed_unchecked(&secret::bytes(text)?).map(SigningKey).map_err(|error| error.to_string())
    }

    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().expect("an Ed25519 key has 32 bytes"))
    }

    /// Returns the signed code that a note's QR code contains.
    pub fn code(&self, ledger: u32, serial: Serial) -> String {
        format!("{serial}.{}", BASE64.encode(self.0.sign(serial.signed_text(ledger).as_bytes())))
    }
}

fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    BASE64.decode(text).ok()?.try_into().ok()
}
