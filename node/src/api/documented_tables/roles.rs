//! Generates the documentation's role tables, which show the roles required to make each call and to create each kind
//! of account or transfer.

use jangbu_ledger::TransferFlags;
use jangbu_proto::identity::{Role, Roles};

use super::{header, mark, row};
use crate::auth::{
    authorization::{REQUIRED_ROLES, RequiredRoles, roles_that_include},
    operations::{OPERATIONS, Operation},
};

/// All roles, in the order in which the page introduces them.
const COLUMNS: [Role; Role::ALL.len()] = [
    Role::Reader,
    Role::Writer,
    Role::Freezer,
    Role::AccountAdmin,
    Role::Operator,
    Role::Auditor,
    Role::Admin,
    Role::Backup,
];

/// Lists the writes, and then the reads.
pub(super) fn of_ledger_calls() -> String {
    let mut operations: Vec<&Operation> = OPERATIONS.iter().collect();
    operations.sort_by_key(|operation| (operation.is_read(), operation.grpc_path));

    let mut text = header_of_roles("call");
    for operation in operations {
        text += &row_of_roles(&call_name(operation.grpc_path), operation.roles);
    }
    text
}

pub(super) fn of_events() -> String {
    let roles_for = |flags: TransferFlags| roles_that_include(Role::weakest_for(flags));
    let mut text = header_of_roles("event");
    for (name, flag) in TransferFlags::NAMES {
        if TransferFlags::CONTROL.contains(flag) {
            text += &row_of_roles(&format!("transfer with `{name}`"), roles_for(flag));
        }
    }
    text += &row_of_roles("any other event", roles_for(TransferFlags::NONE));
    text
}

pub(super) fn of_other_calls() -> String {
    let mut text = header_of_roles("call");
    for &(path, required) in REQUIRED_ROLES {
        let (footnote, roles) = match required {
            RequiredRoles::AnyOf(roles) => ("", roles),
            RequiredRoles::OfAllLedgers(roles) => (" ¹", roles),
            RequiredRoles::None => (" ²", Roles::of(Role::ALL)),
        };
        text += &row_of_roles(&format!("{}{footnote}", call_name(path)), roles);
    }
    text
}

/// Returns the method of a gRPC path. The methods of health say little by themselves, so they keep their service.
fn call_name(path: &str) -> String {
    let (service, method) = path.rsplit_once('/').expect("a path has a service and a method");
    if service == "/grpc.health.v1.Health" { format!("`Health/{method}`") } else { format!("`{method}`") }
}

fn header_of_roles(subject: &str) -> String {
    let mut titles = vec![subject];
    for role in COLUMNS {
        titles.push(role.name());
    }
    header(&titles)
}

fn row_of_roles(subject: &str, allowed: Roles) -> String {
    let mut cells = vec![subject];
    for role in COLUMNS {
        cells.push(mark(allowed.has_any_of(Roles::of([role]))));
    }
    row(&cells)
}
