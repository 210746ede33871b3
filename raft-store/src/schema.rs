//! The RocksDB schema of a Raft group's state: every column family and key.
//!
//! An account's *slot* is its position in the list of all accounts. An *event* is a record in the journal of balance
//! changes. A *burnt* id belongs to a failed transfer, and can't be reused. A transaction consists of *steps*, and the
//! transfers that a step books are its *legs*. A *run* is a sorted run of key-value *pairs* in a secondary index. `!x`
//! is the bitwise complement of `x`, which sorts in descending order.
//!
//! | family     | key (big-endian)                      | value                                                       |
//! |------------|---------------------------------------|-------------------------------------------------------------|
//! | `meta`     | `stamp`                               | the state header ([`crate::state_header`])                  |
//! | `meta`     | `catalogue`                           | the list of live runs ([`crate::runs`])                     |
//! | `meta`     | `hash_key`                            | the secret key for hashing ids in those runs                |
//! | `meta`     | `admin`                               | the cluster's version, tokens, last audit hash (`control`)  |
//! | `meta`     | `tail`                                | events after the last full page ([`crate::journal`])        |
//! | `accounts` | page u32 = slot / 32                  | up to 32 accounts of 128 bytes, in slot order               |
//! | `journal`  | page u64 = event number / 32          | exactly 32 events                                           |
//! | `runs`     | run u64, 0 u8, first pair 2 x u64     | any index except ids and steps: up to 512 sorted pairs      |
//! | `runs`     | run u64, 0 u8, page u64, 0 u64        | ids, steps: about 192 pairs, covering one hash range        |
//! | `runs`     | run u64, 1 u8, page u64, 0 u64        | ids, steps: a Bloom filter page, for about 2,016 hashes     |
//! | `rows`     | `e`, expires_at u64, event u64        | ledger u32 of an open pending transfer with a timeout       |
//! | `rows`     | `b`, transfer id u128                 | a burnt id: log index u64 of the flush that wrote the row   |
//! | `rows`     | `a`, number u64                       | a record of the audit trail                                 |
//! | `rows`     | `l`, slot u32                         | an overdraft limit u128, not zero                           |
//! | `rows`     | `n`, first slot u32                   | references and memos of up to 256 consecutive accounts      |
//! | `rows`     | `r`, event u64, !refund's event u64   | total u128 refunded on that transfer, up to this refund     |
//! | `rows`     | `s`, leg's event u64                  | event u64 of the latest refund, and total u128 refunded     |
//! | `rows`     | `t`, step's key, !attempt u32         | log index u64 of the flush, and why the attempt was refused |
//! | `rows`     | `c`, ledger u32                       | the time u64 up to which the ledger's books are closed      |
//! | `rows`     | `w`, author's number u32              | the name of an author (a caller that has written records)   |
//!
//! Invariants
//! * Keys in `journal` and `runs` are written in ascending order, and their values are immutable. Runs that result from
//!   a merge take their ids from a separate, higher range, and are ingested as separate SST files. As a result,
//!   RocksDB's compaction only has to move these families' files between levels, without rewriting them.
//! * Every value has a version and a checksum ([`crate::codec`]), so a read detects a flipped bit or a value under the
//!   wrong key.
//! * Any run that isn't in the catalogue is left over from a crash, and is deleted at startup.
//!
//! Not here: what the bytes of a value mean (`state_header.rs`, `journal.rs`, `runs.rs`).

use jangbu_ledger::{AuthorNumber, EventNumber, Slot, StepKey, TransferId};

/// The version of everything in this table. Values of another version are refused.
pub const FORMAT: u8 = 8;

/// The number of accounts in one page, which then has 4 KiB.
pub const ACCOUNTS_PER_PAGE: usize = 32;

/// The number of events in one page. They pack into about 3 KiB, so that fetching one event costs little more than its
/// page's checksum.
pub const EVENTS_PER_PAGE: usize = 32;

/// A row of accounts' text never crosses a multiple of this slot: some 4 KiB with short references.
pub const TEXTS_PER_ROW: u32 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Family {
    Meta = 0,
    Accounts = 1,
    Journal = 2,
    Runs = 3,
    Rows = 4,
}

impl Family {
    pub const ALL: [Family; 5] = [Family::Meta, Family::Accounts, Family::Journal, Family::Runs, Family::Rows];

    pub fn name(self) -> &'static str {
        match self {
            Family::Meta => "meta",
            Family::Accounts => "accounts",
            Family::Journal => "journal",
            Family::Runs => "runs",
            Family::Rows => "rows",
        }
    }

    pub fn from_u8(byte: u8) -> Option<Family> {
        Family::ALL.into_iter().find(|family| *family as u8 == byte)
    }
}

pub const STATE_HEADER: &[u8] = b"stamp";
pub const CATALOGUE: &[u8] = b"catalogue";
pub const HASH_KEY: &[u8] = b"hash_key";
pub const TAIL: &[u8] = b"tail";
pub const ADMIN: &[u8] = b"admin";

pub fn accounts_page(page: u32) -> [u8; 4] {
    page.to_be_bytes()
}

pub fn journal_page(page: u64) -> [u8; 8] {
    page.to_be_bytes()
}

/// The kind of a run's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RunPart {
    Page = 0,
    Filter = 1,
}

pub const RUN_KEY_BYTES: usize = 25;

pub fn run_key(run: u64, part: RunPart, key: u64, value: u64) -> [u8; RUN_KEY_BYTES] {
    let mut out = [0; RUN_KEY_BYTES];
    out[..8].copy_from_slice(&run.to_be_bytes());
    out[8] = part as u8;
    out[9..17].copy_from_slice(&key.to_be_bytes());
    out[17..].copy_from_slice(&value.to_be_bytes());
    out
}

/// The first key that lies behind everything of a run.
pub fn run_end(run: u64) -> [u8; RUN_KEY_BYTES] {
    run_key(run + 1, RunPart::Page, 0, 0)
}

pub fn run_of_key(key: &[u8]) -> Option<u64> {
    key.first_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
}

/// Whether `key` lies in this part of this run.
pub fn is_run_part(key: &[u8], run: u64, part: RunPart) -> bool {
    key.len() == RUN_KEY_BYTES && key[..8] == run.to_be_bytes() && key[8] == part as u8
}

const ROW_AUDIT: u8 = b'a';
const ROW_EXPIRY: u8 = b'e';
const ROW_BURNT: u8 = b'b';
const ROW_LIMIT: u8 = b'l';
const ROW_TEXT: u8 = b'n';
const ROW_REFUND: u8 = b'r';
const ROW_LEG_SUM: u8 = b's';
const ROW_STEP_REFUSAL: u8 = b't';
const ROW_CLOSED: u8 = b'c';
const ROW_AUTHOR: u8 = b'w';

pub fn expiry_row(expires_at: u64, pending: EventNumber) -> [u8; 17] {
    let mut out = [ROW_EXPIRY; 17];
    out[1..9].copy_from_slice(&expires_at.to_be_bytes());
    out[9..].copy_from_slice(&pending.0.to_be_bytes());
    out
}

/// Returns the start and the exclusive end of the keys of all expiry rows.
pub fn expiry_rows() -> ([u8; 1], [u8; 1]) {
    ([ROW_EXPIRY], [ROW_EXPIRY + 1])
}

pub fn parse_expiry_row(key: &[u8]) -> Option<(u64, EventNumber)> {
    if key.len() != 17 || key[0] != ROW_EXPIRY {
        return None;
    }
    let at = u64::from_be_bytes(key[1..9].try_into().ok()?);
    let number = u64::from_be_bytes(key[9..].try_into().ok()?);
    Some((at, EventNumber(number)))
}

pub fn burnt_row(id: TransferId) -> [u8; 17] {
    let mut out = [ROW_BURNT; 17];
    out[1..].copy_from_slice(&id.0.to_be_bytes());
    out
}

/// Returns the start and the exclusive end of the keys of all rows of burnt ids.
pub fn burnt_rows() -> ([u8; 1], [u8; 1]) {
    ([ROW_BURNT], [ROW_BURNT + 1])
}

/// Returns the key of a record of the audit trail.
pub fn audit_row(number: u64) -> [u8; 9] {
    let mut out = [ROW_AUDIT; 9];
    out[1..].copy_from_slice(&number.to_be_bytes());
    out
}

pub fn parse_burnt_row(key: &[u8]) -> Option<TransferId> {
    if key.len() != 17 || key[0] != ROW_BURNT {
        return None;
    }
    Some(TransferId(u128::from_be_bytes(key[1..].try_into().ok()?)))
}

pub fn limit_row(slot: Slot) -> [u8; 5] {
    slot_row(ROW_LIMIT, slot)
}

pub fn text_row(first: Slot) -> [u8; 5] {
    slot_row(ROW_TEXT, first)
}

fn slot_row(table: u8, slot: Slot) -> [u8; 5] {
    let mut out = [table; 5];
    out[1..].copy_from_slice(&slot.0.to_be_bytes());
    out
}

pub fn parse_slot_row(key: &[u8]) -> Option<Slot> {
    Some(Slot(u32::from_be_bytes(key.get(1..)?.try_into().ok()?)))
}

/// Returns the key of a refund. An original's newest refund, whose row has the whole sum, sorts first.
pub fn refund_row(original: EventNumber, refund: EventNumber) -> [u8; 17] {
    let mut out = [ROW_REFUND; 17];
    out[1..9].copy_from_slice(&original.0.to_be_bytes());
    out[9..].copy_from_slice(&(!refund.0).to_be_bytes());
    out
}

/// Returns the refund's event.
pub fn parse_refund_row(key: &[u8]) -> Option<EventNumber> {
    Some(EventNumber(!u64::from_be_bytes(key.get(9..)?.try_into().ok()?)))
}

/// Returns the key of a leg's refunded sum. The rows of a step's legs are neighbours.
pub fn leg_sum_row(leg: EventNumber) -> [u8; 9] {
    let mut out = [ROW_LEG_SUM; 9];
    out[1..].copy_from_slice(&leg.0.to_be_bytes());
    out
}

pub fn parse_leg_sum_row(key: &[u8]) -> Option<EventNumber> {
    Some(EventNumber(u64::from_be_bytes(key.get(1..)?.try_into().ok()?)))
}

/// Returns the key of a step's refusal. The step's highest attempt sorts first.
pub fn step_refusal_row(step: &StepKey, attempt: u32) -> Vec<u8> {
    let mut out = vec![ROW_STEP_REFUSAL];
    step.encode(&mut out);
    out.extend_from_slice(&(!attempt).to_be_bytes());
    out
}

/// Returns the start and the exclusive end of the keys of all refusals of steps.
pub fn step_refusal_rows() -> ([u8; 1], [u8; 1]) {
    ([ROW_STEP_REFUSAL], [ROW_STEP_REFUSAL + 1])
}

pub fn parse_step_refusal_row(key: &[u8]) -> Option<StepKey> {
    StepKey::decode(&mut key.get(1..)?).ok()
}

/// Returns the key of a ledger's closed period.
pub fn closed_row(ledger: u32) -> [u8; 5] {
    let mut out = [ROW_CLOSED; 5];
    out[1..].copy_from_slice(&ledger.to_be_bytes());
    out
}

/// Returns the start and the exclusive end of the keys of all closed periods.
pub fn closed_rows() -> ([u8; 1], [u8; 1]) {
    ([ROW_CLOSED], [ROW_CLOSED + 1])
}

/// Returns the ledger of a closed period.
pub fn parse_closed_row(key: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(key.get(1..)?.try_into().ok()?))
}

/// Returns the key of an author's name.
pub fn author_row(number: AuthorNumber) -> [u8; 5] {
    let mut out = [ROW_AUTHOR; 5];
    out[1..].copy_from_slice(&number.0.to_be_bytes());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The layout is a promise to data that exists: a change here needs a new [`FORMAT`].
    #[test]
    fn keys_match_the_documented_layout() {
        assert_eq!(hex(&accounts_page(0x0102_0304)), "01020304");
        assert_eq!(hex(&journal_page(7)), "0000000000000007");
        assert_eq!(hex(&run_key(2, RunPart::Page, 3, 4)), "00000000000000020000000000000000030000000000000004");
        assert_eq!(hex(&run_key(2, RunPart::Filter, 3, 0)), "00000000000000020100000000000000030000000000000000");
        assert_eq!(hex(&expiry_row(1, EventNumber(2))), "6500000000000000010000000000000002");
        assert_eq!(hex(&burnt_row(TransferId(5))), "6200000000000000000000000000000005");
        assert_eq!(hex(&audit_row(5)), "610000000000000005");
        assert_eq!(hex(&limit_row(Slot(5))), "6c00000005");
        assert_eq!(hex(&text_row(Slot(5))), "6e00000005");
        assert_eq!(hex(&refund_row(EventNumber(1), EventNumber(2))), "720000000000000001fffffffffffffffd");
        assert_eq!(hex(&leg_sum_row(EventNumber(5))), "730000000000000005");
        assert_eq!(hex(&closed_row(5)), "6300000005");
        assert_eq!(hex(&author_row(AuthorNumber(5))), "7700000005");
        let step = StepKey::new(7, "a".parse().unwrap(), jangbu_ledger::StepKind::Refund, "b".parse().unwrap());
        assert_eq!(hex(&step_refusal_row(&step, 2)), "74070000000161050162fffffffd");
    }

    #[test]
    fn key_encoding_preserves_order() {
        assert!(journal_page(255) < journal_page(256));
        assert!(run_key(1, RunPart::Filter, u64::MAX, 0) < run_key(2, RunPart::Page, 0, 0));
        assert!(run_key(1, RunPart::Page, 1, u64::MAX) < run_key(1, RunPart::Page, 2, 0));
        assert!(expiry_row(255, EventNumber(9)) < expiry_row(256, EventNumber(0)));
        assert!(run_key(1, RunPart::Filter, u64::MAX, u64::MAX) < run_end(1));
    }

    #[test]
    fn rows_read_back() {
        assert_eq!(parse_expiry_row(&expiry_row(8, EventNumber(9))), Some((8, EventNumber(9))));
        assert_eq!(parse_burnt_row(&burnt_row(TransferId(u128::MAX))), Some(TransferId(u128::MAX)));
        assert_eq!(parse_burnt_row(&expiry_row(8, EventNumber(9))), None);
    }
}
