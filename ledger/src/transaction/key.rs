//! The idempotency key of a transaction step, and the step's *fingerprint*: a hash of its content, which distinguishes
//! a retry from a different request with the same key.

use core::{fmt, str::FromStr};

use sha2::{Digest as _, Sha256};

use super::Name;

/// The kinds of steps. The number is the stored value, and the wire value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum StepKind {
    Pay = 1,
    Hold = 2,
    Capture = 3,
    Void = 4,
    Refund = 5,
}

impl StepKind {
    pub const ALL: [StepKind; 5] = [StepKind::Pay, StepKind::Hold, StepKind::Capture, StepKind::Void, StepKind::Refund];

    pub const fn code(self) -> u8 {
        self as u8
    }

    pub fn from_code(code: u8) -> Option<StepKind> {
        StepKind::ALL.into_iter().find(|kind| kind.code() == code)
    }

    pub const fn name(self) -> &'static str {
        match self {
            StepKind::Pay => "pay",
            StepKind::Hold => "hold",
            StepKind::Capture => "capture",
            StepKind::Void => "void",
            StepKind::Refund => "refund",
        }
    }

    pub fn named(name: &str) -> Option<StepKind> {
        StepKind::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// What a key stands for. The number is the stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub(super) enum KeyKind {
    /// The transaction's payment or hold.
    Opening = 1,
    Capture = 3,
    Void = 4,
    Refund = 5,
    /// A group of linked steps. Such a key can have refusals, but never legs.
    Group = 6,
}

impl KeyKind {
    pub(super) const fn code(self) -> u8 {
        self as u8
    }

    pub(super) fn from_code(code: u8) -> Option<KeyKind> {
        let all = [KeyKind::Opening, KeyKind::Capture, KeyKind::Void, KeyKind::Refund, KeyKind::Group];
        all.into_iter().find(|kind| kind.code() == code)
    }
}

/// The idempotency key of a step. At most one step with a key is ever booked.
///
/// A transaction begins with either a payment or a hold, so these two share one key: the *opening* key. A group of
/// linked steps has [a key of its own](crate::StepGroup::key), beside those of its members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepKey {
    pub ledger: u32,
    pub transaction_id: Name,
    pub(super) kind: KeyKind,
    /// The refund's id is empty in the keys of other steps. A group has the hash of its members' keys here.
    pub(super) refund_id: Name,
}

impl StepKey {
    /// Creates the key of a step. `refund_id` must be empty unless the step is a refund.
    pub fn new(ledger: u32, transaction_id: Name, kind: StepKind, refund_id: Name) -> StepKey {
        let kind = match kind {
            StepKind::Pay | StepKind::Hold => KeyKind::Opening,
            StepKind::Capture => KeyKind::Capture,
            StepKind::Void => KeyKind::Void,
            StepKind::Refund => KeyKind::Refund,
        };
        StepKey { ledger, transaction_id, kind, refund_id }
    }

    /// Returns the key of the same transaction's payment or hold.
    pub fn opening(&self) -> StepKey {
        self.sibling(StepKind::Pay)
    }

    /// Returns the key of the same transaction's capture.
    pub fn capture(&self) -> StepKey {
        self.sibling(StepKind::Capture)
    }

    /// Returns the key of the same transaction's void.
    pub fn void(&self) -> StepKey {
        self.sibling(StepKind::Void)
    }

    fn sibling(&self, kind: StepKind) -> StepKey {
        StepKey::new(self.ledger, self.transaction_id.clone(), kind, Name::EMPTY)
    }
}

/// A hash of what a step asks for, which tells a retry from another request with the same key. It is written as 32
/// hexadecimal digits. [`Step::fingerprint`](crate::Step::fingerprint) computes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub [u8; 16]);

impl Fingerprint {
    /// Returns the first 16 bytes of the SHA-256 of `body`.
    pub(super) fn of(body: &[u8]) -> Fingerprint {
        let hash = Sha256::digest(body);
        Fingerprint(*hash.first_chunk().expect("a SHA-256 has 32 bytes"))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for Fingerprint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Fingerprint, Self::Err> {
        match u128::from_str_radix(text, 16) {
            Ok(number) if text.len() == 32 && !text.starts_with('+') => Ok(Fingerprint(number.to_be_bytes())),
            _ => Err("must be 32 hexadecimal digits"),
        }
    }
}
