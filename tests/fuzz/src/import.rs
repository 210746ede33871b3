//! Files that people import.

use jangbu_archive::import::csv;

/// The first byte is the scale, and whether amounts have a comma before their decimals; a zero byte separates the transfers from
/// the accounts.
pub fn import_csv(bytes: &[u8]) {
    let Some((scale, bytes)) = bytes.split_first() else { return };
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (transfers, accounts) = text.split_once('\0').map_or((text, None), |(one, other)| (one, Some(other)));
    let reading = csv::Reading {
        notation: (*scale >= 128).then(|| "1.234,56".parse().expect("it is one")),
        scale: u32::from(scale % 19),
        ..csv::Reading::default()
    };
    let plan = csv::plan(transfers, accounts, &reading);
    assert!(plan.refused.iter().all(|row| !row.reason.is_empty()), "each refused row has a reason");
    if plan.refused.is_empty() {
        assert!(plan.transfers.len() as u64 >= plan.rows_count, "no row is lost");
        let _ = (plan.control_totals(), plan.sums().map(|sums| plan.end_balances_that_differ(&sums)));
    }
}
