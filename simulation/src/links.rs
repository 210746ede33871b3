//! Blocked links between hosts. Several faults may block the same link; it is open again when the last of them has
//! ended.

use std::collections::{BTreeMap, BTreeSet};

/// A directed link between two hosts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    pub from: String,
    pub to: String,
}

impl Link {
    pub fn new(from: &str, to: &str) -> Self {
        Self { from: from.into(), to: to.into() }
    }

    pub fn reversed(&self) -> Self {
        Self::new(&self.to, &self.from)
    }

    /// Returns the link with its hosts in alphabetical order, which stands for both directions.
    pub fn undirected(&self) -> Self {
        if self.from <= self.to { self.clone() } else { self.reversed() }
    }
}

/// The links that faults block. A cut link loses its messages. A held link delivers them when it is released.
///
/// Changes take effect with [`Links::apply`].
#[derive(Default)]
pub struct Links {
    /// How many faults cut each directed link.
    cut: BTreeMap<Link, u32>,
    /// How many faults hold each undirected link.
    held: BTreeMap<Link, u32>,
    /// The state that each undirected link has in turmoil.
    applied: BTreeMap<Link, State>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct State {
    is_cut_forward: bool,
    is_cut_backward: bool,
    is_held: bool,
}

impl Links {
    pub fn cut(&mut self, link: &Link) {
        *self.cut.entry(link.clone()).or_default() += 1;
    }

    /// Undoes one cut of a link.
    pub fn repair(&mut self, link: &Link) {
        if let Some(count) = self.cut.get_mut(link) {
            *count = count.saturating_sub(1);
        }
    }

    /// Holds back the messages of a link, in both directions.
    pub fn hold(&mut self, link: &Link) {
        *self.held.entry(link.undirected()).or_default() += 1;
    }

    /// Undoes one hold of a link.
    pub fn release(&mut self, link: &Link) {
        if let Some(count) = self.held.get_mut(&link.undirected()) {
            *count = count.saturating_sub(1);
        }
    }

    /// Undoes all cuts and holds. The entries stay, so that `apply` finds the links to open.
    pub fn repair_all(&mut self) {
        for count in self.cut.values_mut().chain(self.held.values_mut()) {
            *count = 0;
        }
    }

    /// Undoes all cuts and holds of the links that have both ends among `hosts`.
    pub fn repair_among(&mut self, hosts: &[String]) {
        for (link, count) in self.cut.iter_mut().chain(&mut self.held) {
            if hosts.contains(&link.from) && hosts.contains(&link.to) {
                *count = 0;
            }
        }
    }

    /// Returns whether messages pass in both directions.
    pub fn is_open(&self, link: &Link) -> bool {
        self.applied.get(&link.undirected()).is_none_or(|state| *state == State::default())
    }

    /// Applies to turmoil what has changed since the last call.
    pub fn apply(&mut self, sim: &turmoil::Sim<'_>) {
        let links: BTreeSet<Link> = self.cut.keys().chain(self.held.keys()).map(Link::undirected).collect();
        for link in links {
            let wanted = self.wanted_state(&link);
            let applied = self.applied.get(&link).copied().unwrap_or_default();
            if applied != wanted {
                change_state(sim, &link, applied, wanted);
                self.applied.insert(link, wanted);
            }
        }
    }

    /// Returns the state that the active faults give an undirected link. A link that is cut isn't held as well.
    fn wanted_state(&self, link: &Link) -> State {
        let is_cut_forward = has_fault(&self.cut, link);
        let is_cut_backward = has_fault(&self.cut, &link.reversed());
        let is_held = !is_cut_forward && !is_cut_backward && has_fault(&self.held, link);
        State { is_cut_forward, is_cut_backward, is_held }
    }
}

fn has_fault(counts: &BTreeMap<Link, u32>, link: &Link) -> bool {
    counts.get(link).is_some_and(|count| *count > 0)
}

/// Opens a link in turmoil, and then blocks it as the new state says.
fn change_state(sim: &turmoil::Sim<'_>, link: &Link, old: State, new: State) {
    let from = link.from.as_str();
    let to = link.to.as_str();
    if old.is_held {
        sim.release(from, to);
    }
    if old.is_cut_forward || old.is_cut_backward {
        sim.repair(from, to);
    }

    if new.is_cut_forward && new.is_cut_backward {
        sim.partition(from, to);
    } else if new.is_cut_forward {
        sim.partition_oneway(from, to);
    } else if new.is_cut_backward {
        sim.partition_oneway(to, from);
    } else if new.is_held {
        sim.hold(from, to);
    }
}
