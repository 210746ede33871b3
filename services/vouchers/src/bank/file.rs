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

use jangbu_proto::json::parse_number;

use crate::{json, terms::Day};

const HEADER: &str = "record,day,id,merchant,count,amount";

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
    /// Parses a payout file or the bank's answer, and checks its total. The error names the line and the field.
    pub fn parse(text: &str) -> Result<PayoutFile, String> {
        let lines: Vec<&str> = text.trim_start_matches('\u{feff}').trim_end().lines().collect();
        let [HEADER, rows @ .., total] = &lines[..] else {
            return Err(format!("the file must begin with the line {HEADER}, and end with the total"));
        };
        let day = total.strip_prefix("total,").and_then(|rest| rest.split(',').next()?.parse().ok());
        let day =
            day.ok_or_else(|| format!("line {}: the last line must contain the total and the day", lines.len()))?;

        let mut file = PayoutFile { day, rows: Vec::new() };
        let mut ids = BTreeSet::new();
        for (line, number) in rows.iter().zip(2..) {
            let row = parse_row(line, day).map_err(|error| format!("line {number}, {error}"))?;
            if !ids.insert(row.id) {
                return Err(format!("line {number}, id: duplicates an earlier row"));
            }
            file.rows.push(row);
        }
        if file.total_line() != *total {
            return Err(format!("line {}: the rows add up to {}", lines.len(), file.total_line()));
        }
        Ok(file)
    }

    /// Returns the sum of all rows, in won.
    pub fn sum(&self) -> u128 {
        self.rows.iter().map(|row| row.amount).sum()
    }

    fn total_line(&self) -> String {
        format!("total,{},,,{},{}", self.day, self.rows.len(), self.sum())
    }
}

/// Parses a row of the file of `day`. An error begins with its field.
fn parse_row(line: &str, day: Day) -> Result<Row, String> {
    let [record, row_day, id, merchant, "1", amount] = line.split(',').collect::<Vec<_>>()[..] else {
        return Err("cells: a row must have six unquoted cells and a count of 1".into());
    };
    if row_day.parse() != Ok(day) {
        return Err("day: doesn't match the day in the total line".into());
    }
    let record = [Record::Payout, Record::Paid, Record::Rejected].into_iter().find(|known| known.name() == record);
    let amount = parse_number(amount).ok().filter(|amount| u64::try_from(*amount).is_ok());
    Ok(Row {
        record: record.ok_or("record: must be payout, paid or rejected")?,
        id: json::id(id).map_err(|error| format!("id: {error}"))?,
        merchant: parse_number(merchant).map_err(|error| format!("merchant: {error}"))?,
        amount: amount.ok_or("amount: must be an integer less than 2^64")?,
    })
}

impl fmt::Display for PayoutFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER}")?;
        for Row { record, id, merchant, amount } in &self.rows {
            writeln!(f, "{},{},{id},{merchant},1,{amount}", record.name(), self.day)?;
        }
        writeln!(f, "{}", self.total_line())
    }
}
