//! Spells the references and memos that the auditor knows by their numbers.

use super::records::Text;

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
