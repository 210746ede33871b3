//! `jangbu-lab drill`: replays the day of an outage on this machine, and reports what people could do at each moment.
//!
//! ```text
//!     plan       a TOML file: phases of traffic, and what happens meanwhile (`bench/drills/plan`)
//!     stage      three data centres, the voucher service, and what is done to them;  balances: their import
//!     people     an open loop of requests, all of them through the voucher service
//!     shops      check and redeem paper notes meanwhile;  status: what the service said of itself
//!     books      every payment and redemption, looked up in the ledger
//!     timeline   where requests waited, second by second
//!     outcome    results and targets;  report: one HTML file
//! ```
//!
//! The capacity is measured before and after each run, on a stage of its own that has all nodes of the plan.
//!
//! Invariants
//! * A run that has damaged the books is never discarded.
//! * Everything that people get, they get through the voucher service.
//! * The cluster uses TLS, and each of its clients has the least privilege that its job needs.
//! * It succeeds only if every check in its table passed.
//! * It leaves nothing behind except the report, unless a check failed.

pub mod balances;
pub mod books;
pub mod outcome;
pub mod people;
pub mod report;
pub mod shops;
pub mod stage;
pub mod status;
pub mod timeline;

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use futures_util::future::join_all;
use jangbu_cli::{
    common::verdict::Verdict,
    development::{
        dev,
        load::driver::{self, Step},
    },
    monitoring::verify,
};
use jangbu_drill_plan as plan;
use jangbu_drill_plan::{Event, Plan, Requests, What};
use jangbu_program::{
    failure::{Failure, IoContext as _, Kind},
    output::{self, Output},
    text,
};
use serde::Serialize;
use tokio::time::sleep_until;

use self::{
    balances::Wallet,
    books::Books,
    outcome::{Happened, Outcome, SERVED_SHARE_MIN},
    people::{ByAsk, Experience, People},
    shops::{NOTES_PER_SECOND, Notes},
    stage::{DATA_CENTERS, Refusals, Setting, Stage},
    timeline::Timeline,
};
use crate::{
    capacity::{
        self,
        drift::{Capacities, Runs},
    },
    confinement::Confinement,
    network::{self, Network},
    results::Spread,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab drill bench/drills/2025-03-01.toml
  jangbu-lab drill bench/drills/2025-03-01.toml --without overload-control     the same plan, with a defence disabled
  jangbu-lab drill mine.toml --check                                           only validate the plan

When run as root with `ip` and `nft` installed, the drill creates its own network and simulates outages by dropping \
packets. Otherwise, it pauses processes instead.")]
pub struct Arguments {
    /// The plan to run, as a TOML file.
    plan: PathBuf,
    /// Only validate the plan.
    #[arg(long)]
    check: bool,
    /// Run the plan once, and don't measure the capacity afterwards. The rate at peak load is then less reliable.
    #[arg(long)]
    once: bool,
    /// Disable a defence, to measure its effect.
    #[arg(long, value_enum, value_name = "DEFENCE")]
    without: Vec<Defence>,
    /// Where to write the report.
    #[arg(long, value_name = "FILE", default_value = "drill.html")]
    report: PathBuf,
    /// A directory for the cluster. The capacity is measured in DIRECTORY.capacity. Data from an earlier drill in these
    /// directories is removed.
    #[arg(long, value_name = "DIRECTORY", default_value = "jangbu-drill")]
    dir: PathBuf,
    /// The combined CPU share of the first three nodes. Below 100%, each node that joins adds the share of one node.
    #[arg(long, value_name = "SHARE", default_value = "100%", value_parser = text::share)]
    cpu: u32,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH", env = "JANGBU_JANGBUD")]
    jangbud: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Defence {
    /// Load shedding and client batching.
    OverloadControl,
}

/// What the command prints.
#[derive(Serialize)]
struct Summary {
    #[serde(flatten)]
    verdict: Verdict,
    notes: Notes,
    refusals: Refusals,
    status: Vec<status::Change>,
}

/// For stopping the nodes.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let plan = Plan::read(&self.plan).map_err(|wrong| {
            Failure::usage(wrong).advise("docs/internals/drill.md describes the fields; see bench/drills for examples")
        })?;
        if self.check {
            let lasts = plan.lasts().as_secs();
            return output::line(&format!("{} is valid; the drill takes {lasts} s", self.plan.display()));
        }
        let jangbud = dev::jangbud(self.jangbud.as_deref())?;
        let vouchers = vouchers()?;
        let has_tools = ["ip", "nft"].iter().all(|tool| Command::new(tool).arg("-V").output().is_ok());
        if has_tools && let Err(error) = network::leave_the_host() {
            output::note(format!("failed to create a network namespace, so all nodes use loopback: {error}"));
        }
        let setting = Setting {
            jangbud,
            vouchers,
            terms: plan.terms.clone(),
            has_overload_control: !self.without.contains(&Defence::OverloadControl),
            cpu: self.cpu,
            network: network::has_left_the_host().then(|| Network::new(DATA_CENTERS.len())),
        };
        let outcome = self.repeat_until_steady(&setting, &plan).await?;
        std::fs::write(&self.report, report::html(&outcome)).during(|| self.report.display().to_string())?;
        let verdict = outcome.verdict();
        if verdict.passed {
            dev::clear(&self.dir, STOP_TIMEOUT).await?;
        } else {
            output::note(report::timeline_table(&outcome));
            output::note(format!("the nodes' data and logs are in {}", self.dir.display()));
        }
        let status = outcome::status_changes(&outcome);
        let summary = Summary { verdict, notes: outcome.books.notes, refusals: outcome.refusals, status };
        output::show(output, &summary, |it| {
            format!("\n{}{}\n{}", status::text(&it.status), it.refusals, it.verdict.text())
        })?;
        output::note(format!("\nreport: {}", self.report.display()));
        match summary.verdict.passed {
            true => Ok(()),
            false => Err(Failure::new(Kind::Unhealthy, "one or more checks failed")),
        }
    }

    /// Runs the plan until a run is kept or too many are discarded, and returns the last run.
    async fn repeat_until_steady(&self, setting: &Setting, plan: &Plan) -> Result<Outcome, Failure> {
        let mut runs: Runs<f64> = Runs::default();
        let mut before = self.measure_capacity(setting, plan, None).await?;
        loop {
            let run = async |stage: &Stage<'_>| story(stage, plan.clone(), f64::from(before)).await;
            let mut outcome = on_stage(setting, &self.dir, run).await?;
            if self.once || !outcome.is_correct() {
                return Ok(outcome);
            }
            let after = self.measure_capacity(setting, plan, Some(before)).await?;
            let capacities = Capacities { before, after };
            output::note(capacities.to_string());
            outcome.capacity = split_by_ask(capacities.mean(), plan.requests);
            let (_, paid_share) = outcome.peak();
            runs.add(capacities, paid_share);
            if runs.is_noisy() {
                outcome.paid_shares = Spread::of(runs.reported().map(|run| run.result));
            }
            if runs.is_complete(1) {
                return Ok(outcome);
            }
            output::note(outcome.verdict().text());
            before = after;
        }
    }

    /// Returns the capacity in requests per second. A run changes its cluster, so each measurement gets a new cluster.
    async fn measure_capacity(&self, setting: &Setting, plan: &Plan, estimate: Option<u32>) -> Result<u32, Failure> {
        let dir = self.dir.with_added_extension("capacity");
        let found =
            on_stage(setting, &dir, async |stage: &Stage<'_>| find_capacity(stage, plan, estimate).await).await?;
        dev::clear(&dir, STOP_TIMEOUT).await?;
        Ok(found)
    }
}

/// Runs `work` on a new stage, and then stops its processes. Their data and logs stay in `dir`.
async fn on_stage<T>(
    setting: &Setting,
    dir: &Path,
    work: impl AsyncFnOnce(&Stage<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    dev::clear(dir, STOP_TIMEOUT).await?;
    let made = std::fs::create_dir_all(dir).and_then(|()| std::fs::canonicalize(dir));
    let absolute = made.during(|| dir.display().to_string())?;
    // Outlives the nodes, whose control group it removes.
    let confinement = Confinement::new(&absolute, &setting.jangbud, setting.cpu)?;
    let working = Box::pin(async {
        let stage = Stage::set(setting, absolute, &confinement).await?;
        work(&stage).await
    });
    let result = dev::undone_if_interrupted(dir, STOP_TIMEOUT, working).await?;
    dev::stop_in(dir, STOP_TIMEOUT).await?;
    result.inspect_err(|_| output::note(format!("the nodes' data and logs are in {}", dir.display())))
}

/// Runs the plan once, and checks the books. `capacity` is in requests per second.
async fn story(stage: &Stage<'_>, plan: Plan, capacity: f64) -> Result<Outcome, Failure> {
    output::note("three data centres and two instances of the voucher service are ready");
    let imported_max = plan.event.iter().filter_map(|event| event.accounts).max().unwrap_or_default();
    let wallets = stage.wallets(plan.people + imported_max).await?;
    let (of_people, of_other_operator) = wallets.split_at(plan.people as usize);
    output::note(stage.import("people", of_people, false).await?);
    let codes = stage.sell_notes(plan.lasts().as_secs() * NOTES_PER_SECOND, plan.people).await?;
    output::note(format!("{} paper notes were printed and sold", codes.len()));
    output::note(format!("the service's capacity is {capacity:.0} requests per second"));

    let steps = plan.phase.iter().map(|phase| Step { per_second: phase.load * capacity, lasts: phase.lasts });
    let steps: Vec<Step> = steps.collect();
    let refusals_before = stage.refusals().await?;
    let began = Instant::now();
    let timeline = Timeline::new(began, plan.lasts());
    let services = stage.services();
    let probe = timeline.clone();
    let come = move |people: People| async move { probe.probe_generator(people.come(&steps, began)).await };
    let people = crowd(stage, &plan, come);
    let events = join_all(plan.event.iter().map(|event| happen(stage, of_other_operator, event, began)));
    let token = stage.gateway_token()?;
    let trade = shops::trade(&services, &token, &codes, began);
    let (experience, (shops, offers), happened, (), ()) =
        tokio::join!(people, trade, events, announce(&plan, began), timeline.probe_machine(&services));
    let experience = experience?;
    output::note("the load has finished; verifying the ledger");

    let has_status_recovered = status::becomes_ok(&services).await;
    let recovered = stage.recovered().await;
    let verified = verify::Arguments { acknowledged: None, audit: true, deep: false, allow_absent: false };
    let mut problems = verified.report_of(&stage.global).await?.problems;
    problems.extend(recovered.err().map(|failure| failure.message));
    Ok(Outcome {
        has_overload_control: stage.setting.has_overload_control,
        capacity: split_by_ask(capacity, plan.requests),
        paid_shares: None,
        books: Books::check(&stage.global.client()?, &experience.payments, &offers).await?,
        breaches: stage.breaches().await?,
        refusals: stage.refusals().await?.since(refusals_before),
        machine: stage.machine(),
        timeline: timeline.samples(),
        plan,
        experience,
        shops,
        has_status_recovered,
        happened,
        problems,
    })
}

/// The path of the voucher service, which lies beside this binary.
fn vouchers() -> Result<PathBuf, Failure> {
    let path = std::env::current_exe()?.with_file_name("jangbu-vouchers");
    std::fs::canonicalize(&path).map_err(|error| {
        Failure::usage(format!("{}: {error}", path.display()))
            .advise("build it with `cargo build --release -p jangbu-vouchers`")
    })
}

/// Returns the capacity in requests per second, with the nodes that the plan adds, because they share the nodes' CPU.
async fn find_capacity(stage: &Stage<'_>, plan: &Plan, estimate: Option<u32>) -> Result<u32, Failure> {
    if plan.event.iter().any(|event| event.what == What::Grow) {
        stage.grow().await?;
    }
    stage.import("people", &stage.wallets(plan.people).await?, false).await?;
    let mut has_paid = false;
    let is_served = async |rate: u32| -> Result<bool, Failure> {
        let step = Step { per_second: f64::from(rate), lasts: Duration::from_secs(capacity::TRIAL_SECONDS.into()) };
        let experience = offer(stage, plan, step).await?;
        has_paid |= experience.payments.iter().any(|payment| payment.is_confirmed);
        // In the first second, the connections are opened.
        let (ask, share) = experience.least_served(1..capacity::TRIAL_SECONDS as usize);
        output::note(format!("capacity trial: offered {rate}/s, least served: {ask:?}, {:.1} %", 100.0 * share));
        Ok(share >= SERVED_SHARE_MIN)
    };
    let found = capacity::highest_served_load(estimate, is_served).await?;
    if !has_paid {
        let failure = Failure::general("the voucher service didn't confirm any payments");
        return Err(failure.advise("check service-1.log in the drill's directory"));
    }
    Ok(found)
}

/// Splits a rate of requests according to a mix of requests.
fn split_by_ask(rate: f64, Requests { balance, payment, purchase, refund }: Requests) -> ByAsk<f64> {
    [balance, payment, purchase, refund].map(|percent| rate * f64::from(percent) / 100.0)
}

/// Offers a constant load in the plan's mix of requests.
async fn offer(stage: &Stage<'_>, plan: &Plan, step: Step) -> Result<Experience, Failure> {
    let come = move |people: People| async move { people.come(&[step], Instant::now()).await };
    crowd(stage, plan, come).await
}

/// Lets people do something in a thread of their own, so that nothing else delays what they send.
async fn crowd<F: Future<Output = Experience> + 'static>(
    stage: &Stage<'_>,
    plan: &Plan,
    act: impl FnOnce(People) -> F + Send + 'static,
) -> Result<Experience, Failure> {
    let services = stage.services();
    let token = stage.gateway_token()?;
    let requests = plan.requests;
    let count = plan.people;
    driver::on_thread(move || act(People::new(&services, token, requests, count))).await
}

/// `wallets`: those that an import takes from.
async fn happen(stage: &Stage<'_>, wallets: &[Wallet], event: &Event, began: Instant) -> Happened {
    sleep_until((began + event.at).into()).await;
    let lasts = event.lasts.unwrap_or_default();
    let result = match event.what {
        What::Import => {
            stage.import("other-operator", &wallets[..event.accounts.unwrap_or_default() as usize], true).await
        }
        What::Grow => stage.grow().await,
        What::SilenceLeader => stage.silence_leader(lasts).await,
        What::KillService => stage.kill_service(lasts).await,
    };
    let result = result.map_err(|failure| failure.message);
    let until = began.elapsed();
    let (Ok(message) | Err(message)) = &result;
    output::note(format!("{:>4} s to {:>4} s: {message}", event.at.as_secs(), until.as_secs()));
    Happened { what: event.what, from: event.at, until, result }
}

async fn announce(plan: &Plan, began: Instant) {
    let mut begins = began;
    for phase in &plan.phase {
        sleep_until(begins.into()).await;
        output::note(format!("{:>4} s: {} (load {})", (begins - began).as_secs(), phase.name, phase.load));
        begins += phase.lasts;
    }
}
