//! Reads and writes the TOML file of a declaration, and assigns the codes that the file leaves out.
//!
//! Invariants
//! * A kind that is already declared keeps its code, wherever it stands in the file.
//! * Applying the text that [`to_toml`] writes for a declaration changes nothing.
//!
//! Not here: which declarations and changes are valid (`raft-store/control/src/ledgers.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use jangbu_program::{failure::Failure, small_file, text, time_zone::TimeZone};
use jangbu_proto::{
    chart::{ASSIGNED_CODE_MIN, PAYMENT_KIND},
    convert::{u128_from_wire, u128_to_wire},
    jangbu::v1::{AccountKind, AccountLabel, AccountType, Declaration, TransferKind},
};
use jangbu_raft_store::control::check_declaration;
use serde::{Deserialize, de::DeserializeOwned};

/// The types of accounts, as a file spells them.
const ACCOUNT_TYPES: [(&str, AccountType); 5] = [
    ("asset", AccountType::Asset),
    ("liability", AccountType::Liability),
    ("equity", AccountType::Equity),
    ("revenue", AccountType::Revenue),
    ("expense", AccountType::Expense),
];

/// A declaration as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclarationFile {
    pub(super) name: String,
    pub(super) number: u32,
    currency: String,
    decimals: u32,
    #[serde(default)]
    time_zone: String,
    #[serde(default)]
    label: String,
    /// A list of names, or a table of entries. The errors of an untagged enum wouldn't name the wrong field.
    transfers: Option<toml::Value>,
    #[serde(default)]
    accounts: BTreeMap<String, AccountEntry>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountEntry {
    r#type: String,
    code: Option<u16>,
    #[serde(default)]
    key: String,
    #[serde(default)]
    unlimited: bool,
    #[serde(default)]
    must_exist: bool,
    #[serde(default)]
    label: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TransferEntry {
    code: Option<u16>,
    label: String,
}

/// Reads a TOML file, which may begin with a byte order mark.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    toml::from_str(&small_file::read_toml(path)?)
        .map_err(|error| invalid(path, error.to_string().replace('\r', "").trim_end()))
}

/// Returns the failure for a mistake in a file.
pub(super) fn invalid(path: &Path, reason: &str) -> Failure {
    Failure::usage(format!("{}: {reason}", path.display()))
}

impl DeclarationFile {
    /// Returns the declaration that follows `old`. An error begins with the name of the wrong field.
    pub(super) fn declaration(&self, old: Option<&Declaration>) -> Result<Declaration, String> {
        if self.name == "all" {
            return Err("name: `all` is reserved, because `--ledgers all` grants every ledger".into());
        }
        let undeclared = Declaration::default();
        let old = old.unwrap_or(&undeclared);
        let declaration = Declaration {
            name: self.name.clone(),
            number: self.number,
            currency: self.currency.clone(),
            decimals: self.decimals,
            time_zone: zone_name(&self.time_zone)?,
            accounts: self.account_kinds(old)?,
            transfers: self.transfer_kinds(old)?,
            labels: labels("labels", &self.labels)?,
            label: self.label.clone(),
            revision: old.revision + 1,
        };
        check_declaration(&declaration).map_err(|malformed| with_keys(&malformed.to_string(), &declaration))?;
        Ok(declaration)
    }

    fn account_kinds(&self, old: &Declaration) -> Result<Vec<AccountKind>, String> {
        let written = self.accounts.values().filter_map(|entry| entry.code).map(u32::from);
        let mut used: BTreeSet<u32> = old.accounts.iter().map(|kind| kind.code).chain(written).collect();
        let mut kinds = Vec::new();
        for (name, entry) in &self.accounts {
            if name == "text" && !entry.key.is_empty() {
                return Err("accounts.text: choose another name, because `text:KEY` is an imported text id".into());
            }
            let Some((_, account_type)) = ACCOUNT_TYPES.into_iter().find(|(word, _)| *word == entry.r#type) else {
                return Err(format!("accounts.{name}.type: must be asset, liability, equity, revenue or expense"));
            };
            let declared = old.account_kind(name).map(|kind| kind.code);
            kinds.push(AccountKind {
                name: name.clone(),
                code: choose_code(entry.code, declared, &mut used).ok_or("accounts: has too many kinds")?,
                r#type: account_type.into(),
                key: entry.key.clone(),
                unlimited: entry.unlimited,
                must_exist: entry.must_exist,
                numeric: entry.code.is_some(),
                label: entry.label.clone(),
            });
        }
        kinds.sort_by_key(|kind| kind.code);
        Ok(kinds)
    }

    fn transfer_kinds(&self, old: &Declaration) -> Result<Vec<TransferKind>, String> {
        let mut entries = self.transfer_entries()?;
        entries.entry(PAYMENT_KIND.to_owned()).or_default();
        let written = entries.values().filter_map(|entry| entry.code).map(u32::from);
        let mut used: BTreeSet<u32> = old.transfers.iter().map(|kind| kind.code).chain(written).collect();
        let mut kinds = Vec::new();
        for (name, entry) in entries {
            let declared = old.transfer_kind(&name).map(|kind| kind.code);
            let code = choose_code(entry.code, declared, &mut used).ok_or("transfers: has too many kinds")?;
            kinds.push(TransferKind { name, code, label: entry.label });
        }
        kinds.sort_by_key(|kind| kind.code);
        Ok(kinds)
    }

    fn transfer_entries(&self) -> Result<BTreeMap<String, TransferEntry>, String> {
        let mut entries = BTreeMap::new();
        match &self.transfers {
            None => {}
            Some(toml::Value::Array(names)) => {
                for name in names {
                    let name = name.as_str().ok_or("transfers: each element must be a name in quotes")?;
                    if entries.insert(name.to_owned(), TransferEntry::default()).is_some() {
                        return Err(format!("transfers: `{name}` is listed twice"));
                    }
                }
            }
            Some(toml::Value::Table(table)) => {
                for (name, value) in table {
                    let entry = TransferEntry::deserialize(value.clone())
                        .map_err(|error| format!("transfers.{name}: {}", error.to_string().trim_end()))?;
                    entries.insert(name.clone(), entry);
                }
            }
            Some(_) => return Err("transfers: must be a list of names, or a table".into()),
        }
        Ok(entries)
    }
}

/// Replaces the index in an error's path, as in `accounts[2].key`, with the key that the element has in the file.
fn with_keys(error: &str, declaration: &Declaration) -> String {
    let settings = settings(declaration);
    for table in ["accounts", "transfers", "labels"] {
        for (index, setting) in settings.iter().filter(|setting| setting.table == table).enumerate() {
            if let Some(rest) = error.strip_prefix(&format!("{table}[{index}]")) {
                return format!("{}{rest}", setting.path());
            }
        }
    }
    error.to_owned()
}

/// Returns the code in the file, or else the declared code, or else a code that it adds to `used`. It never assigns
/// 65,535, which control transfers have by default.
fn choose_code(written: Option<u16>, declared: Option<u32>, used: &mut BTreeSet<u32>) -> Option<u32> {
    let assign = || (ASSIGNED_CODE_MIN..u32::from(u16::MAX)).find(|code| used.insert(*code));
    written.map(u32::from).or(declared).or_else(assign)
}

/// Checks the name of a time zone, and returns it as the IANA database spells it. An empty name stays empty.
pub(super) fn zone_name(written: &str) -> Result<String, String> {
    if written.is_empty() {
        return Ok(String::new());
    }
    let zone = written.parse::<TimeZone>().map_err(|reason| format!("time_zone: {reason}"))?;
    Ok(zone.name().to_owned())
}

/// Parses a table of free text by account id, and returns its rows in the order of their ids.
pub(super) fn labels(table: &str, rows: &BTreeMap<String, String>) -> Result<Vec<AccountLabel>, String> {
    let mut labels = BTreeMap::new();
    for (key, label) in rows {
        let id = text::id(key).map_err(|reason| format!("{table}.{key}: {reason}"))?;
        if labels.insert(id, AccountLabel { account_id: u128_to_wire(id), text: label.clone() }).is_some() {
            return Err(format!("{table}.{key}: this account is listed twice"));
        }
    }
    Ok(labels.into_values().collect())
}

/// A line of a declaration's file.
struct Setting {
    /// The name of the line's table. It is empty for a line above the first table.
    table: &'static str,
    key: String,
    value: String,
}

impl Setting {
    fn path(&self) -> String {
        if self.table.is_empty() { self.key.clone() } else { format!("{}.{}", self.table, self.key) }
    }
}

/// Returns the lines of a declaration's file, in order.
fn settings(declaration: &Declaration) -> Vec<Setting> {
    let mut settings = Vec::new();
    let mut add = |table: &'static str, key: &str, value: String| {
        settings.push(Setting { table, key: key.to_owned(), value });
    };
    add("", "name", quoted(&declaration.name));
    add("", "number", declaration.number.to_string());
    add("", "currency", quoted(&declaration.currency));
    add("", "decimals", declaration.decimals.to_string());
    for (key, text) in [("time_zone", &declaration.time_zone), ("label", &declaration.label)] {
        if !text.is_empty() {
            add("", key, quoted(text));
        }
    }
    for kind in &declaration.accounts {
        add("accounts", &kind.name, account_kind_toml(kind));
    }
    for kind in &declaration.transfers {
        let label = if kind.label.is_empty() { String::new() } else { format!(", label = {}", quoted(&kind.label)) };
        add("transfers", &kind.name, format!("{{ code = {}{label} }}", kind.code));
    }
    for label in &declaration.labels {
        add("labels", &u128_from_wire(&label.account_id).to_string(), quoted(&label.text));
    }
    settings
}

fn account_kind_toml(kind: &AccountKind) -> String {
    let account_type = ACCOUNT_TYPES.into_iter().find(|(_, known)| *known == kind.r#type());
    let fields = [
        account_type.map(|(word, _)| format!("type = {}", quoted(word))),
        kind.numeric.then(|| format!("code = {}", kind.code)),
        (!kind.key.is_empty()).then(|| format!("key = {}", quoted(&kind.key))),
        kind.unlimited.then(|| "unlimited = true".to_owned()),
        kind.must_exist.then(|| "must_exist = true".to_owned()),
        (!kind.label.is_empty()).then(|| format!("label = {}", quoted(&kind.label))),
    ];
    let fields: Vec<String> = fields.into_iter().flatten().collect();
    // The field `code` would make the kind numeric, so an assigned code is only a comment.
    let comment = if kind.numeric { String::new() } else { format!("  # code {}", kind.code) };
    format!("{{ {} }}{comment}", fields.join(", "))
}

/// Returns a TOML string. It has the escapes of JSON, which TOML shares, and which standard output preserves.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

pub(super) fn to_toml(declaration: &Declaration) -> String {
    let mut lines = Vec::new();
    let mut table = "";
    for setting in settings(declaration) {
        if setting.table != table {
            table = setting.table;
            lines.push(format!("\n[{table}]"));
        }
        lines.push(format!("{} = {}", setting.key, setting.value));
    }
    lines.join("\n")
}

/// Returns the differences between two declarations: a line with `-` for each old value, and with `+` for each new one.
pub(super) fn changes(old: Option<&Declaration>, new: &Declaration) -> Vec<String> {
    let old_settings = old.map(settings).unwrap_or_default();
    let mut old_values: BTreeMap<String, String> =
        old_settings.into_iter().map(|setting| (setting.path(), setting.value)).collect();
    let mut lines = Vec::new();
    for setting in settings(new) {
        let path = setting.path();
        match old_values.remove(&path) {
            Some(old_value) if old_value == setting.value => continue,
            Some(old_value) => lines.push(format!("- {path} = {old_value}")),
            None => {}
        }
        lines.push(format!("+ {path} = {}", setting.value));
    }
    lines.extend(old_values.iter().map(|(path, old_value)| format!("- {path} = {old_value}")));
    lines
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const HEAD: &str = "name = 'eur'\nnumber = 978\ncurrency = 'EUR'\ndecimals = 2\n";

    pub(in crate::ledger::declaration) fn parse(text: &str, old: Option<&Declaration>) -> Result<Declaration, String> {
        toml::from_str::<DeclarationFile>(text).map_err(|error| error.to_string())?.declaration(old)
    }

    #[test]
    fn a_new_kind_gets_a_free_code_and_a_declared_kind_keeps_its_own() {
        let old = parse(&format!("{HEAD}accounts.wallet.type = 'liability'"), None).unwrap();
        let kinds =
            "[accounts]\nbank.type = 'asset'\ncash = { type = 'asset', code = 32769 }\nwallet.type = 'liability'";
        let new = parse(&format!("{HEAD}transfers = ['fee']\n{kinds}"), Some(&old)).unwrap();
        assert_eq!(
            changes(Some(&old), &new),
            [
                r#"+ accounts.cash = { type = "asset", code = 32769 }"#,
                r#"+ accounts.bank = { type = "asset" }  # code 32770"#,
                "+ transfers.fee = { code = 32769 }",
            ]
        );
    }

    #[test]
    fn a_printed_declaration_is_read_back_unchanged() {
        let rest = r#"time_zone = "europe/berlin"
            label = "Our \"books\" \\ 장부"
            transfers.fee = { code = 5, label = "Fee" }
            accounts.wallet = { type = "liability", key = "text", unlimited = true, must_exist = true }
            accounts.cash = { type = "asset", code = 1, label = "Cash" }
            labels.0x10 = "Till""#;
        let old = parse(&format!("{HEAD}{rest}"), None).unwrap();
        assert_eq!(old.time_zone, "Europe/Berlin");
        assert_eq!(parse(&to_toml(&old), Some(&old)), Ok(Declaration { revision: 2, ..old.clone() }));
    }

    #[test]
    fn an_error_names_the_field() {
        for (rest, field) in [
            ("timezone = 'UTC'", "timezone"),
            ("time_zone = 'UTC+9'", "time_zone"),
            ("accounts.bank = { type = 'assets' }", "accounts.bank.type"),
            ("accounts.bank = { type = 'asset', unlimted = true }", "unlimted"),
            ("accounts.wallet = { type = 'liability', key = 'name' }", "accounts.wallet.key"),
            ("accounts.text = { type = 'asset', key = 'text' }", "accounts.text"),
            ("transfers.fee = { cod = 1 }", "transfers.fee: unknown field `cod`"),
            ("transfers = ['fee', 'fee']", "`fee` is listed twice"),
            ("labels.cash = 'x'", "labels.cash"),
            ("labels = { 16 = 'x', 0x10 = 'y' }", "listed twice"),
        ] {
            let error = parse(&format!("{HEAD}{rest}"), None).unwrap_err();
            assert!(error.contains(field), "{rest}: {error}");
        }
        assert!(parse(&HEAD.replace("eur", "all"), None).unwrap_err().starts_with("name"));
    }
}
