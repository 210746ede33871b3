//! The scheme's dated terms: discount, limits, refund rules, validity and the calendar of payouts, read from a file
//! that is checked at start.
//!
//! Terms
//! * The *holding cap* is the most that a wallet may hold.
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.
//!
//! Invariants
//! * There are terms for each day from the first section on, and a purchase keeps those of its day.
//!
//! Not here: what the terms mean for a wallet (`rules.rs`).

use serde::Deserialize;

pub use crate::day::Day;
use crate::note::PublicKey;

/// The configuration of a voucher scheme: the whole file of terms.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scheme {
    /// The ledger of the vouchers.
    pub ledger: u32,
    /// The business days from a sale to its payout.
    pub settlement_days: u8,
    pub holidays: Vec<Day>,
    pub paper_keys: Vec<PublicKey>,
    /// The most that a merchant's page queues without a confirmation, in won.
    pub offline_cap: u64,
    /// A smaller payment is refused, in won. The minimum has no date, so that payments don't depend on a clock.
    #[serde(default)]
    pub payment_minimum: u64,
    /// The number of days after a sale in which its merchant can cancel it. Later, only the operator can.
    #[serde(default = "default_merchant_cancel_days")]
    pub merchant_cancel_days: u16,
    pub budgets: Vec<Budget>,
    /// The sections of terms, oldest first.
    pub terms: Vec<Terms>,
    #[serde(default)]
    pub extensions: Vec<Extension>,
}

/// A week lets a terminal repeat its cancel after an outage that lasts over a long weekend.
fn default_merchant_cancel_days() -> u16 {
    7
}

/// Compensation by time: more days of validity for the vouchers that were bought in a period.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Extension {
    /// The first day on which the extension is in force.
    pub from: Day,
    pub days: u16,
    pub vouchers: Form,
    /// The first day of purchase that the extension covers. By default there is no such bound.
    pub bought_from: Option<Day>,
    /// The last day of purchase that the extension covers. The default is `from`.
    pub bought_until: Option<Day>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    Digital,
    Paper,
    All,
}

/// Public money for discounts and compensations.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    pub name: String,
    pub amount: u64,
}

/// The terms that apply from a day on. Amounts are in won.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Terms {
    pub from: Day,
    pub discount_percent: u8,
    /// The least that a person may buy at once.
    pub purchase_minimum: u64,
    /// The most that a person may buy in a calendar month.
    pub purchase_limit: u64,
    /// The most that a wallet may hold.
    pub holding_cap: u64,
    /// The years for which a voucher is valid. An expired note is refused, and `expire` ends a digital voucher.
    pub valid_years: u8,
    /// The number of days after a purchase in which it is refunded in full, if it is unused.
    pub full_refund_days: u16,
    /// The share of a purchase that must be used before its rest is refunded.
    pub refund_used_percent: u8,
    /// The largest purchase to which `small_refund_used_percent` applies instead of `refund_used_percent`.
    pub small_purchase: u64,
    pub small_refund_used_percent: u8,
    pub paper_discount_percent: u8,
    /// The most paper that a person may buy in a calendar month.
    pub paper_purchase_limit: u64,
    /// The most that a merchant is paid for paper in a calendar month.
    pub paper_payout_cap: u64,
}

impl Scheme {
    /// Reads and checks the file's text. An error names what is wrong.
    pub fn parse(text: &str) -> Result<Scheme, String> {
        let scheme: Scheme = toml::from_str(text).map_err(|error| error.to_string())?;
        scheme.check()?;
        Ok(scheme)
    }

    /// Fails at the first value that is out of range, out of order or duplicated.
    fn check(&self) -> Result<(), String> {
        if self.ledger == 0 || self.terms.is_empty() {
            return Err("a scheme must have a ledger greater than 0 and at least one `terms` section".into());
        }
        for pair in self.terms.windows(2) {
            if pair[0].from >= pair[1].from {
                return Err(format!(
                    "the terms from {} are listed after the terms from {}",
                    pair[1].from.0, pair[0].from.0
                ));
            }
        }

        for terms in &self.terms {
            if terms.valid_years == 0 {
                return Err(format!("valid_years must not be 0 in the terms from {}", terms.from.0));
            }
            let percentages = [
                terms.discount_percent,
                terms.paper_discount_percent,
                terms.refund_used_percent,
                terms.small_refund_used_percent,
            ];
            if percentages.iter().any(|percent| *percent > 100) {
                return Err(format!("a percentage in the terms from {} is greater than 100", terms.from.0));
            }
        }

        if self.settlement_days > 30 {
            return Err("settlement_days must be at most 30".into());
        }
        for Extension { from, days, bought_from, bought_until, .. } in &self.extensions {
            let last_day = bought_until.unwrap_or(*from);
            let is_period_empty = bought_from.is_some_and(|first_day| first_day > last_day);
            if *days == 0 || is_period_empty {
                return Err(format!(
                    "the extension from {from} has no effect: check its days, bought_from and bought_until"
                ));
            }
        }

        for (index, Budget { name, .. }) in self.budgets.iter().enumerate() {
            if self.budgets[..index].iter().any(|earlier| earlier.name == *name) {
                return Err(format!(
                    "two budgets are named {name}: names must be unique, because each name is funded only once"
                ));
            }
        }
        Ok(())
    }

    /// Returns the terms of a day. The first section also applies to the days before it.
    pub fn on(&self, day: Day) -> &Terms {
        self.terms.iter().rev().find(|terms| terms.from <= day).unwrap_or(&self.terms[0])
    }

    /// Returns the last valid day of a voucher that was bought on a day, with the extensions that are in force today.
    pub fn valid_until(&self, form: Form, bought: Day, today: Day) -> Day {
        let mut last_day = bought.plus_years(self.on(bought).valid_years);
        for extension in &self.extensions {
            let period = extension.bought_from.unwrap_or(bought)..=extension.bought_until.unwrap_or(extension.from);
            let covers_form = extension.vouchers == form || extension.vouchers == Form::All;
            if extension.from <= today && covers_form && period.contains(&bought) {
                last_day = last_day.plus_days(extension.days);
            }
        }
        last_day
    }

    /// Returns the day on which the sales of a day are paid out.
    pub fn payout_day(&self, sold: Day) -> Day {
        // The series ends at a day that can't be advanced.
        let days = std::iter::successors(Some(sold), |day| Some(day.plus_days(1)).filter(|next| next > day));
        let business_days = days.skip(1).filter(|day| !day.is_weekend() && !self.holidays.contains(day));
        business_days.take(self.settlement_days.into()).last().unwrap_or(sold)
    }

    /// Returns the first day whose sales aren't due yet on `day`, or `None` if `day` is not a payout day.
    pub fn cut_off(&self, day: Day) -> Option<Day> {
        let mut last_due = day;
        while self.payout_day(last_due) > day {
            last_due = last_due.previous()?;
        }
        if self.payout_day(last_due) == day { Some(last_due.plus_days(1)) } else { None }
    }
}

impl Terms {
    /// Returns what the state pays of a purchase.
    pub fn subsidy(&self, amount: u128) -> u128 {
        amount * u128::from(self.discount_percent) / 100
    }

    pub fn paper_subsidy(&self, amount: u128) -> u128 {
        amount * u128::from(self.paper_discount_percent) / 100
    }

    /// Returns how much of a purchase must be used before its rest is refunded.
    pub fn used_before_refund(&self, amount: u128) -> u128 {
        let is_small = amount <= self.small_purchase.into();
        let percent = if is_small { self.small_refund_used_percent } else { self.refund_used_percent };
        (amount * u128::from(percent)).div_ceil(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_from_any_user_data_can_be_advanced() {
        assert!(Day(99_991_231).plus_days(7) >= Day(99_991_231));
        assert!(Day(u32::MAX).plus_years(5) >= Day(99_991_231));
    }

    const FILE: &str = include_str!("../terms.toml");

    #[test]
    fn a_day_begins_at_midnight_in_korea() {
        let march: u64 = 1_740_754_800_000_000_000; // 2025-02-28 15:00 UTC
        assert_eq!((Day::at(march - 1), Day::at(march)), (Day(20250228), Day(20250301)));
        assert_eq!(Day(20250228).plus_days(7), Day(20250307));
        assert_eq!((Day(20240229).plus_years(5), Day(20240229).plus_years(4)), (Day(20290301), Day(20280229)));
    }

    #[test]
    fn terms_hold_from_their_day_until_the_next() {
        let scheme = Scheme::parse(FILE).expect("the file in the repository is right");
        let discounts = [20250109, 20250110, 20250210, 20250211].map(|day| scheme.on(Day(day)).discount_percent);
        assert_eq!(discounts, [10, 15, 15, 10]);
    }

    #[test]
    fn invalid_terms_are_refused_with_the_reason() {
        let refused = |from: &str, to: &str| Scheme::parse(&FILE.replacen(from, to, 1)).expect_err("it makes no sense");
        assert!(refused("2025-01-10", "2025-02-11").contains("20250211"));
        assert!(refused("discount_percent = 15", "discount_percent = 101").contains("20250110"));
        assert!(refused("valid_years = 5", "valid_years = 0").contains("valid_years"));
        assert!(refused("purchase_limit", "purchase_limits").contains("purchase_limits"));
        assert!(refused("2025-01-10", "2025-01-10T00:00:00").contains("must be a date"));
        assert!(refused("[[terms]]", "[[budgets]]\nname = \"2025\"\namount = 1\n[[terms]]").contains("2025"));
    }
}
