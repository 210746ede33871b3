//! Shortens a long list of problems or differences for a message.

use jangbu_shared::text;

/// Enough lines to see the kind of problem, and where the others are.
pub fn first_lines(lines: impl ExactSizeIterator<Item = String>, others: &str) -> impl Iterator<Item = String> {
    const SHOWN: usize = 20;
    let rest =
        (lines.len() > SHOWN).then(|| format!("… and {} more: {others}", text::grouped((lines.len() - SHOWN) as u64)));
    lines.take(SHOWN).chain(rest)
}
