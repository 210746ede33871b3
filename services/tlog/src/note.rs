//! Checkpoints as signed notes, with Ed25519 keys and cosignatures (c2sp.org: tlog-checkpoint, signed-note,
//! tlog-cosignature).
//!
//! ```text
//!     ledger.example/1            the origin: the name of the log's key
//!     70000                       the size
//!     CsUYapGG…xq2I=              the root
//!
//!     — ledger.example/1 Az3g…    key id, signature
//!     — auditor.example jWbP…     key id, time, cosignature
//! ```
//!
//! Invariants
//! * A [`Signed`] is made only by checking signatures, or by signing.

use std::{fmt, path::Path};

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use jangbu_program::{Failure, small_file, text::hex};

use crate::tree::{Hash, sha256};

const PRIVATE: &str = "PRIVATE+KEY+";

/// What a key signs. The number is its signature type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Log = 1,
    Cosigner = 4,
}

/// A public key. It is displayed as a verifier key: `NAME+ID+KEY`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Verifier {
    name: String,
    role: Role,
    key: [u8; 32],
}

impl Verifier {
    /// Parses `NAME+ID+KEY`. The id isn't checked, because this also parses private keys, whose id is that of their
    /// public key.
    fn parse(text: &str) -> Option<Verifier> {
        let (name, rest) = text.split_once('+')?;
        let (_id, key) = rest.split_once('+')?;
        let key = BASE64_STANDARD.decode(key).ok()?;
        let (role, key) = key.split_first()?;
        let role = [Role::Log, Role::Cosigner].into_iter().find(|known| *known as u8 == *role)?;
        Some(Verifier { name: key_name(name).ok()?, role, key: key.try_into().ok()? })
    }

    fn id(&self) -> Vec<u8> {
        sha256(&[self.name.as_bytes(), b"\n", &[self.role as u8], &self.key])[..4].to_vec()
    }

    /// Returns `NAME+ID+KEY` with the given bytes as KEY: the public key, or the private key's seed.
    fn text_with(&self, key: &[u8]) -> String {
        format!("{}+{}+{}", self.name, hex(&self.id()), BASE64_STANDARD.encode([&[self.role as u8], key].concat()))
    }

    /// Returns the signature if it is valid for a checkpoint's body. `bytes` is what follows the key's id in a
    /// signature line.
    fn verify(&self, body: &str, bytes: &[u8]) -> Option<Signature> {
        let (time, signature) = match self.role {
            Role::Log => (None, bytes),
            Role::Cosigner => {
                let (time, signature) = bytes.split_first_chunk()?;
                (Some(u64::from_be_bytes(*time)), signature)
            }
        };
        UnparsedPublicKey::new(&ED25519, &self.key).verify(message(body, time).as_bytes(), signature).ok()?;
        Some(Signature { by: self.clone(), time, bytes: signature.to_vec() })
    }
}

impl fmt::Display for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text_with(&self.key))
    }
}

pub(crate) fn key_name(name: &str) -> Result<String, &'static str> {
    let is_valid = (1..=200).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'+');
    if !is_valid {
        return Err("a name must be at most 200 ASCII characters, without spaces or `+`, such as ledger.example/1");
    }
    Ok(name.to_owned())
}

/// Returns the text that is signed. The log signs a checkpoint's body alone, and a cosigner signs a time with it.
fn message(body: &str, cosigned_at: Option<u64>) -> String {
    match cosigned_at {
        Some(time) => format!("cosignature/v1\ntime {time}\n{body}"),
        None => body.to_owned(),
    }
}

pub(crate) struct Signer {
    pub(crate) verifier: Verifier,
    seed: [u8; 32],
    pair: Ed25519KeyPair,
}

impl Signer {
    pub(crate) fn new(name: String, role: Role, seed: [u8; 32]) -> Signer {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed");
        let key = pair.public_key().as_ref().try_into().expect("a public key has 32 bytes");
        Signer { verifier: Verifier { name, role, key }, seed, pair }
    }

    pub(crate) fn read(path: &Path, role: Role) -> Result<Signer, Failure> {
        let command = if role == Role::Log { "keygen" } else { "keygen --cosigner" };
        small_file::read_secret(path, |text| match Signer::parse(text) {
            Some(signer) if signer.verifier.role == role => Ok(signer),
            _ => Err(format!("not a private key created by `{command}`")),
        })
    }

    /// Accepts exactly what `private_text` returns.
    fn parse(text: &str) -> Option<Signer> {
        let Verifier { name, role, key: seed } = Verifier::parse(text.strip_prefix(PRIVATE)?)?;
        let signer = Signer::new(name, role, seed);
        if signer.private_text() == text { Some(signer) } else { None }
    }

    pub(crate) fn private_text(&self) -> String {
        format!("{PRIVATE}{}", self.verifier.text_with(&self.seed))
    }

    pub(crate) fn sign(&self, size: u64, root: Hash) -> Signed {
        self.add_to(Signed { origin: self.verifier.name.clone(), size, root, signatures: Vec::new() }, None)
    }

    /// Adds a cosignature to a checkpoint. `time` is in seconds since 1970.
    pub(crate) fn cosign(&self, checkpoint: Signed, time: u64) -> Signed {
        self.add_to(checkpoint, Some(time))
    }

    /// Adds this key's signature to a checkpoint, in place of an earlier signature of the same key.
    fn add_to(&self, mut checkpoint: Signed, time: Option<u64>) -> Signed {
        let bytes = self.pair.sign(message(&checkpoint.body(), time).as_bytes()).as_ref().to_vec();
        checkpoint.signatures.retain(|signature| signature.by != self.verifier);
        checkpoint.signatures.push(Signature { by: self.verifier.clone(), time, bytes });
        checkpoint
    }
}

struct Signature {
    by: Verifier,
    /// The time of a cosignature, in seconds since 1970. The log's own signature has no time.
    time: Option<u64>,
    bytes: Vec<u8>,
}

/// A signature line of a note, which hasn't been checked yet.
struct SignatureLine<'a> {
    name: &'a str,
    /// The key's id, a cosignature's time, and the signature.
    bytes: Vec<u8>,
}

/// A checkpoint with the signatures that were checked. It is displayed as a note.
pub(crate) struct Signed {
    pub(crate) origin: String,
    pub(crate) size: u64,
    pub(crate) root: Hash,
    signatures: Vec<Signature>,
}

impl Signed {
    /// Returns the name of each cosigner, and its time in seconds since 1970.
    pub(crate) fn cosignatures(&self) -> impl Iterator<Item = (&str, u64)> {
        self.signatures.iter().filter_map(|signature| Some((signature.by.name.as_str(), signature.time?)))
    }

    fn body(&self) -> String {
        format!("{}\n{}\n{}\n", self.origin, self.size, BASE64_STANDARD.encode(self.root))
    }

    /// Parses a note into a checkpoint without signatures, and the signature lines that the caller must check.
    fn parse(note: &str) -> Option<(Signed, Vec<SignatureLine<'_>>)> {
        let mut lines = note.strip_suffix('\n')?.split('\n');
        let origin = lines.next()?.to_owned();
        let size = lines.next()?.parse().ok()?;
        let root = parse_hash(lines.next()?)?;
        let checkpoint = Signed { origin, size, root, signatures: Vec::new() };
        // The body must have its canonical spelling, and an empty line must follow it.
        if !note.starts_with(&(checkpoint.body() + "\n")) {
            return None;
        }

        let mut signature_lines = Vec::new();
        for line in lines.skip(1) {
            let (name, encoded) = line.strip_prefix("— ")?.split_once(' ')?;
            signature_lines.push(SignatureLine { name, bytes: BASE64_STANDARD.decode(encoded).ok()? });
        }
        Some((checkpoint, signature_lines))
    }
}

impl fmt::Display for Signed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.body())?;
        for signature in &self.signatures {
            let mut bytes = signature.by.id();
            if let Some(time) = signature.time {
                bytes.extend(time.to_be_bytes());
            }
            bytes.extend(&signature.bytes);
            writeln!(f, "— {} {}", signature.by.name, BASE64_STANDARD.encode(bytes))?;
        }
        Ok(())
    }
}

pub(crate) fn parse_hash(text: &str) -> Option<Hash> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}

/// The keys that must have signed a checkpoint: the log's first, then those of cosigners.
pub(crate) struct Policy {
    keys: Vec<Verifier>,
}

impl Policy {
    /// Reads a file with a verifier key on each line: the key of exactly one log, and any number of cosigners' keys.
    ///
    /// The format has no comments, because a file that ends in a comment would hide the key that `cat` appends to it.
    pub(crate) fn read(path: &Path) -> Result<Policy, Failure> {
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(small_file::read(path)?.lines()) {
            // Each of the files that were joined may have begun with a byte order mark.
            let line = line.trim_start_matches(small_file::BYTE_ORDER_MARK).trim();
            if line.is_empty() {
                continue;
            }
            match Verifier::parse(line) {
                // Printing the key again checks its id.
                Some(key) if key.to_string() == line => keys.push(key),
                _ => return Err(Failure::usage(format!("{}, line {number}: not a verifier key", path.display()))),
            }
        }

        if keys.iter().filter(|key| key.role == Role::Log).count() != 1 {
            let failure = Failure::usage(format!("{}: a policy must contain exactly one log key", path.display()));
            return Err(failure.advise("concatenate the keys that `keygen` created: cat log.key.pub auditor.key.pub"));
        }
        keys.sort_by_key(|key| key.role as u8);
        Ok(Policy::of(keys))
    }

    pub(crate) fn of(keys: Vec<Verifier>) -> Policy {
        Policy { keys }
    }

    pub(crate) fn log_key(&self) -> &Verifier {
        &self.keys[0]
    }

    pub(crate) fn has_cosigners(&self) -> bool {
        self.keys.len() > 1
    }

    /// Returns the policy with the log's key, and with only those cosigners for which `is_kept` holds.
    pub(crate) fn with_cosigners(mut self, is_kept: impl Fn(&Verifier) -> bool) -> Policy {
        self.keys.retain(|key| key.role == Role::Log || is_kept(key));
        self
    }

    /// Parses a note, and checks that it is of this log and that each key of the policy has signed it.
    ///
    /// One wrong signature by such a key fails the check, even beside a right one. Signatures of other keys are left
    /// out.
    pub(crate) fn open(&self, note: &[u8]) -> Result<Signed, String> {
        let parsed = str::from_utf8(note).ok().and_then(Signed::parse);
        let (mut checkpoint, lines) = parsed.ok_or("the checkpoint is malformed")?;
        if checkpoint.origin != self.log_key().name {
            return Err(format!(
                "the checkpoint belongs to the log {:?}, not to {}",
                checkpoint.origin,
                self.log_key().name
            ));
        }

        let body = checkpoint.body();
        for key in &self.keys {
            let key_id = key.id();
            let mut signature = None;
            for line in lines.iter().filter(|line| line.name == key.name) {
                let Some(bytes) = line.bytes.strip_prefix(key_id.as_slice()) else { continue };
                let Some(verified) = key.verify(&body, bytes) else {
                    return Err(format!("the checkpoint's signature by {} is invalid", key.name));
                };
                signature = Some(verified);
            }
            let Some(signature) = signature else {
                return Err(format!("the checkpoint is not signed by the key {}+{}", key.name, hex(&key_id)));
            };
            checkpoint.signatures.push(signature);
        }
        Ok(checkpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_needs_the_signature_of_each_key_of_the_policy() {
        let log = Signer::new("log".into(), Role::Log, [1; 32]);
        let [auditor, impostor] = [2, 3].map(|seed| Signer::new("auditor".into(), Role::Cosigner, [seed; 32]));
        let policy = || Policy::of(vec![log.verifier.clone(), auditor.verifier.clone()]);
        let by = |cosigner: &Signer| cosigner.cosign(log.sign(7, [9; 32]), 100).to_string();
        let opened = policy().open(by(&auditor).as_bytes()).unwrap();
        assert_eq!((opened.to_string(), Vec::from_iter(opened.cosignatures())), (by(&auditor), vec![("auditor", 100)]));
        assert!(policy().open(by(&impostor).as_bytes()).is_err());
        assert!(policy().open(by(&auditor).replace("\n7\n", "\n07\n").as_bytes()).is_err());
        let without = policy().with_cosigners(|_| false).open(by(&impostor).as_bytes()).unwrap();
        assert_eq!(without.to_string(), log.sign(7, [9; 32]).to_string());
    }
}
