//! Encrypts or checksums each object of a backup.
//!
//! ```text
//!     plain       "JBV1" 0 0 0 0   zero [u8; 16]   payload      xxh3-128 of name, 0 and payload
//!     encrypted   "JBV1" 1 0 0 0   salt [u8; 16]   ciphertext   tag of ChaCha20-Poly1305
//! ```
//!
//! Each encrypted object has its own key: HKDF-SHA256 of the backup's key, a random salt and the object's name. So no
//! nonce is ever used twice, and none has to be counted. Objects are bounded in size, and decrypted whole.
//!
//! Invariants
//! * An object that was changed, truncated, or stored under another name is refused.
//! * With a key, only encrypted objects are accepted.
//!
//! Encryption doesn't hide how many objects there are, their names, sizes and times.

use std::path::Path;

use aws_lc_rs::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey},
    hkdf,
};
use jangbu_program::small_file;
use jangbu_proto::Secret;
use xxhash_rust::xxh3::Xxh3;

use crate::{failure::Failure, text};

const MAGIC: &[u8; 4] = b"JBV1";
const SALT_BYTES: usize = 16;
const HEAD_BYTES: usize = 8 + SALT_BYTES;
const TAIL_BYTES: usize = 16;

// The byte after the magic says how an object is protected.
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;

/// The number of bytes by which an object is larger than its payload.
pub const OVERHEAD_BYTES: u64 = (HEAD_BYTES + TAIL_BYTES) as u64;

/// A backup's key: 256 bits.
#[derive(Clone, Debug)]
pub struct Key(Secret);

impl Key {
    /// Reads a key from a file of 64 hexadecimal digits, as `openssl rand -hex 32` prints them.
    pub fn from_file(path: &Path) -> Result<Key, Failure> {
        let invalid = "the key must be 64 hexadecimal digits: generate one with `openssl rand -hex 32`, and store a \
            copy separately from the backup";
        small_file::read_secret(path, |text| Key::parse(text).ok_or(invalid))
    }

    fn parse(text: &str) -> Option<Key> {
        let text = text.trim();
        let is_key = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_key { Some(Key(Secret::new(text))) } else { None }
    }

    /// Returns a short text that identifies the key without revealing anything of it.
    pub fn fingerprint(&self) -> String {
        let mut fingerprint = [0; 8];
        let derived = self.derive(&[0; SALT_BYTES]);
        let key_material =
            derived.expand(&[b"fingerprint"], Length(fingerprint.len())).expect("eight bytes can be derived");
        key_material.fill(&mut fingerprint).expect("the lengths are the same");
        text::hex(&fingerprint)
    }

    fn derive(&self, salt: &[u8]) -> hkdf::Prk {
        hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.0.reveal().to_ascii_lowercase().as_bytes())
    }

    /// Returns the cipher with the key of the one object that has this salt and name.
    fn cipher(&self, salt: &[u8], name: &str) -> LessSafeKey {
        let derived = self.derive(salt);
        let info = [b"object ", name.as_bytes()];
        let key_material = derived.expand(&info, &CHACHA20_POLY1305).expect("a key can be derived");
        LessSafeKey::new(UnboundKey::from(key_material))
    }
}

/// The number of bytes that HKDF is to derive.
struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

/// Wraps a payload into an object, which is encrypted if there is a key, and has a checksum otherwise.
pub fn seal(key: Option<&Key>, name: &str, payload: &[u8]) -> Vec<u8> {
    let mut object = Vec::with_capacity(payload.len() + OVERHEAD_BYTES as usize);
    object.extend_from_slice(MAGIC);
    let protection = if key.is_some() { ENCRYPTED } else { PLAIN };
    object.extend_from_slice(&[protection, 0, 0, 0]);
    let salt: [u8; SALT_BYTES] = if key.is_some() { rand::random() } else { [0; SALT_BYTES] };
    object.extend_from_slice(&salt);

    match key {
        None => {
            object.extend_from_slice(payload);
            object.extend_from_slice(&checksum(name, payload));
        }
        Some(key) => {
            let mut body = payload.to_vec();
            let sealed = key.cipher(&salt, name).seal_in_place_append_tag(nonce(), Aad::empty(), &mut body);
            sealed.expect("an object is smaller than what a key can seal");
            object.extend_from_slice(&body);
        }
    }
    object
}

/// Unwraps the payload of an object, or says what is wrong with it.
pub fn open(key: Option<&Key>, name: &str, object: &[u8]) -> Result<Vec<u8>, &'static str> {
    let (head, body) = object.split_at_checked(HEAD_BYTES).ok_or("the object is truncated")?;
    let protection = head[4];
    let reserved = &head[5..8];
    let salt = &head[8..];
    if !head.starts_with(MAGIC) || *reserved != [0; 3] {
        return Err("the file is not a backup object, or its header is damaged");
    }

    match (protection, key) {
        (PLAIN, None) => {
            let (payload, expected) = body.split_last_chunk::<TAIL_BYTES>().ok_or("the object is truncated")?;
            if checksum(name, payload) != *expected {
                return Err(
                    "checksum mismatch: the object is damaged or truncated, or belongs to another name or cluster",
                );
            }
            Ok(payload.to_vec())
        }
        (ENCRYPTED, Some(key)) => {
            let mut body = body.to_vec();
            let cipher = key.cipher(salt, name);
            let opened = cipher.open_in_place(nonce(), Aad::empty(), &mut body);
            let length = opened
                .map_err(|_| {
                    "authentication failed: the object is damaged or truncated, or belongs to another name or cluster"
                })?
                .len();
            body.truncate(length);
            Ok(body)
        }
        (ENCRYPTED, None) => Err("the object is encrypted: specify the key with --key-file"),
        (PLAIN, Some(_)) => Err("the object isn't encrypted, but this location is"),
        _ => Err("this version doesn't support the object's format, or its header is damaged"),
    }
}

/// Returns the nonce. It can be constant, because each derived key encrypts only one object.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn checksum(name: &str, payload: &[u8]) -> [u8; TAIL_BYTES] {
    let mut hasher = Xxh3::new();
    hasher.update(name.as_bytes());
    hasher.update(&[0]);
    hasher.update(payload);
    hasher.digest128().to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> [Option<Key>; 2] {
        [None, Key::parse(&"0f".repeat(32))]
    }

    #[test]
    fn sealed_payloads_round_trip() {
        for key in keys() {
            for payload in [&b""[..], b"money", &[7; 70_000]] {
                let object = seal(key.as_ref(), "log/1", payload);
                assert_eq!(object.len() as u64, payload.len() as u64 + OVERHEAD_BYTES);
                assert_eq!(open(key.as_ref(), "log/1", &object).as_deref(), Ok(payload));
            }
        }
    }

    #[test]
    fn bit_flips_truncation_and_renaming_are_detected() {
        for key in keys() {
            let object = seal(key.as_ref(), "log/1", b"money");
            for bit in 0..object.len() * 8 {
                let mut flipped = object.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                // A plain object's salt is zero, and means nothing.
                let is_unused = key.is_none() && (8 * 8..HEAD_BYTES * 8).contains(&bit);
                assert_eq!(open(key.as_ref(), "log/1", &flipped).is_ok(), is_unused, "bit {bit}");
            }
            for length in 0..object.len() {
                assert!(open(key.as_ref(), "log/1", &object[..length]).is_err(), "cut to {length}");
            }
            assert!(open(key.as_ref(), "log/2", &object).is_err());
        }
    }

    #[test]
    fn a_wrong_missing_or_unexpected_key_is_refused() {
        let [_, key] = keys();
        let other = Key::parse(&"f0".repeat(32));
        assert_ne!(key.as_ref().map(Key::fingerprint), other.as_ref().map(Key::fingerprint));
        let sealed = seal(key.as_ref(), "a", b"money");
        assert!(open(other.as_ref(), "a", &sealed).is_err());
        assert!(open(None, "a", &sealed).unwrap_err().contains("--key-file"));
        assert!(open(key.as_ref(), "a", &seal(None, "a", b"money")).is_err());
    }

    #[test]
    fn ciphertexts_are_randomized_and_hide_the_payload() {
        let [_, key] = keys();
        let objects = [(); 2].map(|()| seal(key.as_ref(), "a", b"money money money"));
        assert_ne!(objects[0], objects[1]);
        assert!(objects.iter().all(|object| !object.windows(5).any(|window| window == b"money")));
    }

    #[test]
    fn a_key_in_place_of_its_path_is_not_printed() {
        let key = "ab".repeat(32);
        let failure = Key::from_file(Path::new(&key)).unwrap_err();
        assert!(failure.message.contains("must be the path of a file") && !failure.message.contains(&key), "{failure}");
    }

    #[test]
    fn a_key_is_sixty_four_hexadecimal_digits() {
        assert!(Key::parse(&format!("{}\n", "aB".repeat(32))).is_some());
        for text in ["", "ab", &"g0".repeat(32), &"ab".repeat(33)] {
            assert!(Key::parse(text).is_none(), "{text}");
        }
        assert_eq!(format!("{:?}", Key::parse(&"ab".repeat(32)).unwrap()), "Key([secret])");
    }
}
