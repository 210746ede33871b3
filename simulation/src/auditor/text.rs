//! Spells the references, memos and names that the auditor knows by their numbers.

use super::records::{Leg, Name, StepKind, Text};

pub const REFERENCE_BYTES_MAX: usize = 64;
pub const MEMO_BYTES_MAX: usize = 255;

/// Spells the reference or memo of this number. Some are prefixes of others; all but the longest have characters that
/// JSON escapes, and ones of several bytes.
pub fn spell(number: u8, bytes_max: usize) -> String {
    match number {
        0 => String::new(),
        Text::LONGEST => "x".repeat(bytes_max),
        _ => format!("\"주문\" {number}"),
    }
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

/// Spells the id of a transaction or a refund, or the name of an item. Every fourth name is as long as a name may be.
pub fn spell_name(name: Name) -> String {
    match name {
        0 => String::new(),
        _ if name.is_multiple_of(4) => format!("{name:064}"),
        _ => name.to_string(),
    }
}
