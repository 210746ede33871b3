//! Applies the cluster's declarations to the options with which a source is read, and checks the scale against them.
//!
//! Invariants
//! * No amount is shifted by a number of places that contradicts its ledger's declaration.
//! * One nonzero scale never applies to several undeclared ledgers, whose currencies may have different decimals.

use std::collections::BTreeSet;

use jangbu_formats::import::{amount::Scale, csv::CsvOptions};
use jangbu_program::{charts::LedgerArgument, failure::Failure};
use jangbu_proto::chart::{self, Charts};

const IN_CURRENCY: &str = "--in-currency (in a migration file, `in_currency = true`)";

/// Returns whether the options can't be applied or checked without the declarations.
pub fn are_required(reading: &CsvOptions) -> bool {
    let has_ledger_name = reading.set.get("ledger").is_some_and(|ledger| chart::is_word(ledger));
    // These options accept `50.00` and `€50`, which aren't minor units if the ledger is declared with decimals.
    let accepts_major_units = reading.notation.is_some() || reading.currency.is_some();
    has_ledger_name || accepts_major_units || !matches!(reading.scale, Scale::All(0))
}

/// Adds the declared decimals, currencies and time zones to the options, and resolves the name in `--set ledger=NAME`.
pub fn apply(charts: &Charts, reading: &mut CsvOptions) -> Result<(), Failure> {
    for declaration in charts.iter() {
        reading.declared_decimals.insert(declaration.number, declaration.decimals);
        reading.declared_currencies.insert(declaration.number, declaration.currency.clone());
        if !declaration.time_zone.is_empty() {
            let zone = declaration.time_zone.parse().map_err(|reason: String| Failure::general(reason))?;
            reading.declared_time_zones.insert(declaration.number, zone);
        }
    }
    if let Scale::Declared(places) = &mut reading.scale {
        places.clone_from(&reading.declared_decimals);
    }
    // The number replaces the name, so that `--id-from ledger` derives the same ids from both.
    if let Some(ledger) = reading.set.get_mut("ledger")
        && chart::is_word(ledger)
    {
        *ledger = LedgerArgument::Name(ledger.clone()).resolve(charts)?.to_string();
    }
    Ok(())
}

/// Fails if the scale might shift the amounts of one of a source's ledgers by a wrong number of places.
pub fn check_scale(reading: &CsvOptions, ledgers: &BTreeSet<u32>) -> Result<(), Failure> {
    let mut undeclared = Vec::new();
    for &ledger in ledgers {
        let Some(&decimals) = reading.declared_decimals.get(&ledger) else {
            undeclared.push(ledger.to_string());
            continue;
        };
        // A scale of 0 reads minor units, and the parser refuses a cell that is written in the currency.
        if let Some(places @ 1..) = reading.scale.of(ledger)
            && places != decimals
        {
            let message = format!("the scale is {places}, but ledger {ledger} is declared with {decimals} decimals");
            return Err(Failure::usage(message).advise(format!("replace the scale with {IN_CURRENCY}")));
        }
    }

    let listed = undeclared.join(", ");
    match reading.scale {
        Scale::Declared(_) if !undeclared.is_empty() => {
            Err(Failure::usage(format!("the amounts can't be scaled, because these ledgers aren't declared: {listed}"))
                .advise("declare them with `jangbu ledger apply`, and check that you specified the cluster"))
        }
        Scale::All(places @ 1..) if undeclared.len() > 1 => {
            Err(Failure::usage(format!("the scale {places} would apply to several undeclared ledgers: {listed}"))
                .advise(format!("declare them with `jangbu ledger apply`, and replace the scale with {IN_CURRENCY}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jangbu_formats::import::extract::{Extract, Origin};

    use super::*;

    #[test]
    fn a_query_with_decimals_is_not_read_as_minor_units_of_a_declared_ledger() {
        let reading = CsvOptions { declared_decimals: BTreeMap::from([(410, 0), (978, 2)]), ..CsvOptions::default() };
        for (amount, ledger, is_accepted) in
            [("50.00", 978, false), ("5000", 978, true), ("50.00", 410, true), ("50.00", 1, true)]
        {
            let header = "id,debit_account_id,credit_account_id,amount,ledger,code,position";
            let rows = format!("{header}\n1,2,3,{amount},{ledger},1,1\n");
            let extract = Extract::read(rows.as_bytes(), None::<&[u8]>, &reading, Origin::Query, false).unwrap();
            assert_eq!(extract.problems.is_empty(), is_accepted, "{amount} in ledger {ledger}");
        }
    }

    #[test]
    fn a_scale_must_agree_with_the_declarations_and_covers_at_most_one_undeclared_ledger() {
        let declared_decimals = BTreeMap::from([(410, 0), (978, 2)]);
        let by_ledger = |places: [(u32, u32); 2]| Scale::ByLedger(places.into());
        for (scale, ledgers, is_accepted) in [
            (Scale::All(0), vec![1, 2, 410, 978], true),
            (Scale::All(2), vec![1, 978], true),
            (Scale::All(2), vec![1, 2], false),
            (Scale::All(2), vec![410], false),
            (by_ledger([(1, 2), (2, 3)]), vec![1, 2], true),
            (by_ledger([(410, 0), (978, 3)]), vec![410, 978], false),
            (Scale::Declared(declared_decimals.clone()), vec![410, 978], true),
            (Scale::Declared(declared_decimals.clone()), vec![1, 978], false),
        ] {
            let reading = CsvOptions { scale, declared_decimals: declared_decimals.clone(), ..CsvOptions::default() };
            let checked = check_scale(&reading, &BTreeSet::from_iter(ledgers.iter().copied()));
            assert_eq!(checked.is_ok(), is_accepted, "{} for {ledgers:?}", reading.scale);
        }
    }
}
