//! The rules' file: which ledger is watched, what its codes mean, the rules, and the bounds of automatic freezes.
//!
//! Terms
//! * A *feature* is a value that describes a payment or the past of its accounts (`features.rs`).
//! * A *signal* is a condition in the rules' file. It *marks* the payments for which it holds, and a payee's windows
//!   count the payers of marked payments.
//!
//! Invariants
//! * A file with a mistake is refused as a whole, with the line.

use std::{path::Path, time::Duration};

use jangbu_client::{Account, AccountId};
use jangbu_program::{Failure, small_file, text, time_zone::TimeZone};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use toml::Spanned;

use crate::{
    condition::Condition,
    window::{DAY, SIGNALS_MAX},
};

/// The name that the model's alerts have in place of a rule's name.
pub(crate) const MODEL: &str = "model";
/// The name of the alerts about a freeze that should have ended.
pub(crate) const OVERDUE: &str = "overdue-freeze";

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) ledger: u32,
    pub(crate) alerts_ledger: u32,
    /// The time zone of days, and of the feature `hour`.
    #[serde(default, deserialize_with = "time_zone")]
    pub(crate) time_zone: TimeZone,
    /// The codes of the transfers that are judged as payments.
    pub(crate) payments: Vec<u16>,
    /// The codes of the transfers that top up a payer's account.
    #[serde(default)]
    pub(crate) fundings: Vec<u16>,
    /// Transfers with these codes give a whole payment back to its payer.
    #[serde(default)]
    pub(crate) cancels: Vec<u16>,
    /// Payments below this amount are ignored.
    #[serde(default)]
    pub(crate) payment_min: u64,
    /// The codes of customers' accounts. All other accounts belong to the scheme, which operates the ledger.
    customers: Vec<u16>,
    #[serde(default)]
    pub(crate) freeze: Freeze,
    #[serde(default)]
    pub(crate) model: ModelSettings,
    /// The signals as the file has them. `parse` compiles them into `signals`.
    #[serde(default)]
    signal: Vec<SignalText>,
    /// The rules as the file has them. `parse` compiles them into `rules`.
    #[serde(default)]
    rule: Vec<RuleText>,
    /// The names of all features, in the order of their values: the built-in features, then two for each signal.
    #[serde(skip)]
    pub(crate) features: Vec<String>,
    #[serde(skip)]
    pub(crate) signals: Vec<Condition>,
    #[serde(skip)]
    pub(crate) rules: Vec<Rule>,
}

/// The settings of automatic freezes.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Freeze {
    /// The codes of the accounts that may be frozen.
    pub(crate) codes: Vec<u16>,
    /// The credit account of the control transfers, which freeze and unfreeze their debit account.
    #[serde(deserialize_with = "account")]
    pub(crate) against: Option<AccountId>,
    /// The code of the control transfers.
    pub(crate) transfer_code: u16,
    /// A freeze needs this net amount at risk. It has no default, as it depends on the ledger's unit.
    pub(crate) at_risk_min: Option<u64>,
    /// The budget: how many freezes all instances together may order in one hour.
    pub(crate) per_hour: u16,
    #[serde(deserialize_with = "duration")]
    pub(crate) duration: Duration,
    /// How long a freeze may outlast its time before that raises an alert.
    #[serde(deserialize_with = "duration")]
    pub(crate) overdue_after: Duration,
}

impl Default for Freeze {
    fn default() -> Freeze {
        Freeze {
            codes: Vec::new(),
            against: None,
            transfer_code: 900,
            at_risk_min: None,
            per_hour: 20,
            duration: Duration::from_secs(7 * DAY),
            overdue_after: Duration::from_secs(600),
        }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ModelSettings {
    pub(crate) on: Side,
    /// The least score that raises an alert.
    pub(crate) threshold: f64,
}

impl Default for ModelSettings {
    fn default() -> ModelSettings {
        ModelSettings { on: Side::Payee, threshold: 0.9 }
    }
}

/// The account of a payment on which an alert is raised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Side {
    Payer,
    Payee,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Alert,
    Freeze,
}

pub(crate) struct Rule {
    pub(crate) name: String,
    /// The rule's alerts have this name when its condition can't be evaluated.
    pub(crate) error_name: String,
    /// The rule's alerts have this name while too little is at risk for the freeze that it asks for.
    pub(crate) small_name: String,
    pub(crate) when: Condition,
    pub(crate) on: Side,
    pub(crate) action: Action,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleText {
    name: Spanned<String>,
    when: Spanned<String>,
    on: Side,
    action: Action,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignalText {
    name: Spanned<String>,
    when: Spanned<String>,
}

impl Config {
    pub(crate) fn read(path: &Path, built_in_features: &[String]) -> Result<Config, Failure> {
        let text = small_file::read_toml(path)?;
        Config::parse(&text, built_in_features).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
    }

    /// Parses and checks the rules' file, and compiles its conditions.
    ///
    /// A signal can read only the built-in features. A rule can also read the two features that each signal adds.
    pub(crate) fn parse(text: &str, built_in_features: &[String]) -> Result<Config, String> {
        let mut config: Config = toml::from_str(text).map_err(|error| error.to_string())?;
        config.check()?;
        let with_line = |field: &Spanned<String>, error: &str| {
            let line = text[..field.span().start].matches('\n').count() + 1;
            format!("line {line}: {error}")
        };

        config.features = built_in_features.to_vec();
        for SignalText { name, when } in std::mem::take(&mut config.signal) {
            let day_feature = format!("payee.{}_1d", name.get_ref());
            let week_feature = format!("payee.{}_7d", name.get_ref());
            if !is_valid_name(name.get_ref(), '_') || config.features.contains(&day_feature) {
                let error = "name: must be 1 to 48 characters from a-z, 0-9 and _, and must not conflict with an \
                     existing feature";
                return Err(with_line(&name, error));
            }
            let when = Condition::parse(when.get_ref(), built_in_features).map_err(|error| with_line(&when, &error))?;
            config.signals.push(when);
            config.features.extend([day_feature, week_feature]);
        }

        for RuleText { name, when, on, action } in std::mem::take(&mut config.rule) {
            if !is_valid_name(name.get_ref(), '-') || config.is_rule_name_taken(name.get_ref()) {
                let error = format!(
                    "name: must be 1 to 48 characters from a-z, 0-9 and -, must be unique, and can't be {MODEL} or \
                     {OVERDUE}"
                );
                return Err(with_line(&name, &error));
            }
            let when = Condition::parse(when.get_ref(), &config.features).map_err(|error| with_line(&when, &error))?;
            let error_name = format!("{}:error", name.get_ref());
            let small_name = format!("{}:small", name.get_ref());
            config.rules.push(Rule { name: name.into_inner(), error_name, small_name, when, on, action });
        }
        Ok(config)
    }

    fn is_rule_name_taken(&self, name: &str) -> bool {
        name == MODEL || name == OVERDUE || self.rules.iter().any(|rule| rule.name == name)
    }

    /// Checks the settings against their bounds and against each other, and returns the first mistake.
    fn check(&self) -> Result<(), &'static str> {
        let freeze = &self.freeze;
        let require = |holds: bool, error| if holds { Ok(()) } else { Err(error) };
        require(self.ledger != 0 && self.alerts_ledger != 0, "ledger and alerts_ledger: must be greater than 0")?;
        require(self.ledger != self.alerts_ledger, "alerts_ledger: must not be the watched ledger")?;
        require(
            !self.payments.is_empty() && !self.customers.is_empty(),
            "payments and customers: must each contain at least one code",
        )?;
        require(
            freeze.codes.iter().all(|code| self.customers.contains(code)),
            "freeze.codes: must be a subset of customers",
        )?;
        require(
            !self.cancels.iter().any(|code| self.payments.contains(code) || self.fundings.contains(code)),
            "cancels: must not contain a code that is in payments or fundings",
        )?;
        let freezes = self.rule.iter().any(|rule| rule.action == Action::Freeze);
        require(
            !freezes || !freeze.codes.is_empty(),
            "freeze.codes: must not be empty if a rule has the freeze action",
        )?;
        require(freeze.transfer_code != 0, "freeze.transfer_code: must be greater than 0")?;
        require((1..=90 * DAY).contains(&freeze.duration.as_secs()), "freeze.duration: must be between 1s and 90d")?;
        require(freeze.overdue_after.as_secs() <= DAY, "freeze.overdue_after: must be at most 1d")?;
        require(
            self.model.threshold > 0.0 && self.model.threshold <= 1.0,
            "model.threshold: must be greater than 0 and at most 1",
        )?;
        require(self.signal.len() <= SIGNALS_MAX, "signal: at most four signals are allowed")
    }

    pub(crate) fn is_customer(&self, account: &Account) -> bool {
        self.customers.contains(&account.code)
    }

    /// Returns the timestamp at which the local day of a timestamp starts.
    pub(crate) fn start_of_day(&self, timestamp: u64) -> u64 {
        self.time_zone.start_of_day(self.time_zone.day(timestamp))
    }

    /// Returns the local day of a timestamp, such as 2026-12-24.
    pub(crate) fn day(&self, timestamp: u64) -> String {
        self.time_zone.day(timestamp).to_string()
    }
}

fn is_valid_name(name: &str, separator: char) -> bool {
    let is_allowed = |character: char| matches!(character, 'a'..='z' | '0'..='9') || character == separator;
    (1..=48).contains(&name.len()) && name.chars().all(is_allowed)
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    text::duration(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn account<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<AccountId>, D::Error> {
    text::id(&String::deserialize(deserializer)?).map(|id| Some(AccountId(id))).map_err(D::Error::custom)
}

fn time_zone<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TimeZone, D::Error> {
    String::deserialize(deserializer)?.parse::<TimeZone>().map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four lines.
    const HEAD: &str = "ledger = 1\nalerts_ledger = 2\npayments = [3]\ncustomers = [1, 2]\n";

    fn parse(text: &str) -> Result<Config, String> {
        Config::parse(text, &crate::features::built_in_names())
    }

    fn rule(name: &str, when: &str) -> String {
        format!("[[rule]]\nname = '{name}'\nwhen = '{when}'\non = 'payee'\naction = 'alert'\n")
    }

    #[test]
    fn the_shipped_rules_are_valid_and_only_alert() {
        let config = parse(include_str!("../rules.toml")).expect("they are valid");
        assert!(config.rules.iter().all(|rule| rule.action == Action::Alert));
    }

    #[test]
    fn a_mistake_is_refused_with_its_line() {
        for (rest, line, why) in [
            (rule("a", "amount >"), "line 7:", ""),
            (rule("a", "false && payee.sum_2d > 1"), "line 7:", "unknown feature payee.sum_2d"),
            (rule("a", "false && amount * 2 > 1"), "line 7:", "5.0"),
            (rule("a", "amount"), "line 7:", "true or false"),
            (rule("model", "true"), "line 6:", "name"),
            (rule("a", "true").repeat(2), "line 11:", "unique"),
            ("[[signal]]\nname = 'count'\nwhen = 'true'".into(), "line 6:", "name"),
            ("[freeze]\nper_day = 1".into(), "line 6,", "per_day"),
            ("time_zone = 'UTC+9'".into(), "line 5,", "IANA time zone"),
        ] {
            let error = parse(&format!("{HEAD}{rest}")).err().expect(&rest);
            assert!(error.contains(line) && error.contains(why), "{rest}: {error}");
        }
    }

    #[test]
    fn the_schemes_own_accounts_cannot_be_listed_for_freezes() {
        assert!(parse(&format!("{HEAD}[freeze]\ncodes = [2]")).is_ok());
        assert!(parse(&format!("{HEAD}[freeze]\ncodes = [2, 3]")).is_err());
    }
}
