//! Checkpoints as signed notes, with Ed25519 keys and cosignatures (c2sp.org: tlog-checkpoint, signed-note, tlog-cosignature).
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

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jangbu_shared::{Failure, small_file, text::hex};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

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
    /// Doesn't check the id, as a private key has the same form.
    fn parse(text: &str) -> Option<Verifier> {
        let [name, _, key] = *Vec::from_iter(text.splitn(3, '+')) else { return None };
        let key = BASE64_STANDARD.decode(key).ok()?;
        let (role, key) = key.split_first()?;
        let role = [Role::Log, Role::Cosigner].into_iter().find(|known| *known as u8 == *role)?;
        Some(Verifier { name: key_name(name).ok()?, role, key: key.try_into().ok()? })
    }

    fn id(&self) -> Vec<u8> {
        sha256(&[self.name.as_bytes(), b"\n", &[self.role as u8], &self.key])[..4].to_vec()
    }

    fn text_with(&self, key: &[u8]) -> String {
        format!("{}+{}+{}", self.name, hex(&self.id()), BASE64_STANDARD.encode([&[self.role as u8], key].concat()))
    }

    /// `bytes`: what follows the key's id in a signature line.
    fn verify(&self, body: &str, bytes: &[u8]) -> Option<Signature> {
        let (time, signature) = match self.role {
            Role::Log => (None, bytes),
            Role::Cosigner => bytes.split_first_chunk().map(|(time, rest)| (Some(u64::from_be_bytes(*time)), rest))?,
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
    is_valid
        .then(|| name.to_owned())
        .ok_or("a name is up to 200 ASCII characters without space and `+`, like ledger.example/1")
}

fn message(body: &str, time: Option<u64>) -> String {
    time.map_or(body.to_owned(), |time| format!("cosignature/v1\ntime {time}\n{body}"))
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
        small_file::read_secret(path, |text| {
            let parsed = text.strip_prefix(PRIVATE).and_then(Verifier::parse);
            let signer = parsed.map(|Verifier { name, role, key: seed }| Signer::new(name, role, seed));
            let signer = signer.filter(|signer| signer.verifier.role == role && signer.private_text() == text);
            signer.ok_or_else(|| format!("not a private key as `{command}` writes it"))
        })
    }

    pub(crate) fn private_text(&self) -> String {
        format!("{PRIVATE}{}", self.verifier.text_with(&self.seed))
    }

    pub(crate) fn sign(&self, size: u64, root: Hash) -> Signed {
        self.add_to(Signed { origin: self.verifier.name.clone(), size, root, signatures: Vec::new() }, None)
    }

    /// `time`: seconds since 1970.
    pub(crate) fn cosign(&self, checkpoint: Signed, time: u64) -> Signed {
        self.add_to(checkpoint, Some(time))
    }

    fn add_to(&self, mut checkpoint: Signed, time: Option<u64>) -> Signed {
        let bytes = self.pair.sign(message(&checkpoint.body(), time).as_bytes()).as_ref().to_vec();
        checkpoint.signatures.retain(|signature| signature.by != self.verifier);
        checkpoint.signatures.push(Signature { by: self.verifier.clone(), time, bytes });
        checkpoint
    }
}

struct Signature {
    by: Verifier,
    /// Of a cosignature: seconds since 1970.
    time: Option<u64>,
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
    /// The name of each cosigner, and its time in seconds since 1970.
    pub(crate) fn cosignatures(&self) -> impl Iterator<Item = (&str, u64)> {
        self.signatures.iter().filter_map(|signature| Some((signature.by.name.as_str(), signature.time?)))
    }

    fn body(&self) -> String {
        format!("{}\n{}\n{}\n", self.origin, self.size, BASE64_STANDARD.encode(self.root))
    }

    /// Returns it without signatures, and the name and bytes of each signature line.
    #[expect(clippy::type_complexity, reason = "one caller")]
    fn parse(note: &str) -> Option<(Signed, Vec<(&str, Vec<u8>)>)> {
        let mut lines = note.strip_suffix('\n')?.split('\n');
        let (origin, size, root) = (lines.next()?.to_owned(), lines.next()?.parse().ok()?, hash(lines.next()?)?);
        let checkpoint = Signed { origin, size, root, signatures: Vec::new() };
        let signatures = lines.skip(1).map(|line| {
            let (name, bytes) = line.strip_prefix("— ")?.split_once(' ')?;
            Some((name, BASE64_STANDARD.decode(bytes).ok()?))
        });
        note.starts_with(&(checkpoint.body() + "\n")).then_some((checkpoint, signatures.collect::<Option<_>>()?))
    }
}

impl fmt::Display for Signed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.body())?;
        self.signatures.iter().try_for_each(|Signature { by, time, bytes }| {
            let time = time.map_or(Vec::new(), |time| time.to_be_bytes().to_vec());
            writeln!(f, "— {} {}", by.name, BASE64_STANDARD.encode([&by.id()[..], &time, bytes].concat()))
        })
    }
}

pub(crate) fn hash(text: &str) -> Option<Hash> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}

/// The keys that must have signed a checkpoint: the log's first, then those of cosigners.
pub(crate) struct Policy {
    keys: Vec<Verifier>,
}

impl Policy {
    /// Reads a file with a verifier key on each line. All must have signed.
    ///
    /// It has no comments: a file that ends in one would hide the key that `cat` appends to it.
    pub(crate) fn read(path: &Path) -> Result<Policy, Failure> {
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(small_file::read(path)?.lines()) {
            // Each of the files that were joined may have begun with a byte order mark.
            let line = line.trim_start_matches(small_file::BYTE_ORDER_MARK).trim();
            if !line.is_empty() {
                let invalid = || Failure::usage(format!("{}, line {number}: not a verifier key", path.display()));
                keys.push(Verifier::parse(line).filter(|key| key.to_string() == line).ok_or_else(invalid)?);
            }
        }
        if keys.iter().filter(|key| key.role == Role::Log).count() != 1 {
            let failure = Failure::usage(format!("{}: a policy has the key of exactly one log", path.display()));
            return Err(failure.advise("join the keys that `keygen` wrote: cat log.key.pub auditor.key.pub"));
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

    pub(crate) fn with_cosigners(mut self, is_kept: impl Fn(&Verifier) -> bool) -> Policy {
        self.keys.retain(|key| key.role == Role::Log || is_kept(key));
        self
    }

    /// Checks a note. Signatures of other keys are left out.
    pub(crate) fn open(&self, note: &[u8]) -> Result<Signed, String> {
        let parsed = str::from_utf8(note).ok().and_then(Signed::parse);
        let (mut checkpoint, lines) = parsed.ok_or("the checkpoint is malformed")?;
        if checkpoint.origin != self.log_key().name {
            return Err(format!(
                "the checkpoint is of the log {:?}, not of {}",
                checkpoint.origin,
                self.log_key().name
            ));
        }
        let body = checkpoint.body();
        for key in &self.keys {
            let named = lines.iter().filter(|(name, _)| *name == key.name);
            let own = named.filter_map(|(_, bytes)| bytes.strip_prefix(&key.id()[..]));
            let checked: Option<Vec<Signature>> = own.map(|bytes| key.verify(&body, bytes)).collect();
            let signature =
                checked.ok_or_else(|| format!("the checkpoint's signature by {} is wrong", key.name))?.pop();
            if signature.is_none() {
                return Err(format!("the checkpoint has no signature by the key {}+{}", key.name, hex(&key.id())));
            }
            checkpoint.signatures.extend(signature);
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
