//! Shortens a long list of problems or differences for a message.

use jangbu_program::text;

/// Returns the first lines of a list. If there are more, a last line counts them and says where the `others` are.
pub fn first_lines(lines: impl ExactSizeIterator<Item = String>, others: &str) -> impl Iterator<Item = String> {
    const SHOWN: usize = 20;
    let rest = match lines.len().saturating_sub(SHOWN) {
        0 => None,
        count => Some(format!("… and {} more: {others}", text::grouped(count as u64))),
    };
    lines.take(SHOWN).chain(rest)
}
