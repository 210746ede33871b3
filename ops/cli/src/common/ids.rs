//! Derives 128-bit ids from a name and a number, so that a repeated command creates nothing twice.

/// Returns the id of a source's record. The parts are packed, not hashed, so that ids of different sources can't
/// collide, and are readable in hexadecimal.
///
/// ```text
///     127          80 79     64 63                     0
///     | source, ASCII | kind   | number                 |
/// ```
pub fn derived(source: &str, kind: u16, number: u64) -> u128 {
    assert!((1..=6).contains(&source.len()), "a source's name has one to six letters");
    let padded = source.bytes().chain(std::iter::repeat(0)).take(6);
    let mut name: u128 = 0;
    for byte in padded {
        name = name << 8 | u128::from(byte);
    }
    name << 80 | u128::from(kind) << 64 | u128::from(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_source_kind_and_number_apart() {
        assert_eq!(format!("{:032x}", derived("bank", 2, 0xabcd)), "62616e6b00000002000000000000abcd");
    }
}
