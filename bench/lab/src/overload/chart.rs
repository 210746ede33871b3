//! Draws the overload experiment as SVG: a column for each kind of client, and what it got over the offered load.

use jangbu_program::text::grouped;

use super::report::{Curve, Report, StepResult};
use crate::svg::{WIDTH, head_with_width, line, path, rectangle, text};

const LEFT: f64 = 50.0;
const GAP: f64 = 45.0;
/// A narrower panel has no room for its legend, so a chart with more than three columns is wider than others.
const PANEL_WIDTH_MIN: f64 = 238.0;
const TOP: f64 = 75.0;
const PANEL_HEIGHT: f64 = 130.0;
const PANEL_GAP: f64 = 58.0;

/// A line in a panel: its name, its colour, and its value at a step.
type Series = (&'static str, &'static str, fn(&StepResult) -> f64);

/// Each includes those before it.
const ANSWERED: [Series; 3] = [
    ("posts and voids", "#1a7f64", |step| step.per_second(step.summary.classes.finish.answered)),
    ("payments", "#6dbb9f", StepResult::paid),
    ("lookups", "#b9cfe8", |step| step.per_second(step.summary.all(|class| class.answered))),
];
const UNANSWERED: [Series; 2] = [
    ("refused", "#c08b3e", |step| share(step, step.summary.all(|class| class.refused))),
    ("failed", "#b3403a", |step| share(step, step.summary.all(|class| class.failed) - step.summary.not_sent)),
];
const LATENCY: [Series; 1] = [("payments", "#1a7f64", |step| step.summary.classes.pay.p99_ms)];

fn share(step: &StepResult, count: u64) -> f64 {
    100.0 * count as f64 / (step.summary.all(|class| class.offered) - step.summary.not_sent).max(1) as f64
}

pub fn svg(report: &Report) -> String {
    let height = TOP + 3.0 * (PANEL_HEIGHT + PANEL_GAP) + 20.0;
    let columns_count = report.curves.len().max(1) as f64;
    let chart_width = WIDTH.max(LEFT + columns_count * (PANEL_WIDTH_MIN + GAP));
    let mut svg = head_with_width(chart_width, height);
    let title = "Goodput (responses within 1 s) over offered load, in multiples of the capacity";
    text(&mut svg, 16.0, 22.0, "start", title);
    let width = (chart_width - LEFT) / columns_count - GAP;
    for (column, curve) in report.curves.iter().enumerate() {
        let left = LEFT + column as f64 * (width + GAP);
        let name = format!("{}, capacity {}/s", curve.client, grouped(curve.capacity.round() as u128));
        text(&mut svg, left, TOP - 20.0, "start", &name);
        let panel = |row: usize| Panel { curve, left, top: TOP + row as f64 * (PANEL_HEIGHT + PANEL_GAP), width };
        panel(0).draw(&mut svg, "goodput, per second", &ANSWERED, None, true);
        panel(1).draw(&mut svg, "share of offered load, %", &UNANSWERED, Some(100.0), false);
        panel(2).draw(&mut svg, "p99 of payments, ms", &LATENCY, Some(1_000.0), false);
    }
    text(&mut svg, 16.0, height - 22.0, "start", &report.machine);
    text(&mut svg, 16.0, height - 8.0, "start", &format!("{}; *: limited by the load generator", report.settings()));
    svg.push_str("</svg>\n");
    svg
}

struct Panel<'a> {
    curve: &'a Curve,
    left: f64,
    top: f64,
    width: f64,
}

impl Panel<'_> {
    /// The scale is logarithmic, from the lowest load to the highest.
    fn x(&self, multiple: f64) -> f64 {
        let logarithms = self.curve.steps.iter().map(|step| step.multiple.ln());
        let lowest = logarithms.clone().fold(f64::INFINITY, f64::min);
        let highest = logarithms.fold(lowest, f64::max);
        self.left + self.width * (multiple.ln() - lowest) / (highest - lowest).max(f64::EPSILON)
    }

    /// `highest`: of the scale; by default that of the values. `is_filled`: each series has the area down to the one
    /// before it.
    fn draw(&self, svg: &mut String, title: &str, series: &[Series], highest: Option<f64>, is_filled: bool) {
        let bottom = self.top + PANEL_HEIGHT;
        let values = self.curve.steps.iter().flat_map(|step| series.iter().map(|(_, _, value)| value(step)));
        let highest = highest.unwrap_or_else(|| values.fold(1.0, f64::max));
        let y = |value: f64| bottom - PANEL_HEIGHT * value.min(highest) / highest;

        for (_, colour, value) in series.iter().rev() {
            let points = self.curve.steps.iter().map(|step| (self.x(step.multiple), y(value(step))));
            if is_filled {
                let corners = [(self.left + self.width, bottom), (self.left, bottom)];
                path(svg, points.chain(corners), &format!(r#"fill="{colour}""#));
            } else {
                path(svg, points, &format!(r#"fill="none" stroke="{colour}" stroke-width="2""#));
            }
        }
        for part in [0.0, 0.5, 1.0] {
            line(svg, (self.left, y(highest * part)), (self.left + self.width, y(highest * part)));
            text(svg, self.left - 5.0, y(highest * part) + 4.0, "end", &grouped((highest * part).round() as u128));
        }
        for step in &self.curve.steps {
            let mark = if step.is_beyond_this_program() { "*" } else { "" };
            text(svg, self.x(step.multiple), bottom + 13.0, "middle", &format!("{}{mark}", step.multiple));
        }
        text(svg, self.left, self.top - 7.0, "start", title);
        let mut x = self.left;
        for (name, colour, _) in series.iter().filter(|_| series.len() > 1) {
            rectangle(svg, (x, bottom + 19.0), (9.0, 10.0), colour);
            text(svg, x + 13.0, bottom + 28.0, "start", name);
            x += 26.0 + 5.8 * name.len() as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::report::tests::report, *};

    #[test]
    fn each_series_is_drawn() {
        let svg = svg(&report(&[100, 200, 250]));
        assert!(svg.contains("capacity 10/s"), "{svg}");
        assert_eq!(svg.matches("stroke-width").count(), UNANSWERED.len() + LATENCY.len());
    }

    #[test]
    fn a_fourth_column_widens_the_chart() {
        let svg_with = |columns_count: usize| {
            let curves = (0..columns_count).flat_map(|_| report(&[100, 200]).curves).collect();
            svg(&Report { curves, ..report(&[]) })
        };
        assert!(svg_with(3).contains(r#"viewBox="0 0 900 "#));
        assert!(svg_with(4).contains(r#"viewBox="0 0 1182 "#));
    }
}
