//! The binary encoding of the transaction types (`transaction.rs`), and a step's *fingerprint*: the hash of its body.
//!
//! Integers are little-endian. A name is a one-byte length followed by its characters. `x?` is optional: either the
//! byte 0, or the byte 1 followed by `x`. `[x]` is a list: a one-byte count followed by that many `x`.
//!
//! ```text
//! step      attempt u16, flags u8, [condition] if flag 2 is set, body          flag 1 means "linked"
//! condition account_id u128, and one of:
//!             1 min_balance, 2 max_balance   is_negative u8, magnitude u128
//!             3 max_debits, 4 max_credits    amount u128
//!             5 unchanged                    debits_pending, debits_posted, credits_pending, credits_posted, all u128
//! body      version u8 = 1, ledger u32, transaction_id, effective_at u64?, text, kind u8, and by kind:
//!             1 pay      [item]
//!             2 hold     [item], timeout u32
//!             3 capture  [item]?                                 without the list, captures the whole hold
//!             4 void
//!             5 refund   refund_id, [name, amount u128?]?        without the list, refunds all items
//!           A refund with `paid_by` has version 2, and ends with paid_by u128.
//! item      name, amount u128?, code u16?, to u128?, [source], [split]
//! source    account_id u128, max u128?, up_to_balance u8
//! split     account_id u128, code u16, and one of: 0, amount u128 | 1, numerator u64, denominator u64 | 2 for the rest
//!
//! leg       version u8 = 1, transaction_id, step u8, refund_id, item, role u8, index u8, count u8, effective_at u64,
//!           fingerprint?
//! key       ledger u32, transaction_id, kind u8, refund_id
//! refusal   attempt u32, fingerprint, cause u32, timestamp u64, step_index u8?, item?, account_id u128?, breach?
//! breach    limit, before, after, each as is_negative u8, magnitude u128
//! outcome   status u32, state u8?, { 0, first event u64, count u8 | 1, refusal }?, [name, amount u128]
//! ```
//!
//! Invariants
//! * The encoding of a body never changes, because stored fingerprints depend on it. If a later release adds a field,
//!   only the steps that use that field get a new version byte. All other steps keep version 1.
//! * Every successfully decoded step is valid.

use alloc::{boxed::Box, vec::Vec};

use super::{
    Action, Breach, Condition, Fingerprint, InvalidStep, Item, ItemAmount, Leg, LegRange, LegRole, Name, Portion,
    RefundItem, Requirement, Selection, Source, Split, Step, StepKey, StepKind, StepOutcome, StepRecord, StepRefusal,
    TransactionState, key::KeyKind,
};
use crate::{AccountId, Amount, Balances, EventNumber, Invalid, SignedAmount, StepStatus, Text};

const BODY_VERSION: u8 = 1;
const BODY_VERSION_WITH_PAID_BY: u8 = 2;
const LEG_VERSION: u8 = 1;

const FLAG_LINKED: u8 = 1;
const FLAG_HAS_CONDITIONS: u8 = 2;

const TRUNCATED: Invalid = Invalid { field: "bytes", reason: "are truncated" };

impl Step {
    /// Returns the first 16 bytes of the SHA-256 of all fields except `attempt`, `conditions`, `linked` and
    /// `include_legs`. The step must be [valid](Step::validate).
    pub fn fingerprint(&self) -> Fingerprint {
        let mut body = Vec::with_capacity(256);
        self.encode_body(&mut body);
        Fingerprint::of(&body)
    }

    /// Appends the step as the log holds it, in less than 10 KiB. The step must be [valid](Step::validate).
    pub fn encode(&self, out: &mut Vec<u8>) {
        let has_conditions = !self.conditions.is_empty();
        let mut flags = 0;
        if self.linked {
            flags |= FLAG_LINKED;
        }
        if has_conditions {
            flags |= FLAG_HAS_CONDITIONS;
        }

        self.attempt.put(out);
        flags.put(out);
        if has_conditions {
            self.conditions.put(out);
        }
        self.encode_body(out);
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        let version = if self.paid_by.is_some() { BODY_VERSION_WITH_PAID_BY } else { BODY_VERSION };
        version.put(out);
        self.ledger.put(out);
        self.transaction_id.put(out);
        self.effective_at.put(out);
        self.text.encode(out);
        self.kind().put(out);
        match &self.action {
            Action::Pay { items } => items.put(out),
            Action::Hold { items, timeout } => {
                items.put(out);
                timeout.put(out);
            }
            Action::Capture { items } => items.put(out),
            Action::Void => {}
            Action::Refund { refund_id, items } => {
                refund_id.put(out);
                items.put(out);
            }
        }
        if let Some(paid_by) = self.paid_by {
            paid_by.put(out);
        }
    }

    /// Takes what `encode` wrote from the front of `bytes`, and validates it. `include_legs` is always false.
    pub fn decode(bytes: &mut &[u8]) -> Result<Step, InvalidStep> {
        let attempt = take(bytes)?;
        let flags = u8::take(bytes)?;
        if flags & !(FLAG_LINKED | FLAG_HAS_CONDITIONS) != 0 {
            return Err(unknown("flags").into());
        }
        let linked = flags & FLAG_LINKED != 0;
        let conditions = if flags & FLAG_HAS_CONDITIONS != 0 { take_conditions(bytes)? } else { Vec::new() };

        let has_paid_by = match u8::take(bytes)? {
            BODY_VERSION => false,
            BODY_VERSION_WITH_PAID_BY => true,
            _ => return Err(unknown("version").into()),
        };
        let ledger = take(bytes)?;
        let transaction_id = take(bytes)?;
        let effective_at = take(bytes)?;
        let text = Text::decode(bytes)?;
        let action = match StepKind::take(bytes)? {
            StepKind::Pay => Action::Pay { items: take(bytes)? },
            StepKind::Hold => Action::Hold { items: take(bytes)?, timeout: take(bytes)? },
            StepKind::Capture => Action::Capture { items: take(bytes)? },
            StepKind::Void => Action::Void,
            StepKind::Refund => Action::Refund { refund_id: take(bytes)?, items: take(bytes)? },
        };
        let paid_by = if has_paid_by { Some(take(bytes)?) } else { None };

        let step = Step {
            ledger,
            transaction_id,
            action,
            attempt,
            effective_at,
            paid_by,
            text,
            conditions,
            linked,
            include_legs: false,
        };
        step.validate()?;
        Ok(step)
    }
}

/// Takes the conditions of a step whose flags announce them. An empty list would be a second encoding of the step.
fn take_conditions(bytes: &mut &[u8]) -> Result<Vec<Condition>, Invalid> {
    let conditions: Vec<Condition> = take(bytes)?;
    if conditions.is_empty() {
        return Err(Invalid { field: "conditions", reason: "are marked as present, but the list is empty" });
    }
    Ok(conditions)
}

impl Leg {
    /// The most bytes that a leg adds to an encoded text: three names, and 30 bytes of other fields.
    pub const ENCODED_BYTES_MAX: usize = 3 * (1 + Name::BYTES_MAX) + 30;

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        LEG_VERSION.put(out);
        self.put(out);
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Result<Leg, Invalid> {
        if u8::take(bytes)? != LEG_VERSION {
            return Err(unknown("leg.version"));
        }
        take(bytes)
    }
}

impl StepKey {
    /// The size of the longest key: the ledger, the kind and two names.
    pub(crate) const ENCODED_BYTES_MAX: usize = 4 + 1 + 2 * (1 + Name::BYTES_MAX);

    /// Writes the same bytes as `encode` without allocating, and returns their number.
    pub(crate) fn encode_into(&self, buffer: &mut [u8; StepKey::ENCODED_BYTES_MAX]) -> usize {
        let transaction_id = self.transaction_id.as_str().as_bytes();
        let refund_id = self.refund_id.as_str().as_bytes();
        let mut length = 0;
        let mut append = |bytes: &[u8]| {
            buffer[length..length + bytes.len()].copy_from_slice(bytes);
            length += bytes.len();
        };
        append(&self.ledger.to_le_bytes());
        append(&[transaction_id.len() as u8]);
        append(transaction_id);
        append(&[self.kind.code(), refund_id.len() as u8]);
        append(refund_id);
        length
    }
}

/// Gives the types that other crates store or send their public methods `encode` and `decode`.
macro_rules! public_encoding {
    ($($type:ident),+) => {$(
        impl $type {
            /// Appends the value's bytes. No value's bytes are a prefix of another value's.
            pub fn encode(&self, out: &mut Vec<u8>) {
                self.put(out);
            }

            /// Takes what `encode` wrote from the front of `bytes`.
            pub fn decode(bytes: &mut &[u8]) -> Result<$type, Invalid> {
                take(bytes)
            }
        }
    )+};
}
public_encoding!(StepKey, StepRefusal, StepOutcome);

/// A value that can be appended to bytes, and taken from their front.
trait Encoded: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid>;
}

fn take<T: Encoded>(bytes: &mut &[u8]) -> Result<T, Invalid> {
    T::take(bytes)
}

fn unknown(field: &'static str) -> Invalid {
    Invalid { field, reason: "has an unknown value" }
}

/// Encodes each struct as its fields, in the order in which they are listed here.
macro_rules! structs {
    ($($type:ident { $($field:ident),+ })+) => {$(
        impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)+
            }

            fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
                Ok($type { $($field: take(bytes)?),+ })
            }
        }
    )+};
}
structs! {
    Item { name, amount, code, to, sources, splits }
    Source { account_id, max, up_to_balance }
    Split { account_id, code, portion }
    RefundItem { name, amount }
    Condition { account_id, requirement }
    Balances { debits_pending, debits_posted, credits_pending, credits_posted }
    Leg { transaction_id, step, refund_id, item, role, index, count, effective_at, fingerprint }
    LegRange { first, count }
    StepKey { ledger, transaction_id, kind, refund_id }
    StepRefusal { attempt, fingerprint, cause, timestamp, step_index, item, account_id, breach }
    Breach { limit, before, after }
    StepOutcome { status, state, record, items }
}

/// Encodes each type as another one, given the conversion to that other type and the fallible conversion back.
macro_rules! conversions {
    ($($type:ty: $to:expr, $back:expr;)+) => {$(
        impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $to(*self).put(out);
            }

            fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
                Option::from($back(take(bytes)?)).ok_or(unknown(stringify!($type)))
            }
        }
    )+};
}
conversions! {
    u8: u8::to_le_bytes, u8::from_le_bytes;
    u16: u16::to_le_bytes, u16::from_le_bytes;
    u32: u32::to_le_bytes, u32::from_le_bytes;
    u64: u64::to_le_bytes, u64::from_le_bytes;
    u128: u128::to_le_bytes, u128::from_le_bytes;
    AccountId: |id: AccountId| id.0, AccountId;
    Amount: |amount: Amount| amount.0, Amount;
    EventNumber: |number: EventNumber| number.0, EventNumber;
    Fingerprint: |fingerprint: Fingerprint| fingerprint.0, Fingerprint;
    KeyKind: KeyKind::code, KeyKind::from_code;
    LegRole: LegRole::code, LegRole::from_code;
    StepKind: StepKind::code, StepKind::from_code;
    StepStatus: StepStatus::code, StepStatus::from_any_code;
    TransactionState: TransactionState::code, TransactionState::from_code;
}

impl<const N: usize> Encoded for [u8; N] {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        let (taken, rest) = bytes.split_first_chunk().ok_or(TRUNCATED)?;
        *bytes = rest;
        Ok(*taken)
    }
}

impl Encoded for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        match u8::take(bytes)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(unknown("flag")),
        }
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        if bool::take(bytes)? { take(bytes).map(Some) } else { Ok(None) }
    }
}

impl<T: Encoded> Encoded for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        T::take(bytes).map(Box::new)
    }
}

impl<T: Encoded> Encoded for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::try_from(self.len()).expect("a list of a valid step has at most 64 elements"));
        for element in self {
            element.put(out);
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        let count = u8::take(bytes)?;
        let mut elements = Vec::with_capacity(usize::from(count));
        for _ in 0..count {
            elements.push(T::take(bytes)?);
        }
        Ok(elements)
    }
}

impl<A: Encoded, B: Encoded> Encoded for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        Ok((take(bytes)?, take(bytes)?))
    }
}

impl Encoded for Name {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.as_str().len() as u8);
        out.extend_from_slice(self.as_str().as_bytes());
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        let length = usize::from(u8::take(bytes)?);
        let name = bytes.split_off(..length).ok_or(TRUNCATED)?;
        let name = str::from_utf8(name).map_err(|_| Invalid { field: "name", reason: "is not UTF-8" })?;
        Name::new(name).map_err(|reason| Invalid { field: "name", reason })
    }
}

impl Encoded for ItemAmount {
    fn put(&self, out: &mut Vec<u8>) {
        match *self {
            ItemAmount::All => None::<Amount>.put(out),
            ItemAmount::Exactly(amount) => Some(amount).put(out),
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        let amount: Option<Amount> = take(bytes)?;
        Ok(amount.map_or(ItemAmount::All, ItemAmount::Exactly))
    }
}

impl<T: Encoded> Encoded for Selection<T> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Selection::All => out.push(0),
            Selection::Listed(items) => {
                out.push(1);
                items.put(out);
            }
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        let items: Option<Vec<T>> = take(bytes)?;
        Ok(items.map_or(Selection::All, Selection::Listed))
    }
}

impl Encoded for Portion {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Portion::Amount(amount) => {
                out.push(0);
                amount.put(out);
            }
            Portion::Share { numerator, denominator } => {
                out.push(1);
                numerator.put(out);
                denominator.put(out);
            }
            Portion::Rest => out.push(2),
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        match u8::take(bytes)? {
            0 => Ok(Portion::Amount(take(bytes)?)),
            1 => Ok(Portion::Share { numerator: take(bytes)?, denominator: take(bytes)? }),
            2 => Ok(Portion::Rest),
            _ => Err(unknown("portion")),
        }
    }
}

impl Encoded for SignedAmount {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_negative().put(out);
        self.magnitude().put(out);
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        match take(bytes)? {
            (true, Amount::ZERO) => Err(Invalid { field: "conditions", reason: "contain a negative zero" }),
            (is_negative, magnitude) => Ok(SignedAmount::new(is_negative, magnitude)),
        }
    }
}

impl Encoded for Requirement {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Requirement::MinBalance(min) => {
                out.push(1);
                min.put(out);
            }
            Requirement::MaxBalance(max) => {
                out.push(2);
                max.put(out);
            }
            Requirement::MaxDebits(max) => {
                out.push(3);
                max.put(out);
            }
            Requirement::MaxCredits(max) => {
                out.push(4);
                max.put(out);
            }
            Requirement::Unchanged(balances) => {
                out.push(5);
                balances.put(out);
            }
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        match u8::take(bytes)? {
            1 => Ok(Requirement::MinBalance(take(bytes)?)),
            2 => Ok(Requirement::MaxBalance(take(bytes)?)),
            3 => Ok(Requirement::MaxDebits(take(bytes)?)),
            4 => Ok(Requirement::MaxCredits(take(bytes)?)),
            5 => Ok(Requirement::Unchanged(take(bytes)?)),
            _ => Err(unknown("requirement")),
        }
    }
}

impl Encoded for StepRecord {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            StepRecord::Booked(legs) => {
                out.push(0);
                legs.put(out);
            }
            StepRecord::Refused(refusal) => {
                out.push(1);
                refusal.put(out);
            }
        }
    }

    fn take(bytes: &mut &[u8]) -> Result<Self, Invalid> {
        match u8::take(bytes)? {
            0 => Ok(StepRecord::Booked(take(bytes)?)),
            1 => Ok(StepRecord::Refused(take(bytes)?)),
            _ => Err(unknown("record")),
        }
    }
}
