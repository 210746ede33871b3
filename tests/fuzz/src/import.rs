//! Files that people import.

use jangbu_formats::import::{
    amount::Scale,
    csv::CsvOptions,
    date,
    extract::{Extract, Origin},
};

/// The first byte is the scale and a few options; a zero byte separates the transfers from the accounts. If
/// the first column is `timestamp`, the ids are derived from the cells, as for a bank's statement.
pub fn import_csv(bytes: &[u8]) {
    let Some((&options, bytes)) = bytes.split_first() else { return };
    let mut tables = bytes.splitn(2, |byte| *byte == 0);
    let transfers = tables.next().unwrap_or_default();
    let accounts = tables.next();
    let is_statement = transfers.starts_with(b"timestamp");
    let id_from: &[&str] = if is_statement { &["timestamp", "amount", "reference"] } else { &[] };
    let reading = CsvOptions {
        notation: (options >= 128).then(|| "1.234,56".parse().expect("it is one")),
        scale: Scale::All(u32::from(options % 19)),
        id_from: id_from.iter().map(|name| name.to_string()).collect(),
        text_ids: options & 64 != 0,
        newest_first: options & 32 != 0,
        date_order: date::Order::Dmy,
        time_zone: Some("America/Santiago".parse().expect("it is one")),
        currency: Some("$".into()),
        ..CsvOptions::default()
    };
    let extract = match Extract::read(transfers, accounts, &reading, Origin::File, true) {
        Ok(extract) => extract,
        Err(failure) => return assert!(failure.message.ends_with("isn't valid UTF-8"), "{failure}"),
    };
    assert!(extract.problems.iter().all(|problem| !problem.reason.is_empty()), "each invalid row has a reason");
    for (index, row) in extract.rows().enumerate() {
        let row = row.expect("a row is read as it was written");
        assert_eq!(extract.find(row.transfer.id), Some(index), "each row has an id of its own");
    }
    let totals = extract.control_totals();
    assert_eq!(totals.ledgers.iter().map(|ledger| ledger.transfers).sum::<u64>(), totals.rows, "no row is lost");
}
