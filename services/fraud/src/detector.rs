//! Turns transfers into alerts, without I/O: windows, then the rules and the model.
//!
//! Invariants
//! * A rule raises one alert for an account and a local day, at the first payment for which it holds.
//! * The same transfers and verdicts give the same alerts, wherever before `Detector::history_start` the replay began.
//! * Only a rule asks for a freeze, and only of an account with a listed code and at least `freeze.at_risk_min` at risk.

use std::collections::{BTreeMap, HashSet};

use jangbu_client::AccountId;
use jangbu_shared::text;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    config::{Action, Config, MODEL, Rule, Side},
    features::{Event, HISTORY, Verdicts, Windows},
    model::Model,
    window::{DAY, Time},
};

/// Ids and amounts are decimal strings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Alert {
    pub(crate) rule: String,
    #[serde(with = "decimal")]
    pub(crate) account: u128,
    /// Of the account: often its holder's number.
    #[serde(with = "decimal")]
    pub(crate) user_data_128: u128,
    /// Local.
    pub(crate) day: String,
    pub(crate) on: Side,
    /// What the rule asks for. Whether it was done is in the alert's case.
    pub(crate) action: Action,
    /// What the account has paid, or was paid, in 7 days, less cancels and refunds.
    #[serde(with = "decimal")]
    pub(crate) at_risk: u128,
    /// The payment that raised it, and its time.
    #[serde(with = "decimal")]
    pub(crate) transfer: u128,
    pub(crate) at: String,
    /// The features that the rule reads; or the model's score, and the three features that add most to it.
    pub(crate) reasons: BTreeMap<String, Value>,
}

/// What is known of a payment.
pub(crate) struct Finding {
    pub(crate) features: Vec<f64>,
    pub(crate) score: Option<f64>,
    pub(crate) alerts: Vec<Alert>,
}

pub(crate) struct Detector<'a> {
    config: &'a Config,
    model: Option<&'a Model>,
    pub(crate) windows: Windows,
    /// Earlier payments only fill the windows.
    since: Time,
    today: Time,
    /// Today's alerts, by rule.
    raised: HashSet<(&'a str, AccountId)>,
}

impl<'a> Detector<'a> {
    /// It judges the payments from the local day of the timestamp `since` on.
    pub(crate) fn new(config: &'a Config, model: Option<&'a Model>, since: u64) -> Detector<'a> {
        let since = config.time(since) / DAY * DAY;
        Detector { config, model, windows: Windows::default(), since, today: 0, raised: HashSet::new() }
    }

    /// The timestamp from which it needs the transfers.
    pub(crate) fn history_start(&self) -> u64 {
        self.config.timestamp(self.since.saturating_sub(HISTORY))
    }

    /// Takes the transfers in the order of their timestamps. `None`: it is no payment, or an earlier one.
    pub(crate) fn observe(&mut self, verdicts: &Verdicts, event: Event<'_>) -> Option<Finding> {
        let (config, now) = (self.config, self.config.time(event.transfer.timestamp));
        let features = self.windows.observe(config, verdicts, event).filter(|_| now >= self.since)?;
        if std::mem::replace(&mut self.today, now / DAY) != now / DAY {
            self.raised.clear();
        }
        let reason = |index: usize| (config.features[index].clone(), number(features[index]));
        let mut alerts = Vec::new();
        for rule in &config.rules {
            let (mut name, mut action, mut error) = (&rule.name, rule.action, None);
            match rule.when.holds(&features) {
                Ok(false) => continue,
                // Under the rule's own name, a small amount would spend the day's alert, and so prevent a freeze.
                Ok(true) if self.is_too_small_to_freeze(rule, &features) => {
                    name = &rule.small_name;
                    action = Action::Alert;
                }
                Ok(true) => {}
                // A rule that fails must not pass for one that has found nothing, nor spend its alert of the day.
                Err(why) => {
                    (name, action, error) = (&rule.error_name, Action::Alert, Some(("error".into(), why.into())))
                }
            }
            let reasons = || rule.when.reads.iter().map(|(index, _)| reason(*index)).chain(error).collect();
            alerts.extend(self.raise(name, rule.on, action, event, &features, reasons));
        }
        let score = self.model.map(|model| model.score(&features));
        if let Some((model, score)) = self.model.zip(score).filter(|(_, score)| *score >= config.model.threshold) {
            let reasons =
                || model.explain(&features).into_iter().map(reason).chain([("score".into(), number(score))]).collect();
            alerts.extend(self.raise(MODEL, config.model.on, Action::Alert, event, &features, reasons));
        }
        Some(Finding { features, score, alerts })
    }

    fn is_too_small_to_freeze(&self, rule: &Rule, features: &[f64]) -> bool {
        let at_risk_min = u128::from(self.config.freeze.at_risk_min.unwrap_or(0));
        rule.action == Action::Freeze && self.at_risk(rule.on, features) < at_risk_min
    }

    fn at_risk(&self, on: Side, features: &[f64]) -> u128 {
        let sum = if on == Side::Payer { "payer.sum_7d" } else { "payee.sum_7d" };
        let index = self.config.features.iter().position(|name| name == sum).expect("it is a built-in feature");
        features[index] as u128
    }

    fn raise(
        &mut self,
        rule: &'a str,
        on: Side,
        action: Action,
        event: Event<'_>,
        features: &[f64],
        reasons: impl FnOnce() -> BTreeMap<String, Value>,
    ) -> Option<Alert> {
        let (config, timestamp) = (self.config, event.transfer.timestamp);
        let account = if on == Side::Payer { event.payer } else { event.payee };
        (config.is_customer(account) && self.raised.insert((rule, account.id))).then(|| Alert {
            rule: rule.into(),
            account: account.id.0,
            user_data_128: account.user_data_128,
            day: config.day(timestamp),
            on,
            action: if config.freeze.codes.contains(&account.code) { action } else { Action::Alert },
            at_risk: self.at_risk(on, features),
            transfer: event.transfer.id.0,
            at: text::timestamp_text(timestamp),
            reasons: reasons(),
        })
    }
}

/// A whole number, or three decimals.
pub(crate) fn number(value: f64) -> Value {
    if value.fract() == 0.0 && value < 1e15 { (value as i64).into() } else { ((value * 1e3).round() / 1e3).into() }
}

mod decimal {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
