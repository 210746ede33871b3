//! Tests that `ledger.proto` changes only in ways that existing clients don't notice.
//!
//! `jangbu/v1/ledger.stable.txt` has one line for each RPC, message, field, enum value, status and flag that was ever
//! published. Every line must still describe the API, and every element of the API must have a line.
//! `UPDATE_GOLDENFILES=1` adds the lines of new elements, and never removes a line.

use std::{collections::BTreeSet, fs};

use jangbu_ledger::{
    AccountFilterFlags, AccountFlags, CreateAccountStatus, CreateTransferStatus, QueryFilterFlags, StepStatus,
    TransferFlags,
};
use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

const LISTING: &str = "jangbu/v1/ledger.stable.txt";
const UPDATE: &str = "UPDATE_GOLDENFILES=1 cargo test -p jangbu-proto --lib compatibility";

#[test]
fn the_grpc_api_keeps_all_that_was_published() {
    let mut current = lines_of(&ledger_proto());
    add_statuses(&mut current);
    add_flags(&mut current);
    let listing = fs::read_to_string(LISTING).unwrap_or_default();
    let published: BTreeSet<String> = listing.lines().map(str::to_owned).collect();

    let broken = Vec::from_iter(published.difference(&current));
    assert!(broken.is_empty(), "clients rely on these elements; restore them, and add new ones instead: {broken:#?}");

    if std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1") {
        fs::write(LISTING, Vec::from_iter(current).join("\n") + "\n").unwrap();
        return;
    }
    let unlisted = Vec::from_iter(current.difference(&published));
    assert!(unlisted.is_empty(), "add these elements to {LISTING} with `{UPDATE}`: {unlisted:#?}");
}

#[test]
fn each_incompatible_change_breaks_a_line() {
    assert!(breaks(|file| _ = message(file, "Transfer").field.pop()));
    assert!(breaks(|file| field(file, "amount").name = Some("sum".into())));
    assert!(breaks(|file| field(file, "amount").number = Some(99)));
    assert!(breaks(|file| field(file, "amount").type_name = Some(".jangbu.v1.Cursor".into())));
    assert!(breaks(|file| field(file, "code").set_type(Type::Fixed32)));
    assert!(breaks(|file| field(file, "code").set_label(Label::Repeated)));
    assert!(breaks(|file| message(file, "ReadOptions").field[0].oneof_index = None));

    assert!(breaks(|file| _ = file.enum_type[0].value.pop()));
    assert!(breaks(|file| file.enum_type[0].value[0].name = Some("OTHER".into())));
    assert!(breaks(|file| message(file, "PendingOutcome").enum_type[0].value[1].number = Some(99)));

    assert!(breaks(|file| _ = file.service[0].method.pop()));
    assert!(breaks(|file| file.service[0].method[0].name = Some("Other".into())));
    assert!(breaks(|file| file.service[0].method[0].input_type = Some(".jangbu.v1.Cursor".into())));
    assert!(breaks(|file| file.service[0].method[0].output_type = Some(".jangbu.v1.Cursor".into())));
    assert!(breaks(|file| file.service[0].method[0].client_streaming = Some(true)));
    assert!(breaks(|file| file.service[0].method[0].server_streaming = Some(true)));
}

#[test]
fn a_new_field_or_another_order_breaks_no_line() {
    assert!(!breaks(|file| message(file, "Transfer").field.push(FieldDescriptorProto::default())));
    assert!(!breaks(|file| message(file, "Transfer").field.reverse()));
}

/// Returns whether a line of the present API no longer holds after `change`.
fn breaks(change: fn(&mut FileDescriptorProto)) -> bool {
    let mut file = ledger_proto();
    let published = lines_of(&file);
    change(&mut file);
    !published.is_subset(&lines_of(&file))
}

fn message<'a>(file: &'a mut FileDescriptorProto, name: &str) -> &'a mut DescriptorProto {
    file.message_type.iter_mut().find(|message| message.name() == name).unwrap()
}

/// Returns a field of the message `Transfer`.
fn field<'a>(file: &'a mut FileDescriptorProto, name: &str) -> &'a mut FieldDescriptorProto {
    message(file, "Transfer").field.iter_mut().find(|field| field.name() == name).unwrap()
}

fn ledger_proto() -> FileDescriptorProto {
    let files = FileDescriptorSet::decode(crate::CLIENT_API_DESCRIPTORS).unwrap().file;
    files.into_iter().find(|file| file.package() == "jangbu.v1").unwrap()
}

/// Returns one line for each element of the file, with all that a client depends on.
fn lines_of(file: &FileDescriptorProto) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    let stream = |is_streaming: bool| if is_streaming { "stream " } else { "" };
    for service in &file.service {
        for method in &service.method {
            let request = format!("{}{}", stream(method.client_streaming()), method.input_type());
            let reply = format!("{}{}", stream(method.server_streaming()), method.output_type());
            lines.insert(format!("rpc {}.{}({request}) returns ({reply})", service.name(), method.name()));
        }
    }
    add_messages(&mut lines, "", &file.message_type);
    add_enums(&mut lines, "", &file.enum_type);
    lines
}

/// Adds the lines of messages, and of the types that are nested in them. `scope` is the prefix of their names.
fn add_messages(lines: &mut BTreeSet<String>, scope: &str, messages: &[DescriptorProto]) {
    for message in messages {
        lines.insert(format!("message {scope}{}", message.name()));
        let scope = format!("{scope}{}.", message.name());
        for field in &message.field {
            lines.insert(format!("field {scope}{} = {}: {}", field.name(), field.number(), type_of(message, field)));
        }
        add_messages(lines, &scope, &message.nested_type);
        add_enums(lines, &scope, &message.enum_type);
    }
}

/// Returns a field's type with its cardinality. In a descriptor, an `optional` field is a oneof of its own.
fn type_of(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let name = field.type_name.as_deref().unwrap_or(field.r#type().as_str_name());
    match field.oneof_index {
        Some(index) => format!("{name} in oneof {}", message.oneof_decl[index as usize].name()),
        None if field.label() == Label::Repeated => format!("repeated {name}"),
        None => name.to_owned(),
    }
}

fn add_enums(lines: &mut BTreeSet<String>, scope: &str, enums: &[EnumDescriptorProto]) {
    for enumeration in enums {
        for value in &enumeration.value {
            lines.insert(format!("value {scope}{}.{} = {}", enumeration.name(), value.name(), value.number()));
        }
    }
}

/// Adds the numbers of the statuses, which `ledger.proto` declares only as integers.
fn add_statuses(lines: &mut BTreeSet<String>) {
    for status in CreateAccountStatus::ALL {
        lines.insert(format!("status Account.{status} = {}", status.code()));
    }
    for status in CreateTransferStatus::ALL {
        lines.insert(format!("status Transfer.{status} = {}", status.code()));
    }
    for status in StepStatus::ALL {
        lines.insert(format!("status Step.{status} = {}", status.code()));
    }
    // These two statuses have the same numbers for accounts, transfers and steps.
    for status in [CreateTransferStatus::QuotaExceeded, CreateTransferStatus::LowDiskSpace] {
        lines.insert(format!("status {status} = {}", status.code()));
    }
}

/// Adds the values of the flags, which `ledger.proto` declares only as integers.
fn add_flags(lines: &mut BTreeSet<String>) {
    for (name, flag) in AccountFlags::NAMES {
        lines.insert(format!("flag Account.{name} = {}", flag.0));
    }
    for (name, flag) in TransferFlags::NAMES {
        lines.insert(format!("flag Transfer.{name} = {}", flag.0));
    }
    for (name, flag) in AccountFilterFlags::NAMES {
        lines.insert(format!("flag AccountFilter.{name} = {}", flag.0));
    }
    for (name, flag) in QueryFilterFlags::NAMES {
        lines.insert(format!("flag QueryFilter.{name} = {}", flag.0));
    }
}
