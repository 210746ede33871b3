//! The exported table of postings, which has the columns of the SQL copy's.
//!
//! Not here: which transfers make postings (`lib/program/src/posting.rs`).

use jangbu_ledger::{Text, Transfer};
use jangbu_program::posting::{Posting, SignedAmount};

use super::columns::{Column, Kind, NameColumn, Row, TextColumn, leg_text};

/// A posting that owns its text, so that a writer can buffer it.
#[derive(Clone)]
pub struct PostingRow {
    /// The posting without its reference, its memo and its leg, which are in `text`.
    posting: Posting<'static>,
    text: Text,
}

impl PostingRow {
    /// Returns the rows of a transfer: two, or none if it has moved no money.
    pub fn of(event_number: u64, transfer: &Transfer) -> impl Iterator<Item = PostingRow> {
        Posting::of(event_number, transfer).into_iter().flatten().map(|posting| PostingRow {
            posting: Posting { reference: "", memo: "", leg: None, ..posting },
            text: transfer.text.clone(),
        })
    }
}

impl Row for PostingRow {
    const TABLE: &'static str = "postings";
    const COLUMNS: &'static [Column<PostingRow>] = &[
        Column::derived("event_number", Kind::Number(64), |row| row.posting.event_number.into()),
        Column::derived("account_id", Kind::Id, |row| row.posting.account_id.0),
        Column::derived("amount", Kind::Amount, |row| match row.posting.amount {
            SignedAmount::Debit(amount) | SignedAmount::Credit(amount) => amount.0,
        }),
        Column::derived("ledger", Kind::Number(32), |row| row.posting.ledger.into()),
        Column::derived("code", Kind::Number(16), |row| row.posting.code.into()),
        Column::derived("booked_at", Kind::Time, |row| row.posting.booked_at.into()),
        Column::derived("booked_at_ns", Kind::Number(64), |row| row.posting.booked_at.into()),
        Column::derived("effective_at", Kind::Time, |row| row.posting.effective_at.into()),
        Column::derived("effective_at_ns", Kind::Number(64), |row| row.posting.effective_at.into()),
        Column::derived("transfer_id", Kind::Id, |row| row.posting.transfer_id.0),
        Column::derived("counter_account_id", Kind::Id, |row| row.posting.counter_account_id.0),
        Column::derived("is_refund", Kind::Boolean, |row| row.posting.is_refund.into()),
    ];

    const TEXT_COLUMNS: &'static [TextColumn<PostingRow>] = &[
        TextColumn { name: "reference", get: |row| row.text.reference().into() },
        TextColumn { name: "memo", get: |row| row.text.memo().into() },
        TextColumn { name: "transaction_id", get: |row| leg_text(&row.text, |leg| leg.transaction_id.as_str()) },
        TextColumn { name: "step", get: |row| leg_text(&row.text, |leg| leg.step.name()) },
        TextColumn { name: "item", get: |row| leg_text(&row.text, |leg| leg.item.as_str()) },
        TextColumn { name: "role", get: |row| leg_text(&row.text, |leg| leg.role.name()) },
    ];

    const NAME_COLUMNS: &'static [NameColumn<PostingRow>] = &[
        NameColumn { name: "ledger_name", get: |row, names| names.ledger(row.posting.ledger) },
        NameColumn { name: "kind", get: |row, names| names.transfer_kind(row.posting.ledger, row.posting.code) },
        NameColumn { name: "account_name", get: |row, names| names.account(row.posting.account_id) },
        NameColumn { name: "counter_account_name", get: |row, names| names.account(row.posting.counter_account_id) },
    ];

    fn has_negative_amount(&self) -> bool {
        matches!(self.posting.amount, SignedAmount::Debit(_))
    }
}
