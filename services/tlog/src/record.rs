//! The record of a change event, whose hash is the log's entry. Its format is fixed: docs/reference/tlog.md.
//!
//! | bytes | |
//! |---|---|
//! | 1 | version: 1 |
//! | 1 | the event's type |
//! | 16 | salt: without it, an entry could be found by guessing a payment |
//! | 8 | the event's timestamp |
//! | 128 | the transfer |
//! | 32 | SHA-256 of the transfer's text: its reference and memo, and for a leg its place in its transaction |

use std::path::Path;

use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use jangbu_client::{ChangeEvent, EventKind, Text, Transfer};
use jangbu_program::{Failure, small_file};

use crate::tree::{Hash, sha256};

const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;
const RECORD_BYTES: usize = 2 + SALT_BYTES + 8 + Transfer::BYTES + size_of::<Hash>();

/// The secret from which the salt of each record is derived.
pub(crate) struct Salts(hmac::Key);

impl Salts {
    pub(crate) fn read(path: &Path) -> Result<Salts, Failure> {
        small_file::read_secret(path, |text| {
            Salts::parse(text).ok_or("not a salt file created by `saltgen`: expected 32 bytes in base64")
        })
    }

    fn parse(text: &str) -> Option<Salts> {
        let secret = BASE64_STANDARD.decode(text).ok().filter(|secret| secret.len() == 32)?;
        Some(Salts(hmac::Key::new(hmac::HMAC_SHA256, &secret)))
    }

    /// Returns an event's record, with the salt that the secret gives for the event's number and timestamp.
    pub(crate) fn record(&self, event: &ChangeEvent) -> Record {
        let tag = hmac::sign(&self.0, [event.number.to_le_bytes(), event.timestamp.to_le_bytes()].as_flattened());
        let salt = *tag.as_ref().first_chunk().expect("a tag has 32 bytes");
        Record { kind: event.kind, salt, timestamp: event.timestamp, transfer: event.transfer.clone() }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) kind: EventKind,
    salt: [u8; SALT_BYTES],
    pub(crate) timestamp: u64,
    pub(crate) transfer: Transfer,
}

impl Record {
    /// Returns the log's entry for this record: its hash.
    pub(crate) fn entry(&self) -> Hash {
        sha256(&[&self.encode()[..RECORD_BYTES]])
    }

    /// Returns the record's bytes, followed by the transfer's text, whose hash the record holds.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut transfer = [0; Transfer::BYTES];
        self.transfer.encode(&mut transfer);
        let mut text = Vec::new();
        self.transfer.text.encode(&mut text);
        let head = [VERSION, self.kind.code()];
        [&head[..], &self.salt, &self.timestamp.to_le_bytes(), &transfer, &sha256(&[&text]), &text].concat()
    }

    /// Returns whether the text after an encoded record isn't the one whose hash the record holds.
    pub(crate) fn has_other_text(bytes: &[u8]) -> bool {
        bytes.split_at_checked(RECORD_BYTES).is_some_and(|(record, text)| !record.ends_with(&sha256(&[text])))
    }

    /// Accepts exactly what `encode` returns.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Record> {
        let ([_version, kind], rest) = bytes.split_first_chunk()?;
        let (salt, rest) = rest.split_first_chunk()?;
        let (timestamp, rest) = rest.split_first_chunk()?;
        let text = Text::decode_recorded(&mut bytes.get(RECORD_BYTES..)?).ok()?;
        let transfer = Transfer { text, ..Transfer::decode(rest.first_chunk()?) };
        let kind = EventKind::from_code(*kind)?;
        let record = Record { kind, salt: *salt, timestamp: u64::from_le_bytes(*timestamp), transfer };

        // Encoding the record again checks the version, the hash of the text, and that no bytes follow.
        if record.encode() == bytes { Some(record) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_client::{Account, Author, Leg, LegRole, StepKind};
    use jangbu_program::text::hex;
    use jangbu_proto::json::{TransferView, event_kind_name};
    use serde_json::Value;

    use super::*;

    fn leg_of(json: &Value) -> Leg {
        let field = |name: &str| json[name].as_str().unwrap_or_default();
        Leg {
            transaction_id: field("transaction_id").parse().unwrap(),
            step: StepKind::named(field("step")).unwrap(),
            refund_id: field("refund_id").parse().unwrap(),
            item: field("item").parse().unwrap(),
            role: LegRole::named(field("role")).unwrap(),
            index: json["index"].as_u64().unwrap() as u8,
            count: json["count"].as_u64().unwrap() as u8,
            effective_at: field("effective_at").parse().unwrap(),
            fingerprint: field("fingerprint").parse().ok(),
        }
    }

    #[test]
    fn records_match_the_published_vectors() {
        let vectors: Vec<Value> = serde_json::from_str(include_str!("../tests/vectors.json")).unwrap();
        assert!(vectors.len() >= 4);
        for vector in vectors {
            let field = |name: &str| vector[name].as_str().unwrap();
            let byte = |index: usize| u8::from_str_radix(&field("transfer_record")[2 * index..][..2], 16).unwrap();
            let [reference, memo] = ["reference", "memo"].map(|name| vector["transfer"][name].as_str().unwrap());
            let mut text = Text::new(reference, memo).unwrap();
            if let Some(leg) = vector["transfer"].get("leg") {
                text = text.with_leg(leg_of(leg)).unwrap();
            }
            let event = ChangeEvent {
                number: field("number").parse().unwrap(),
                timestamp: field("timestamp").parse().unwrap(),
                kind: (0..).map_while(EventKind::from_code).find(|it| event_kind_name(*it) == field("type")).unwrap(),
                transfer: Transfer { text, ..Transfer::decode(&std::array::from_fn(byte)) },
                debit_account: Account::default(),
                credit_account: Account::default(),
                continues: true,
                // Customers get receipts, so no record depends on the author.
                author: Author::new("token:shop").unwrap(),
            };
            assert_eq!(serde_json::to_value(TransferView::from(&event.transfer)).unwrap(), vector["transfer"]);
            let record = Salts::parse(field("secret")).unwrap().record(&event);
            assert_eq!(hex(&record.encode()[..RECORD_BYTES]), field("record"));
            assert_eq!(hex(&record.entry()), field("entry"));
            assert_eq!(Record::decode(&record.encode()), Some(record));
        }
    }
}
