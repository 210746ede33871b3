//! Opening balances: converts the lots of another operator to the files that `jangbu import` reads.
//!
//! Each lot is one transfer of its remaining amount from the trust account, with the code `OPENING`:
//!
//! | field | value |
//! |---|---|
//! | `id` | `Chart::opening_id` of the wallet and the lot's id |
//! | `reference` | the wallet's reference, by which its lots are found (`lots.rs`) |
//! | `user_data_128` | the lot's id |
//! | `user_data_64` | the purchase's amount in the high half, its subsidy in the low half; 0 if they weren't given |
//! | `user_data_32` | the purchase's day; 0 if it wasn't given |
//!
//! Terms
//! * A *lot* is money that came into a wallet at once, such as one purchase. Lots are spent oldest first.
//! * The *trust account* stands for the scheme's money at the bank.
//!
//! Invariants
//! * User data gives a refund right only under that id, which the secret derives. Other opening balances may hold any
//!   user data.
//! * The id doesn't depend on the purchase's details, so a lot that is imported again with other details isn't credited
//!   twice.

use std::collections::BTreeMap;

use jangbu_client::{Account, Amount, Text, Transfer, TransferId};
use jangbu_program::{
    Failure,
    table::{self, Columns, NamedRow, Others},
};
use serde_json::{Value, json};

use crate::{
    cell,
    chart::{Chart, Kind, code},
    lots,
    terms::{Day, Form, Scheme},
};

/// The columns of a file of lots, which may have them in any order.
pub const COLUMNS: [&str; 6] = ["wallet", "lot", "remaining", "purchase_amount", "subsidy", "purchase_day"];

/// What a file of lots adds to the ledger.
#[derive(Debug)]
pub struct Import {
    pub accounts: Vec<Account>,
    /// The lots, in the order in which they are spent: first the lots without a purchase, then by the purchase's day.
    pub transfers: Vec<Transfer>,
    /// Each transfer's line in the file.
    pub(crate) lines: BTreeMap<TransferId, u64>,
}

impl Import {
    /// Reads a table with [`COLUMNS`]. The error names the file as `name`, and each invalid row by line and field.
    pub fn read(name: &str, csv: &[u8], chart: &Chart, scheme: &Scheme, today: Day) -> Result<Import, Failure> {
        let cap = u128::from(scheme.on(today).holding_cap);
        let mut holdings = BTreeMap::<u128, u128>::new();
        let mut line_numbers = BTreeMap::new();
        let mut transfers = Vec::new();
        let mut add_lot = |row: &NamedRow| -> Result<(), String> {
            let (wallet, transfer) = parse_row(row, chart, scheme, today)?;
            if line_numbers.insert(transfer.id, row.line()).is_some() {
                return Err("lot: an earlier row has the same wallet and lot".into());
            }
            let holding = holdings.entry(wallet).or_default();
            *holding += transfer.amount.0;
            if *holding > cap {
                return Err(format!("remaining: the wallet would hold {holding}, but the holding cap is {cap}"));
            }
            transfers.push(transfer);
            Ok(())
        };

        let mut problems = Vec::new();
        let columns = Columns::Named { required: &COLUMNS, optional: &[], others: Others::Refused };
        table::read(name, csv, columns, |row| {
            if let Err(problem) = add_lot(row) {
                problems.push(format!("line {}, {problem}", row.line()));
            }
            Ok(())
        })?;
        refuse_problems(name, &problems)?;

        transfers.sort_by_key(|transfer| transfer.user_data_32);
        let accounts = holdings.keys().map(|wallet| chart.account(Kind::Wallet, *wallet)).collect();
        Ok(Import { accounts, transfers, lines: line_numbers })
    }

    /// Returns the count and the sum of all lots, and of the lots that aren't refundable: as JSON, and as text.
    pub fn summary(&self) -> (Value, String) {
        let total: u128 = self.transfers.iter().map(|lot| lot.amount.0).sum();
        let plain = self.transfers.iter().filter(|lot| lot.user_data_64 == 0);
        let plain_count = plain.clone().count();
        let plain_total = plain.map(|lot| lot.amount.0).sum::<u128>();
        let wallets = self.accounts.len();
        let lots = self.transfers.len();
        let text = format!(
            "wallets: {wallets}\nlots: {lots} ({total} won)\nnot refundable (no purchase_amount, subsidy or \
             purchase_day): {plain_count} ({plain_total} won)"
        );
        let plain = json!({"lots": plain_count, "amount": plain_total.to_string()});
        (json!({"wallets": wallets, "lots": lots, "amount": total.to_string(), "not_refundable": plain}), text)
    }

    pub fn accounts_csv(&self) -> String {
        let mut csv = String::from("id,ledger,code,flags,user_data_128\n");
        for Account { id, ledger, code, user_data_128, .. } in &self.accounts {
            csv += &format!("{id},{ledger},{code},debits_must_not_exceed_credits,{user_data_128}\n");
        }
        csv
    }

    pub fn transfers_csv(&self) -> String {
        let mut csv = String::from(
            "id,debit_account_id,credit_account_id,amount,ledger,code,user_data_128,user_data_64,user_data_32,reference\n",
        );
        for transfer in &self.transfers {
            let Transfer { id, debit_account_id: from, credit_account_id: to, ledger, code, .. } = transfer;
            let Transfer { amount, user_data_128: lot, user_data_64: purchase, user_data_32: day, .. } = transfer;
            let reference = transfer.text.reference();
            csv += &format!("{id},{from},{to},{},{ledger},{code},{lot},{purchase},{day},{reference}\n", amount.0);
        }
        csv
    }
}

/// Fails if the file of lots that is called `name` has any problems, and lists them.
pub fn refuse_problems(name: &str, problems: &[String]) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::usage(format!("{name} is invalid, so nothing was written:\n{}", problems.join("\n"))))
}

/// Parses and checks a row. Returns the wallet's number and the lot's transfer. An error begins with its field.
fn parse_row(row: &NamedRow, chart: &Chart, scheme: &Scheme, today: Day) -> Result<(u128, Transfer), String> {
    let wallet = row.parse("wallet", cell::number::<u128>)?;
    // A refund names the lot by this id.
    let lot = row.parse("lot", cell::id)?;
    let remaining = row.parse("remaining", cell::number::<u32>)?;
    let account = chart.wallet(wallet);
    let plain = Transfer {
        id: chart.opening_id(account, lot),
        debit_account_id: chart.trust,
        credit_account_id: account,
        amount: Amount(remaining.into()),
        ledger: chart.ledger,
        code: code::OPENING,
        user_data_128: lot,
        text: Text::new(&lots::reference(account), "").expect("an account's id is a valid reference"),
        ..Transfer::default()
    };
    if ["purchase_amount", "subsidy", "purchase_day"].iter().all(|column| row.get(column).is_empty()) {
        return Ok((wallet, plain));
    }

    let amount = row.parse("purchase_amount", cell::number::<u32>)?;
    let subsidy = row.parse("subsidy", cell::number::<u32>)?;
    let day = row.parse("purchase_day", cell::day)?;
    if day > today {
        return Err("purchase_day: must not be in the future".into());
    }
    let valid_years = scheme.on(day).valid_years;
    if scheme.valid_until(Form::Digital, day, today) < today {
        return Err(format!("purchase_day: the voucher has expired; it was valid for {valid_years} years"));
    }
    if amount < remaining.max(1) {
        return Err("purchase_amount: must be greater than 0 and at least the remaining amount".into());
    }
    if subsidy > amount {
        return Err("subsidy: must not exceed the purchase amount".into());
    }

    let user_data_64 = (u64::from(amount) << 32) | u64::from(subsidy);
    Ok((wallet, Transfer { user_data_64, user_data_32: day.0, ..plain }))
}
