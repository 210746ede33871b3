//! The declarations of ledgers: which declarations and changes are valid, and how much they may store.
//!
//! Invariants
//! * A ledger's name and number never change, and no two ledgers share either. A kind is never removed, and keeps
//!   everything that determines its accounts and transfers. So a request with names always resolves to the same step.
//! * The refusal of a change to a declared ledger mentions no other ledger, because a tenant may read it.
//! * A time zone is checked only for its syntax, because replicas may have different time zone databases.
//! * The checks, their order and their messages are part of cluster version 3. The tests freeze the messages.
//!
//! Not here: what a tenant may change (`node/src/group/declarations.rs`), and resolving names (`proto/src/names.rs`).

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jangbu_proto::{
    Malformed,
    batch::ADMIN_BYTES_MAX,
    chart::{Charts, DECIMALS_MAX, NAME_BYTES_MAX, PAYMENT_KIND, is_word},
    cluster::v1::DeclareLedger,
    convert::u128_from_wire,
    jangbu::v1::{AccountKind, AccountLabel, AccountType, Declaration},
};
use prost::Message as _;

use crate::{TEXT_BYTES_MAX, check_text};

/// The largest encoded declaration. It fits into an entry together with the caller's name and address.
pub const DECLARATION_BYTES_MAX: usize = 48 << 10;
const _: () = assert!(DECLARATION_BYTES_MAX + 3 * TEXT_BYTES_MAX <= ADMIN_BYTES_MAX);

/// The largest size of all encoded declarations together. Every flush rewrites them.
pub const DECLARATIONS_BYTES_MAX: usize = 4 << 20;

/// The length of a UUID with hyphens.
const UUID_BYTES: usize = 36;

/// Fails with the refusal if a command is invalid, reuses another ledger's name, or exceeds the limit on size.
pub(crate) fn check(charts: &Charts, declare: &DeclareLedger) -> Result<(), String> {
    let new = declaration_of(declare).map_err(|malformed| malformed.to_string())?;
    check_declaration(new).map_err(|malformed| malformed.to_string())?;
    let old = charts.get(new.number);
    check_change(old, declare)?;
    if old.is_none()
        && let Some(other) = charts.named(&new.name)
    {
        return Err(format!("name: ledger {} has the name {} already", other.number, other.name));
    }

    let others = charts.iter().filter(|other| other.number != new.number);
    let total_bytes: usize = others.chain([new]).map(Declaration::encoded_len).sum();
    if total_bytes > DECLARATIONS_BYTES_MAX {
        return Err(format!("all declarations together would exceed {DECLARATIONS_BYTES_MAX} bytes; remove labels"));
    }
    Ok(())
}

pub(crate) fn declaration_of(declare: &DeclareLedger) -> Result<&Declaration, Malformed> {
    declare.declaration.as_ref().ok_or_else(|| Malformed::new("declaration", "is missing"))
}

/// Checks the size and the fields of a declaration, without regard to its revision or to the declarations that exist.
pub fn check_declaration(declaration: &Declaration) -> Result<(), Malformed> {
    let bytes = declaration.encoded_len();
    if bytes > DECLARATION_BYTES_MAX {
        let reason = format!("is {bytes} bytes long; the maximum is {DECLARATION_BYTES_MAX}, so remove labels");
        return Err(Malformed::new("declaration", reason));
    }
    check_word("name", &declaration.name)?;
    if declaration.number == 0 {
        return Err(Malformed::new("number", "must not be 0"));
    }
    check_unit(declaration)?;
    check_time_zone(&declaration.time_zone)?;
    check_text("label", &declaration.label)?;

    let mut account_kinds = SeenKinds::default();
    for (index, kind) in declaration.accounts.iter().enumerate() {
        let checked = account_kinds.add(&kind.name, kind.code, &kind.label).and_then(|()| check_account_kind(kind));
        checked.map_err(|malformed| malformed.within(&format!("accounts[{index}]")))?;
    }
    let mut transfer_kinds = SeenKinds::default();
    for (index, kind) in declaration.transfers.iter().enumerate() {
        let checked = transfer_kinds.add(&kind.name, kind.code, &kind.label);
        checked.map_err(|malformed| malformed.within(&format!("transfers[{index}]")))?;
    }
    if declaration.transfer_kind(PAYMENT_KIND).is_none() {
        return Err(Malformed::new("transfers", format!("must include the kind {PAYMENT_KIND}")));
    }

    let mut labelled_ids = BTreeSet::new();
    for (index, label) in declaration.labels.iter().enumerate() {
        check_label(label, &mut labelled_ids).map_err(|malformed| malformed.within(&format!("labels[{index}]")))?;
    }
    Ok(())
}

fn check_word(field: &str, text: &str) -> Result<(), Malformed> {
    if is_word(text) {
        return Ok(());
    }
    Err(Malformed::new(field, format!("must match [a-z][a-z0-9_]* and be at most {NAME_BYTES_MAX} bytes long")))
}

fn check_unit(declaration: &Declaration) -> Result<(), Malformed> {
    if !(1..=NAME_BYTES_MAX).contains(&declaration.currency.len()) {
        return Err(Malformed::new("currency", format!("must be 1 to {NAME_BYTES_MAX} bytes long")));
    }
    check_text("currency", &declaration.currency)?;
    if declaration.decimals > DECIMALS_MAX {
        return Err(Malformed::new("decimals", format!("must be at most {DECIMALS_MAX}")));
    }
    Ok(())
}

fn check_time_zone(zone: &str) -> Result<(), Malformed> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/_+-".contains(&byte);
    let starts_with_letter = zone.starts_with(|first: char| first.is_ascii_alphabetic());
    if zone.is_empty() || (starts_with_letter && zone.len() <= NAME_BYTES_MAX && zone.bytes().all(is_allowed)) {
        return Ok(());
    }
    Err(Malformed::new("time_zone", "must be empty or an IANA name, such as Europe/Berlin"))
}

/// The names and codes of the kinds in one list that were checked so far.
#[derive(Default)]
struct SeenKinds<'a> {
    names: BTreeSet<&'a str>,
    codes: BTreeSet<u32>,
}

impl<'a> SeenKinds<'a> {
    /// Checks the fields that kinds of account and of transfer have in common.
    fn add(&mut self, name: &'a str, code: u32, label: &str) -> Result<(), Malformed> {
        check_word("name", name)?;
        if !self.names.insert(name) {
            return Err(Malformed::new("name", format!("{name} is declared twice")));
        }
        if !(1..=u32::from(u16::MAX)).contains(&code) {
            return Err(Malformed::new("code", format!("must be between 1 and {}", u16::MAX)));
        }
        if !self.codes.insert(code) {
            return Err(Malformed::new("code", format!("{code} belongs to two kinds")));
        }
        check_text("label", label)
    }
}

fn check_account_kind(kind: &AccountKind) -> Result<(), Malformed> {
    if kind.r#type() == AccountType::Unspecified {
        return Err(Malformed::new("type", "must be asset, liability, equity, revenue or expense"));
    }
    if kind.key.is_empty() {
        return Ok(());
    }

    let mut shortest_name_bytes = kind.name.len();
    for part in kind.key.split(':') {
        let part_bytes = match part {
            "text" => 1,
            "uuid" => UUID_BYTES,
            _ => return Err(Malformed::new("key", "must consist of the parts text and uuid, separated by colons")),
        };
        shortest_name_bytes += ":".len() + part_bytes;
    }
    // A key can never change, so such a kind would be useless permanently.
    if shortest_name_bytes > NAME_BYTES_MAX {
        return Err(Malformed::new("key", format!("makes every name longer than {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn check_label(label: &AccountLabel, labelled_ids: &mut BTreeSet<u128>) -> Result<(), Malformed> {
    if label.account_id.is_none() {
        return Err(Malformed::new("account_id", "is missing"));
    }
    let id = u128_from_wire(&label.account_id);
    if !labelled_ids.insert(id) {
        return Err(Malformed::new("account_id", format!("{id} has two labels")));
    }
    check_text("text", &label.text)
}

/// Fails with the refusal if a command can't follow `old`, the present declaration of its ledger. The command's
/// declaration must have passed [`check_declaration`].
pub fn check_change(old: Option<&Declaration>, declare: &DeclareLedger) -> Result<(), String> {
    let new = declaration_of(declare).map_err(|malformed| malformed.to_string())?;
    let old_revision = old.map_or(0, |old| old.revision);
    if new.revision != old_revision + 1 {
        return Err(format!(
            "revision: must be {}, but is {}; read the ledger's declaration again, and repeat the change",
            old_revision + 1,
            new.revision
        ));
    }
    let Some(old) = old else { return Ok(()) };

    if new.name != old.name {
        return Err(format!("name: ledger {} has the name {}, which can't change", old.number, old.name));
    }
    if new.number != old.number {
        return Err(format!("number: ledger {} has the number {}, which can't change", old.name, old.number));
    }
    let settings = [
        ("currency", new.currency != old.currency),
        ("decimals", new.decimals != old.decimals),
        ("time_zone", new.time_zone != old.time_zone),
    ];
    if !declare.correct
        && let Some(field) = first_changed(&settings)
    {
        return Err(format!("{field}: a change reinterprets the ledger's records, so it requires --correct"));
    }
    check_kinds_are_kept(old, new)
}

fn check_kinds_are_kept(old: &Declaration, new: &Declaration) -> Result<(), String> {
    for was in &old.accounts {
        let name = &was.name;
        let kind = new.account_kind(name).ok_or_else(|| format!("accounts.{name}: a kind can't be removed"))?;
        // A numeric kind is one that was declared with an explicit code.
        let fields = [
            ("code", kind.code != was.code || kind.numeric != was.numeric),
            ("type", kind.r#type != was.r#type),
            ("key", kind.key != was.key),
            ("unlimited", kind.unlimited != was.unlimited),
        ];
        if let Some(field) = first_changed(&fields) {
            return Err(format!("accounts.{name}.{field}: can't change; declare a new kind instead"));
        }
    }
    for was in &old.transfers {
        let name = &was.name;
        let kind = new.transfer_kind(name).ok_or_else(|| format!("transfers.{name}: a kind can't be removed"))?;
        if kind.code != was.code {
            return Err(format!("transfers.{name}.code: can't change; declare a new kind instead"));
        }
    }
    Ok(())
}

/// Returns the first field that has changed. Each field comes with whether it has.
fn first_changed(fields: &[(&'static str, bool)]) -> Option<&'static str> {
    fields.iter().find(|(_, has_changed)| *has_changed).map(|(field, _)| *field)
}
