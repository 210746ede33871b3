//! The waits of clients as a table in Markdown, with the bounds that are broken.

use std::{
    fmt::{self, Display},
    time::Duration,
};

use super::cluster::Fault;

/// From this many waits on, their median is judged. Of fewer, only those that didn't end.
const JUDGED_COUNT: usize = 5;

/// How long clients waited for their next acknowledgement after a fault. `None`: as long as it lasted.
pub(crate) struct Waits {
    /// The longest of the plain clients at healthy nodes.
    pub(crate) plain: Option<Duration>,
    /// The longest of those with the client library.
    pub(crate) library: Option<Duration>,
}

impl Display for Waits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "plain {}, client library {} ms", shown(milliseconds(self.plain)), shown(milliseconds(self.library)))
    }
}

/// A row for each fault, two columns for each distance: plain clients, and those with the client library.
pub(crate) struct Table {
    distances: Vec<&'static str>,
    rows: Vec<(&'static str, Vec<Cell>)>,
}

impl Table {
    pub(crate) fn new(faults: &[Fault], distances: &[&'static str]) -> Table {
        let cells = |fault: &Fault| {
            let cell = |distance| Cell { bound_ms: fault.recovery.bound_ms(distance), waits_ms: Vec::new() };
            distances.iter().flat_map(|distance| [cell(distance), cell(distance)]).collect::<Vec<_>>()
        };
        let rows = faults.iter().map(|fault| (fault.name, cells(fault))).collect();
        Table { distances: distances.to_vec(), rows }
    }

    /// Adds to a row and to the columns of a distance, both counted from 0.
    pub(crate) fn add(&mut self, row: usize, distance: usize, waits: &Waits) {
        let cells = &mut self.rows[row].1[2 * distance..];
        cells[0].waits_ms.push(milliseconds(waits.plain));
        cells[1].waits_ms.push(milliseconds(waits.library));
    }

    /// Whether any wait was too long.
    pub(crate) fn has_broken_bounds(&self) -> bool {
        self.rows.iter().flat_map(|(_, cells)| cells).any(Cell::is_broken)
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| fault |")?;
        self.distances.iter().try_for_each(|distance| write!(f, " {distance}: plain gRPC | client library |"))?;
        writeln!(f, "\n|---|{}", "---|---|".repeat(self.distances.len()))?;
        for (name, cells) in &self.rows {
            write!(f, "| {name} |")?;
            cells.iter().try_for_each(|cell| write!(f, " {cell} |"))?;
            writeln!(f)?;
        }
        write!(
            f,
            "\nMilliseconds from the fault to the next acknowledged payment, median / worst. Bold: above its bound, which \
             is for the median; the worst may be twice that."
        )
    }
}

/// The waits for one fault.
struct Cell {
    /// Of the median; the worst may take twice as long, as one vote may be split.
    bound_ms: f64,
    waits_ms: Vec<f64>,
}

impl Cell {
    fn median_and_worst(&self) -> (f64, f64) {
        let mut sorted = self.waits_ms.clone();
        sorted.sort_by(f64::total_cmp);
        (sorted[sorted.len() / 2], sorted[sorted.len() - 1])
    }

    fn is_broken(&self) -> bool {
        let (median, worst) = self.median_and_worst();
        let is_late = median > self.bound_ms || worst > 2.0 * self.bound_ms;
        worst.is_infinite() || (is_late && self.waits_ms.len() >= JUDGED_COUNT)
    }
}

impl Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (median, worst) = self.median_and_worst();
        let waits = format!("{} / {}", shown(median), shown(worst));
        if self.is_broken() { write!(f, "**{waits}** (bound {})", self.bound_ms) } else { write!(f, "{waits}") }
    }
}

fn milliseconds(wait: Option<Duration>) -> f64 {
    wait.map_or(f64::INFINITY, |wait| wait.as_secs_f64() * 1e3)
}

fn shown(milliseconds: f64) -> String {
    if milliseconds.is_finite() { format!("{milliseconds:.0}") } else { "none".into() }
}
