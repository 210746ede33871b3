//! The declarations of ledgers, in TOML and in protobuf.

// The parser is compiled from its source file, because the crate `jangbu-cli` links RocksDB.
#[allow(dead_code, reason = "the fuzz target doesn't read from the disk")]
#[path = "../../../ops/cli/src/ledger/declaration/file.rs"]
mod file;

use jangbu_control::{check_change, check_declaration};
use jangbu_proto::{
    chart::Charts,
    cluster::v1::DeclareLedger,
    jangbu::v1::{AccountKind, Declaration},
    names::{NamedAccount, Resolver},
};
use prost::Message as _;

use self::file::DeclarationFile;

/// Reads the bytes twice: as a message, and as two files of the same ledger, which a zero byte separates.
pub fn declaration(bytes: &[u8]) {
    if let Ok(message) = Declaration::decode(bytes) {
        check_message(Declaration { revision: 1, ..message });
    }

    let Ok(text) = str::from_utf8(bytes) else { return };
    let (first, second) = text.split_once('\0').unwrap_or((text, text));
    let Some(old) = parse(first, None) else { return };
    let printed = file::to_toml(&old);
    assert_eq!(parse(&printed, Some(&old)), Some(Declaration { revision: 2, ..old.clone() }));

    let Some(new) = parse(second, Some(&old)) else { return };
    let is_unchanged = new == Declaration { revision: 2, ..old.clone() };
    assert_eq!(file::changes(Some(&old), &new).is_empty(), is_unchanged, "each change is shown");
    if may_follow(&old, &new) {
        check_names_are_kept(&old, &new);
    }
}

/// Checks that a declaration that a node accepts is printed as a valid file, which keeps all of its kinds.
fn check_message(old: Declaration) {
    if check_declaration(&old).is_err() {
        return;
    }
    let printed: DeclarationFile = toml::from_str(&file::to_toml(&old)).expect("a printed declaration is valid TOML");
    // A file has more rules than a message, such as reserved names and known time zones.
    let Ok(new) = printed.declaration(Some(&old)) else { return };
    assert!(may_follow(&old, &new));
    check_names_are_kept(&old, &new);
}

fn parse(text: &str, old: Option<&Declaration>) -> Option<Declaration> {
    toml::from_str::<DeclarationFile>(text).ok()?.declaration(old).ok()
}

fn may_follow(old: &Declaration, new: &Declaration) -> bool {
    check_change(Some(old), &DeclareLedger { declaration: Some(new.clone()), correct: true }).is_ok()
}

/// Checks that each name of `old` has the same meaning in `new`, so that a retried step isn't affected by the change.
fn check_names_are_kept(old: &Declaration, new: &Declaration) {
    let new_charts = Charts::from_iter([new.clone()]);
    let old_charts = Charts::from_iter([old.clone()]);
    let (new_accounts, new_codes) = resolve_kinds(old, &new_charts);
    let (old_accounts, old_codes) = resolve_kinds(old, &old_charts);
    assert_eq!(new_codes, old_codes);
    assert!(new_accounts.iter().map(NamedAccount::to_account).eq(old_accounts.iter().map(NamedAccount::to_account)));
}

/// Resolves the kinds of a declaration in `charts`. Returns an account of each named kind, and each transfer's code.
fn resolve_kinds(declaration: &Declaration, charts: &Charts) -> (Vec<NamedAccount>, Vec<u16>) {
    let mut resolver = Resolver::new(charts, None);
    assert_eq!(resolver.select_ledger(0, &declaration.name), Ok(declaration.number));
    for kind in declaration.accounts.iter().filter(|kind| !kind.numeric) {
        resolver.account(&shortest_name(kind)).expect("each named kind has a valid name");
    }
    let mut codes = Vec::new();
    for kind in &declaration.transfers {
        codes.push(resolver.transfer_code(&kind.name).expect("the kind is declared"));
    }
    (resolver.into_accounts(), codes)
}

fn shortest_name(kind: &AccountKind) -> String {
    if kind.key.is_empty() {
        return kind.name.clone();
    }
    let key = kind.key.replace("text", "x").replace("uuid", "550e8400-e29b-41d4-a716-446655440000");
    format!("{}:{key}", kind.name)
}
