//! The model: gradient-boosted trees over the features, and how well scores rank frauds.
//!
//! Invariants
//! * A model is used only with the features that it was trained on.
//! * The same payments and labels train the same model.

use std::path::Path;

use forust_ml::{GradientBooster, Matrix, gradientbooster::ContributionsMethod};
use jangbu_shared::Failure;
use serde::Serialize;

use crate::config::Config;

const TREES: usize = 300;
const LEARNING_RATE: f32 = 0.05;
const DEPTH_MAX: usize = 6;
/// The key in the model's metadata.
const FEATURES: &str = "jangbu-fraud features";

pub(crate) struct Model(GradientBooster);

impl Model {
    /// Each row is a payment's features, and whether it was a fraud.
    pub(crate) fn train(config: &Config, rows: &[(Vec<f64>, bool)]) -> Result<Model, Failure> {
        let labels: Vec<f64> = rows.iter().map(|(_, is_fraud)| f64::from(*is_fraud)).collect();
        let frauds_count = rows.iter().filter(|(_, is_fraud)| *is_fraud).count();
        if frauds_count == 0 || frauds_count == rows.len() {
            let message = format!(
                "{frauds_count} of the {} payments before --until are frauds: training needs both kinds",
                rows.len()
            );
            return Err(Failure::usage(message).advise("give verdicts with `resolve`, or choose other days"));
        }
        // What describes only the other payees changes with a sale, and is no reason to suspect an account. A constant is never used.
        let is_used =
            |name: &str| name == "trade.amount_ratio" || !(name.starts_with("trade.") || name.starts_with("all."));
        let column = |index: usize| {
            let is_used = is_used(&config.features[index]);
            rows.iter().map(move |(features, _)| if is_used { features[index] } else { 0.0 })
        };
        let columns: Vec<f64> = (0..config.features.len()).flat_map(column).collect();
        let mut booster = GradientBooster::default()
            .set_iterations(TREES)
            .set_learning_rate(LEARNING_RATE)
            .set_max_depth(DEPTH_MAX)
            .set_colsample_bytree(0.5)
            .set_parallel(false);
        let fitted = booster.fit_unweighted(&Matrix::new(&columns, rows.len(), config.features.len()), &labels, None);
        fitted.map_err(|error| Failure::general(format!("training has failed: {error}")))?;
        booster.insert_metadata(FEATURES.into(), config.features.join(" "));
        Ok(Model(booster))
    }

    pub(crate) fn read(path: &Path, config: &Config) -> Result<Model, Failure> {
        let json = std::fs::read_to_string(path).map_err(|error| Failure::unreadable(path, &error))?;
        let invalid = |why: String| Failure::usage(format!("{}: {why}", path.display())).advise("train it again");
        let booster = GradientBooster::from_json(&json).map_err(|error| invalid(error.to_string()))?;
        if booster.get_metadata(&FEATURES.into()) != Some(config.features.join(" ")) {
            return Err(invalid("it was trained with other signals, or by another version".into()));
        }
        Ok(Model(booster))
    }

    pub(crate) fn json(&self) -> Result<String, Failure> {
        self.0.json_dump().map_err(|error| Failure::general(error.to_string()))
    }

    /// Between 0 and 1.
    pub(crate) fn score(&self, features: &[f64]) -> f64 {
        let trees: f64 = self.0.trees.iter().map(|tree| tree.predict_row_from_row_slice(features, &f64::NAN)).sum();
        1.0 / (1.0 + (-self.0.base_score - trees).exp())
    }

    /// The indexes of the three features that add most to the score.
    pub(crate) fn explain(&self, features: &[f64]) -> Vec<usize> {
        let added =
            self.0.predict_contributions(&Matrix::new(features, 1, features.len()), ContributionsMethod::Weight, false);
        let mut indexes: Vec<usize> = (0..features.len()).filter(|index| added[*index] > 0.0).collect();
        indexes.sort_by(|a, b| added[*b].total_cmp(&added[*a]));
        indexes.truncate(3);
        indexes
    }
}

#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Quality {
    payments: usize,
    frauds: usize,
    /// Average precision. Chance gives the share of frauds. `None` without a fraud.
    auc_pr: Option<f64>,
    precision_in_top_percent: Option<f64>,
}

impl Quality {
    /// Of each payment: its score, and whether it was a fraud. Equal scores count as one threshold.
    pub(crate) fn of(mut scored: Vec<(f64, bool)>) -> Quality {
        scored.sort_by(|a, b| b.0.total_cmp(&a.0));
        let (mut seen, mut frauds, mut area, mut top) = (0, 0, 0.0, None);
        for equal in scored.chunk_by(|a, b| a.0 == b.0) {
            let found = equal.iter().filter(|(_, is_fraud)| *is_fraud).count();
            (seen, frauds) = (seen + equal.len(), frauds + found);
            let precision = frauds as f64 / seen as f64;
            area += found as f64 * precision;
            top = top.or((100 * seen >= scored.len()).then_some(precision));
        }
        Quality {
            payments: seen,
            frauds,
            auc_pr: (frauds > 0).then(|| area / frauds as f64),
            precision_in_top_percent: top,
        }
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
