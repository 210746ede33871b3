//! `jangbu ledger from-names`: converts the names file of earlier versions to declarations, for an operator to review.
//!
//! Invariants
//! * Free text that can't be a name becomes a label.
//! * Every kind of account is numeric, so the declarations change nothing about existing accounts.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::{NonZeroU16, NonZeroU32},
    path::PathBuf,
    str::FromStr,
};

use clap::Args;
use iso_currency::Currency;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_ledger::{AccountId, EVENTS_MAX};
use jangbu_program::{
    failure::{Failure, Kind},
    output,
};
use jangbu_proto::{
    chart,
    convert::u128_from_wire,
    jangbu::v1::{AccountKind, AccountLabel, AccountType, Declaration, TransferKind},
};
use serde::Deserialize;

use super::file;

const REVIEW: &str = "\
# Review this declaration before you apply it. Names, codes and types can never change.
# Codes in `debit_side_codes` became assets, and all others liabilities: correct the expenses, revenue and equity.
# A kind with a `code` describes numeric accounts. Rename it if you want to use its name for named accounts later.";

#[derive(Debug, Args)]
pub struct FromNamesArgs {
    /// The names file that was passed to --names.
    file: PathBuf,
    /// Print only the declaration of the ledger with this number. Default: all ledgers in the file.
    #[arg(long, value_name = "N")]
    ledger: Option<u32>,
}

/// A names file as it is written. In TOML, all keys are text.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NamesFile {
    time_zone: String,
    /// The codes of the accounts whose balance is debits minus credits: assets and expenses.
    debit_side_codes: Vec<NonZeroU16>,
    ledgers: BTreeMap<String, LedgerEntry>,
    account_codes: BTreeMap<String, String>,
    transfer_codes: BTreeMap<String, String>,
    accounts: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LedgerEntry {
    #[serde(default)]
    name: String,
    currency: String,
    #[serde(default)]
    decimals: u32,
}

impl FromNamesArgs {
    /// Returns the text of the declarations. It reads accounts from the cluster if the file has several ledgers.
    pub(super) async fn text(&self, global: &GlobalOptions) -> Result<String, Failure> {
        let names: NamesFile = file::read(&self.file)?;
        let mut declarations = names.declarations().map_err(|reason| file::invalid(&self.file, &reason))?;
        if declarations.len() > 1 {
            separate_labels(&mut declarations, global).await?;
        }
        declarations.retain(|declaration| self.ledger.is_none_or(|only| only == declaration.number));
        if declarations.is_empty() {
            let number = self.ledger.map_or("NUMBER".to_owned(), |number| number.to_string());
            return Err(file::invalid(&self.file, &format!("there is no table [ledgers.{number}]"))
                .advise("add the table with the ledger's `currency` and `decimals`"));
        }
        if declarations.len() > 1 {
            output::note("each ledger needs a file of its own; to write the files, run:");
            let path = output::shell_word(self.file.display());
            for Declaration { name, number, .. } in &declarations {
                output::note(format!("  jangbu ledger from-names {path} --ledger {number} > {name}.toml"));
            }
        }
        for Declaration { name, currency, decimals, .. } in &declarations {
            if let Some(usual) = Currency::from_code(currency).and_then(Currency::exponent)
                && u32::from(usual) != *decimals
            {
                output::note(format!(
                    "warning: ledger {name} has {decimals} decimals, but ISO 4217 gives {usual} for {currency}; check \
                     `decimals` before you apply the declaration"
                ));
            }
        }
        let texts = declarations.iter().map(|declaration| format!("{REVIEW}\n{}", file::to_toml(declaration)));
        Ok(texts.collect::<Vec<_>>().join("\n\n\n"))
    }
}

/// Keeps each label only in its account's ledger, because every reader of a ledger can see that ledger's labels. The
/// names file doesn't say which ledger that is, so this function asks the cluster, if there is one.
async fn separate_labels(declarations: &mut [Declaration], global: &GlobalOptions) -> Result<(), Failure> {
    let id_of = |label: &AccountLabel| AccountId(u128_from_wire(&label.account_id));
    let ids: Vec<AccountId> = declarations[0].labels.iter().map(id_of).collect();
    let mut ledgers: BTreeMap<AccountId, u32> = BTreeMap::new();
    if global.has_cluster()? {
        let client = global.client()?;
        for batch in ids.chunks(EVENTS_MAX) {
            let accounts = match client.lookup_accounts(batch).await.map_err(Failure::from) {
                Ok(found) => found.value,
                // The admin role, which applies declarations, can't read accounts.
                Err(failure) if failure.kind == Kind::Denied => break,
                Err(failure) => return Err(failure),
            };
            ledgers.extend(accounts.iter().map(|account| (account.id, account.ledger)));
        }
    }
    for Declaration { labels, number, .. } in declarations {
        labels.retain(|label| ledgers.get(&id_of(label)).is_none_or(|ledger| *ledger == *number));
    }
    if ledgers.len() < ids.len() {
        output::note(
            "warning: the ledger of some accounts is unknown, so their labels are in every declaration; remove the \
             labels of other ledgers, or specify the cluster with --endpoints and a credential that can read accounts",
        );
    }
    Ok(())
}

impl NamesFile {
    fn declarations(&self) -> Result<Vec<Declaration>, String> {
        let shared = Declaration {
            time_zone: file::zone_name(&self.time_zone)?,
            accounts: self.account_kinds()?,
            transfers: self.transfer_kinds()?,
            labels: file::labels("accounts", &self.accounts)?,
            ..Declaration::default()
        };
        let mut taken = BTreeSet::from(["all".to_owned()]);
        let mut declarations = Vec::new();
        for (number, ledger) in by_number::<NonZeroU32, _>("ledgers", &self.ledgers)? {
            let (name, label) = name_and_label(&ledger.name, &format!("ledger_{number}"), &mut taken);
            declarations.push(Declaration {
                name,
                number: number.get(),
                currency: ledger.currency.clone(),
                decimals: ledger.decimals,
                label,
                ..shared.clone()
            });
        }
        Ok(declarations)
    }

    fn account_kinds(&self) -> Result<Vec<AccountKind>, String> {
        let texts = by_number::<NonZeroU16, _>("account_codes", &self.account_codes)?;
        let codes: BTreeSet<NonZeroU16> = texts.keys().chain(&self.debit_side_codes).copied().collect();
        let mut taken = BTreeSet::new();
        let kinds = codes.into_iter().map(|code| {
            let text = texts.get(&code).map_or("", |text| text.as_str());
            let (name, label) = name_and_label(text, &format!("code_{code}"), &mut taken);
            let is_debit_side = self.debit_side_codes.contains(&code);
            let r#type = i32::from(if is_debit_side { AccountType::Asset } else { AccountType::Liability });
            AccountKind { name, code: code.get().into(), r#type, numeric: true, label, ..AccountKind::default() }
        });
        Ok(kinds.collect())
    }

    fn transfer_kinds(&self) -> Result<Vec<TransferKind>, String> {
        let texts = by_number::<NonZeroU16, _>("transfer_codes", &self.transfer_codes)?;
        let mut taken = BTreeSet::new();
        let kinds = texts.into_iter().map(|(code, text)| {
            let (name, label) = name_and_label(text, &format!("code_{code}"), &mut taken);
            TransferKind { name, code: code.get().into(), label }
        });
        Ok(kinds.collect())
    }
}

/// Parses the keys of a table. Each must be a number in its printed form, so that no two keys are one number.
fn by_number<'a, K: FromStr + ToString + Ord, V>(
    table: &str,
    rows: &'a BTreeMap<String, V>,
) -> Result<BTreeMap<K, &'a V>, String> {
    let parse = |(key, value): (&String, &'a V)| match key.parse::<K>() {
        Ok(number) if number.to_string() == *key => Ok((number, value)),
        _ => Err(format!("{table}.{key}: `{key}` is not a valid number for {}", table.replace('_', " "))),
    };
    rows.iter().map(parse).collect()
}

/// Derives a name from free text, and adds it to `taken`. The label is the text, unless the name says the same.
fn name_and_label(text: &str, fallback: &str, taken: &mut BTreeSet<String>) -> (String, String) {
    let lower_case = text.to_ascii_lowercase();
    let words = lower_case.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("_");
    if !chart::is_word(&name) || taken.contains(&name) {
        name = fallback.to_owned();
    }
    taken.insert(name.clone());
    let label = if name == text { "" } else { text };
    (name, label.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_names_file_becomes_valid_declarations_that_keep_its_text() {
        let names = "time_zone = 'Asia/Seoul'
            debit_side_codes = [1, 2]
            ledgers.410 = { name = 'Onnuri vouchers', currency = 'KRW' }
            ledgers.978 = { name = '유로', currency = 'EUR', decimals = 2 }
            account_codes = { 1 = 'bank', 10 = 'Wallet', 11 = 'wallet' }
            transfer_codes = { 3 = 'payment' }
            accounts = { 0x7d1 = '망원시장 과일가게' }";
        let converted = toml::from_str::<NamesFile>(names).unwrap().declarations().unwrap();
        let apply = |declaration| file::tests::parse(&file::to_toml(declaration), None).unwrap();
        let [won, euro] = [&converted[0], &converted[1]].map(apply);

        assert_eq!([&won.name, &won.label, &won.time_zone], ["onnuri_vouchers", "Onnuri vouchers", "Asia/Seoul"]);
        assert_eq!((euro.name.as_str(), euro.label.as_str(), euro.decimals), ("ledger_978", "유로", 2));
        let kinds: Vec<(&str, &str, bool)> =
            won.accounts.iter().map(|kind| (kind.name.as_str(), kind.label.as_str(), kind.is_debit_side())).collect();
        let expected =
            [("bank", "", true), ("code_2", "", true), ("wallet", "Wallet", false), ("code_11", "wallet", false)];
        assert_eq!(kinds, expected);
        assert_eq!(won.transfer_kind("payment").map(|kind| kind.code), Some(3));
        assert_eq!(won.label_of(AccountId(0x7d1)), Some("망원시장 과일가게"));
    }
}
