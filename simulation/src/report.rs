//! Renders a run as one HTML file: its violations, a timeline of faults, nodes and clients, and the whole trace.
//!
//! The file loads nothing from elsewhere, so it opens without a network, and years later. Lanes are plain boxes at
//! percentages of the run's length; a small script zooms, filters, and links the timeline to the trace.
//!
//! Not here: what is recorded (`recorder.rs`).

use std::{collections::BTreeSet, fmt::Write};

use crate::{
    auditor::{
        call_text, codes,
        records::{Answer, CREATED, Call, Op},
    },
    injected_fault::InjectedFault,
    invariants, printer,
    recorder::{Line, Violation},
    run::RecordedRun,
    time::{NS_PER_MS, NS_PER_SECOND, as_seconds},
    wording::counted,
};

const STYLE: &str = include_str!("report/report.css");
const SCRIPT: &str = include_str!("report/report.js");
const WRITES: &str = "writing to a String can't fail";

/// How many violations the timeline shows. Later violations mostly follow from the first.
const TIMELINE_VIOLATIONS_MAX: usize = 3;

/// Each bar has at least this share of the timeline's width, so that an instant is visible.
const WIDTH_PERCENT_MIN: f64 = 0.05;

/// The timeline's heading, its zoom control and its legend.
const TIMELINE_HEAD: &str = "<h2>Timeline</h2>\n<div class=\"tools\">\
    <label>zoom <input id=\"zoom\" type=\"range\" min=\"1\" max=\"60\" value=\"1\"></label>\
    <span class=\"key leader\">leader</span><span class=\"key follower\">follower</span>\
    <span class=\"key candidate\">candidate</span><span class=\"key learner\">learner</span>\
    <span class=\"key starting\">blank: a node has no role yet, or a client has no call in flight</span>\
    <span class=\"key down\">down</span><span class=\"key answered\">answered</span>\
    <span class=\"key refused\">refused</span>\
    <span class=\"key unavailable\">unavailable</span><span class=\"key unknown\">outcome unknown</span>\
    <span class=\"key fault\">fault</span></div>\n";

/// Returns the whole file. `replay_command` is the shell command that repeats the run.
pub fn html(run: &RecordedRun, commit: &str, replay_command: &str) -> String {
    let of_scenario = run.plan.scenario.as_ref().map_or(String::new(), |name| format!(", {name}"));
    let title = format!("Seed {}{of_scenario}", run.plan.seed);
    let class = if run.outcome.violations.is_empty() { "good" } else { "bad" };
    let verdict = match run.outcome.violations.len() {
        0 => "all invariants held".to_owned(),
        1 => "one violation".to_owned(),
        count => format!("{count} violations"),
    };

    let mut out = String::new();
    write!(
        out,
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}: {verdict}</title>\n\
         <style>\n{STYLE}</style></head>\n<body data-end=\"{end_ns}\">\n\
         <header><h1>{title}</h1><span class=\"badge {class}\">{verdict}</span></header>\n",
        title = escape(&title),
        end_ns = run.outcome.simulated_ms * NS_PER_MS,
    )
    .expect(WRITES);
    write_summary(&mut out, run, commit);
    write_violations(&mut out, run, replay_command);
    write_race(&mut out, run);
    write_timeline(&mut out, run);
    write_plan(&mut out, run);
    write_marks(&mut out, run);
    write_trace(&mut out, run);
    write!(out, "<script>\n{SCRIPT}</script>\n</body></html>\n").expect(WRITES);
    out
}

fn write_summary(out: &mut String, run: &RecordedRun, commit: &str) {
    let outcome = &run.outcome;
    let summary = [
        ("commit", commit.to_owned()),
        ("nodes", run.plan.nodes.to_string()),
        ("simulated", format!("{:.1} s", outcome.simulated_ms as f64 / 1e3)),
        ("calls", outcome.calls.to_string()),
        ("transfers checked", outcome.transfers.to_string()),
        ("faults", outcome.faults.values().sum::<u64>().to_string()),
        ("unknown outcomes resolved", outcome.unknown_resolved.to_string()),
        ("trace", outcome.trace.clone()),
    ];
    out.push_str("<dl class=\"summary\">");
    for (name, value) in summary {
        write!(out, "<div><dt>{name}</dt><dd>{}</dd></div>", escape(&value)).expect(WRITES);
    }
    out.push_str("</dl>\n");
}

/// Writes the first violation, the later violations in a folded section, and the command that repeats the run.
fn write_violations(out: &mut String, run: &RecordedRun, replay_command: &str) {
    let count = run.outcome.violations.len();
    for (index, violation) in run.outcome.violations.iter().enumerate() {
        if index == 1 {
            writeln!(out, "<details><summary>{}</summary>", counted(count - 1, "more violation")).expect(WRITES);
        }
        let about = invariants::TABLE
            .iter()
            .find(|invariant| invariant.name == violation.invariant)
            .map_or("", |invariant| invariant.about);
        writeln!(
            out,
            "<section class=\"violation\"><h2>{}<b>{}</b> \
             <small>at <a href=\"#\" data-at=\"{}\">{:.3} s</a></small></h2>\
             <p>{}</p><pre>{}</pre></section>",
            if index == 0 { "First bad response: " } else { "" },
            escape(&violation.invariant),
            violation.at_ns,
            as_seconds(violation.at_ns),
            escape(about),
            escape(&violation.text),
        )
        .expect(WRITES);
    }
    if count > 1 {
        out.push_str("</details>\n");
    }
    writeln!(out, "<p class=\"again\">To reproduce: <code>{}</code></p>", escape(replay_command)).expect(WRITES);
}

fn write_race(out: &mut String, run: &RecordedRun) {
    if !run.outcome.race_summary.is_empty() {
        writeln!(out, "<h2>Race summary</h2>\n<pre>{}</pre>", escape(&run.outcome.race_summary.join("\n")))
            .expect(WRITES);
    }
}

/// The time axis, from the start of the run to its end.
struct Axis {
    end_ns: u64,
}

impl Axis {
    fn percent(&self, ns: u64) -> f64 {
        ns as f64 / self.end_ns as f64 * 100.0
    }

    /// Returns the CSS that positions a bar between two times.
    fn position(&self, from_ns: u64, to_ns: u64) -> String {
        let width = (self.percent(to_ns) - self.percent(from_ns)).max(WIDTH_PERCENT_MIN);
        format!("left:{:.4}%;width:{width:.4}%", self.percent(from_ns))
    }

    /// Returns the CSS that positions the bar of a fault, which ends with the run at the latest.
    fn position_of_fault(&self, fault: &InjectedFault) -> String {
        self.position(fault.from_ns, fault.to_ns.min(self.end_ns))
    }
}

/// One box in a lane of the timeline.
struct Bar<'a> {
    position: String,
    class: &'a str,
    /// The time in the trace that the bar links to.
    at_ns: u64,
    tooltip: &'a str,
    label: &'a str,
}

/// Writes the timeline: lanes for the faults, the nodes and the clients, and a vertical line at the first violations.
fn write_timeline(out: &mut String, run: &RecordedRun) {
    let axis = Axis { end_ns: run.outcome.simulated_ms.max(1) * NS_PER_MS };
    out.push_str(TIMELINE_HEAD);
    out.push_str("<div class=\"scroll\"><div id=\"canvas\">\n");

    write_scale(out, &axis);
    write_fault_lanes(out, run, &axis);
    for node in node_names(run) {
        write_node_lane(out, run, node, &axis);
    }
    write_client_lanes(out, run, &axis);
    for Violation { invariant, at_ns, .. } in run.outcome.violations.iter().take(TIMELINE_VIOLATIONS_MAX) {
        let left = axis.percent(*at_ns);
        writeln!(out, "<i class=\"broken\" style=\"left:{left:.4}%\" title=\"{}\"></i>", escape(invariant))
            .expect(WRITES);
    }

    out.push_str("<i id=\"cursor\" hidden></i>\n</div></div>\n");
    out.push_str(
        "<p>A bar under a node shows a fault that affected it. Each lane shows the role its node reports, so a leader \
         that is cut off can stay green alongside the leader of a higher term. Without a quorum, the old leader can \
         neither commit a write nor confirm a read.</p>\n",
    );
}

/// Writes a lane with a label for each second.
fn write_scale(out: &mut String, axis: &Axis) {
    open_lane(out, "", "seconds");
    for second in 0..=axis.end_ns / NS_PER_SECOND {
        let left = axis.percent(second * NS_PER_SECOND);
        write!(out, "<span style=\"left:{left:.4}%\">{second} s</span>").expect(WRITES);
    }
    close_lane(out);
}

fn write_fault_lanes(out: &mut String, run: &RecordedRun, axis: &Axis) {
    for (index, lane) in fault_lanes(run).into_iter().enumerate() {
        open_lane(out, if index == 0 { "faults" } else { "" }, "fault-lane");
        for fault in lane {
            let to_ns = fault.to_ns.min(axis.end_ns);
            let label = format!("{}: {}", fault.kind, fault.text);
            let tooltip = format!("{label}, from {} to {}", seconds(fault.from_ns), seconds(to_ns));
            let position = axis.position_of_fault(fault);
            write_bar(out, Bar { position, class: "fault", at_ns: fault.from_ns, tooltip: &tooltip, label: &label });
        }
        close_lane(out);
    }
}

/// Distributes faults over as few lanes as possible without overlaps.
fn fault_lanes(run: &RecordedRun) -> Vec<Vec<&InjectedFault>> {
    let mut lanes: Vec<Vec<&InjectedFault>> = Vec::new();
    for fault in &run.faults {
        let free_lane = lanes.iter().position(|lane| lane.last().is_none_or(|last| last.to_ns < fault.from_ns));
        match free_lane {
            Some(index) => lanes[index].push(fault),
            None => lanes.push(vec![fault]),
        }
    }
    lanes
}

/// Returns the names of the nodes in the trace, in the order of their numbers.
fn node_names(run: &RecordedRun) -> Vec<&str> {
    let mut names: Vec<&str> = run.lines.iter().map(|line| line.lane.as_str()).collect();
    names.retain(|name| name.strip_prefix('n').is_some_and(|number| number.parse::<u32>().is_ok()));
    // Shorter names come first, so that n9 precedes n10.
    names.sort_unstable_by_key(|name| (name.len(), *name));
    names.dedup();
    names
}

/// Writes a node's lane: its states as bars, its other events as ticks, and an underline during each of its faults.
fn write_node_lane(out: &mut String, run: &RecordedRun, node: &str, axis: &Axis) {
    let lines: Vec<&Line> = run.lines.iter().filter(|line| line.lane == node).collect();
    open_lane(out, node, "node-lane");

    let mut states = lines.clone();
    states.retain(|line| matches!(line.kind, "role" | "stop" | "ended" | "start"));
    for (index, line) in states.iter().enumerate() {
        let to_ns = states.get(index + 1).map_or(axis.end_ns, |next| next.at_ns);
        let bar = Bar {
            position: axis.position(line.at_ns, to_ns),
            class: state_class(line),
            at_ns: line.at_ns,
            tooltip: &describe_line(line),
            label: &term_label(line),
        };
        write_bar(out, bar);
    }

    for line in lines.iter().filter(|line| line.kind != "role") {
        let position = axis.position(line.at_ns, line.at_ns);
        let class = format!("mark {}", line.kind);
        write_bar(out, Bar { position, class: &class, at_ns: line.at_ns, tooltip: &describe_line(line), label: "" });
    }

    for fault in &run.faults {
        if fault.nodes.iter().any(|index| format!("n{}", index + 1) == node) {
            let position = axis.position_of_fault(fault);
            write_bar(out, Bar { position, class: "struck", at_ns: fault.from_ns, tooltip: &fault.text, label: "" });
        }
    }
    close_lane(out);
}

/// Returns the CSS class of the state that a node enters with a line of the trace.
fn state_class(line: &Line) -> &'static str {
    match line.kind {
        "stop" | "ended" => "down",
        "start" => "starting",
        // The text of a `role` line begins with the role.
        _ => match line.text.split(' ').next().unwrap_or_default() {
            "Leader" => "leader",
            "Candidate" => "candidate",
            "Follower" => "follower",
            "Uninitialized" => "starting",
            _ => "learner",
        },
    }
}

/// Returns `term 3` for a `role` line whose text begins with `Leader term 3`. Other kinds of lines have no label.
fn term_label(line: &Line) -> String {
    if line.kind != "role" {
        return String::new();
    }
    let term = line.text.split(' ').nth(2).unwrap_or_default();
    format!("term {term}")
}

fn describe_line(line: &Line) -> String {
    format!("{} {} at {}: {}", line.lane, line.kind, seconds(line.at_ns), line.text)
}

/// Writes a lane of calls for each client of the plan, and for any other caller that got the first wrong response.
fn write_client_lanes(out: &mut String, run: &RecordedRun, axis: &Axis) {
    let first_bad = run.outcome.violations.iter().find_map(|violation| violation.call);
    let mut clients = BTreeSet::from_iter(0..run.plan.clients.len());
    if let Some(index) = first_bad {
        clients.insert(run.history[index].client as usize);
    }

    for client in clients {
        open_lane(out, &format!("c{client}"), "caller-lane");
        for (index, call) in run.history.iter().enumerate() {
            if call.client as usize != client {
                continue;
            }
            let is_first_bad = first_bad == Some(index);
            let outcome = outcome_class(call);
            let class = if is_first_bad { format!("{outcome} first-bad") } else { outcome.to_owned() };
            let text = if is_first_bad { call_text::full(call) } else { call_text::short(call) };
            let tooltip =
                format!("call {index}, {} to {}: {text}", seconds(call.invoked_ns), seconds(call.answered_ns));
            let position = axis.position(call.invoked_ns, call.answered_ns);
            write_bar(out, Bar { position, class: &class, at_ns: call.answered_ns, tooltip: &tooltip, label: "" });
        }
        close_lane(out);
    }
}

/// Returns the CSS class of a call. A write counts as refused if the ledger has refused all of its events or steps.
fn outcome_class(call: &Call) -> &'static str {
    let Answer::Written { results, steps, .. } = &call.answer else { return call_text::outcome_name(&call.answer) };
    let mut statuses = results.iter().map(|result| result.status).chain(steps.iter().map(|result| result.status));
    let exists =
        if matches!(call.op, Op::CreateAccounts(_)) { codes::account::EXISTS } else { codes::transfer::EXISTS };
    if statuses.any(|status| status == CREATED || status == exists) { "answered" } else { "refused" }
}

fn open_lane(out: &mut String, name: &str, class: &str) {
    write!(out, "<div class=\"lane {class}\"><b>{}</b>", escape(name)).expect(WRITES);
}

fn close_lane(out: &mut String) {
    out.push_str("</div>\n");
}

fn write_bar(out: &mut String, bar: Bar<'_>) {
    let Bar { position, class, at_ns, tooltip, label } = bar;
    write!(
        out,
        "<span class=\"{class}\" style=\"{position}\" data-at=\"{at_ns}\" title=\"{}\">{}</span>",
        escape(tooltip),
        escape(label)
    )
    .expect(WRITES);
}

/// Formats a time, as in `1.500 s`.
fn seconds(ns: u64) -> String {
    format!("{:.3} s", as_seconds(ns))
}

fn write_plan(out: &mut String, run: &RecordedRun) {
    let json = serde_json::to_string_pretty(&run.plan).expect("a plan is serializable");
    write!(
        out,
        "<h2>Plan</h2>\n<pre>{}</pre>\n<details><summary>as JSON</summary><pre>{}</pre></details>\n",
        escape(&printer::plan(&run.plan)),
        escape(&json)
    )
    .expect(WRITES);
}

fn write_marks(out: &mut String, run: &RecordedRun) {
    out.push_str("<h2>Marks reached</h2>\n<ul class=\"marks\">");
    for (mark, count) in &run.outcome.marks {
        write!(out, "<li>{} <b>{count}</b></li>", escape(mark)).expect(WRITES);
    }
    out.push_str("</ul>\n");
}

/// Writes the whole trace as a table, with the controls that filter it.
fn write_trace(out: &mut String, run: &RecordedRun) {
    out.push_str(
        "<h2>Trace</h2>\n<div class=\"tools\">\
         <label>filter <input id=\"filter\" placeholder=\"n1, unknown, …\"></label>\
         <label><input id=\"usual\" type=\"checkbox\"> include answered calls</label>\
         <span id=\"shown\"></span></div>\n\
         <table id=\"trace\" class=\"brief\"><tbody>\n",
    );
    for line in &run.lines {
        let class = match line.kind {
            "BROKEN" => "invariant",
            kind if printer::is_routine(kind) => "usual",
            kind => kind,
        };
        writeln!(
            out,
            "<tr class=\"{class}\" data-at=\"{}\"><td>{:.3}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            line.at_ns,
            as_seconds(line.at_ns),
            escape(&line.lane),
            line.kind,
            escape(&line.text)
        )
        .expect(WRITES);
    }
    out.push_str("</tbody></table>\n");
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auditor::records::*,
        plan::{Kind, Plan, Target},
        run::Outcome,
    };

    fn example_run() -> RecordedRun {
        let line = |at_ms: u64, lane: &str, kind, text: &str| Line {
            at_ns: at_ms * NS_PER_MS,
            lane: lane.into(),
            kind,
            text: text.into(),
        };
        let call = |answered_ms: u64, answer| Call {
            client: 0,
            op: Op::LookupAccounts(vec![1]),
            level: Level::Linearizable,
            invoked_ns: NS_PER_SECOND,
            answered_ns: answered_ms * NS_PER_MS,
            answer,
            retried: false,
        };
        let invariant = "every_read_is_right";
        let text = "3 rows came, <4> should have";
        RecordedRun {
            plan: Plan::quiet(7, 3, 8_000).with(1_500, 300, Kind::Kill { node: Target::Leader }),
            outcome: Outcome {
                seed: 7,
                simulated_ms: 10_000,
                violations: vec![Violation {
                    invariant: invariant.into(),
                    text: text.into(),
                    at_ns: 2_000_000_000,
                    call: Some(1),
                }],
                ..Outcome::default()
            },
            lines: vec![
                line(300, "n1", "role", "Leader term 3 last 7 committed 6 applied 6 snapshot 0 purged 0"),
                line(1_500, "faults", "kill", "Kill"),
                line(1_500, "n1", "stop", "All"),
                line(1_800, "n1", "start", ""),
                line(2_000, "c0", "answered", "lookup_accounts"),
            ],
            history: vec![
                call(1_600, Answer::Unknown("cut off".into())),
                call(2_000, Answer::Unavailable("no leader".into())),
            ],
            faults: vec![
                InjectedFault {
                    kind: "kill",
                    from_ns: 1_500_000_000,
                    to_ns: 1_800_000_000,
                    ..InjectedFault::default()
                },
                InjectedFault {
                    kind: "pause",
                    from_ns: 1_600_000_000,
                    to_ns: 1_900_000_000,
                    ..InjectedFault::default()
                },
            ],
        }
    }

    #[test]
    fn a_report_is_self_contained() {
        let html = html(&example_run(), "abc1234", "jangbu-sim replay 7");
        for outside in ["http://", "https://", "src=", "<link", "@import", "url("] {
            assert!(!html.contains(outside), "{outside}");
        }
        assert!(html.starts_with("<!doctype html>") && html.trim_end().ends_with("</html>"));
    }

    #[test]
    fn a_report_shows_roles_terms_faults_outcomes_and_the_first_bad_response() {
        let html = html(&example_run(), "abc1234", "jangbu-sim replay 7");
        assert!(html.contains("First bad response: <b>every_read_is_right</b>"));
        assert!(html.contains("3 rows came, &lt;4&gt; should have"), "what nodes say is text and no markup");
        assert!(html.contains("abc1234") && html.contains("jangbu-sim replay 7"));
        let leads =
            html.find("class=\"leader\" style=\"left:3.0000%;width:12.0000%\"").expect("a leader from 0.3 s to 1.5 s");
        assert!(html[leads..].split('<').next().unwrap().ends_with(">term 3"));
        assert!(html.contains("class=\"down\" style=\"left:15.0000%;width:3.0000%\""));
        assert!(html.contains("class=\"fault\" style=\"left:15.0000%;width:3.0000%\""));
        assert!(html.contains("class=\"unknown\"") && html.contains("class=\"unavailable first-bad\""));
    }

    #[test]
    fn a_refused_write_has_its_own_colour() {
        let class_of = |status| {
            let results = vec![crate::auditor::records::Outcome { status, timestamp: 1 }];
            let answer = Answer::Written { log_index: 1, term: 1, timestamp: 1, results, steps: Vec::new() };
            let op = Op::CreateTransfers(vec![Transfer::default()]);
            outcome_class(&Call { op, answer, ..example_run().history.remove(0) })
        };
        assert_eq!(class_of(CREATED), "answered");
        assert_eq!(class_of(codes::transfer::EXISTS), "answered");
        assert_eq!(class_of(codes::transfer::EXCEEDS_CREDITS), "refused");
    }

    #[test]
    fn no_fault_hides_another() {
        let run = example_run();
        assert_eq!(fault_lanes(&run).len(), 2);
    }

    #[test]
    fn every_tag_is_closed() {
        let html = html(&example_run(), "abc1234", "jangbu-sim replay 7");
        for tag in
            ["div", "span", "section", "table", "tbody", "tr", "td", "pre", "details", "ul", "dl", "script", "style"]
        {
            let count = |text: &str| html.matches(text).count();
            let opened = count(&format!("<{tag}>")) + count(&format!("<{tag} "));
            assert_eq!(opened, count(&format!("</{tag}>")), "{tag}");
        }
    }

    #[test]
    fn later_violations_are_folded_and_an_uninitialized_node_has_no_role() {
        let mut run = example_run();
        run.outcome.violations = vec![run.outcome.violations[0].clone(); 2];
        run.lines[0].text = "Uninitialized term 0".into();
        let html = html(&run, "abc1234", "jangbu-sim replay 7");
        assert!(html.contains("<details><summary>1 more violation</summary>"));
        assert!(!html.contains("class=\"learner\""));
    }
}
