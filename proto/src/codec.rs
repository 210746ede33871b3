//! The gRPC codec of all services: prost's, after a check of the lengths of a request's lists.
//!
//! An empty element takes two bytes in a message, and up to 250 when it is decoded. So the elements are counted first.
//!
//! Invariants
//! * Every list in a request of `jangbu.v1.Ledger` is in [`list_of`]; a test compares that with the descriptors. The
//!   exception is a request of steps, whose nested lists `codec/steps.rs` counts.
//!
//! Not here: requests of operators, which are limited to a few KiB (`node/src/node/ports.rs`).

pub(crate) mod steps;

use std::{any::TypeId, marker::PhantomData};

use bytes::Buf as _;
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, skip_field},
};
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder},
};
use tonic_prost::{ProstDecoder, ProstEncoder};

use crate::{Malformed, batch::EVENTS_MAX, jangbu::v1, reason};

/// Encodes `T` and decodes `U`. `build.rs` puts it into the generated clients and servers.
pub(crate) struct CheckedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for CheckedCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for CheckedCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = CheckedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::default())
    }

    fn decoder(&mut self) -> Self::Decoder {
        CheckedDecoder(ProstDecoder::new(BufferSettings::default()))
    }
}

pub(crate) struct CheckedDecoder<U>(ProstDecoder<U>);

impl<U: Message + Default + 'static> Decoder for CheckedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // tonic's buffer is contiguous.
        check_message::<U>(message.chunk()).map_err(|malformed| reason::malformed(&malformed))?;
        self.0.decode(message)
    }
}

/// The field number of the list in each request that has one.
const LIST_FIELD: u32 = 1;

/// Returns the name of a request's list, if it has one.
fn list_of(message: TypeId) -> Option<&'static str> {
    let lists = [
        (TypeId::of::<v1::BatchGetAccountTransfersRequest>(), "filters"),
        (TypeId::of::<v1::CreateAccountsRequest>(), "accounts"),
        (TypeId::of::<v1::CreateTransfersRequest>(), "transfers"),
        (TypeId::of::<v1::LookupAccountsRequest>(), "ids"),
        (TypeId::of::<v1::LookupTransfersRequest>(), "ids"),
        (TypeId::of::<v1::LookupRefusalsRequest>(), "ids"),
    ];
    let (_, name) = lists.into_iter().find(|(known, _)| *known == message)?;
    Some(name)
}

/// Refuses an encoded message of type `M` whose list has more than [`EVENTS_MAX`] elements. Steps have stricter rules.
fn check_message<M: 'static>(message: &[u8]) -> Result<(), Malformed> {
    if TypeId::of::<M>() == TypeId::of::<v1::CreateTransactionStepsRequest>() {
        return steps::check(message);
    }
    if TypeId::of::<M>() == TypeId::of::<v1::SubmitRequest>() {
        return steps::check_submitted(message);
    }
    let Some(name) = list_of(TypeId::of::<M>()) else { return Ok(()) };
    // An element takes two bytes at least.
    if message.len() > 2 * EVENTS_MAX && count_elements(message) > EVENTS_MAX {
        return Err(Malformed::new(name, format!("contains more than {EVENTS_MAX} elements")));
    }
    Ok(())
}

/// Counts the elements of a request's list, up to the first malformed field: prost stops there as well, and reports it.
fn count_elements(mut message: &[u8]) -> usize {
    let mut count = 0;
    while let Ok((field, wire_type)) = decode_key(&mut message) {
        if skip_field(wire_type, field, &mut message, DecodeContext::default()).is_err() {
            break;
        }
        if field == LIST_FIELD && wire_type == WireType::LengthDelimited {
            count += 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use prost_types::{FileDescriptorProto, FileDescriptorSet, field_descriptor_proto::Label};

    use super::*;

    /// The paths of all repeated fields in a message, at any depth.
    fn lists_in(file: &FileDescriptorProto, type_name: &str) -> Vec<Vec<u32>> {
        let message = file.message_type.iter().find(|message| type_name == format!(".jangbu.v1.{}", message.name()));
        let mut paths = Vec::new();
        for field in message.iter().flat_map(|message| &message.field) {
            let own = (field.label() == Label::Repeated).then(Vec::new);
            let below = own.into_iter().chain(lists_in(file, field.type_name()));
            paths.extend(below.map(|path| [vec![field.number() as u32], path].concat()));
        }
        paths
    }

    #[test]
    fn every_list_in_a_request_of_the_ledger_is_counted() {
        let files = FileDescriptorSet::decode(crate::CLIENT_API_DESCRIPTORS).unwrap().file;
        let file = files.iter().find(|file| file.package() == "jangbu.v1").unwrap();
        for method in &file.service[0].method {
            let request = match method.name() {
                "BatchGetAccountTransfers" => TypeId::of::<v1::BatchGetAccountTransfersRequest>(),
                "CreateAccounts" => TypeId::of::<v1::CreateAccountsRequest>(),
                "CreateTransfers" => TypeId::of::<v1::CreateTransfersRequest>(),
                "LookupAccounts" => TypeId::of::<v1::LookupAccountsRequest>(),
                "LookupTransfers" => TypeId::of::<v1::LookupTransfersRequest>(),
                "LookupRefusals" => TypeId::of::<v1::LookupRefusalsRequest>(),
                "CreateTransactionSteps" => continue,
                "Submit" => {
                    assert!(lists_in(file, method.input_type()).iter().all(|path| path[0] == steps::SUBMITTED_FIELD));
                    continue;
                }
                _ => TypeId::of::<()>(),
            };
            let counted = Vec::from_iter(list_of(request).map(|_| vec![LIST_FIELD]));
            assert_eq!(lists_in(file, method.input_type()), counted, "{}", method.name());
        }
    }

    #[test]
    fn a_list_that_is_too_long_is_refused_however_it_is_encoded() {
        let check = check_message::<v1::CreateTransfersRequest>;
        // Plain; with overlong varints; between unknown fields and groups.
        for element in [&[0x0a, 0][..], &[0x8a, 0, 0x80, 0], &[0x0a, 0, 0x78, 1, 0x7b, 0x0a, 0, 0x7c]] {
            let full = element.repeat(EVENTS_MAX);
            assert_eq!(v1::CreateTransfersRequest::decode(&full[..]).unwrap().transfers.len(), EVENTS_MAX);
            assert_eq!(check(&full), Ok(()));
            assert_eq!(check(&[&full[..], element].concat()).unwrap_err().field, "transfers");
            assert!(check(&[&full[..], element, &[0xff][..]].concat()).is_err(), "before a malformed end");
        }
    }
}
