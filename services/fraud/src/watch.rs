//! `jangbu-fraud watch`: follows the ledger, records alerts, and with `--enforce` freezes.
//!
//! ```text
//! next page of events ─► new verdicts ─► detector ─► record each alert, and order its freeze ─► freeze, lift or keep
//! ```
//!
//! It stores no position. At its start it replays what the windows need, and judges the last days again: an alert that is recorded
//! already stays as it is.
//!
//! Invariants
//! * A page is judged with all verdicts up to its last event, as a backtest would judge it.
//! * An alert leaves the queue only when the ledger has it.
//! * A freeze expires only when all events so far are judged.

use std::{
    collections::{BTreeSet, VecDeque},
    io::Write as _,
    path::PathBuf,
};

use clap::Args;
use jangbu_client::{
    ChangeEvents, Client, ClientError, Follower, Transfer,
    reason::{LEDGER_NOT_GRANTED, ROLE_MISSING},
    system_clock,
};
use jangbu_shared::{
    Failure, backoff::Backoff, connection, failure::Kind, metrics::MetricsListener, output::Stdout, text,
};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use tracing::{info, warn};

use crate::{
    Access,
    cases::{Case, Cases},
    config::{Action, Config, OVERDUE},
    detector::{Alert, Detector, number},
    freezer::Freezer,
    history,
    model::Model,
    review,
    window::SECOND_NS,
};

#[derive(Args)]
pub(crate) struct Watch {
    /// A model from `train`. It only alerts.
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// Freezes accounts as the rules ask, and lifts those freezes. Without it no account is changed.
    #[arg(long)]
    enforce: bool,
    /// At the start, payments from this day on are judged, to make up for a time without an instance: a date, or a duration
    /// back from now.
    #[arg(long, value_name = "DAY", default_value = "3d")]
    since: String,
    /// Ends when all events so far are judged.
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    metrics: MetricsListener,
    #[command(flatten)]
    access: Access,
}

struct Watcher<'a> {
    config: &'a Config,
    follower: Follower,
    detector: Detector<'a>,
    cases: Cases,
    freezer: Option<Freezer<'a>>,
    /// Read, and not yet judged.
    page: Option<ChangeEvents>,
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
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let model = self.model.as_deref().map(|path| Model::read(path, config)).transpose()?;
        let since = history::moment("--since", &self.since, config)?;
        if since > system_clock()() {
            return Err(Failure::usage("--since: is in the future, so no payment would be judged until then"));
        }
        if self.enforce {
            check_enforceable(config)?;
        }
        let detector = Detector::new(config, model.as_ref(), since);
        let (client, metrics) = (self.access.cluster.client()?, Metrics::default());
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
        let (follower, (page, queue, sent)) =
            (history::follow(&client, config, detector.history_start()), Default::default());
        let mut backoff = Backoff::new("cluster", metrics.failures.clone());
        let mut watcher = Watcher { config, follower, detector, cases, freezer, page, queue, sent, metrics };
        loop {
            match watcher.step().await.inspect(|_| backoff.succeeded()) {
                Ok(false) => {}
                Ok(true) => {
                    if watcher.metrics.caught_up_at.set((system_clock()() / SECOND_NS) as i64) == 0 {
                        match watcher.metrics.payments.get() {
                            0 => warn!("caught up, and no payment was judged: are `ledger` and `payments` right?"),
                            payments => info!(payments, "caught up"),
                        }
                    }
                    if self.once {
                        return Ok(());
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
        warn!("--enforce will freeze no further account: no rule has the action freeze");
    } else if config.freeze.at_risk_min.is_none() {
        return Err(Failure::usage("freeze.at_risk_min: is missing, so tiny payments could freeze an account")
            .advise("set it in the rules, to the least amount that is worth a freeze"));
    }
    Ok(())
}

/// Fails if a credential can move money in the watched ledger. The id 0 is refused after the check of the credential.
async fn refuse_writer(client: &Client, config: &Config) -> Result<(), Failure> {
    match client.create_transfers(&[Transfer { ledger: config.ledger, ..Transfer::default() }]).await {
        Err(ClientError::NotAllowed { reason, .. }) if [ROLE_MISSING, LEDGER_NOT_GRANTED].contains(&&*reason) => Ok(()),
        Err(error) => Err(connection::failure(error)),
        Ok(_) => Err(Failure::usage(format!("a credential can move money in ledger {}", config.ledger)).advise(format!(
            "give --token-file the role freezer or reader for it, and --alerts-token-file the role writer for ledger {} only",
            config.alerts_ledger
        ))),
    }
}

impl Watcher<'_> {
    /// Judges a page, and returns whether it was the last so far. Blocks on a quorum. After a failure it continues where it was.
    async fn step(&mut self) -> Result<bool, Failure> {
        if self.page.is_none() && self.queue.is_empty() {
            self.page = Some(self.follower.next_page().await.map_err(connection::failure)?);
        }
        self.cases.refresh().await?;
        let page = self.page.take();
        for event in page.iter().flat_map(|page| history::events(&page.events)) {
            if let Some(finding) = self.detector.observe(&self.cases.verdicts, event) {
                self.queue.extend(finding.alerts);
                self.metrics.payments.inc();
            }
            self.metrics.events.inc();
        }
        self.metrics.accounts.set(self.detector.windows.accounts_count() as i64);
        while let Some(alert) = self.queue.front().cloned() {
            self.raise(&alert).await?;
            self.queue.pop_front();
            self.tend_freezes(false).await?;
        }
        let is_caught_up = page.is_some_and(|page| !page.has_more);
        self.tend_freezes(is_caught_up).await?;
        Ok(is_caught_up)
    }

    async fn raise(&mut self, alert: &Alert) -> Result<(), Failure> {
        let (id, now) = (self.cases.alert_id(alert), system_clock()());
        if self.cases.get(id).is_some() {
            return Ok(());
        }
        let is_ordered = match &self.freezer {
            Some(freezer) if alert.action == Action::Freeze && !self.cases.is_cleared(alert, now) => {
                !freezer.is_frozen(alert.account).await?
            }
            _ => false,
        };
        self.cases.raise(alert, self.config, is_ordered.then_some(now)).await?;
        let case = self.cases.get(id).expect("it is recorded");
        self.metrics.alerts.get_or_create(&[("rule", alert.rule.clone())]).inc();
        if is_ordered && case.until.is_none() {
            warn!(alert = %id, "the account isn't frozen: the hour's budget of freezes is used up");
            self.metrics.over_budget.inc();
        }
        Ok(writeln!(Stdout, "{}", review::json(case))?)
    }

    /// Raises an alert for each freeze that is overdue, and does what is due.
    async fn tend_freezes(&mut self, may_expire: bool) -> Result<(), Failure> {
        if self.freezer.is_some() {
            self.cases.order_uncovered().await?;
        }
        let (now, mut overdue_count) = (system_clock()(), 0);
        // Oldest first: an account's first freeze takes effect, and only its own alert and later ones hold it (`Cases::holding`).
        let mut freezing: Vec<u128> = self.cases.freezing.iter().copied().collect();
        freezing.sort_by_key(|id| self.cases.get(*id).map(|case| case.raised_at));
        for id in freezing {
            let Some(case) = self.cases.get(id).filter(|case| case.end.is_none()) else { continue };
            let has_verdict = self.cases.verdict_on_freeze(case).is_some();
            if self.sent.contains(&id) && !has_verdict && case.until > Some(now) {
                continue;
            }
            let case = case.clone();
            if review::is_overdue(&case, self.config, now) {
                overdue_count += 1;
                self.raise(&overdue(&case, now)).await?;
            }
            if let Some(freezer) =
                self.freezer.as_ref().filter(|_| may_expire || has_verdict || !self.sent.contains(&id))
            {
                freezer.advance(&mut self.cases, &case, may_expire).await?;
                self.sent.insert(id);
            }
        }
        self.sent.retain(|id| self.cases.freezing.contains(id));
        self.metrics.freezes.set(self.cases.freezing.len() as i64);
        self.metrics.overdue.set(overdue_count);
        Ok(())
    }
}

fn overdue(case: &Case, now: u64) -> Alert {
    let minutes = (now - case.until.unwrap_or(now)) as f64 / 60e9;
    let reasons = [("alert".into(), case.id.to_string().into()), ("minutes_overdue".into(), number(minutes))].into();
    Alert { rule: OVERDUE.into(), action: Action::Alert, reasons, ..case.alert.clone() }
}

impl Metrics {
    fn registry(&self) -> Registry {
        let (mut registry, all) = (Registry::with_prefix("jangbu_fraud"), self.clone());
        registry.register("events", "Transfers that were read, also in the replay", all.events);
        registry.register("payments", "Those of them that were judged", all.payments);
        registry.register("alerts", "Alerts that were new to this instance, by rule", all.alerts);
        registry.register(
            "over_budget",
            "Freezes that weren't ordered, as their hour's budget was used up",
            all.over_budget,
        );
        registry.register("failures", "Calls to the cluster that failed and were tried again", all.failures);
        registry.register("accounts", "Payers and payees that have windows", all.accounts);
        registry.register("freezes", "Automatic freezes that haven't ended", all.freezes);
        registry.register("overdue_freezes", "Those of them that should have ended", all.overdue);
        registry.register(
            "caught_up_timestamp_seconds",
            "When all events were last judged; 0 during the replay",
            all.caught_up_at,
        );
        registry
    }
}
