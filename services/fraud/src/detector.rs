//! Turns transfers into alerts, without I/O: windows, then the rules and the model.
//!
//! Terms
//! * A *window* sums an account's payments over the last hour, day, 7 days or 30 days.
//! * A *feature* is a value that describes a payment or the past of its accounts (`features.rs`).
//! * A *verdict* is a reviewer's decision on an alert: it confirms a fraud, or *clears* the alert as harmless.
//!
//! Invariants
//! * A rule raises one alert for an account and a local day, at the first payment for which it holds.
//! * The same transfers and verdicts give the same alerts, wherever before `Detector::history_start` the replay began.
//! * Only a rule asks for a freeze, and only of an account with a listed code and at least `freeze.at_risk_min` at
//!   risk.

use std::collections::{BTreeMap, HashSet};

use jangbu_client::AccountId;
use jangbu_program::text;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    config::{Action, Config, MODEL, Rule, Side},
    features::{Event, HISTORY, Verdicts, Windows},
    model::Model,
    window::{SECOND_NS, Time},
};

/// A suspicion of one rule, or of the model, against one account on one day. In JSON, ids and amounts are decimal
/// strings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Alert {
    pub(crate) rule: String,
    #[serde(with = "decimal")]
    pub(crate) account: u128,
    /// The account's `user_data_128`, which is often its holder's number.
    #[serde(with = "decimal")]
    pub(crate) user_data_128: u128,
    /// The local day of the payment, such as 2026-12-24.
    pub(crate) day: String,
    pub(crate) on: Side,
    /// What the rule asks for. Whether it was done is in the alert's case.
    pub(crate) action: Action,
    /// What the account has paid, or was paid, in 7 days, less cancels and refunds.
    #[serde(with = "decimal")]
    pub(crate) at_risk: u128,
    /// The id of the payment that raised the alert.
    #[serde(with = "decimal")]
    pub(crate) transfer: u128,
    /// The time of the payment, in RFC 3339.
    pub(crate) at: String,
    /// The features that the rule reads; or the model's score, and the three features that add most to it.
    pub(crate) reasons: BTreeMap<String, Value>,
}

/// The result of judging one payment.
pub(crate) struct Finding {
    pub(crate) features: Vec<f64>,
    pub(crate) score: Option<f64>,
    pub(crate) alerts: Vec<Alert>,
}

pub(crate) struct Detector<'a> {
    config: &'a Config,
    model: Option<&'a Model>,
    pub(crate) windows: Windows,
    /// The timestamp from which payments are judged. Earlier payments only fill the windows.
    since: u64,
    /// The start of the day of the last payment that was judged.
    today: Time,
    /// The name and the account of each alert that was raised today.
    raised: HashSet<(&'a str, AccountId)>,
}

impl<'a> Detector<'a> {
    /// Returns a detector that judges the payments from the local day of the timestamp `since` on.
    pub(crate) fn new(config: &'a Config, model: Option<&'a Model>, since: u64) -> Detector<'a> {
        let since = config.start_of_day(since);
        Detector { config, model, windows: Windows::default(), since, today: 0, raised: HashSet::new() }
    }

    /// Returns the timestamp from which the detector needs the transfers, to fill its windows.
    pub(crate) fn history_start(&self) -> u64 {
        self.since.saturating_sub(HISTORY * SECOND_NS)
    }

    /// Adds a transfer to the windows, and judges it. Transfers must come in the order of their timestamps.
    ///
    /// Returns `None` if the transfer is not a payment, or was made before the first day that is judged.
    pub(crate) fn observe(&mut self, verdicts: &Verdicts, event: Event<'_>) -> Option<Finding> {
        let config = self.config;
        let features = self.windows.observe(config, verdicts, event)?;
        if event.transfer.timestamp < self.since {
            return None;
        }
        let today = self.windows.today();
        if self.today != today {
            self.today = today;
            self.raised.clear();
        }

        let mut alerts = Vec::new();
        for rule in &config.rules {
            if let Some(alert) = self.apply_rule(rule, event, &features) {
                alerts.push(alert);
            }
        }

        let Some(model) = self.model else { return Some(Finding { features, score: None, alerts }) };
        let score = model.score(&features);
        if score >= config.model.threshold
            && let Some(mut alert) = self.raise(MODEL, config.model.on, Action::Alert, event, &features)
        {
            for index in model.explain(&features) {
                alert.reasons.insert(config.features[index].clone(), json_number(features[index]));
            }
            alert.reasons.insert("score".into(), json_number(score));
            alerts.push(alert);
        }
        Some(Finding { features, score: Some(score), alerts })
    }

    /// Evaluates a rule on a payment, and returns the new alert that this raises, if any.
    fn apply_rule(&mut self, rule: &'a Rule, event: Event<'_>, features: &[f64]) -> Option<Alert> {
        let evaluation = rule.when.holds(features);
        let mut alert = match evaluation {
            Ok(false) => return None,
            // Under the rule's own name, a small amount would spend the day's alert, and so prevent a freeze.
            Ok(true) if self.is_too_small_to_freeze(rule, features) => {
                self.raise(&rule.small_name, rule.on, Action::Alert, event, features)?
            }
            Ok(true) => self.raise(&rule.name, rule.on, rule.action, event, features)?,
            // A rule that fails must not pass for one that has found nothing, nor spend its alert of the day.
            Err(_) => self.raise(&rule.error_name, rule.on, Action::Alert, event, features)?,
        };

        for (index, name) in &rule.when.reads {
            alert.reasons.insert(name.clone(), json_number(features[*index]));
        }
        if let Err(error) = evaluation {
            alert.reasons.insert("error".into(), error.into());
        }
        Some(alert)
    }

    fn is_too_small_to_freeze(&self, rule: &Rule, features: &[f64]) -> bool {
        let at_risk_min = u128::from(self.config.freeze.at_risk_min.unwrap_or(0));
        rule.action == Action::Freeze && self.at_risk(rule.on, features) < at_risk_min
    }

    /// Returns the amount at risk: what the payer has paid, or the payee was paid, in 7 days.
    fn at_risk(&self, on: Side, features: &[f64]) -> u128 {
        let sum = if on == Side::Payer { "payer.sum_7d" } else { "payee.sum_7d" };
        let index = self.config.features.iter().position(|name| name == sum).expect("it is a built-in feature");
        features[index] as u128
    }

    /// Returns an alert on the payer or the payee, to which the caller adds the reasons.
    ///
    /// Returns `None` if the account isn't a customer's, or if this rule has already raised an alert on it today.
    fn raise(&mut self, rule: &'a str, on: Side, action: Action, event: Event<'_>, features: &[f64]) -> Option<Alert> {
        let config = self.config;
        let account = if on == Side::Payer { event.payer } else { event.payee };
        if !config.is_customer(account) {
            return None;
        }
        let is_first_today = self.raised.insert((rule, account.id));
        if !is_first_today {
            return None;
        }

        let timestamp = event.transfer.timestamp;
        Some(Alert {
            rule: rule.into(),
            account: account.id.0,
            user_data_128: account.user_data_128,
            day: config.day(timestamp),
            on,
            action: if config.freeze.codes.contains(&account.code) { action } else { Action::Alert },
            at_risk: self.at_risk(on, features),
            transfer: event.transfer.id.0,
            at: text::timestamp_text(timestamp),
            reasons: BTreeMap::new(),
        })
    }
}

/// Converts a value to JSON: to an integer if the value is whole, and otherwise rounded to three decimals.
pub(crate) fn json_number(value: f64) -> Value {
    if value.fract() == 0.0 && value < 1e15 {
        return Value::from(value as i64);
    }
    Value::from((value * 1e3).round() / 1e3)
}

/// Serializes a `u128` as a decimal string, because many JSON parsers round large numbers.
mod decimal {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
