//! Accounts or transfers as bytes: their records, and beside them the text of those that have some.
//!
//! ```text
//! records   128 bytes each
//! texts     { index u16, reference_bytes u8, memo_bytes u8, reference, memo } …      ascending by index; none is empty
//! ```
//!
//! Not here: an account's limit, which no request can set; the steps of transactions (`steps.rs`).

use std::fmt;

use bytes::Bytes;
use jangbu_ledger::{Account, Text, Transfer};

use super::{EVENTS_MAX, RECORD_BYTES};
use crate::Malformed;

/// The size of the record index that precedes each text.
const INDEX_BYTES: usize = 2;

/// The largest request: each event with the longest text.
pub const REQUEST_BYTES_MAX: usize = EVENTS_MAX * (RECORD_BYTES + INDEX_BYTES + Text::ENCODED_BYTES_MAX);

/// The events of a request, or the transfers of a page. Bytes from outside must pass [`Packed::check`] before they are
/// read.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Packed {
    pub records: Bytes,
    pub texts: Bytes,
}

impl Packed {
    /// Packs accounts. A record has no place for a limit, so an account with a limit gets a non-zero `reserved`. The
    /// ledger refuses that with the same status as it would the limit.
    pub fn of_accounts(accounts: &[Account]) -> Packed {
        let mut packer = Packer::with_capacity(accounts.len());
        for account in accounts {
            let mut record = account.record();
            if !account.limit.is_zero() {
                record.reserved |= 1;
            }
            record.encode(packer.push(&account.text));
        }
        packer.finish()
    }

    pub fn of_transfers(transfers: &[Transfer]) -> Packed {
        let mut packer = Packer::with_capacity(transfers.len());
        for transfer in transfers {
            transfer.encode(packer.push(&transfer.text));
        }
        packer.finish()
    }

    pub fn accounts(&self) -> impl ExactSizeIterator<Item = Account> + '_ {
        self.events().map(|(record, text)| Account { text, ..Account::decode(record) })
    }

    pub fn transfers(&self) -> impl ExactSizeIterator<Item = Transfer> + '_ {
        self.events().map(|(record, text)| Transfer { text, ..Transfer::decode(record) })
    }

    pub fn ids(&self) -> impl ExactSizeIterator<Item = u128> + '_ {
        let (records, _) = self.records.as_chunks::<RECORD_BYTES>();
        records.iter().map(|record| {
            let id = record.first_chunk().expect("a record starts with its id");
            u128::from_le_bytes(*id)
        })
    }

    /// Returns the size of the records and the texts together.
    pub fn bytes(&self) -> usize {
        self.records.len() + self.texts.len()
    }

    /// Fails, naming the field, unless the records are whole and each text is valid and belongs to one of them. The
    /// text of a leg is refused, because only the rules make legs.
    pub fn check(&self) -> Result<(), Malformed> {
        if !self.records.len().is_multiple_of(RECORD_BYTES) {
            let reason = format!("{} bytes are not a whole number of {RECORD_BYTES}-byte records", self.records.len());
            return Err(Malformed::new("records", reason));
        }

        let mut texts = &self.texts[..];
        let mut allowed_indexes = 0..self.records.len() / RECORD_BYTES;
        while !texts.is_empty() {
            let index = match next_index(texts) {
                Some(index) if allowed_indexes.contains(&index) => index,
                _ => return Err(Malformed::new("texts", "must have ascending record indexes")),
            };
            texts = &texts[INDEX_BYTES..];

            let within = |invalid| Malformed::from(invalid).within(&format!("texts[{index}]"));
            let text = Text::decode_recorded(&mut texts).map_err(within)?;
            if text.leg().is_some() {
                return Err(Malformed::new(format!("texts[{index}].leg"), "must not be set: only a step books legs"));
            }
            if text.is_empty() {
                return Err(Malformed::new(format!("texts[{index}]"), "is empty; omit it"));
            }
            allowed_indexes.start = index + 1;
        }
        Ok(())
    }

    /// Iterates over the records, each with its text.
    fn events(&self) -> impl ExactSizeIterator<Item = (&[u8; RECORD_BYTES], Text)> {
        let mut texts = &self.texts[..];
        self.records.as_chunks().0.iter().enumerate().map(move |(index, record)| {
            if next_index(texts) != Some(index) {
                return (record, Text::NONE);
            }
            texts = &texts[INDEX_BYTES..];
            (record, Text::decode_recorded(&mut texts).expect("the texts were checked when they arrived"))
        })
    }
}

/// Returns the index of the record to which the first of `texts` belongs, if a text is left.
#[inline]
fn next_index(texts: &[u8]) -> Option<usize> {
    texts.first_chunk().map(|index| u16::from_le_bytes(*index).into())
}

/// Prints no text.
impl fmt::Debug for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Packed({} + {} bytes)", self.records.len(), self.texts.len())
    }
}

/// Packs events, one by one.
pub(crate) struct Packer {
    records: Vec<u8>,
    texts: Vec<u8>,
}

impl Packer {
    pub(crate) fn with_capacity(count: usize) -> Packer {
        Packer { records: Vec::with_capacity(count * RECORD_BYTES), texts: Vec::new() }
    }

    /// Adds an event with this text, and returns its zeroed record for the caller to fill.
    #[inline]
    pub(crate) fn push(&mut self, text: &Text) -> &mut [u8; RECORD_BYTES] {
        let index = self.records.len() / RECORD_BYTES;
        if !text.is_empty() {
            // An index wraps only among more events than any request may have.
            self.texts.extend_from_slice(&(index as u16).to_le_bytes());
            text.encode(&mut self.texts);
        }
        self.records.extend_from_slice(&[0; RECORD_BYTES]);
        &mut self.records.as_chunks_mut().0[index]
    }

    pub(crate) fn finish(self) -> Packed {
        Packed { records: self.records.into(), texts: self.texts.into() }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Leg, LegRole, Name, StepKind};

    use super::*;

    fn transfers() -> [Transfer; 3] {
        [("A-17", ""), ("", ""), ("", "사과")]
            .map(|(reference, memo)| Transfer { text: Text::new(reference, memo).unwrap(), ..Transfer::default() })
    }

    #[test]
    fn each_text_stays_with_its_event() {
        let packed = Packed::of_transfers(&transfers());
        assert_eq!(packed.check(), Ok(()));
        assert_eq!(packed.texts[..12], *b"\0\0\x04\0A-17\x02\0\0\x06");
        assert!(packed.transfers().eq(transfers()));
    }

    #[test]
    fn an_account_with_a_limit_is_packed_as_one_that_the_ledger_refuses() {
        let packed = Packed::of_accounts(&[Account { limit: jangbu_ledger::Amount::MAX, ..Account::default() }]);
        assert_eq!(packed.accounts().next().unwrap().reserved, 1);
    }

    #[test]
    fn a_leg_can_be_packed_and_is_refused_in_a_request() {
        let leg = Leg {
            transaction_id: "ride-17".parse().unwrap(),
            step: StepKind::Pay,
            refund_id: Name::EMPTY,
            item: Name::EMPTY,
            role: LegRole::Split,
            index: 1,
            count: 2,
            effective_at: 1,
            fingerprint: None,
        };
        let legs = [Transfer { text: Text::NONE.with_leg(leg).unwrap(), ..Transfer::default() }];
        let packed = Packed::of_transfers(&legs);
        assert!(packed.transfers().eq(legs));
        assert_eq!(packed.check().unwrap_err().field, "texts[0].leg");
    }

    #[test]
    fn text_is_not_printed() {
        assert_eq!(format!("{:?}", Packed::of_transfers(&transfers())), "Packed(384 + 18 bytes)");
    }

    #[test]
    fn invalid_texts_are_refused_by_their_field() {
        let field = |texts: &'static [u8]| {
            Packed { texts: texts.into(), ..Packed::of_transfers(&transfers()) }.check().unwrap_err().field
        };
        assert_eq!(field(b"\0"), "texts");
        assert_eq!(field(b"\x03\0\x01\0a"), "texts", "behind the last record");
        assert_eq!(field(b"\x01\0\x01\0a\x01\0\x01\0a"), "texts", "twice for one record");
        assert_eq!(field(b"\x01\0\0\0"), "texts[1]");
        assert_eq!(field(b"\x01\0\x02\0a"), "texts[1].reference");
        assert_eq!(field(b"\x01\0\0\x01\n"), "texts[1].memo");
    }
}
