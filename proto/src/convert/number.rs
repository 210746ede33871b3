//! Converts the numbers for which protobuf has no type: those of 128 and of 16 bits, and the codes of enums.

use crate::{Malformed, jangbu::v1};

/// Decodes a number. An unset number is zero.
pub fn u128_from_wire(number: &Option<v1::Uint128>) -> u128 {
    number.as_ref().map_or(0, |number| (number.high as u128) << 64 | number.low as u128)
}

/// Decodes a number for which unset isn't zero.
#[inline]
pub(super) fn optional_u128(number: Option<v1::Uint128>) -> Option<u128> {
    number.map(|number| u128_from_wire(&Some(number)))
}

/// Encodes a number, and leaves zero unset. Don't use it for a transfer's amount or limit, where unset isn't zero.
pub fn u128_to_wire(number: u128) -> Option<v1::Uint128> {
    if number == 0 { None } else { Some(uint128(number)) }
}

/// Encodes a number, even if it is zero.
pub(super) fn uint128(number: u128) -> v1::Uint128 {
    v1::Uint128 { high: (number >> 64) as u64, low: number as u64 }
}

/// Decodes a 16-bit field, which is 32 bits wide only because protobuf has no narrower type.
#[inline]
pub(super) fn u16_from_wire(field: &str, number: u32) -> Result<u16, Malformed> {
    u16::try_from(number).map_err(|_| above_16_bits(field, number))
}

#[cold]
fn above_16_bits(field: &str, number: u32) -> Malformed {
    Malformed::new(field, format!("{number} exceeds 65,535"))
}

/// Decodes the value of an enum whose wire values are the ledger's codes.
pub(super) fn enum_from_wire<T>(field: &str, code: i32, from_code: fn(u8) -> Option<T>) -> Result<T, Malformed> {
    let known = u8::try_from(code).ok().and_then(from_code);
    known.ok_or_else(|| Malformed::new(field, format!("has the unknown value {code}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_round_trips() {
        for number in [0, 1, u64::MAX as u128, 1 << 64, u128::MAX] {
            assert_eq!(u128_from_wire(&u128_to_wire(number)), number);
        }
    }
}
