//! Draws a soak as SVG: throughput, latency, memory, open files and disk space over one time axis.

use jangbu_cli::development::load::tally::Quantiles;

use super::report::{Report, Resources};
use crate::svg::{WIDTH, head, line, path, rectangle, text};

const LEFT: f64 = 60.0;
/// The right edge of the panels. The legends are beyond it.
const RIGHT: f64 = WIDTH - 115.0;
const TOP: f64 = 68.0;
const PANEL_HEIGHT: f64 = 120.0;
/// The distance from the top of a panel to the top of the next.
const PANEL_PITCH: f64 = 172.0;

/// The colours of a panel's series, in order. Colour-blind readers can tell them apart (Okabe and Ito's palette).
const COLOURS: [&str; 6] = ["#56b4e9", "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#777777"];
const FAULT_COLOUR: &str = "#f3e3c8";

const MIB: f64 = 1_048_576.0;

pub fn svg(report: &Report) -> String {
    let panels = [
        Panel::linear("Rides per second", vec![rides(report)]),
        Panel::logarithmic(
            "Latency of a hold or capture, ms",
            vec![latency(report, "p99", |latency| latency.p99_ms), latency(report, "p50", |latency| latency.p50_ms)],
        ),
        Panel::linear("Memory, MiB", by_process(report, |process| Some(process.memory_bytes as f64 / MIB))),
        Panel::linear("Open files and sockets", by_process(report, |process| Some(process.open_files as f64))),
        Panel::linear("Data on disk, MiB", by_process(report, |process| Some(process.disk_bytes? as f64 / MIB))),
    ];
    let points = panels.iter().flat_map(|panel| &panel.series).flat_map(|series| &series.points);
    let seconds = points.map(|point| point.second).fold(1.0, f64::max);

    let height = TOP + PANEL_PITCH * panels.len() as f64;
    let mut svg = head(height);
    let title = format!("Soak test: {} rides per second with {} faults", report.rate, report.faults.len());
    heading(&mut svg, 26.0, 15, &title);
    legend(&mut svg, 16.0, FAULT_COLOUR, "fault injected");
    for (row, panel) in panels.iter().enumerate() {
        let top = TOP + PANEL_PITCH * row as f64;
        time_axis(&mut svg, report, top, seconds);
        panel.draw(&mut svg, top, seconds);
    }
    text(&mut svg, LEFT, height - 12.0, "start", &report.machine);
    svg.push_str("</svg>\n");
    svg
}

struct Series<'a> {
    name: &'a str,
    points: Vec<Point>,
}

struct Point {
    second: f64,
    value: f64,
}

fn rides(report: &Report) -> Series<'static> {
    let points = report.load.iter().map(|window| Point { second: window.second, value: window.rides_per_second });
    Series { name: "captured", points: points.collect() }
}

fn latency(report: &Report, name: &'static str, quantile: fn(Quantiles) -> f64) -> Series<'static> {
    let points = report.load.iter().filter_map(|window| {
        let value = quantile(window.latency?);
        Some(Point { second: window.second, value })
    });
    Series { name, points: points.collect() }
}

fn by_process(report: &Report, metric: fn(&Resources) -> Option<f64>) -> Vec<Series<'_>> {
    let Some(first) = report.samples.first() else { return Vec::new() };
    let mut all = Vec::new();
    for (index, process) in first.processes.iter().enumerate() {
        let points = report.samples.iter().filter_map(|sample| {
            let value = metric(&sample.processes[index])?;
            Some(Point { second: sample.second, value })
        });
        all.push(Series { name: &process.name, points: points.collect() });
    }
    all
}

struct Panel<'a> {
    title: &'static str,
    series: Vec<Series<'a>>,
    /// The values that have a grid line, from the bottom edge to the top edge.
    ticks: Vec<f64>,
    /// The function whose results are evenly spaced on the vertical axis.
    scale: fn(f64) -> f64,
}

impl<'a> Panel<'a> {
    fn linear(title: &'static str, series: Vec<Series<'a>>) -> Panel<'a> {
        let highest = values(&series).into_iter().fold(5.0, f64::max);
        let step = round_step(highest / 5.0);
        let steps_count = (highest / step).ceil() as u32;
        let ticks = (0..=steps_count).map(|number| f64::from(number) * step).collect();
        Panel { title, series, ticks, scale: |value| value }
    }

    fn logarithmic(title: &'static str, series: Vec<Series<'a>>) -> Panel<'a> {
        let lowest = values(&series).into_iter().fold(1.0, f64::min);
        let highest = values(&series).into_iter().fold(10.0, f64::max);
        let first_exponent = if lowest < 1.0 { -1 } else { 0 };
        let last_exponent = highest.log10().ceil() as i32;
        let ticks = (first_exponent..=last_exponent).map(|exponent| 10_f64.powi(exponent)).collect();
        Panel { title, series, ticks, scale: f64::log10 }
    }

    fn draw(&self, svg: &mut String, top: f64, seconds: f64) {
        let scale = self.scale;
        let lowest = scale(self.ticks[0]);
        let highest = scale(self.ticks[self.ticks.len() - 1]);
        let y = |value: f64| top + PANEL_HEIGHT * (highest - scale(value).max(lowest)) / (highest - lowest);

        heading(svg, top - 10.0, 12, self.title);
        for &tick in &self.ticks {
            line(svg, (LEFT, y(tick)), (RIGHT, y(tick)));
            text(svg, LEFT - 6.0, y(tick) + 4.0, "end", &tick.to_string());
        }
        let mut legend_top = top;
        for (series, colour) in self.series.iter().zip(COLOURS) {
            if series.points.is_empty() {
                continue;
            }
            let points = series.points.iter().map(|point| (x(point.second, seconds), y(point.value)));
            path(svg, points, &format!(r#"fill="none" stroke="{colour}" stroke-width="1.5" stroke-linejoin="round""#));
            legend(svg, legend_top, colour, series.name);
            legend_top += 17.0;
        }
    }
}

fn values(series: &[Series<'_>]) -> Vec<f64> {
    series.iter().flat_map(|series| &series.points).map(|point| point.value).collect()
}

/// Returns the first of 1, 2, 5, 10, 20, 50 and so on that is not below `least`.
fn round_step(least: f64) -> f64 {
    let power = 10_f64.powi(least.max(1.0).log10() as i32);
    let steps = [power, 2.0 * power, 5.0 * power];
    steps.into_iter().find(|step| *step >= least).unwrap_or(10.0 * power)
}

/// Returns the horizontal position of a second, in a run of `seconds`.
fn x(second: f64, seconds: f64) -> f64 {
    LEFT + (RIGHT - LEFT) * second / seconds
}

/// Draws the faults behind a panel, and the minutes below it.
fn time_axis(svg: &mut String, report: &Report, top: f64, seconds: f64) {
    for fault in &report.faults {
        rectangle(svg, (x(fault.second, seconds), top), (1.0, PANEL_HEIGHT), FAULT_COLOUR);
    }
    let minutes = seconds / 60.0;
    let step = round_step(minutes / 10.0) as usize;
    for minute in (0..=minutes as u32).step_by(step) {
        let centre = x(f64::from(minute * 60), seconds);
        text(svg, centre, top + PANEL_HEIGHT + 15.0, "middle", &format!("{minute} min"));
    }
}

fn heading(svg: &mut String, y: f64, font_size: u32, title: &str) {
    svg.push_str(&format!(r#"<g font-size="{font_size}" font-weight="bold">"#));
    text(svg, LEFT, y, "start", title);
    svg.push_str("</g>\n");
}

fn legend(svg: &mut String, top: f64, colour: &str, name: &str) {
    rectangle(svg, (RIGHT + 14.0, top), (10.0, 10.0), colour);
    text(svg, RIGHT + 29.0, top + 9.0, "start", name);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::report::{Sample, Window};

    #[test]
    fn a_run_that_failed_before_its_first_sample_has_a_valid_chart() {
        let svg = svg(&Report::new(200));
        assert!(!svg.contains("NaN"), "{svg}");
    }

    #[test]
    fn only_measured_values_are_drawn() {
        let publisher = Resources::measure("publisher", std::process::id(), None).unwrap();
        let mut report = Report::new(200);
        report.samples.push(Sample { second: 10.0, processes: vec![publisher] });
        report.load.push(Window { second: 10.0, rides_per_second: 0.0, latency: None });

        let svg = svg(&report);
        assert_eq!(svg.matches(">publisher<").count(), 2, "it has memory and open files, but no directory");
        assert!(svg.contains(">captured<"));
        assert!(!svg.contains(">p99<"));
    }

    #[test]
    fn an_axis_has_round_steps() {
        assert_eq!([0.2, 1.5, 6.0, 41.0, 200.0].map(round_step), [1.0, 2.0, 10.0, 50.0, 200.0]);
    }
}
