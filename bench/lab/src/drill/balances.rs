//! Balances of another operator as CSV files, which `jangbu import` reads: right ones, and ones with errors.
//!
//! The codes of accounts and transfers are those of the voucher service (`vouchers/`).

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use jangbu_ledger::{AccountId, TransferId};
use jangbu_migrate::import;
use jangbu_program::failure::{Failure, IoContext as _};

/// The ledger of the voucher service.
pub const LEDGER: u32 = 410;

/// Won that each wallet begins with: enough for every payment of a drill.
const BALANCE: u64 = 300_000;

/// Few, so that an import leaves time for payments beside it.
const ROWS_PER_REQUEST: u32 = 500;

/// A wallet's number and its ids in the ledger, which only the service can derive.
#[derive(Clone, Copy, Debug)]
pub struct Wallet {
    number: u128,
    account: AccountId,
    trust_account: AccountId,
    opening_transfer: TransferId,
}

impl Wallet {
    /// Reads the output of `jangbu-vouchers ids --wallets --out`. `None`: it is something else.
    pub fn parse_all(csv: &str) -> Option<Vec<Wallet>> {
        let rows = csv.strip_prefix("wallet,account_id,trust_account_id,opening_transfer_id\n")?;
        rows.lines().map(Wallet::parse).collect()
    }

    fn parse(row: &str) -> Option<Wallet> {
        let mut cells = row.split(',').map(|cell| cell.parse::<u128>().ok());
        Some(Wallet {
            number: cells.next()??,
            account: AccountId(cells.next()??),
            trust_account: AccountId(cells.next()??),
            opening_transfer: TransferId(cells.next()??),
        })
    }
}

/// The errors of one file, by what is wrong with them.
#[derive(Default)]
pub struct Planted {
    /// Lines that can't be read as a transfer.
    pub lines: Vec<u64>,
    /// A wallet whose recorded balance isn't the sum of its transfers.
    pub balance: Option<AccountId>,
}

/// Writes the files for these wallets, and returns the import of them. `has_errors`: as they come from a hurried
/// operator.
pub fn write(
    directory: &Path,
    name: &str,
    wallets: &[Wallet],
    has_errors: bool,
) -> Result<(import::Arguments, Planted), Failure> {
    let mut accounts = String::from("id,ledger,code,flags,user_data_128,balance\n");
    let mut transfers = String::from("id,debit_account_id,credit_account_id,amount,ledger,code,reference\n");
    let mut planted = Planted::default();
    for (&Wallet { number, account, trust_account, opening_transfer }, index) in wallets.iter().zip(0..) {
        let mut id = opening_transfer;
        let mut amount = BALANCE.to_string();
        let mut recorded = BALANCE;
        match index {
            2 if has_errors => amount = format!("-{BALANCE}"),
            3 if has_errors => amount = "300.000".into(),
            5 if has_errors => id = wallets[0].opening_transfer,
            7 if has_errors => {
                recorded = BALANCE + 1;
                planted.balance = Some(account);
            }
            _ => {}
        }
        if has_errors && matches!(index, 2 | 3 | 5) {
            // The header is line 1.
            planted.lines.push(index + 2);
        }
        let written = writeln!(accounts, "{account},{LEDGER},1,debits_must_not_exceed_credits,{number},{recorded}")
            .and_then(|()| writeln!(transfers, "{id},{trust_account},{account},{amount},{LEDGER},6,{account}"));
        written.expect("a string can grow");
    }
    let file = |kind: &str, content: &str| -> Result<PathBuf, Failure> {
        let path = directory.join(format!("{name}-{kind}.csv"));
        fs::write(&path, content).during(|| path.display().to_string())?;
        Ok(path)
    };
    let arguments = import::Arguments::csv(file("transfers", &transfers)?, file("accounts", &accounts)?);
    Ok((import::Arguments { batch: ROWS_PER_REQUEST, dry_run: has_errors, ..arguments }, planted))
}
