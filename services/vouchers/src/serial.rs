//! The serial of a paper note, such as `2026-A-10000-0000017`: its series, its amount in won, and its number.
//!
//! Not here: the codes that prove that a note was printed (`note.rs`).

use std::{fmt, str::FromStr};

pub const NUMBER_MAX: u32 = 9_999_999;

/// A note's serial. The high 64 bits are the series in ASCII, the next 32 the amount, and the low 32 the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(pub u128);

impl Serial {
    pub fn new(series: &str, amount: u32, number: u32) -> Result<Serial, &'static str> {
        let is_allowed = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'-';
        if !(1..=8).contains(&series.len()) || !series.bytes().all(is_allowed) || series.starts_with('-') {
            return Err("a series must be 1 to 8 capital letters and digits, optionally separated by hyphens");
        }
        if amount == 0 || number > NUMBER_MAX {
            return Err("a note must have an amount greater than 0 and a number of at most 7 digits");
        }
        let series = series.bytes().fold(0, |packed, byte| (packed << 8) | u128::from(byte));
        Ok(Serial((series << 64) | (u128::from(amount) << 32) | u128::from(number)))
    }

    /// Returns the note's amount, in won.
    pub fn amount(self) -> u128 {
        u128::from((self.0 >> 32) as u32)
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let series_bytes = ((self.0 >> 64) as u64).to_be_bytes();
        let series: String = series_bytes.into_iter().filter(|byte| *byte != 0).map(char::from).collect();
        let number = self.0 as u32;
        write!(f, "{series}-{}-{number:07}", self.amount())
    }
}

impl FromStr for Serial {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Serial, &'static str> {
        let read = || {
            let (rest, number) = text.rsplit_once('-')?;
            let (series, amount) = rest.rsplit_once('-')?;
            Serial::new(series, amount.parse().ok()?, number.parse().ok()?).ok()
        };
        // Only the printed spelling is accepted.
        read().filter(|serial| serial.to_string() == text).ok_or("a serial must have the form 2026-A-10000-0000017")
    }
}
