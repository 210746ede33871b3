//! The page format of the *journal*: the append-only sequence of change events, each of which records a balance change.
//!
//! The journal is the only part of the state that grows with history. Pages are encoded compactly, but each event can
//! be decoded separately.
//!
//! ```text
//! page   first_timestamp u64 | transfer_floor u64 | end offset of each event, u16 | events …
//! event  u16 (the event's kind, and which optional fields follow) | fields (see `put_event`) | strings, if any
//! ```
//!
//! `first_timestamp` is the timestamp of the page's first event. `transfer_floor` is the highest timestamp of any
//! transfer before that event. Both are needed because an imported transfer keeps its original timestamp, which differs
//! from that of its event. Neither field decreases from page to page, so the journal can be binary-searched by either
//! kind of timestamp.
//!
//! Invariants
//! * A page holds [`EVENTS_PER_PAGE`] events and is immutable. The newest events, which don't fill a page yet, are
//!   stored in one row (the *tail*) that each flush rewrites.
//!
//! Not here: finding an event by id or account (`runs.rs`), and unflushed events (`ledger`'s Books).

use std::ops::Deref;

use bytes::Bytes;
use jangbu_ledger::{
    AccountFlags, AccountId, Amount, AuthorNumber, Balances, EventKind, EventNumber, JournalEvent, Side, Slot, Text,
    Transfer, TransferFlags, TransferId,
};

use crate::{
    codec::{Decoder, Put},
    schema::EVENTS_PER_PAGE,
};

/// The page of an event, and its index in the page.
pub fn place(number: EventNumber) -> (u64, usize) {
    (number.0 / EVENTS_PER_PAGE as u64, (number.0 % EVENTS_PER_PAGE as u64) as usize)
}

/// The number of a page's first event.
pub fn first_of_page(page: u64) -> EventNumber {
    EventNumber(page * EVENTS_PER_PAGE as u64)
}

/// Encodes consecutive events, at most a page of them.
pub fn encode_page(events: &[JournalEvent], transfer_floor: u64) -> Vec<u8> {
    assert!(!events.is_empty() && events.len() <= EVENTS_PER_PAGE, "a page holds 1 to {EVENTS_PER_PAGE} events");
    let first_timestamp = events[0].timestamp;
    let mut out = Vec::with_capacity(events.len() * 128);
    out.put_u64(first_timestamp);
    out.put_u64(transfer_floor);
    let ends_at = out.len();
    out.resize(ends_at + events.len() * 2, 0);
    let events_at = out.len();
    for (index, event) in events.iter().enumerate() {
        put_event(&mut out, event, first_timestamp);
        let end = u16::try_from(out.len() - events_at).expect("32 events of at most 960 bytes stay below 64 KiB");
        out[ends_at + index * 2..][..2].copy_from_slice(&end.to_le_bytes());
    }
    out
}

/// An encoded page; events are decoded on access.
#[derive(Clone, Debug)]
pub struct JournalPage<P = Bytes> {
    payload: P,
    count: usize,
    pub first_timestamp: u64,
    pub transfer_floor: u64,
}

const PAGE_HEADER_BYTES: usize = 16;

impl<P: Deref<Target = [u8]>> JournalPage<P> {
    /// Decodes the header of a page of `count` events. Returns `None` if the payload is too short.
    pub fn decode(payload: P, count: usize) -> Option<Self> {
        let mut decoder = Decoder::new(&payload);
        let first_timestamp = decoder.u64()?;
        let transfer_floor = decoder.u64()?;
        decoder.bytes(count * 2)?;
        Some(JournalPage { payload, count, first_timestamp, transfer_floor })
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn event(&self, index: usize) -> Option<JournalEvent> {
        if index >= self.count {
            return None;
        }
        let events = self.payload.get(PAGE_HEADER_BYTES + self.count * 2..)?;
        let start = if index == 0 { 0 } else { self.end(index - 1)? };
        let bytes = events.get(start..self.end(index)?)?;
        take_event(bytes, self.first_timestamp)
    }

    fn end(&self, index: usize) -> Option<usize> {
        let at = PAGE_HEADER_BYTES + index * 2;
        Some(u16::from_le_bytes(self.payload.get(at..at + 2)?.try_into().ok()?).into())
    }

    pub fn events(&self) -> Option<Vec<JournalEvent>> {
        let mut events = Vec::with_capacity(self.count);
        for index in 0..self.count {
            events.push(self.event(index)?);
        }
        Some(events)
    }
}

/// Returns the highest timestamp of a transfer up to and including `event`. `floor` is the highest before `event`.
pub fn raise_floor(floor: u64, event: &JournalEvent) -> u64 {
    if event.kind.records_transfer() { floor.max(event.transfer.timestamp) } else { floor }
}

// The marks: the low three bits are the kind, the others say which fields are there.
const KIND: u16 = 0b111;
const PENDING: u16 = 1 << 3;
/// The transfer's timestamp isn't the event's: an expiry, or an import.
const OWN_TIMESTAMP: u16 = 1 << 4;
const PENDING_ID: u16 = 1 << 5;
const USER_DATA_128: u16 = 1 << 6;
const USER_DATA_64: u16 = 1 << 7;
const USER_DATA_32: u16 = 1 << 8;
const TIMEOUT: u16 = 1 << 9;
const FLAGS: u16 = 1 << 10;
const TEXT: u16 = 1 << 11;
const AUTHOR: u16 = 1 << 12;

/// Appends an event to a page. Its marks say which optional fields follow, and its timestamp is stored relative to the
/// page's `first_timestamp`.
fn put_event(out: &mut Vec<u8>, event: &JournalEvent, first_timestamp: u64) {
    let transfer = &event.transfer;
    let mark = |present: bool, mark: u16| if present { mark } else { 0 };
    let marks = u16::from(event.kind.code())
        | mark(event.pending.is_some(), PENDING)
        | mark(transfer.timestamp != event.timestamp, OWN_TIMESTAMP)
        | mark(transfer.pending_id != TransferId::ZERO, PENDING_ID)
        | mark(transfer.user_data_128 != 0, USER_DATA_128)
        | mark(transfer.user_data_64 != 0, USER_DATA_64)
        | mark(transfer.user_data_32 != 0, USER_DATA_32)
        | mark(transfer.timeout != 0, TIMEOUT)
        | mark(transfer.flags != TransferFlags::NONE, FLAGS)
        | mark(!transfer.text.is_empty(), TEXT)
        | mark(event.author != AuthorNumber::NONE, AUTHOR);

    out.put_u16(marks);
    out.put_varint(u128::from(event.timestamp - first_timestamp));
    if let Some(pending) = event.pending {
        out.put_varint(u128::from(pending.0));
    }
    out.put_u128(transfer.id.0);
    out.put_u128(transfer.debit_account_id.0);
    out.put_u128(transfer.credit_account_id.0);
    out.put_varint(transfer.amount.0);
    out.put_varint(u128::from(transfer.ledger));
    out.put_varint(u128::from(transfer.code));

    if marks & OWN_TIMESTAMP != 0 {
        out.put_u64(transfer.timestamp);
    }
    if marks & PENDING_ID != 0 {
        out.put_u128(transfer.pending_id.0);
    }
    if marks & USER_DATA_128 != 0 {
        out.put_u128(transfer.user_data_128);
    }
    if marks & USER_DATA_64 != 0 {
        out.put_u64(transfer.user_data_64);
    }
    if marks & USER_DATA_32 != 0 {
        out.put_u32(transfer.user_data_32);
    }
    if marks & TIMEOUT != 0 {
        out.put_varint(u128::from(transfer.timeout));
    }
    if marks & FLAGS != 0 {
        out.put_u16(transfer.flags.0);
    }
    if marks & AUTHOR != 0 {
        out.put_varint(u128::from(event.author.0));
    }

    put_side(out, &event.debit);
    put_side(out, &event.credit);
    if marks & TEXT != 0 {
        transfer.text.encode(out);
    }
}

fn put_side(out: &mut Vec<u8>, side: &Side) {
    out.put_varint(u128::from(side.slot.0));
    out.put_varint(u128::from(side.flags.0));
    out.put_varint(side.balances.debits_pending.0);
    out.put_varint(side.balances.debits_posted.0);
    out.put_varint(side.balances.credits_pending.0);
    out.put_varint(side.balances.credits_posted.0);
}

/// Decodes what [`put_event`] wrote. Returns `None` unless the bytes are exactly one event.
fn take_event(bytes: &[u8], first_timestamp: u64) -> Option<JournalEvent> {
    let mut decoder = Decoder::new(bytes);
    let marks = decoder.u16()?;
    let has = |mark: u16| marks & mark != 0;
    let kind = EventKind::from_code((marks & KIND) as u8)?;
    let timestamp = first_timestamp.checked_add(decoder.varint_u64()?)?;
    let pending = if has(PENDING) { Some(EventNumber(decoder.varint_u64()?)) } else { None };
    let mut transfer = Transfer {
        id: TransferId(decoder.u128()?),
        debit_account_id: AccountId(decoder.u128()?),
        credit_account_id: AccountId(decoder.u128()?),
        amount: Amount(decoder.varint()?),
        ledger: decoder.varint_u32()?,
        code: u16::try_from(decoder.varint_u32()?).ok()?,
        timestamp: if has(OWN_TIMESTAMP) { decoder.u64()? } else { timestamp },
        pending_id: if has(PENDING_ID) { TransferId(decoder.u128()?) } else { TransferId::ZERO },
        user_data_128: if has(USER_DATA_128) { decoder.u128()? } else { 0 },
        user_data_64: if has(USER_DATA_64) { decoder.u64()? } else { 0 },
        user_data_32: if has(USER_DATA_32) { decoder.u32()? } else { 0 },
        timeout: if has(TIMEOUT) { decoder.varint_u32()? } else { 0 },
        flags: if has(FLAGS) { TransferFlags(decoder.u16()?) } else { TransferFlags::NONE },
        text: Text::NONE,
    };
    let author = if has(AUTHOR) { AuthorNumber(decoder.varint_u32()?) } else { AuthorNumber::NONE };
    let debit = take_side(&mut decoder)?;
    let credit = take_side(&mut decoder)?;
    if has(TEXT) {
        transfer.text = decoder.text()?;
    }
    decoder.is_empty().then_some(JournalEvent { timestamp, kind, author, transfer, pending, debit, credit })
}

#[inline(always)]
fn take_side(decoder: &mut Decoder<'_>) -> Option<Side> {
    Some(Side {
        slot: Slot(decoder.varint_u32()?),
        flags: AccountFlags(u16::try_from(decoder.varint_u32()?).ok()?),
        balances: Balances {
            debits_pending: Amount(decoder.varint()?),
            debits_posted: Amount(decoder.varint()?),
            credits_pending: Amount(decoder.varint()?),
            credits_posted: Amount(decoder.varint()?),
        },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn side() -> impl Strategy<Value = Side> {
        (any::<u32>(), any::<u16>(), any::<[u128; 4]>(), 0..128u32).prop_map(|(slot, flags, amounts, shift)| Side {
            slot: Slot(slot),
            flags: AccountFlags(flags),
            balances: Balances {
                debits_pending: Amount(amounts[0] >> shift),
                debits_posted: Amount(amounts[1] >> shift),
                credits_pending: Amount(amounts[2] >> shift),
                credits_posted: Amount(amounts[3]),
            },
        })
    }

    fn event() -> impl Strategy<Value = JournalEvent> {
        (
            any::<[u8; 128]>(),
            any::<u16>(),
            0..5u8,
            any::<Option<u64>>(),
            any::<u32>(),
            side(),
            side(),
            "[a-z]{0,2}",
            "[ -~가-힣]{0,85}",
        )
            .prop_map(|(mut bytes, blank, kind, pending, timestamp, debit, credit, reference, memo)| {
                // Leaves out a random choice of eight-byte words, as real transfers do.
                for word in 0..16 {
                    if blank & (1 << word) != 0 {
                        bytes[word * 8..][..8].fill(0);
                    }
                }
                JournalEvent {
                    timestamp: u64::from(timestamp),
                    kind: EventKind::from_code(kind).unwrap(),
                    author: AuthorNumber(timestamp >> (blank % 32)),
                    transfer: Transfer {
                        text: Text::new(&reference, if blank % 3 == 0 { "" } else { &memo }).unwrap(),
                        ..Transfer::decode(&bytes)
                    },
                    pending: pending.map(EventNumber),
                    debit,
                    credit,
                }
            })
    }

    proptest! {
        #[test]
        fn any_page_decodes_as_it_was_encoded(mut events in proptest::collection::vec(event(), 1..=EVENTS_PER_PAGE), floor in any::<u64>()) {
            events.sort_by_key(|event| event.timestamp);
            let payload = Bytes::from(encode_page(&events, floor));
            let page = JournalPage::decode(payload, events.len()).unwrap();
            prop_assert_eq!(page.transfer_floor, floor);
            prop_assert_eq!(page.first_timestamp, events[0].timestamp);
            prop_assert_eq!(page.events().unwrap(), events);
        }

        #[test]
        fn no_bytes_make_the_decoder_panic(payload in proptest::collection::vec(any::<u8>(), 0..600), count in 1..=EVENTS_PER_PAGE) {
            if let Some(page) = JournalPage::decode(payload, count) {
                let _ = page.events();
            }
        }
    }
}
