//! A bundle: the certificates of several certificate authorities (CAs), as in one PEM file.
//!
//! A CA is its subject and its public key. So a certificate that is reissued for the same key is the same CA.

use jangbu_program::text;
use sha2::{Digest as _, Sha256};
use x509_parser::pem::parse_x509_pem;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Bundle(Vec<CaCertificate>);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CaCertificate {
    pub(crate) pem: String,
    /// The subject and the beginning of the key's hash, by which messages name the CA.
    pub(crate) name: String,
    pub(crate) valid_from_s: i64,
    pub(crate) expires_at_s: i64,
    /// Whether the certificate's basic constraints allow it to sign others.
    pub(crate) may_sign: bool,
    /// The subject and the public key (DER).
    identity: Vec<u8>,
}

impl Bundle {
    /// Parses a PEM file. Fails for any section but a certificate, because a bundle is published.
    pub(crate) fn parse(text: &str) -> Result<Bundle, String> {
        if text.matches("-----BEGIN").count() != text.matches(BEGIN).count() {
            return Err("the bundle must contain only certificates".into());
        }
        text.split(BEGIN).skip(1).map(CaCertificate::parse).collect::<Result<_, _>>().map(Bundle)
    }

    pub(crate) fn of(certificate: &CaCertificate) -> Bundle {
        Bundle(vec![certificate.clone()])
    }

    pub(crate) fn certificates(&self) -> &[CaCertificate] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn pem(&self) -> String {
        self.0.iter().map(|certificate| certificate.pem.as_str()).collect()
    }

    /// Returns the CAs of this bundle that the other bundle lacks.
    pub(crate) fn without(&self, other: &Bundle) -> Bundle {
        let is_missing = |own: &&CaCertificate| other.0.iter().all(|certificate| certificate.identity != own.identity);
        Bundle(self.0.iter().filter(is_missing).cloned().collect())
    }

    pub(crate) fn includes(&self, other: &Bundle) -> bool {
        other.without(self).is_empty()
    }

    /// Returns the CAs of both bundles. Of a CA that is in both, it has this bundle's certificate.
    pub(crate) fn joined_with(&self, other: &Bundle) -> Bundle {
        Bundle([self.0.clone(), other.without(self).0].concat())
    }

    /// Returns the names of the CAs, for a message.
    pub(crate) fn names(&self) -> String {
        self.0.iter().map(|certificate| certificate.name.as_str()).collect::<Vec<_>>().join(" and ")
    }
}

impl CaCertificate {
    /// Parses what follows a certificate's first line in a PEM file.
    fn parse(rest: &str) -> Result<CaCertificate, String> {
        let (body, _) = rest.split_once(END).ok_or("a PEM certificate has no END line")?;
        let pem = format!("{BEGIN}{body}{END}\n");
        let (_, block) = parse_x509_pem(pem.as_bytes()).map_err(|error| error.to_string())?;
        let parsed = block.parse_x509().map_err(|error| error.to_string())?;
        let public_key = parsed.public_key().raw;
        Ok(CaCertificate {
            name: format!("\"{}\" (key {})", parsed.subject(), text::hex(&Sha256::digest(public_key)[..4])),
            valid_from_s: parsed.validity().not_before.timestamp(),
            expires_at_s: parsed.validity().not_after.timestamp(),
            may_sign: parsed.is_ca(),
            identity: [parsed.subject().as_raw(), public_key].concat(),
            pem,
        })
    }
}
