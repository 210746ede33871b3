//! Decides which of the cluster's declarations a copy applies, and turns them into rows.
//!
//! Invariants
//! * A ledger's stored decimals change only with `--rescale`.
//! * A declaration that can't be applied stops neither the events nor the declarations of other ledgers, because a
//!   tenant's admin can change its own declaration.
//! * A ledger that the cluster doesn't declare keeps its rows, even if a restore has removed its declaration.

use std::str::FromStr;

use jangbu_client::Declaration;
use jangbu_program::Failure;
use jangbu_proto::convert::u128_from_wire;
use tracing::{error, warn};

use super::{
    database::{Database, Position, StoredLedger},
    rows::{KeyType, Row, Rows, Table, boolean, optional, value},
};

/// The operator's consent that a ledger gets these decimals in the copy.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Rescale {
    ledger: u32,
    decimals: u32,
}

impl FromStr for Rescale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Rescale, Self::Err> {
        let expected = "must be a ledger's number and its declared decimals, such as 978=2";
        let (ledger, decimals) = text.split_once('=').ok_or(expected)?;
        Ok(Rescale { ledger: ledger.parse().map_err(|_| expected)?, decimals: decimals.parse().map_err(|_| expected)? })
    }
}

/// Writes the declarations in one transaction, except for those that conflict with the copy. Returns the conflicts.
pub(super) async fn apply(
    database: &Database,
    position: Position,
    declarations: &[Declaration],
    rescales: &[Rescale],
) -> Result<Vec<String>, Failure> {
    database.begin(position, position).await?;
    let stored_ledgers = database.stored_ledgers().await?;
    let mut zones: Vec<&str> = declarations.iter().map(|declaration| declaration.time_zone.as_str()).collect();
    zones.retain(|zone| !zone.is_empty());
    let unusable_zones = database.unusable_time_zones(&zones).await?;

    let mut accepted = Vec::new();
    let mut conflicts = Vec::new();
    let mut conflict_rows = Vec::new();
    for declaration in declarations {
        let stored = stored_ledgers.get(&declaration.number);
        if let Some(reason) = conflict(declaration, stored, &unusable_zones, rescales) {
            let message = format!("the declaration of ledger {} wasn't applied: {reason}", declaration.name);
            error!("{message}");
            conflicts.push(message);
            conflict_rows.push(vec![value(declaration.number), value(reason)]);
        } else {
            warn_of_changed_reports(declaration, stored);
            accepted.push(declaration.clone());
        }
    }

    let numbers: Vec<u32> = accepted.iter().map(|declaration| declaration.number).collect();
    for rows in rows_of(&accepted) {
        database.delete_ledgers(rows.table, &numbers).await?;
        database.insert(&rows.encode()).await?;
    }
    database.run("DELETE FROM declaration_conflicts").await?;
    database.insert(&Rows::new(&CONFLICTS, conflict_rows).encode()).await?;
    database.commit().await?;
    Ok(conflicts)
}

/// Returns why the copy can't apply a declaration, and what the operator can do.
fn conflict(
    declaration: &Declaration,
    stored: Option<&StoredLedger>,
    unusable_zones: &[String],
    rescales: &[Rescale],
) -> Option<String> {
    let Declaration { number, decimals, time_zone, .. } = declaration;
    if unusable_zones.contains(time_zone) {
        return Some(unusable_zone(time_zone));
    }
    let stored_decimals = stored?.decimals;
    if stored_decimals == *decimals || rescales.contains(&Rescale { ledger: *number, decimals: *decimals }) {
        return None;
    }
    Some(format!(
        "it has {decimals} decimals, but the copy has {stored_decimals}; correct the declaration, or start the \
         publisher with --rescale {number}={decimals}, which changes this ledger's amounts in all reports"
    ))
}

/// Explains why PostgreSQL can't use a time zone.
pub(super) fn unusable_zone(time_zone: &str) -> String {
    format!(
        "PostgreSQL doesn't read the time_zone {time_zone} as an IANA time zone; use a city-based name from \
         pg_timezone_names, such as Europe/Berlin, or update the server's time zone data"
    )
}

fn warn_of_changed_reports(declaration: &Declaration, stored: Option<&StoredLedger>) {
    let Some(stored) = stored else { return };
    let ledger = declaration.number;
    if stored.decimals != declaration.decimals {
        warn!(ledger, from = stored.decimals, to = declaration.decimals, "rescaling the ledger's amounts");
    }
    if stored.time_zone != declaration.time_zone {
        warn!(ledger, time_zone = %declaration.time_zone, "the ledger's time zone has changed, also for past days");
    }
}

const LEDGERS: Table = Table {
    name: "ledgers",
    columns: "ledger, name, currency, decimals, label, time_zone, revision",
    key: &[KeyType::Integer],
};
const ACCOUNT_KINDS: Table = Table {
    name: "account_kinds",
    columns: "ledger, code, name, label, account_type, is_debit_side",
    key: &[KeyType::Integer, KeyType::Integer],
};
const TRANSFER_KINDS: Table =
    Table { name: "transfer_kinds", columns: "ledger, code, name, label", key: &[KeyType::Integer, KeyType::Integer] };
const ACCOUNT_LABELS: Table =
    Table { name: "account_labels", columns: "ledger, account_id, label", key: &[KeyType::Integer, KeyType::Text] };
const CONFLICTS: Table = Table { name: "declaration_conflicts", columns: "ledger, reason", key: &[KeyType::Integer] };

/// Returns the rows of declarations that are in the order of their numbers. The rows are in the order of their keys.
pub(super) fn rows_of(declarations: &[Declaration]) -> [Rows; 4] {
    [
        Rows::new(&LEDGERS, declarations.iter().map(ledger)),
        Rows::new(&ACCOUNT_KINDS, declarations.iter().flat_map(account_kinds)),
        Rows::new(&TRANSFER_KINDS, declarations.iter().flat_map(transfer_kinds)),
        Rows::new(&ACCOUNT_LABELS, declarations.iter().flat_map(account_labels)),
    ]
}

fn ledger(declaration: &Declaration) -> Row {
    vec![
        value(declaration.number),
        value(&declaration.name),
        value(&declaration.currency),
        value(declaration.decimals),
        optional(declaration.label.as_str()),
        optional(declaration.time_zone.as_str()),
        value(declaration.revision),
    ]
}

fn account_kinds(declaration: &Declaration) -> Vec<Row> {
    let mut kinds = Vec::from_iter(&declaration.accounts);
    kinds.sort_by_key(|kind| kind.code);
    let mut rows = Vec::new();
    for kind in kinds {
        rows.push(vec![
            value(declaration.number),
            value(kind.code),
            value(&kind.name),
            optional(kind.label.as_str()),
            value(kind.r#type().as_str_name().trim_start_matches("ACCOUNT_TYPE_").to_lowercase()),
            boolean(kind.is_debit_side()),
        ]);
    }
    rows
}

fn transfer_kinds(declaration: &Declaration) -> Vec<Row> {
    let mut kinds = Vec::from_iter(&declaration.transfers);
    kinds.sort_by_key(|kind| kind.code);
    let mut rows = Vec::new();
    for kind in kinds {
        rows.push(vec![value(declaration.number), value(kind.code), value(&kind.name), optional(kind.label.as_str())]);
    }
    rows
}

fn account_labels(declaration: &Declaration) -> Vec<Row> {
    let mut rows = Vec::new();
    for label in &declaration.labels {
        rows.push(vec![value(declaration.number), value(u128_from_wire(&label.account_id)), value(&label.text)]);
    }
    rows.sort();
    rows
}
