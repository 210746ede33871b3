//! The report of a drill: one HTML file without scripts that needs no network. The first part is for everybody, the
//! second for engineers.

use std::{fmt::Write as _, time::Duration};

use jangbu_cli::common::verdict::Check;
use jangbu_program::text::grouped;

use super::{
    outcome::{Happened, Outcome},
    people::Ask,
    plan::{Known, RealDay},
    shops::{CHECK, NOTES_PER_SECOND, REDEMPTION},
    status::{self, FUNCTIONS, State},
    timeline::Sample,
};
use crate::svg::{self, escaped};

const STYLE: &str = include_str!("report.css");

pub fn html(outcome: &Outcome) -> String {
    let title = escaped(&outcome.plan.title);
    let defence = if outcome.has_overload_control { "" } else { " (without overload control)" };
    let has_passed = outcome.verdict().passed;
    let class = if has_passed { "" } else { "bad " };
    let summary = escaped(&summary(outcome));
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n<h1>{title}{defence}</h1>\n\
         <p class=\"quiet\">This drill ran on real servers. {}</p>\n\
         <p class=\"{class}verdict\">{summary}</p>\n",
        escaped(outcome.plan.about.trim())
    );
    page += &result_tiles(outcome);
    page += "<h2>Availability over time</h2>\n";
    page += &moments(outcome);
    page += &key();
    page += "<h2>Status reported by the service</h2>\n";
    page += &states(outcome);
    page += "<h2>Payments per second</h2>\n";
    page += &payments(outcome);
    page += &events(outcome);
    page += &rules(outcome);
    page += &outcome.plan.real_day.as_ref().map(|day| beside(outcome, day)).unwrap_or_default();
    page += &details(outcome);
    page
}

/// What a reader should know who reads nothing else.
fn summary(outcome: &Outcome) -> String {
    let books = &outcome.books;
    let pause = outcome.payment_pause();
    let peak = outcome.summary(Ask::Payment, outcome.highest_phase().1);
    let [paid, failed] = [peak.answered, peak.failed].map(|count| 100 * count / peak.offered.max(1));
    let paying = if pause >= Duration::from_secs(10) {
        format!("The service had an outage: no payments succeeded for {}.", spoken(pause))
    } else if failed > 50 {
        format!("The service broke down: at peak load, {failed} % of payments failed or timed out.")
    } else {
        format!(
            "Payments continued, and the longest pause was {}. At peak load, {paid} % of payments succeeded.",
            spoken(pause)
        )
    };
    let money = match (books.lost, books.duplicated + books.altered) {
        (0, 0) => "No payments were lost or duplicated.".into(),
        (lost, wrong) => format!("{lost} payments were lost, and {wrong} were duplicated or altered."),
    };
    let rest = if outcome.verdict().passed { "" } else { " Some targets were missed: see the table at the end." };
    format!("{paying} {money}{rest}")
}

fn spoken(time: Duration) -> String {
    match time.as_secs_f64() {
        seconds if seconds < 1.95 => format!("{seconds:.1} seconds"),
        seconds if seconds < 120.0 => format!("{seconds:.0} seconds"),
        seconds => format!("{:.0} minutes", seconds / 60.0),
    }
}

fn result_tiles(outcome: &Outcome) -> String {
    let pause = outcome.payment_pause();
    let (_, share) = outcome.peak();
    let results = [
        (grouped(outcome.books.confirmed), "payments confirmed"),
        (grouped(outcome.books.lost), "confirmed payments lost"),
        (grouped(outcome.books.duplicated), "payments duplicated"),
        (grouped(outcome.books.notes.paid), "paper notes redeemed"),
        (grouped(outcome.books.notes.duplicated), "notes redeemed twice"),
        (format!("{:.1} s", pause.as_secs_f64()), "longest time without a payment"),
        (format!("{:.0} %", 100.0 * share), "payment rate at peak load, relative to capacity"),
    ];
    let tiles: String = results.iter().map(|(value, what)| format!("<div><b>{value}</b>{what}</div>\n")).collect();
    format!("<div class=\"results\">\n{tiles}</div>\n")
}

/// How people fared in some seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fared {
    NoRequests,
    All,
    /// As many as possible.
    AsPossible,
    Fewer,
    NoneServed,
}

impl Fared {
    const SHOWN: [Fared; 4] = [Fared::All, Fared::AsPossible, Fared::Fewer, Fared::NoneServed];

    /// `possible`: how many can be served in that time.
    fn of(offered: u64, answered: u64, possible: f64) -> Fared {
        match answered {
            _ if offered == 0 => Fared::NoRequests,
            0 => Fared::NoneServed,
            answered if answered as f64 >= 0.98 * offered as f64 => Fared::All,
            answered if answered as f64 >= 0.8 * possible.min(offered as f64) => Fared::AsPossible,
            _ => Fared::Fewer,
        }
    }

    fn colour(self) -> &'static str {
        match self {
            Fared::NoRequests => "#f2f2f2",
            Fared::All => "#1a7f64",
            Fared::AsPossible => "#8cc7b2",
            Fared::Fewer => "#e2a33d",
            Fared::NoneServed => "#b3403a",
        }
    }

    fn meaning(self) -> &'static str {
        match self {
            Fared::NoRequests => "no requests",
            Fared::All => "all requests served",
            Fared::AsPossible => "served at capacity; the rest were told to retry",
            Fared::Fewer => "served below capacity",
            Fared::NoneServed => "no requests served",
        }
    }
}

const LEFT: f64 = 120.0;
const RIGHT: f64 = svg::WIDTH - 10.0;
const ROW: f64 = 26.0;

/// The horizontal place of a moment.
fn x(outcome: &Outcome, at: f64) -> f64 {
    LEFT + (RIGHT - LEFT) * at / outcome.seconds() as f64
}

fn named(ask: Ask) -> &'static str {
    match ask {
        Ask::Balance => "View balance",
        Ask::Payment => "Pay",
        Ask::Purchase => "Buy vouchers",
        Ask::Refund => "Get a refund",
    }
}

/// So many people should be served in a cell, so that random variation doesn't colour it.
const CELL_MIN: f64 = 20.0;

fn moments(outcome: &Outcome) -> String {
    let top = 34.0 + 14.0 * outcome.happened.len() as f64;
    let people =
        Ask::ALL.map(|ask| (named(ask), &outcome.experience.tally, ask as usize, outcome.capacity[ask as usize]));
    let shops = [("Check a note", CHECK), ("Redeem a note", REDEMPTION)];
    let shops = shops.map(|(name, class)| (name, &outcome.shops, class, NOTES_PER_SECOND as f64));
    let bottom = top + ROW * (people.len() + shops.len()) as f64;
    let mut chart = svg::head(bottom + 20.0);
    for (row, happened) in outcome.happened.iter().enumerate() {
        let from = x(outcome, happened.from.as_secs_f64());
        let until = x(outcome, happened.until.as_secs_f64());
        let y = 22.0 + 14.0 * row as f64;
        svg::rectangle(&mut chart, (from, y), ((until - from).max(2.0), 9.0), "#777");
        // Beside the bar, where there is room.
        let (place, anchor) = if from > (LEFT + RIGHT) / 2.0 { (from - 5.0, "end") } else { (until + 5.0, "start") };
        svg::text(&mut chart, place, y + 8.5, anchor, happened.what.spoken());
    }
    for (row, (name, tally, class, possible)) in people.into_iter().chain(shops).enumerate() {
        let y = top + ROW * row as f64;
        svg::text(&mut chart, LEFT - 10.0, y + 15.0, "end", name);
        let width = [1, 2, 5].into_iter().find(|width| possible * *width as f64 >= CELL_MIN).unwrap_or(10);
        for from in (0..outcome.seconds()).step_by(width) {
            let until = (from + width).min(outcome.seconds());
            let summary = tally.summary(class, from..until);
            let fared = Fared::of(summary.offered, summary.answered, possible * (until - from) as f64);
            let left = x(outcome, from as f64);
            let right = x(outcome, until as f64);
            svg::rectangle(&mut chart, (left, y), (right - left + 0.3, ROW - 5.0), fared.colour());
        }
    }
    phases(&mut chart, outcome, 12.0, bottom);
    chart + "</svg>\n"
}

/// The timeline of the status, with its key.
fn states(outcome: &Outcome) -> String {
    const TOP: f64 = 20.0;
    let colour = |state: Option<State>| match state {
        Some(State::Ok) => Fared::All.colour(),
        Some(State::Degraded) => Fared::Fewer.colour(),
        Some(State::Down) => Fared::NoneServed.colour(),
        None => Fared::NoRequests.colour(),
    };
    let bottom = TOP + ROW * FUNCTIONS.len() as f64;
    let mut chart = svg::head(bottom + 20.0);
    for (row, function) in FUNCTIONS.into_iter().enumerate() {
        let y = TOP + ROW * row as f64;
        svg::text(&mut chart, LEFT - 10.0, y + 15.0, "end", &sentence(function));
        for (second, sample) in outcome.timeline.iter().enumerate() {
            let left = x(outcome, second as f64);
            let right = x(outcome, second as f64 + 1.0);
            svg::rectangle(&mut chart, (left, y), (right - left + 0.3, ROW - 5.0), colour(sample.status[row]));
        }
    }
    phases(&mut chart, outcome, 12.0, bottom);
    let key = [Some(State::Ok), Some(State::Degraded), Some(State::Down), None]
        .map(|state| format!("<span style=\"background: {}\"></span>{}", colour(state), status::name(state)))
        .concat();
    format!(
        "{chart}</svg>\n<p class=\"key quiet\">{key}</p>\n\
         <p class=\"quiet\">The status shown on the service's pages, for the less healthy instance. \
         Paper refers to redeeming notes; checking a note counts as an inquiry.</p>\n"
    )
}

/// The load above a chart, and the time below it.
fn phases(chart: &mut String, outcome: &Outcome, top: f64, bottom: f64) {
    for (phase, seconds) in outcome.phases() {
        let from = x(outcome, seconds.start as f64);
        let until = x(outcome, seconds.end as f64);
        svg::line(chart, (from, top - 10.0), (from, bottom));
        let time = format!("{}:{:02}", seconds.start / 60, seconds.start % 60);
        svg::text(chart, from, bottom + 14.0, "middle", &time);
        svg::text(chart, (from + until) / 2.0, top, "middle", &format!("{} ×", phase.load));
    }
}

fn key() -> String {
    let colour = |fared: Fared| format!("<span style=\"background: {}\"></span>{}", fared.colour(), fared.meaning());
    let colours: String = Fared::SHOWN.map(colour).concat();
    format!(
        "<p class=\"key quiet\">{colours}</p>\n\
         <p class=\"quiet\">The numbers above the chart show the load as a multiple of the service's capacity.</p>\n"
    )
}

fn payments(outcome: &Outcome) -> String {
    const TOP: f64 = 20.0;
    const BOTTOM: f64 = 170.0;
    let paid: Vec<u64> =
        (0..outcome.seconds()).map(|second| outcome.summary(Ask::Payment, second..second + 1).answered).collect();
    let possible = outcome.capacity[Ask::Payment as usize];
    let highest = paid.iter().copied().max().unwrap_or(0).max(possible as u64) as f64 * 1.05;
    let y = |value: f64| BOTTOM - (BOTTOM - TOP) * value / highest;
    let mut chart = svg::head(BOTTOM + 20.0);
    let steps = paid.iter().enumerate().flat_map(|(second, paid)| {
        let height = y(*paid as f64);
        [(x(outcome, second as f64), height), (x(outcome, second as f64 + 1.0), height)]
    });
    let corners = [(RIGHT, BOTTOM), (LEFT, BOTTOM)];
    svg::path(&mut chart, steps.chain(corners), "fill=\"#6dbb9f\"");
    let line = [(LEFT, y(possible)), (RIGHT, y(possible))];
    svg::path(&mut chart, line.into_iter(), "stroke=\"#333\" stroke-dasharray=\"4 3\"");
    svg::text(&mut chart, LEFT - 8.0, y(possible) + 4.0, "end", &format!("capacity: {possible:.0}"));
    svg::text(&mut chart, LEFT - 8.0, BOTTOM + 4.0, "end", "0");
    phases(&mut chart, outcome, 12.0, BOTTOM);
    chart + "</svg>\n"
}

/// A table whose cells are HTML. The columns from `first_number` on are aligned to the right.
fn table<const N: usize>(
    heading: [&str; N],
    first_number: usize,
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let row = |tag: &str, cells: [String; N]| {
        let class = |column: usize| if column >= first_number { " class=\"number\"" } else { "" };
        let cells = cells.iter().enumerate().map(|(column, cell)| format!("<{tag}{}>{cell}", class(column)));
        format!("<tr>{}\n", cells.collect::<String>())
    };
    let rows: String = rows.into_iter().map(|cells| row("td", cells)).collect();
    format!("<table>\n{}{rows}</table>\n", row("th", heading.map(String::from)))
}

fn events(outcome: &Outcome) -> String {
    let row = |happened: &Happened| {
        let (Ok(message) | Err(message)) = &happened.result;
        let failed = if happened.result.is_err() { "<b>Failed:</b> " } else { "" };
        let felt = |ask| format!("{:.1} s", outcome.felt(ask, happened).as_secs_f64());
        let at = happened.from.as_secs();
        let what = escaped(&sentence(message));
        [format!("{}:{:02}", at / 60, at % 60), format!("{failed}{what}"), felt(Ask::Payment), felt(Ask::Balance)]
    };
    let heading = ["Time", "Event", "Pause in payments", "Pause in balance inquiries"];
    let table = table(heading, 2, outcome.happened.iter().map(row));
    format!("<h2>Events and their impact</h2>\n{table}")
}

fn sentence(text: &str) -> String {
    let mut characters = text.chars();
    let first = characters.next().map(char::to_uppercase);
    first.into_iter().flatten().chain(characters).collect()
}

/// What the audit of the voucher service checks.
const RULES: [&str; 8] = [
    "No wallet exceeds the holding cap.",
    "No wallet exceeded the monthly purchase limit.",
    "Every discount matches the terms.",
    "No wallet spent more than it received.",
    "Every refund complies with the terms.",
    "Every redeemed note had been sold, and was redeemed once, at face value.",
    "The funds held in trust equal the total owed to users, merchants and the state.",
    "The bank's transfers match the ledger exactly.",
];

fn rules(outcome: &Outcome) -> String {
    let breaches = &outcome.breaches;
    let list = |items: &[String]| items.iter().map(|item| format!("<li>{item}\n")).collect::<String>();
    let rules = match breaches.is_empty() {
        true => format!("<ul>\n{}</ul>\n", list(&RULES.map(|rule| format!("{rule} <b>Passed.</b>")))),
        false => {
            let broken: Vec<String> = breaches.iter().map(|breach| escaped(breach)).collect();
            format!("<p><b>Violations:</b></p>\n<ul>\n{}</ul>\n", list(&broken))
        }
    };
    format!(
        "<h2>Voucher rules</h2>\n\
         <p class=\"quiet\">A separate audit tool checked these rules against the entire ledger.</p>\n{rules}"
    )
}

/// The drill beside the day that it replays.
fn beside(outcome: &Outcome, day: &RealDay) -> String {
    let served = |ask: Ask| match outcome.seconds_unserved(ask) {
        _ if outcome.summary(ask, 0..outcome.seconds()).offered == 0 => "Not part of this drill".into(),
        0 => "Available in every second".into(),
        seconds => format!("Unavailable for {seconds} of {} seconds", outcome.seconds()),
    };
    let highest = outcome.plan.phase.iter().map(|phase| phase.load).fold(0.0, f64::max);
    let pause = outcome.payment_pause();
    let rows = [
        (named(Ask::Balance), &day.balance, served(Ask::Balance)),
        (named(Ask::Payment), &day.payment, served(Ask::Payment)),
        (named(Ask::Purchase), &day.purchase, served(Ask::Purchase)),
        (named(Ask::Refund), &day.refund, served(Ask::Refund)),
        ("Longest time without a payment", &day.pause, spoken(pause)),
        ("Peak load", &day.traffic, format!("{highest} times the service's capacity")),
        ("Payments lost", &day.lost, grouped(outcome.books.lost)),
        ("Payments duplicated", &day.duplicated, grouped(outcome.books.duplicated)),
    ];
    let rows = rows.map(|(what, known, here)| [what.into(), known.as_ref().map_or("Not known".into(), cited), here]);
    format!(
        "<h2>The real incident compared with this drill</h2>\n{}",
        table(["", &escaped(&day.name), "This drill"], 3, rows)
    )
}

fn cited(known: &Known) -> String {
    let source = escaped(&known.source);
    let host = source.split('/').nth(2).unwrap_or(&source);
    format!("{} <small>(<a href=\"{source}\">{host}</a>)</small>", escaped(&known.text))
}

/// What an engineer needs to judge and repeat it.
fn details(outcome: &Outcome) -> String {
    let verdict = outcome.verdict();
    let check = |check: &Check| {
        let result = if check.passed { "ok" } else { "<b>WRONG</b>" };
        [sentence(check.what), escaped(&check.found), result.into()]
    };
    let checks = table(["Check", "Result", ""], 3, verdict.checks.iter().map(check));
    let rows = outcome.phases().flat_map(|(phase, seconds)| {
        Ask::ALL.map(|ask| {
            let summary = outcome.summary(ask, seconds.clone());
            let name = if ask == Ask::Balance { escaped(&phase.name) } else { String::new() };
            let counts = [summary.offered, summary.answered, summary.refused, summary.failed];
            let [asked, answered, refused, failed] =
                counts.map(|count| format!("{:.0}", count as f64 / seconds.len() as f64));
            let [p50, p99] = [summary.p50_ms, summary.p99_ms].map(|ms| format!("{ms:.0}"));
            [name, named(ask).into(), asked, answered, refused, failed, p50, p99]
        })
    });
    let phases = table(["Phase", "", "requests/s", "served", "refused", "failed", "p50 ms", "p99 ms"], 2, rows);
    let failures: Vec<String> =
        outcome.experience.tally.failures.iter().map(|(why, count)| format!("{why}: {}", grouped(*count))).collect();
    let failures = if failures.is_empty() { "none".into() } else { escaped(&failures.join("; ")) };
    format!(
        "<details open>\n<summary>For engineers</summary>\n{checks}{phases}\
         <p>Requests were sent to two instances of the voucher service on a fixed schedule, without waiting for \
         earlier responses. Latency is measured from the scheduled time. Clients time out after {} s. A refused \
         request received status 429 or 503 and had no effect. The capacity is the highest load at which 99 % \
         of each function was served, as the mean of two measurements, before and after the drill. \
         Every confirmed payment was checked against the ledger's events. \
         Another {} payments were booked, but their responses arrived too late or not at all; users see \
         these payments the next time they check their balance. \
         Failed requests: {failures}. {}.</p>\n<p>{}</p>\n<pre>\n{}</pre>\n</details>\n</html>\n",
        super::people::PATIENCE.as_secs(),
        grouped(outcome.books.made_without_answer),
        sentence(&outcome.refusals.to_string()),
        escaped(&outcome.machine),
        timeline_table(outcome),
    )
}

/// Returns a table in plain text, with a row for each second.
pub fn timeline_table(outcome: &Outcome) -> String {
    let mut table = String::from(
        "        payments                         balances          generator   service    nodes\n\
         second    served  failed  p50 ms  p99 ms    served  p99 ms  lag ms  CPU 1 %  queue ms  CPU 0 %\n",
    );
    for (second, Sample { lag, queue, busy_percent: [cpu_0, cpu_1], .. }) in outcome.timeline.iter().enumerate() {
        let [payments, balances] = [Ask::Payment, Ask::Balance].map(|ask| outcome.summary(ask, second..second + 1));
        let lag = lag.as_millis();
        let queue = queue.as_millis();
        writeln!(
            table,
            "{second:>6}{:>10}{:>8}{:>8.0}{:>8.0}{:>10}{:>8.0}{lag:>8}{cpu_1:>9}{queue:>10}{cpu_0:>9}",
            payments.answered, payments.failed, payments.p50_ms, payments.p99_ms, balances.answered, balances.p99_ms,
        )
        .expect("a string can grow");
    }
    table
}

#[cfg(test)]
mod tests {
    use super::{super::outcome::tests::outcome, *};

    #[test]
    fn a_report_is_whole_and_says_what_happened() {
        let good = html(&outcome(0..0));
        assert!(good.contains("10 % of payments succeeded") && !good.contains("WRONG"), "{good}");
        assert!(good.contains("Redeem a note") && good.contains("Status reported by the service"), "{good}");
        assert_eq!(good.matches("<svg").count(), good.matches("</svg>").count());
        for external in ["<script", "<link", "<img", "@import", "url("] {
            assert!(!good.contains(external), "it needs nothing else: {external}");
        }
        assert!(html(&outcome(2..8)).contains("60 % of payments failed or timed out"));
        let bad = html(&outcome(0..10));
        assert!(bad.contains("no payments succeeded") && bad.contains("WRONG"), "{bad}");
    }

    #[test]
    fn a_moment_is_judged_by_what_is_possible() {
        let fared = [(0, 0), (50, 50), (1_000, 90), (1_000, 40), (1_000, 0)];
        let fared = fared.map(|(offered, answered)| Fared::of(offered, answered, 100.0));
        assert_eq!(fared, [Fared::NoRequests, Fared::All, Fared::AsPossible, Fared::Fewer, Fared::NoneServed]);
    }
}
