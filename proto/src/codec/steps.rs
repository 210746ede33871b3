//! Checks an encoded request of steps before prost decodes it: its lists are bounded, and it has no unknown field.
//!
//! prost drops unknown fields. If a later version added a field to steps, this node would book a step without checking
//! it. The known fields come from the descriptors of `ledger.proto`, so no second list must be maintained.

use std::sync::LazyLock;

use jangbu_ledger::{CONDITIONS_MAX, LEGS_MAX, STEPS_MAX};
use prost::{
    Message as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

use super::LIST_FIELD;
use crate::{CLIENT_API_DESCRIPTORS, Malformed};

/// The most elements in all lists of one step: its items, as many sources and splits, and its conditions. The lists are
/// counted together, because a message may be sent in several parts, whose lists prost joins.
pub const ELEMENTS_MAX: usize = 2 * LEGS_MAX + CONDITIONS_MAX;

/// The field number of `steps` in a `SubmitRequest`.
pub(super) const SUBMITTED_FIELD: u32 = 6;

/// A field that this version knows.
struct Field {
    number: u32,
    name: String,
    is_list: bool,
    /// Whether the field is a step's action, which the paths of errors leave out.
    is_action: bool,
    /// The fields of the field's own message. It is `None` if the field holds no message.
    fields: Option<Vec<Field>>,
}

static STEP_FIELDS: LazyLock<Vec<Field>> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(CLIENT_API_DESCRIPTORS).expect("the build wrote the descriptors").file;
    let file = files.iter().find(|file| file.package() == "jangbu.v1").expect("it is part of the client API");
    fields_of(&file.message_type, ".jangbu.v1.Step")
});

/// Returns the fields of the message with this full name, at all depths. `messages` are those of `ledger.proto`.
fn fields_of(messages: &[DescriptorProto], type_name: &str) -> Vec<Field> {
    let mut scope = messages;
    let mut descriptors = &[][..];
    for name in type_name.trim_start_matches(".jangbu.v1.").split('.') {
        let message = scope.iter().find(|message| message.name() == name).expect("a step's types are in one file");
        scope = &message.nested_type;
        descriptors = &message.field;
    }

    let fields = descriptors.iter().map(|field| Field {
        number: field.number() as u32,
        name: field.name().to_owned(),
        is_list: field.label() == Label::Repeated,
        is_action: field.oneof_index.is_some() && !field.proto3_optional(),
        fields: (field.r#type() == Type::Message).then(|| fields_of(messages, field.type_name())),
    });
    fields.collect()
}

/// Refuses an encoded `CreateTransactionStepsRequest` that has too many elements, or an unknown field.
pub(super) fn check(request: &[u8]) -> Result<(), Malformed> {
    check_steps(encoded_fields(request))
}

/// Applies the rules of [`check`] to the steps of an encoded `SubmitRequest`.
pub(super) fn check_submitted(request: &[u8]) -> Result<(), Malformed> {
    // prost also stops at the first malformed field of the outermost message, and reports it.
    let fields = encoded_fields(request).map_while(Result::ok);
    // prost merges all occurrences of the field, so their steps are counted together.
    let parts = fields.filter(|field| field.number == SUBMITTED_FIELD);
    check_steps(parts.flat_map(|part| encoded_fields(part.content)))
}

/// Checks the fields of a `CreateTransactionStepsRequest`, each of which must be a step.
fn check_steps<'a>(fields: impl Iterator<Item = Result<Encoded<'a>, Malformed>>) -> Result<(), Malformed> {
    for (index, encoded) in fields.enumerate() {
        let Encoded { number, content: step } = encoded?;
        if number != LIST_FIELD {
            return Err(unknown_field(number));
        }
        if index == STEPS_MAX {
            return Err(Malformed::new("steps", format!("contains more than {STEPS_MAX} elements")));
        }
        check_message(step, &STEP_FIELDS, &mut 0).map_err(|malformed| malformed.within(&format!("steps[{index}]")))?;
    }
    Ok(())
}

/// Checks a step or a message within it, and adds the elements of its lists to the step's `elements_count`.
fn check_message(message: &[u8], known: &[Field], elements_count: &mut usize) -> Result<(), Malformed> {
    for (position, encoded) in encoded_fields(message).enumerate() {
        let Encoded { number, content } = encoded?;
        let field = known.iter().find(|field| field.number == number).ok_or_else(|| unknown_field(number))?;
        *elements_count += usize::from(field.is_list);
        if *elements_count > ELEMENTS_MAX {
            let reason = "has too many elements: a step may have at most 64 items, 64 sources and splits in total, and \
                8 conditions";
            return Err(Malformed::new(field.name.as_str(), reason));
        }

        let Some(fields) = &field.fields else { continue };
        let Err(malformed) = check_message(content, fields, elements_count) else { continue };
        if field.is_list {
            let earlier_fields = encoded_fields(message).take(position).flatten();
            let index = earlier_fields.filter(|earlier| earlier.number == number).count();
            return Err(malformed.within(&format!("{}[{index}]", field.name)));
        }
        return Err(if field.is_action { malformed } else { malformed.within(&field.name) });
    }
    Ok(())
}

/// One field of an encoded message.
struct Encoded<'a> {
    number: u32,
    /// The content is empty unless the field is length-delimited.
    content: &'a [u8],
}

/// Iterates over the fields of a message. A truncated field is an error here already, because prost would go on to
/// decode the bytes behind the message, and would fail only afterwards.
fn encoded_fields(mut message: &[u8]) -> impl Iterator<Item = Result<Encoded<'_>, Malformed>> {
    std::iter::from_fn(move || {
        if message.is_empty() {
            return None;
        }
        Some(take_field(&mut message).ok_or_else(|| Malformed::new("encoding", "is not valid protobuf")))
    })
}

fn take_field<'a>(message: &mut &'a [u8]) -> Option<Encoded<'a>> {
    let (number, wire_type) = decode_key(message).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, message, DecodeContext::default()).ok()?;
        return Some(Encoded { number, content: &[] });
    }
    let length = usize::try_from(decode_varint(message).ok()?).ok()?;
    Some(Encoded { number, content: message.split_off(..length)? })
}

fn unknown_field(number: u32) -> Malformed {
    Malformed::new(number.to_string(), "is an unknown field number; the client may be newer than this node")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Wraps `content` in length-delimited fields with these numbers, the outermost first.
    fn nested(numbers: &[u32], content: &[u8]) -> Vec<u8> {
        numbers.iter().rev().fold(content.to_vec(), |content, number| {
            let mut field = Vec::new();
            prost::encoding::bytes::encode(*number, &content, &mut field);
            field
        })
    }

    fn refused(request: &[u8]) -> String {
        crate::codec::check_message::<crate::jangbu::v1::CreateTransactionStepsRequest>(request).unwrap_err().field
    }

    #[test]
    fn an_unknown_field_is_refused_at_any_depth() {
        assert_eq!(refused(&nested(&[99], &[])), "99");
        assert_eq!(refused(&nested(&[1, 99], &[])), "steps[0].99");
        assert_eq!(refused(&nested(&[1, 6, 1], &[])), "steps[0].1", "a void has no fields");
        assert_eq!(refused(&nested(&[1, 3, 1, 7, 4, 99], &[])), "steps[0].items[0].splits[0].share.99");
        assert_eq!(refused(&nested(&[1, 14, 99], &[])), "steps[0].conditions[0].99");
        let items = [nested(&[1], &[]), nested(&[1, 99], &[])].concat();
        assert_eq!(refused(&nested(&[1, 3], &items)), "steps[0].items[1].99");
    }

    #[test]
    fn the_lists_of_a_step_are_counted_together() {
        let items = nested(&[3, 1, 6], &[]).repeat(LEGS_MAX);
        let largest_step = [items, nested(&[14], &[]).repeat(CONDITIONS_MAX)].concat();
        assert_eq!(check(&nested(&[1], &largest_step).repeat(STEPS_MAX)), Ok(()));
        assert_eq!(refused(&nested(&[1], &[]).repeat(STEPS_MAX + 1)), "steps");
        let one_item_more = [largest_step, nested(&[3, 1], &[])].concat();
        assert_eq!(refused(&nested(&[1], &one_item_more)), "steps[0].items");
    }

    #[test]
    fn steps_on_a_stream_have_the_same_bounds_even_in_several_parts() {
        let check = crate::codec::check_message::<crate::jangbu::v1::SubmitRequest>;
        let one_step = nested(&[SUBMITTED_FIELD, 1], &[]);
        assert_eq!(check(&one_step.repeat(STEPS_MAX)), Ok(()));
        assert_eq!(check(&one_step.repeat(STEPS_MAX + 1)).unwrap_err().field, "steps");
        assert_eq!(check(&nested(&[SUBMITTED_FIELD, 1, 99], &[])).unwrap_err().field, "steps[0].99");
    }

    #[test]
    fn a_field_that_exceeds_its_message_is_refused() {
        let payment_without_its_content = nested(&[1], &[0x1a, 2]);
        assert_eq!(refused(&[payment_without_its_content, nested(&[1], &[])].concat()), "steps[0].encoding");
    }
}
