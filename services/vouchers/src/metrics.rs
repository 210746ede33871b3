//! The Prometheus metrics of an instance.

use std::time::Duration;

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

use crate::status::{Function, Layer, Outcome, Report, State};

type Label = (&'static str, &'static str);

pub struct Metrics {
    requests: Family<[Label; 2], Counter>,
    durations: Family<[Label; 1], Histogram>,
}

impl Default for Metrics {
    /// Creates every counter at zero, because `rate()` misses the first increase of a series that didn't exist.
    fn default() -> Metrics {
        let metrics = Metrics {
            requests: Family::default(),
            // The buckets reach from 1 ms to 8 s.
            durations: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 14))),
        };
        for function in [Function::Payment, Function::Purchase, Function::Inquiry, Function::Paper] {
            drop(metrics.durations.get_or_create(&[function_label(function)]));
            let shed = [Layer::Service, Layer::Library, Layer::Node].map(Outcome::Shed);
            for outcome in [Outcome::Worked, Outcome::Refused, Outcome::Failed].into_iter().chain(shed) {
                drop(metrics.requests.get_or_create(&[function_label(function), outcome_label(outcome)]));
            }
        }
        metrics
    }
}

impl Metrics {
    pub(crate) fn count(&self, function: Function, outcome: Outcome) {
        self.requests.get_or_create(&[function_label(function), outcome_label(outcome)]).inc();
    }

    pub(crate) fn observe_duration(&self, function: Function, duration: Duration) {
        self.durations.get_or_create(&[function_label(function)]).observe(duration.as_secs_f64());
    }

    /// Returns the metrics for one scrape, with the present status.
    pub fn registry(&self, status: &Report) -> Registry {
        let healthy: Family<[Label; 1], Gauge> = Family::default();
        for (function, state) in [
            (Function::Payment, status.payment),
            (Function::Purchase, status.purchase),
            (Function::Inquiry, status.inquiry),
            (Function::Paper, status.paper),
        ] {
            healthy.get_or_create(&[function_label(function)]).set(i64::from(state == State::Ok));
        }

        let mut registry = Registry::with_prefix("jangbu_vouchers");
        registry.register("requests", "Requests, by function and outcome", self.requests.clone());
        registry.register("request_seconds", "Duration of admitted requests", self.durations.clone());
        registry.register("healthy", "Whether the status of a function is ok", healthy);
        registry
    }
}

fn function_label(function: Function) -> Label {
    let name = match function {
        Function::Payment => "payment",
        Function::Purchase => "purchase",
        Function::Inquiry => "inquiry",
        Function::Paper => "paper",
    };
    ("function", name)
}

fn outcome_label(outcome: Outcome) -> Label {
    let name = match outcome {
        Outcome::Worked => "ok",
        Outcome::Refused => "refused",
        Outcome::Failed => "failed",
        Outcome::Shed(Layer::Service) => "shed",
        Outcome::Shed(Layer::Library) => "shed_by_library",
        Outcome::Shed(Layer::Node) => "shed_by_node",
    };
    ("outcome", name)
}
