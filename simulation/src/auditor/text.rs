//! Converts between references, memos and names, and the numbers by which the auditor knows them.
//!
//! The workloads draw small numbers, which are spelt by a rule. Any other string, such as a transaction id of the
//! voucher service, is *interned*: it gets the next free number from `FIRST_INTERNED` on when it is first seen.
//!
//! Invariants
//! * Two strings have the same number only if they are equal. So a string that a node has altered is noticed.

use std::{cell::RefCell, collections::BTreeMap};

use super::records::{Leg, Name, StepKind, Text};

pub const REFERENCE_BYTES_MAX: usize = 64;
pub const MEMO_BYTES_MAX: usize = 255;

/// The number of the first interned string. It is above every number that a workload draws.
const FIRST_INTERNED: u32 = 1_000_000_000;

#[derive(Default)]
struct Interned {
    strings: Vec<String>,
    numbers: BTreeMap<String, u32>,
}

thread_local! {
    /// A run has one thread and its own process, so the numbers depend only on its plan.
    static INTERNED: RefCell<Interned> = RefCell::default();
}

/// Spells the reference or memo of this number. Of those that a workload draws, some are prefixes of others; all but
/// the longest have characters that JSON escapes, and ones of several bytes.
pub fn spell(number: u32, bytes_max: usize) -> String {
    match number {
        0 => String::new(),
        Text::LONGEST => "x".repeat(bytes_max),
        FIRST_INTERNED.. => interned_string(number),
        _ => format!("\"주문\" {number}"),
    }
}

/// Returns the number of a reference or a memo. It is the inverse of [`spell`].
pub fn text_number(text: &str, bytes_max: usize) -> u32 {
    let drawn = (0..=Text::LONGEST).find(|number| spell(*number, bytes_max) == text);
    drawn.unwrap_or_else(|| intern(text))
}

/// Returns the length of a reference and its memo together, as they are spelt.
pub fn text_bytes(text: Text) -> usize {
    spell(text.reference, REFERENCE_BYTES_MAX).len() + spell(text.memo, MEMO_BYTES_MAX).len()
}

/// Returns the length of a leg's names, which count as text in a page of change events.
pub fn names_bytes(leg: Leg) -> usize {
    let refund_id = if let StepKind::Refund(id) = leg.step { id } else { 0 };
    spell_name(leg.transaction.name).len() + spell_name(refund_id).len() + spell_name(leg.item).len()
}

/// Spells the id of a transaction or a refund, or the name of an item. Every fourth name that a workload draws is as
/// long as a name may be.
pub fn spell_name(name: Name) -> String {
    match name {
        0 => String::new(),
        FIRST_INTERNED.. => interned_string(name),
        _ if name.is_multiple_of(4) => format!("{name:064}"),
        _ => name.to_string(),
    }
}

/// Returns the number of a name. It is the inverse of [`spell_name`].
pub fn name_number(name: &str) -> Name {
    if name.is_empty() {
        return 0;
    }
    match name.parse::<Name>() {
        Ok(number) if number < FIRST_INTERNED && spell_name(number) == name => number,
        _ => intern(name),
    }
}

fn intern(string: &str) -> u32 {
    INTERNED.with_borrow_mut(|interned| {
        if let Some(number) = interned.numbers.get(string) {
            return *number;
        }
        let number = FIRST_INTERNED + interned.strings.len() as u32;
        interned.strings.push(string.to_owned());
        interned.numbers.insert(string.to_owned(), number);
        number
    })
}

fn interned_string(number: u32) -> String {
    INTERNED.with_borrow(|interned| interned.strings[(number - FIRST_INTERNED) as usize].clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_string_is_spelt_as_it_was_seen() {
        // A workload would spell the names 4 and 7 with other numbers of zeros.
        for name in ["", "7", "007", "4", "1000000000", "pay:7:12", "pay:7:13", "pay:7:12"] {
            assert_eq!(spell_name(name_number(name)), name);
        }
        for memo in ["", "\"주문\" 3", r#"{"discount":700}"#, "pay:7:12"] {
            assert_eq!(spell(text_number(memo, MEMO_BYTES_MAX), MEMO_BYTES_MAX), memo);
        }
    }

    #[test]
    fn a_drawn_number_is_not_interned() {
        for number in 0..=Text::LONGEST {
            assert_eq!(name_number(&spell_name(number)), number);
            assert_eq!(text_number(&spell(number, REFERENCE_BYTES_MAX), REFERENCE_BYTES_MAX), number);
        }
    }
}
