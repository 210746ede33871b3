//! The payout file for the bank, and its answer, which has `paid` or `rejected` in the place of `payout`.
//!
//! ```text
//! record,day,id,merchant,count,amount
//! payout,2026-12-29,1907…,12,1,45000
//! total,2026-12-29,,,1,45000
//! ```
//!
//! Invariants
//! * A file that is read has each id once, and ends with the count and the sum of its rows. So a truncated one is
//!   refused.

use std::{collections::BTreeSet, fmt};

use jangbu_program::{
    Failure,
    table::{self, Columns, NamedRow, Others},
};

use crate::{cell, terms::Day};

const COLUMNS: [&str; 6] = ["record", "day", "id", "merchant", "count", "amount"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PayoutFile {
    pub day: Day,
    pub rows: Vec<Row>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row {
    pub record: Record,
    /// The id of the payout in the ledger. The bank pays an id once.
    pub id: u128,
    pub merchant: u128,
    /// The amount, in won.
    pub amount: u128,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Record {
    Payout,
    Paid,
    Rejected,
}

impl Record {
    fn name(self) -> &'static str {
        match self {
            Record::Payout => "payout",
            Record::Paid => "paid",
            Record::Rejected => "rejected",
        }
    }
}

impl PayoutFile {
    /// Reads a payout file or the bank's answer, and checks its total. The error names the file as `name`, the line and
    /// the field.
    pub fn read(name: &str, csv: &[u8]) -> Result<PayoutFile, Failure> {
        let mut file: Option<PayoutFile> = None;
        let mut ids = BTreeSet::new();
        let mut has_total = false;
        let columns = Columns::Named { required: &COLUMNS, optional: &[], others: Others::Refused };
        table::read(name, csv, columns, |row| {
            if has_total {
                return Err("record: no row may follow the total".into());
            }
            let day = row.parse("day", cell::day)?;
            let file = file.get_or_insert_with(|| PayoutFile { day, rows: Vec::new() });
            if day != file.day {
                return Err("day: doesn't match the day of the first row".into());
            }
            if row.get("record") == "total" {
                has_total = true;
                return file.check_total(row);
            }
            let payout = parse_row(row)?;
            if !ids.insert(payout.id) {
                return Err("id: duplicates an earlier row".into());
            }
            file.rows.push(payout);
            Ok(())
        })?;
        match file {
            Some(file) if has_total => Ok(file),
            _ => Err(Failure::usage(format!("{name}: the last row must contain the total; the file may be truncated"))),
        }
    }

    fn check_total(&self, total: &NamedRow) -> Result<(), String> {
        let count = total.parse("count", cell::number::<usize>)?;
        let sum = total.parse("amount", cell::number::<u128>)?;
        let is_payout = !total.get("id").is_empty() || !total.get("merchant").is_empty();
        if is_payout || count != self.rows.len() || sum != self.sum() {
            return Err(format!("the rows add up to {}", self.total_line()));
        }
        Ok(())
    }

    /// Returns the sum of all rows, in won.
    pub fn sum(&self) -> u128 {
        self.rows.iter().map(|row| row.amount).sum()
    }

    fn total_line(&self) -> String {
        format!("total,{},,,{},{}", self.day, self.rows.len(), self.sum())
    }
}

/// Parses a row other than the total. An error begins with its field.
fn parse_row(row: &NamedRow) -> Result<Row, String> {
    if row.get("count") != "1" {
        return Err("count: must be 1".into());
    }
    let name = row.get("record");
    let record = [Record::Payout, Record::Paid, Record::Rejected].into_iter().find(|known| known.name() == name);
    Ok(Row {
        record: record.ok_or("record: must be payout, paid or rejected")?,
        id: row.parse("id", cell::id)?,
        merchant: row.parse("merchant", cell::number::<u128>)?,
        amount: row.parse("amount", cell::number::<u64>)?.into(),
    })
}

impl fmt::Display for PayoutFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", COLUMNS.join(","))?;
        for Row { record, id, merchant, amount } in &self.rows {
            writeln!(f, "{},{},{id},{merchant},1,{amount}", record.name(), self.day)?;
        }
        writeln!(f, "{}", self.total_line())
    }
}
