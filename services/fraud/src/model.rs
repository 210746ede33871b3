//! The model: gradient-boosted trees over the features, and how well scores rank frauds.
//!
//! Terms
//! * A *feature* is a value that describes a payment or the past of its accounts (`features.rs`).
//!
//! Invariants
//! * A model is used only with the features that it was trained on.
//! * The same payments and labels train the same model.

use std::path::Path;

use forust_ml::{GradientBooster, Matrix, gradientbooster::ContributionsMethod};
use jangbu_program::Failure;
use serde::Serialize;

use crate::config::Config;

const TREES: usize = 300;
const LEARNING_RATE: f32 = 0.05;
const DEPTH_MAX: usize = 6;
/// The key under which a model's metadata lists the features that it was trained on.
const FEATURES: &str = "jangbu-fraud features";

pub(crate) struct Model(GradientBooster);

/// A labelled payment, for training or testing.
pub(crate) struct Sample {
    pub(crate) features: Vec<f64>,
    pub(crate) is_fraud: bool,
}

impl Model {
    /// Trains a model. Fails unless the samples have both frauds and honest payments.
    pub(crate) fn train(config: &Config, samples: &[Sample]) -> Result<Model, Failure> {
        let labels: Vec<f64> = samples.iter().map(|sample| f64::from(sample.is_fraud)).collect();
        let frauds_count = samples.iter().filter(|sample| sample.is_fraud).count();
        if frauds_count == 0 || frauds_count == samples.len() {
            let message = format!(
                "{frauds_count} of the {} payments before --until are fraudulent: training needs both fraudulent and \
                 legitimate payments",
                samples.len()
            );
            return Err(Failure::usage(message).advise("record verdicts with `resolve`, or choose a different period"));
        }

        // The matrix is column-major. An excluded feature becomes a constant, on which no tree can split.
        let mut columns = Vec::with_capacity(config.features.len() * samples.len());
        for (index, name) in config.features.iter().enumerate() {
            if describes_only_other_payees(name) {
                columns.extend(std::iter::repeat_n(0.0, samples.len()));
            } else {
                columns.extend(samples.iter().map(|sample| sample.features[index]));
            }
        }
        let matrix = Matrix::new(&columns, samples.len(), config.features.len());

        let mut booster = GradientBooster::default()
            .set_iterations(TREES)
            .set_learning_rate(LEARNING_RATE)
            .set_max_depth(DEPTH_MAX)
            .set_colsample_bytree(0.5)
            .set_parallel(false);
        let fitted = booster.fit_unweighted(&matrix, &labels, None);
        fitted.map_err(|error| Failure::general(format!("training failed: {error}")))?;
        booster.insert_metadata(FEATURES.into(), config.features.join(" "));
        Ok(Model(booster))
    }

    /// Reads a model from a file. Fails if the model was trained on other features than `config` has.
    pub(crate) fn read(path: &Path, config: &Config) -> Result<Model, Failure> {
        let json = std::fs::read_to_string(path).map_err(|error| Failure::unreadable(path, &error))?;
        let invalid = |why: String| Failure::usage(format!("{}: {why}", path.display())).advise("retrain the model");
        let booster = GradientBooster::from_json(&json).map_err(|error| invalid(error.to_string()))?;
        if booster.get_metadata(&FEATURES.into()) != Some(config.features.join(" ")) {
            return Err(invalid("the model was trained with different signals, or by a different version".into()));
        }
        Ok(Model(booster))
    }

    pub(crate) fn json(&self) -> Result<String, Failure> {
        self.0.json_dump().map_err(|error| Failure::general(error.to_string()))
    }

    /// Returns how likely a payment is a fraud, between 0 and 1.
    pub(crate) fn score(&self, features: &[f64]) -> f64 {
        let trees: f64 = self.0.trees.iter().map(|tree| tree.predict_row_from_row_slice(features, &f64::NAN)).sum();
        1.0 / (1.0 + (-self.0.base_score - trees).exp())
    }

    /// Returns the indexes of up to three features that add most to the score.
    pub(crate) fn explain(&self, features: &[f64]) -> Vec<usize> {
        let row = Matrix::new(features, 1, features.len());
        let contributions = self.0.predict_contributions(&row, ContributionsMethod::Weight, false);
        let mut indexes: Vec<usize> = (0..features.len()).filter(|index| contributions[*index] > 0.0).collect();
        indexes.sort_by(|a, b| contributions[*b].total_cmp(&contributions[*a]));
        indexes.truncate(3);
        indexes
    }
}

/// Returns whether a feature says nothing about the payment's own accounts. Such a feature changes with a seasonal
/// sale, and is not a reason to suspect an account.
fn describes_only_other_payees(feature: &str) -> bool {
    let is_of_baseline = feature.starts_with("trade.") || feature.starts_with("all.");
    is_of_baseline && feature != "trade.amount_ratio"
}

/// How well a model's scores rank frauds above honest payments.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Quality {
    payments: usize,
    frauds: usize,
    /// The average precision, or `None` if there is no fraud. Random scores give the share of frauds.
    auc_pr: Option<f64>,
    /// The share of frauds in the 1 % of the payments with the highest scores.
    precision_in_top_percent: Option<f64>,
}

impl Quality {
    /// Measures the quality from each payment's score and whether the payment was a fraud.
    ///
    /// The threshold is lowered from score to score, so the order of payments with equal scores doesn't matter.
    pub(crate) fn of(mut scored: Vec<(f64, bool)>) -> Quality {
        scored.sort_by(|(left, _), (right, _)| right.total_cmp(left));

        let mut payments = 0;
        let mut frauds = 0;
        let mut precision_sum = 0.0;
        let mut precision_in_top_percent = None;
        for tied in scored.chunk_by(|(left, _), (right, _)| left == right) {
            let new_frauds = tied.iter().filter(|(_, is_fraud)| *is_fraud).count();
            payments += tied.len();
            frauds += new_frauds;
            let precision = frauds as f64 / payments as f64;
            precision_sum += new_frauds as f64 * precision;
            if precision_in_top_percent.is_none() && 100 * payments >= scored.len() {
                precision_in_top_percent = Some(precision);
            }
        }

        let auc_pr = if frauds > 0 { Some(precision_sum / frauds as f64) } else { None };
        Quality { payments, frauds, auc_pr, precision_in_top_percent }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_scores_are_one_threshold_in_any_order() {
        // Precision is 1/2 at the score 0.9, with one fraud, and 3/4 at 0.5, with two.
        let mut scored = vec![(0.9, true), (0.9, false), (0.5, true), (0.5, true), (0.1, false)];
        let expected = Quality { payments: 5, frauds: 3, auc_pr: Some(2.0 / 3.0), precision_in_top_percent: Some(0.5) };
        assert_eq!(Quality::of(scored.clone()), expected);
        scored.reverse();
        assert_eq!(Quality::of(scored), expected);
        assert_eq!(Quality::of(vec![(0.5, false)]).auc_pr, None);
    }
}
