//! `jangbu-fraud watch`: follows the ledger, records alerts, and with `--enforce` freezes.
//!
//! ```text
//! next page of events ─► new verdicts ─► detector ─► record each alert, and order its freeze ─► freeze, lift or keep
//! ```
//!
//! The watcher stores no position. At its start it replays what the windows need, and judges the last days again: an
//! alert that is recorded already stays as it is.
//!
//! Terms
//! * An *alert* reports a suspicious payment of an account. A rule raises at most one for an account and a day.
//! * A *verdict* is a reviewer's decision on an alert: it confirms a fraud, or *clears* the alert as harmless.
//! * A *case* is an alert with what followed it: an order to freeze, a verdict, and the end of the freeze.
//! * An *order* is the recorded decision to freeze an account. To *lift* the freeze is to unfreeze the account.
//! * The *budget* is the number of freezes that may be ordered in an hour.
//!
//! Invariants
//! * A page is judged with all verdicts up to its last event, as a backtest would judge it.
//! * An alert leaves the queue only when the ledger has it.
//! * A freeze expires only when all events so far are judged.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::Write as _,
    path::PathBuf,
};

use clap::Args;
use jangbu_client::{
    ChangeEvents, Client, ClientError, EventStream, Transfer,
    reason::{LEDGER_NOT_GRANTED, ROLE_MISSING},
    system_clock,
};
use jangbu_program::{
    Failure, backoff::Backoff, connection, failure::Kind, metrics::MetricsListener, output::Stdout, text,
};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use tracing::{info, warn};

use crate::{
    access::Access,
    cases::{Case, Cases, Response},
    config::{Action, Config, OVERDUE},
    detector::{Alert, Detector, json_number},
    freezer::{Expiry, Freezer},
    history,
    model::Model,
    review,
    window::SECOND_NS,
};

#[derive(Args)]
pub(crate) struct Watch {
    /// A model file created by `train`. The model only raises alerts, and never freezes accounts.
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// Freeze accounts as the rules specify, and lift those freezes. Without this option, no accounts are changed.
    #[arg(long)]
    enforce: bool,
    /// At startup, evaluate payments starting from this day, to cover a period when no instance was running. Specify a
    /// date, or a duration before now.
    #[arg(long, value_name = "DAY", default_value = "3d")]
    since: String,
    /// Exit once all existing events have been evaluated.
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    metrics: MetricsListener,
    #[command(flatten)]
    access: Access,
}

struct Watcher<'a> {
    config: &'a Config,
    changes: EventStream,
    detector: Detector<'a>,
    cases: Cases,
    /// The freezer exists only with `--enforce`.
    freezer: Option<Freezer<'a>>,
    /// The page of change events that was read, and isn't judged yet.
    page: Option<ChangeEvents>,
    /// The alerts that the detector has raised, and that aren't recorded yet.
    queue: VecDeque<Alert>,
    /// The cases whose freeze this process has sent.
    sent: BTreeSet<u128>,
    metrics: Metrics,
}

#[derive(Clone, Default)]
struct Metrics {
    events: Counter,
    payments: Counter,
    alerts: Family<[(&'static str, String); 1], Counter>,
    over_budget: Counter,
    failures: Counter,
    accounts: Gauge,
    freezes: Gauge,
    overdue: Gauge,
    caught_up_at: Gauge,
}

impl Watch {
    /// Checks the options and the credentials, reads the cases, and then watches the ledger.
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let model = self.model.as_deref().map(|path| Model::read(path, config)).transpose()?;
        let since = history::parse_day("--since", &self.since, config)?;
        if since > system_clock()() {
            return Err(Failure::usage("--since: is in the future, so no payments would be evaluated until then"));
        }
        if self.enforce {
            check_enforceable(config)?;
        }
        let detector = Detector::new(config, model.as_ref(), since);

        let client = self.access.cluster.client()?;
        let metrics = Metrics::default();
        let served = metrics.clone();
        self.metrics.serve(move || served.registry()).await?;
        if !self.access.cluster.credentials.are_none() {
            refuse_writer(&client, config).await?;
            refuse_writer(&self.access.alerts_client()?, config).await?;
        }
        let freezer = if self.enforce { Some(Freezer::new(client.clone(), config).await?) } else { None };
        let cases = Cases::read(&self.access, config).await?;
        cases.open_accounts().await?;

        info!(from = text::timestamp_text(detector.history_start()), enforce = self.enforce, "replaying the ledger");
        let mut watcher = Watcher {
            config,
            changes: history::follow(&client, config, detector.history_start()),
            detector,
            cases,
            freezer,
            page: None,
            queue: VecDeque::new(),
            sent: BTreeSet::new(),
            metrics,
        };
        self.repeat_steps(&mut watcher).await
    }

    /// Judges page after page, and waits out outages. With `--once`, ends when caught up, or at the first failure.
    async fn repeat_steps(&self, watcher: &mut Watcher<'_>) -> Result<(), Failure> {
        let mut backoff = Backoff::new("cluster", watcher.metrics.failures.clone());
        loop {
            match watcher.step().await {
                Ok(is_caught_up) => {
                    backoff.succeeded();
                    if is_caught_up {
                        watcher.report_caught_up();
                        if self.once {
                            return Ok(());
                        }
                    }
                }
                Err(failure) if !self.once && matches!(failure.kind, Kind::Unavailable | Kind::OutcomeUnknown) => {
                    backoff.failed(&failure.message).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }
}

/// Checks the rules for `--enforce`. Without a rule that freezes, the option still serves to end earlier freezes.
fn check_enforceable(config: &Config) -> Result<(), Failure> {
    if config.rules.iter().all(|rule| rule.action == Action::Alert) {
        warn!("--enforce won't freeze any more accounts: no rule has the freeze action");
    } else if config.freeze.at_risk_min.is_none() {
        return Err(Failure::usage("freeze.at_risk_min: is missing, so tiny payments could freeze an account")
            .advise("set it in the rules file to the smallest amount that justifies a freeze"));
    }
    Ok(())
}

/// Fails if a client's credential can move money in the watched ledger.
///
/// The probe changes nothing: the node checks the credential, and then refuses the id 0.
async fn refuse_writer(client: &Client, config: &Config) -> Result<(), Failure> {
    match client.create_transfers(&[Transfer { ledger: config.ledger, ..Transfer::default() }]).await {
        Err(ClientError::NotAllowed { reason, .. }) if [ROLE_MISSING, LEDGER_NOT_GRANTED].contains(&&*reason) => Ok(()),
        Err(error) => Err(connection::failure(error)),
        Ok(_) => Err(Failure::usage(format!("a credential can move money in ledger {}", config.ledger)).advise(format!(
            "use a token with the freezer or reader role on that ledger for --token-file, and a token with the writer \
             role only on ledger {} for --alerts-token-file",
            config.alerts_ledger
        ))),
    }
}

impl Watcher<'_> {
    /// Judges the next page of events, records its alerts, and advances the freezes. Blocks on a quorum.
    ///
    /// Returns whether all events so far are judged. After a failure, the next call continues with the page or the
    /// alerts that are left.
    async fn step(&mut self) -> Result<bool, Failure> {
        if self.page.is_none() && self.queue.is_empty() {
            self.page = Some(self.changes.next_page().await.map_err(connection::failure)?);
        }
        // The verdicts are read after the page, so that none from before its last event is missing.
        self.cases.refresh().await?;
        let mut is_caught_up = false;
        if let Some(page) = self.page.take() {
            self.judge(&page);
            is_caught_up = !page.has_more;
        }

        while let Some(alert) = self.queue.front().cloned() {
            self.raise(&alert).await?;
            self.queue.pop_front();
            self.advance_freezes(Expiry::Deferred).await?;
        }

        let expiry = if is_caught_up { Expiry::Allowed } else { Expiry::Deferred };
        self.advance_freezes(expiry).await?;
        Ok(is_caught_up)
    }

    /// Passes a page to the detector, and queues the alerts.
    fn judge(&mut self, page: &ChangeEvents) {
        for event in history::events(&page.events) {
            if let Some(finding) = self.detector.observe(&self.cases.verdicts, event) {
                self.queue.extend(finding.alerts);
                self.metrics.payments.inc();
            }
            self.metrics.events.inc();
        }
        self.metrics.accounts.set(self.detector.windows.accounts_count() as i64);
    }

    /// Records in the metrics that all events so far are judged. The first time, also logs it.
    fn report_caught_up(&self) {
        let is_first_time = self.metrics.caught_up_at.get() == 0;
        self.metrics.caught_up_at.set((system_clock()() / SECOND_NS) as i64);
        if is_first_time {
            match self.metrics.payments.get() {
                0 => warn!("caught up, but no payments were evaluated: check the `ledger` and `payments` settings"),
                payments => info!(payments, "caught up"),
            }
        }
    }

    /// Records and prints an alert, unless it is known.
    ///
    /// With `--enforce`, also orders the freeze that the alert asks for, unless the account is frozen already or a
    /// reviewer has recently cleared the same rule on it.
    async fn raise(&mut self, alert: &Alert) -> Result<(), Failure> {
        let id = self.cases.alert_id(alert);
        let now = system_clock()();
        if self.cases.get(id).is_some() {
            return Ok(());
        }

        let needs_freeze = match &self.freezer {
            Some(freezer) if alert.action == Action::Freeze && !self.cases.is_cleared(alert, now) => {
                !freezer.is_frozen(alert.account).await?
            }
            _ => false,
        };
        let response = if needs_freeze { Response::OrderFreeze { now } } else { Response::AlertOnly };
        self.cases.raise(alert, self.config, response).await?;

        let case = self.cases.get(id).expect("it is recorded");
        self.metrics.alerts.get_or_create(&[("rule", alert.rule.clone())]).inc();
        // A freeze that continues one that was just lifted needs no slot of the budget, and is ordered next.
        if needs_freeze && !case.has_order() && !self.cases.has_missed_freeze(alert.account) {
            warn!(alert = %id, "the account was not frozen: the hourly freeze budget is exhausted");
            self.metrics.over_budget.inc();
        }
        Ok(writeln!(Stdout, "{}", review::json(case))?)
    }

    /// Raises an alert for each open freeze that is overdue. With `--enforce`, also sends the new freezes, and ends the
    /// freezes that have a verdict or have expired.
    async fn advance_freezes(&mut self, expiry: Expiry) -> Result<(), Failure> {
        if self.freezer.is_some() {
            self.cases.order_missed_freezes().await?;
        }

        let now = system_clock()();
        let mut overdue_count = 0;
        // Only the first freeze that is sent for an account takes effect. It must be that of the oldest case, because
        // only a case's own alert and later alerts keep its freeze in place.
        let mut oldest_first: Vec<u128> = self.cases.open_freezes.iter().copied().collect();
        oldest_first.sort_by_key(|id| self.cases.get(*id).map(|case| case.raised_at));
        for id in oldest_first {
            // An earlier iteration may have read that another instance has ended this freeze.
            let Some(case) = self.cases.get(id).filter(|case| case.end.is_none()) else { continue };
            let has_verdict = self.cases.verdict_on_freeze(case).is_some();
            let only_awaits_expiry = self.sent.contains(&id) && !has_verdict;
            if only_awaits_expiry && case.expires_after(now) {
                continue;
            }

            let case = case.clone();
            if review::is_overdue(&case, self.config, now) {
                overdue_count += 1;
                self.raise(&overdue_alert(&case, now)).await?;
            }
            if only_awaits_expiry && expiry == Expiry::Deferred {
                continue;
            }
            if let Some(freezer) = &self.freezer {
                freezer.advance(&mut self.cases, &case, expiry).await?;
                self.sent.insert(id);
            }
        }

        self.sent.retain(|id| self.cases.open_freezes.contains(id));
        self.metrics.freezes.set(self.cases.open_freezes.len() as i64);
        self.metrics.overdue.set(overdue_count);
        Ok(())
    }
}

/// Returns the alert that a case's freeze should have ended.
fn overdue_alert(case: &Case, now: u64) -> Alert {
    let minutes = (now - case.expires_at.unwrap_or(now)) as f64 / 60e9;
    let mut reasons = BTreeMap::new();
    reasons.insert("alert".into(), case.id.to_string().into());
    reasons.insert("minutes_overdue".into(), json_number(minutes));
    Alert { rule: OVERDUE.into(), action: Action::Alert, reasons, ..case.alert.clone() }
}

impl Metrics {
    /// Returns a registry of all metrics, for one scrape.
    fn registry(&self) -> Registry {
        let mut registry = Registry::with_prefix("jangbu_fraud");
        let all = self.clone();
        registry.register("events", "Transfers read, including during the replay", all.events);
        registry.register("payments", "Transfers evaluated as payments", all.payments);
        registry.register("alerts", "Alerts that were new to this instance, by rule", all.alerts);
        registry.register(
            "over_budget",
            "Freezes skipped because the hourly freeze budget was exhausted",
            all.over_budget,
        );
        registry.register("failures", "Calls to the cluster that failed and were retried", all.failures);
        registry.register("accounts", "Payers and payees with active windows", all.accounts);
        registry.register("freezes", "Active automatic freezes", all.freezes);
        registry.register("overdue_freezes", "Active automatic freezes that should have ended", all.overdue);
        registry.register(
            "caught_up_timestamp_seconds",
            "Last time at which all events had been evaluated; 0 during the replay",
            all.caught_up_at,
        );
        registry
    }
}
