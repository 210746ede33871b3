//! The declarations of a viewer's ledgers, as the pages need them.
//!
//! Invariants
//! * Declarations are read with the viewer's own client and never cached, so the nodes decide which ones it sees.
//!
//! Not here: the names and labels of accounts (`parties.rs`).

use std::collections::BTreeMap;

use jangbu_client::{Client, ClientError};
use jangbu_cluster::connection::is_denial;
use jangbu_proto::jangbu::v1::Declaration;
use serde::Serialize;

/// A declared ledger. Each name in it is the label, if the declaration has one.
#[derive(Serialize)]
pub(crate) struct LedgerView {
    name: String,
    currency: String,
    decimals: u32,
    /// The time zone in which the ledger's days begin and end. An empty string means UTC.
    time_zone: String,
    /// The names of the kinds of account, by code.
    account_kinds: BTreeMap<u32, String>,
    /// The names of the kinds of transfer, by code.
    transfer_kinds: BTreeMap<u32, String>,
    /// The codes of the accounts whose balance is shown as debits less credits.
    debit_side_codes: Vec<u32>,
}

impl LedgerView {
    fn of(declaration: &Declaration) -> LedgerView {
        let shown = |name: &str, label: &str| if label.is_empty() { name.to_owned() } else { label.to_owned() };
        let Declaration { accounts, transfers, .. } = declaration;
        LedgerView {
            name: shown(&declaration.name, &declaration.label),
            currency: declaration.currency.clone(),
            decimals: declaration.decimals,
            time_zone: declaration.time_zone.clone(),
            account_kinds: accounts.iter().map(|kind| (kind.code, shown(&kind.name, &kind.label))).collect(),
            transfer_kinds: transfers.iter().map(|kind| (kind.code, shown(&kind.name, &kind.label))).collect(),
            debit_side_codes: accounts.iter().filter(|kind| kind.is_debit_side()).map(|kind| kind.code).collect(),
        }
    }
}

/// Returns the declared ledgers that a client may list, by number.
pub(crate) async fn read(client: &Client) -> Result<BTreeMap<u32, LedgerView>, ClientError> {
    match client.ledgers().await {
        Ok(declared) => Ok(declared.iter().map(|ledger| (ledger.number, LedgerView::of(ledger))).collect()),
        Err(ClientError::NotAllowed { reason, .. }) if is_denial(&reason) => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}
