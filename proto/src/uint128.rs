//! The message `jangbu.v1.Uint128`.
//!
//! It is written by hand only so that its decoding is always inlined. A transfer has at least four such numbers, and
//! with a call for each of their halves, a request takes 8 % more instructions to decode.

use bytes::{Buf, BufMut};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, fixed64, skip_field},
};

/// The field numbers of the two halves, as in `ledger.proto`.
const HIGH: u32 = 1;
const LOW: u32 = 2;

/// An unsigned 128-bit integer in two halves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Uint128 {
    pub high: u64,
    pub low: u64,
}

impl Message for Uint128 {
    fn encode_raw(&self, out: &mut impl BufMut) {
        if self.high != 0 {
            fixed64::encode(HIGH, &self.high, out);
        }
        if self.low != 0 {
            fixed64::encode(LOW, &self.low, out);
        }
    }

    #[inline(always)]
    fn merge_field(
        &mut self,
        field: u32,
        wire_type: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match field {
            HIGH => fixed64::merge(wire_type, &mut self.high, bytes, context),
            LOW => fixed64::merge(wire_type, &mut self.low, bytes, context),
            _ => skip_field(wire_type, field, bytes, context),
        }
    }

    #[inline]
    fn encoded_len(&self) -> usize {
        let bytes_of = |field, half: u64| if half == 0 { 0 } else { fixed64::encoded_len(field, &half) };
        bytes_of(HIGH, self.high) + bytes_of(LOW, self.low)
    }

    fn clear(&mut self) {
        *self = Uint128::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same message, as prost would generate it.
    #[derive(Message)]
    struct Generated {
        #[prost(fixed64, tag = "1")]
        high: u64,
        #[prost(fixed64, tag = "2")]
        low: u64,
    }

    #[test]
    fn the_encoding_is_that_of_the_generated_message() {
        for (high, low) in [(0, 0), (0, 1), (2, 0), (u64::MAX, 3)] {
            let bytes = Generated { high, low }.encode_length_delimited_to_vec();
            assert_eq!(Uint128 { high, low }.encode_length_delimited_to_vec(), bytes);
            assert_eq!(Uint128::decode_length_delimited(&bytes[..]), Ok(Uint128 { high, low }));
        }
    }
}
