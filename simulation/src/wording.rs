//! Words that the output of several commands shares.

/// Returns a number with its noun, as in "1 fault" and "2 faults".
pub fn counted(count: usize, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}
