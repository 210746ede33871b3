//! Reads amounts in the notation of their file. An ambiguous amount is refused with both readings.
//!
//! Invariants
//! * Unless the notation is named, only `1234` and `1234.56` are read, and no more decimal places than the scale has.
//! * `5.00-` and `(5.00)` mean `-5.00`. An amount with two signs is refused.
//! * Separators are never skipped: `12,50` is not 1250.

use std::{collections::BTreeMap, fmt, str::FromStr};

use crate::text;

/// How a file separates thousands and decimals. A notation is named by how it writes 1234.56, such as `1.234,56`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notation {
    thousands: Option<char>,
    decimal: char,
}

impl FromStr for Notation {
    type Err = String;

    fn from_str(example: &str) -> Result<Notation, String> {
        const ADVICE: &str = "specify how 1234.56 would appear in the file, such as 1,234.56 or 1.234,56";

        let characters: Vec<char> = normalize_characters(example).chars().collect();
        let notation = match characters[..] {
            ['1', '2', '3', '4', decimal, '5', '6'] => Notation { thousands: None, decimal },
            ['1', thousands, '2', '3', '4', decimal, '5', '6'] => Notation { thousands: Some(thousands), decimal },
            _ => return Err(ADVICE.into()),
        };
        if !notation.is_valid() {
            return Err(ADVICE.into());
        }
        Ok(notation)
    }
}

impl fmt::Display for Notation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let thousands = self.thousands.map_or_else(String::new, String::from);
        write!(f, "1{thousands}234{}56", self.decimal)
    }
}

const THOUSANDS_SEPARATORS: [char; 4] = [',', '.', ' ', '\''];
const DECIMAL_SEPARATORS: [char; 2] = ['.', ','];

impl Notation {
    /// Returns every valid notation that has a thousands separator.
    fn all() -> impl Iterator<Item = Notation> {
        THOUSANDS_SEPARATORS
            .into_iter()
            .flat_map(|thousands| DECIMAL_SEPARATORS.map(|decimal| Notation { thousands: Some(thousands), decimal }))
            .filter(|notation| notation.is_valid())
    }

    fn is_valid(self) -> bool {
        let is_thousands_valid = match self.thousands {
            Some(thousands) => THOUSANDS_SEPARATORS.contains(&thousands) && thousands != self.decimal,
            None => true,
        };
        is_thousands_valid && DECIMAL_SEPARATORS.contains(&self.decimal)
    }

    /// Rewrites a number without thousands separators and with a decimal point: `1.234,5` becomes `1234.5`. Returns
    /// `None` if `text` isn't a number in this notation.
    fn plain(self, text: &str) -> Option<String> {
        let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
        let sign = &text[..text.len() - digits.len()];
        if digits.is_empty() {
            return None;
        }
        let (whole, point_and_fraction) = match digits.split_once(self.decimal) {
            Some((_, "")) => return None,
            Some((whole, fraction)) => (whole, format!(".{fraction}")),
            None => (digits, String::new()),
        };

        let groups: Vec<&str> = match self.thousands {
            Some(thousands) => whole.split(thousands).collect(),
            None => vec![whole],
        };
        if !is_valid_grouping(&groups) {
            return None;
        }

        let whole = groups.concat();
        let fraction = point_and_fraction.bytes().skip(1);
        if !whole.bytes().chain(fraction).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(format!("{sign}{whole}{point_and_fraction}"))
    }
}

/// Returns whether the digits between thousands separators are grouped as in 1,234,567, or as in India's 12,34,567.
/// A number without separators is one group of any length.
fn is_valid_grouping(groups: &[&str]) -> bool {
    let [first, middle @ .., last] = groups else { return true };
    let is_first_valid = (1..=3).contains(&first.len()) && !first.starts_with('0');
    let is_western = middle.iter().all(|group| group.len() == 3);
    let is_indian = middle.iter().all(|group| group.len() == 2);
    is_first_valid && (is_western || is_indian) && last.len() == 3
}

/// Replaces typographic spaces, apostrophes and minus signs by their ASCII forms.
fn normalize_characters(text: &str) -> String {
    let to_ascii = |character| match character {
        '\u{a0}' | '\u{2009}' | '\u{202f}' => ' ',
        '\u{2019}' => '\'',
        '\u{2212}' => '-',
        other => other,
    };
    text.chars().map(to_ascii).collect()
}

/// Returns a plain number such as `1200.5` in a file's notation: with and without all its decimal places, and with and
/// without thousands separators.
pub(super) fn common_spellings(number: &str, notation: Option<Notation>, places: u32) -> Vec<String> {
    let Notation { thousands, decimal } = notation.unwrap_or(Notation { thousands: None, decimal: '.' });
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut wholes = vec![whole.to_owned()];
    if let Some(thousands) = thousands {
        let mut grouped = whole.to_owned();
        let digits_count = whole.trim_start_matches('-').len();
        for from_end in (3..digits_count).step_by(3) {
            grouped.insert(whole.len() - from_end, thousands);
        }
        wholes.push(grouped);
    }

    let all_places = format!("{fraction:0<width$}", width = places as usize);
    let mut spellings = Vec::new();
    for whole in wholes {
        for fraction in [fraction, all_places.as_str()] {
            spellings.push(if fraction.is_empty() { whole.clone() } else { format!("{whole}{decimal}{fraction}") });
        }
    }
    spellings
}

/// Rewrites the accounting forms of a negative amount: `5.00-` and `(5.00)` become `-5.00`.
fn with_leading_minus(text: &str) -> String {
    let in_parentheses = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    match in_parentheses.or_else(|| text.strip_suffix(['-', '\u{2212}'])) {
        Some(magnitude) => format!("-{}", magnitude.trim()),
        None => text.to_owned(),
    }
}

/// The decimal places between a source's unit and the ledger's: with 2, the source's 12.50 is 1250.
#[derive(Clone, Debug)]
pub enum Scale {
    /// Every ledger has this number of decimal places.
    All(u32),
    /// The places of each ledger. The rows of any other ledger are invalid.
    ByLedger(BTreeMap<u32, u32>),
    /// The decimals of each declared ledger. The rows of any other ledger are invalid.
    Declared(BTreeMap<u32, u32>),
}

impl Scale {
    /// The most decimal places, which are those of the finest currencies in use.
    pub const PLACES_MAX: u32 = 18;

    /// Returns the decimal places of a ledger, or `None` if the ledger isn't listed.
    pub fn of(&self, ledger: u32) -> Option<u32> {
        match self {
            Scale::All(places) => Some(*places),
            Scale::ByLedger(places) | Scale::Declared(places) => places.get(&ledger).copied(),
        }
    }
}

impl Default for Scale {
    fn default() -> Scale {
        Scale::All(0)
    }
}

impl fmt::Display for Scale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scale::All(places) => write!(f, "{places}"),
            Scale::ByLedger(places) => write!(f, "{places:?}"),
            // A migration's fingerprint includes this text, which must not change when another ledger is declared.
            Scale::Declared(_) => f.write_str("declared"),
        }
    }
}

/// Reads an exact amount, in units of 10^-scale.
///
/// Without a `notation`, only a plain number that has one meaning is accepted. The error then lists each possible
/// meaning with the option that selects it.
pub fn read(text: &str, notation: Option<Notation>, scale: u32) -> Result<i128, String> {
    // Most amounts have one reading, and trying every notation is slow. A point can be a thousands separator only if
    // three digits follow it.
    let is_unambiguous = match text.split_once('.') {
        Some((_, fraction)) => fraction.len() != 3 && (1..=scale as usize).contains(&fraction.len()),
        None => true,
    };
    if notation.is_none()
        && is_unambiguous
        && let Ok(amount) = text::decimal(text, scale)
    {
        return Ok(amount);
    }

    let written = with_leading_minus(&normalize_characters(text));
    if let Some(notation) = notation {
        let plain = notation
            .plain(&written)
            .ok_or_else(|| format!("`{text}` doesn't match the format {notation}; {SYNTAX_ADVICE}"))?;
        return text::decimal(&plain, scale);
    }

    let readings = distinct_readings(&written);
    match &readings[..] {
        [] => Err(format!("`{text}` is not an amount; {SYNTAX_ADVICE}")),
        [(plain, notation)] if *plain == written => read_without_notation(plain, *notation, scale),
        readings => {
            let readings =
                readings.iter().map(|(plain, notation)| format!("{plain} with --amount-format \"{notation}\""));
            Err(format!("`{text}` is {}", readings.collect::<Vec<_>>().join(", but ")))
        }
    }
}

/// Returns each plain number that `text` can mean, with the first notation under which it means that number.
fn distinct_readings(text: &str) -> Vec<(String, Notation)> {
    let mut readings: Vec<(String, Notation)> = Vec::new();
    for notation in Notation::all() {
        let Some(plain) = notation.plain(text) else { continue };
        let is_new = readings.iter().all(|(known, _)| *known != plain);
        if is_new {
            readings.push((plain, notation));
        }
    }
    readings
}

/// Returns whether `text` has the decimal separator of `notation`, or a point if there is no notation.
pub(super) fn has_decimal_separator(text: &str, notation: Option<Notation>) -> bool {
    text.contains(notation.map_or('.', |notation| notation.decimal))
}

const SYNTAX_ADVICE: &str = "use digits with at most one sign; specify a currency symbol with --currency";

/// Removes one currency sign or code: `-$5`, `$-5`, `-5 $` and `($5)` all become `-5`.
///
/// A code that is followed by a point or a comma is kept, so that the amount is refused: `Rs.50` may be 50 or 0.50.
pub(super) fn without_currency(text: &str, currency: &str) -> String {
    let text = with_leading_minus(text);
    let unsigned = text.trim_start_matches(['-', '+', '\u{2212}']);
    let sign = &text[..text.len() - unsigned.len()];
    let is_ambiguous = |number: &str| currency.ends_with(char::is_alphabetic) && number.starts_with(['.', ',']);

    let number = if let Some(number) = unsigned.strip_prefix(currency)
        && !is_ambiguous(number)
    {
        number.trim()
    } else if let Some(number) = unsigned.strip_suffix(currency) {
        number.trim()
    } else {
        unsigned
    };
    format!("{sign}{number}")
}

/// Reads a plain number from a file whose notation wasn't named. `notation` is only suggested in the error.
///
/// Decimal places beyond the scale are refused even if they are zeros: 100.00 at scale 0 can mean 100, or 10000 of a
/// smaller unit.
fn read_without_notation(plain: &str, notation: Notation, scale: u32) -> Result<i128, String> {
    let amount = text::decimal(plain, scale)?;
    let places = plain.split_once('.').map_or(0, |(_, fraction)| fraction.len() as u32);
    if places <= scale {
        return Ok(amount);
    }
    let finer = text::decimal(plain, places)?;
    Err(format!(
        "`{plain}` has more than {scale} decimal places: it is {finer} with --in-currency if its ledger has {places} \
         decimals, but {amount} with --amount-format \"{notation}\" only if its ledger isn't declared with decimals"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_as(example: &str, text: &str) -> Result<i128, String> {
        read(text, Some(example.parse().unwrap()), 2)
    }

    #[test]
    fn plain_amounts_need_no_notation() {
        for (text, scale, amount) in [
            ("1000", 0, 1_000),
            ("0012", 0, 12),
            ("12.50", 2, 1_250),
            ("-0.5", 2, -50),
            (".5", 2, 50),
            ("0.125", 3, 125),
            ("1234.567", 3, 1_234_567),
            ("1234567.8", 2, 123_456_780),
        ] {
            assert_eq!(read(text, None, scale), Ok(amount), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_amount_is_refused_with_both_readings_and_the_flag() {
        for scale in [0, 2, 3, 6] {
            for (text, point, comma) in
                [("1.000", "1.000", "1000"), ("1,000", "1000", "1.000"), ("-25,123", "-25123", "-25.123")]
            {
                let reason = read(text, None, scale).unwrap_err();
                assert!(reason.contains(&format!("{point} with --amount-format \"1,234.56\"")), "{reason}");
                assert!(reason.contains(&format!("{comma} with --amount-format \"1.234,56\"")), "{reason}");
            }
        }
        let zeros = read("100.00", None, 0).unwrap_err();
        assert!(zeros.contains("10000 with --in-currency if its ledger has 2 decimals, but 100 with"), "{zeros}");
        assert!(zeros.ends_with("only if its ledger isn't declared with decimals"), "{zeros}");
    }

    #[test]
    fn separators_are_refused_with_the_flag_that_reads_them() {
        for (text, plain, example) in [
            ("1.234,56", "1234.56", "1.234,56"),
            ("1,234.56", "1234.56", "1,234.56"),
            ("12,50", "12.50", "1.234,56"),
            ("1 234,56", "1234.56", "1 234,56"),
            ("1\u{202f}234", "1234", "1 234.56"),
            ("1\u{2019}234.56", "1234.56", "1'234.56"),
            ("1,000,000", "1000000", "1,234.56"),
        ] {
            assert_eq!(read(text, None, 2), Err(format!("`{text}` is {plain} with --amount-format \"{example}\"")));
            assert_eq!(read_as(example, text), text::decimal(plain, 2), "{text}");
        }
    }

    #[test]
    fn a_named_notation_reads_its_separators_and_no_others() {
        for (example, text, amount) in [
            ("1,234.56", "12,500", 1_250_000),
            ("1,234.56", "12.500", 1_250),
            ("1,234.56", "12,34,567.8", 123_456_780),
            ("1.234,56", "-1.000.000,5", -100_000_050),
            ("1 234,56", "1\u{a0}000", 100_000),
            ("1234,56", "12,500", 1_250),
            ("1'234.56", "100", 10_000),
        ] {
            assert_eq!(read_as(example, text), Ok(amount), "{text}");
        }
        for (example, text) in [
            ("1,234.56", "12,50"),
            ("1,234.56", "1,0000"),
            ("1,234.56", "1.234,56"),
            ("1,234.56", ",500"),
            ("1.234,56", "12.50"),
            ("1.234,56", "0.500"),
            ("1234.56", "1,000"),
            ("1,234.56", "0.125"),
        ] {
            assert!(read_as(example, text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_malformed_amount_is_refused_in_every_notation() {
        for text in ["", "-", ".", ",", "5.", "$5", "5 EUR", "(5", "()", "--5", "1e5", "５", "₩12,500", "1..5", "1_000"]
        {
            assert!(read(text, None, 2).unwrap_err().contains("use digits"), "{text}");
            assert!(Notation::all().all(|notation| read(text, Some(notation), 2).is_err()), "{text}");
        }
    }

    #[test]
    fn parentheses_and_a_trailing_minus_are_a_minus_sign() {
        for text in ["5.00-", "5.00 \u{2212}", "(5.00)", "( 5 )"] {
            assert_eq!(read(text, None, 2), Ok(-500), "{text}");
        }
        for text in ["($5.00)", "$ (5.00)", "(5.00 $)", "(5.00) $", "$5.00-", "5.00- $", "5.00 $-"] {
            assert_eq!(read(&without_currency(text, "$"), None, 2), Ok(-500), "{text}");
        }
        assert_eq!(read_as("1.234,56", "1.234,50-"), Ok(-123_450));
        assert!(read("(1,000)", None, 2).unwrap_err().contains("-1000 with --amount-format"));
        for text in ["(-5)", "-(5)", "(5-)", "(5)-", "-5-", "+5-", "5--", "((5))", "-$(5)", "($5-)", "($-5)"] {
            assert!(read(&without_currency(text, "$"), None, 2).is_err(), "{text}");
        }
    }

    #[test]
    fn the_point_of_an_abbreviation_is_not_a_decimal_point() {
        assert!(read_as("1,234.56", &without_currency("Rs.50", "Rs")).is_err());
        assert_eq!(read_as("1,234.56", &without_currency("Rs.50", "Rs.")), Ok(5_000));
        assert_eq!(read_as("1,234.56", &without_currency("$.50", "$")), Ok(50));
    }

    #[test]
    fn a_notation_is_named_by_its_example() {
        for example in ["1,234.56", "1.234,56", "1 234,56", "1'234.56", "1234.56", "1234,56"] {
            assert_eq!(example.parse::<Notation>().unwrap().to_string(), example);
        }
        for example in ["", "1,234", "1.234.56", "1234", "1x234.56", "12,500.00", "1234 56"] {
            assert!(example.parse::<Notation>().is_err(), "{example}");
        }
    }
}
