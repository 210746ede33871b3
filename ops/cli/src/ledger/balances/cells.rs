//! Writes CSV cells that a spreadsheet doesn't evaluate, round or convert.
//!
//! `ops/console/src/web/cells.js` has the same rule, and both are tested against `ops/console/tests/cells.json`.

use jangbu_program::text::csv_cell;

/// The number of digits that spreadsheets keep of a number.
const DIGITS_MAX: usize = 15;

/// The words that spreadsheets convert to truth values, in English, German, French, Spanish, Italian, Portuguese and
/// Dutch.
const TRUTH_VALUES: &str = "true false wahr falsch vrai faux verdadero falso vero verdadeiro waar onwaar";

/// Returns a number's cell. A number that a spreadsheet would round is written as text.
pub(super) fn number_cell(number: String) -> String {
    if number.bytes().filter(u8::is_ascii_digit).count() > DIGITS_MAX { text_formula(&number) } else { number }
}

/// Returns the cell of an id or of other text. Text that could start a formula gets an apostrophe, as in an export.
pub(super) fn text_cell(text: &str) -> String {
    let cell = csv_cell(text);
    let escaped = match cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(content) => content.replace("\"\"", "\""),
        None => cell.clone(),
    };
    if stays_text(&escaped) { cell } else { text_formula(&escaped) }
}

/// Returns whether a spreadsheet keeps `text` as it is, in any language. A word with a number may be a date or an
/// amount, as in `Dec 1`, unless a colon follows the word, as in `wallet:1`.
fn stays_text(text: &str) -> bool {
    if text.is_empty() || text.starts_with('\'') {
        return true;
    }
    let after_word = text.trim_start_matches(char::is_alphabetic);
    let is_truth_value = TRUTH_VALUES.split(' ').any(|word| text.trim_end().eq_ignore_ascii_case(word));
    text.starts_with(char::is_alphabetic)
        && !is_truth_value
        && (after_word.starts_with(':') || !after_word.contains(char::is_numeric))
}

/// Returns the cell `="TEXT"`, a formula whose value is the text.
fn text_formula(text: &str) -> String {
    format!("\"=\"\"{}\"\"\"", text.replace('"', "\"\"\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(serde::Deserialize)]
    struct Cases {
        numbers: Vec<(String, String)>,
        texts: Vec<(String, String)>,
    }

    #[test]
    fn cells_are_written_as_in_the_consoles_statement() {
        let cases: Cases = serde_json::from_str(include_str!("../../../../console/tests/cells.json")).unwrap();
        for (number, cell) in cases.numbers {
            assert_eq!(number_cell(number), cell);
        }
        for (text, cell) in cases.texts {
            assert_eq!(text_cell(&text), cell);
        }
    }
}
