//! The settings that faults change while they last, such as the delay of a disk.
//!
//! Invariants
//! * A setting has the value of the newest active fault that changes it, or else its default.
//!
//! Not here: cut and held links, which are counted (`links.rs`).

use std::time::Duration;

use super::{Cluster, hosts::NodeState, revert::Revert};
use crate::{disk::DiskFaults, plan::RoomFor};

/// A setting, with the value that one fault gives it.
pub(super) enum Setting {
    SlowDisk { place: usize, ms: u64 },
    SlowNode { place: usize, ms: u64 },
    SlowCpu { place: usize, bytes_per_ms: u64 },
    BrokenDisk { place: usize, faults: DiskFaults },
    LowDisks { places: Vec<usize>, room_for: RoomFor },
    Drift { place: usize, ppm: i64 },
    SlowLink { a: String, b: String, ms: u64 },
    Loss { a: String, b: String, permille: u64 },
    Duplicate { host: String, percent: u64 },
    LargeLost { host: String },
    Firewall { host: String },
    Storm,
}

impl Cluster<'_> {
    /// Applies the settings of all active faults, from the oldest to the newest.
    pub(super) fn apply_active_settings(&mut self, now_ms: u64) {
        let active_faults = std::mem::take(&mut self.active_faults);
        for active in &active_faults {
            if let Revert::Setting(setting) = &active.revert {
                self.apply_setting(setting, now_ms);
            }
        }
        self.active_faults = active_faults;
    }

    pub(super) fn apply_setting(&mut self, setting: &Setting, now_ms: u64) {
        match setting {
            Setting::SlowDisk { place, ms } => self.nodes[*place].pace.slow_down(*ms),
            Setting::SlowNode { place, ms } => {
                self.nodes[*place].pace.slow_down(*ms);
                self.set_added_delay_of(*place, Duration::from_millis(*ms));
            }
            Setting::SlowCpu { place, bytes_per_ms } => self.nodes[*place].cpu.set_speed(Some(*bytes_per_ms)),
            Setting::BrokenDisk { place, faults } => {
                let disk = &self.nodes[*place].disk;
                disk.set_faults(combine(disk.faults(), *faults));
            }
            Setting::LowDisks { places, room_for } => {
                for place in places {
                    self.nodes[*place].disk.set_low_space(Some(*room_for));
                }
            }
            Setting::Drift { place, ppm } => self.nodes[*place].clock.drift(*ppm, now_ms * 1_000_000),
            Setting::SlowLink { a, b, ms } => self.set_added_delay(a, b, Duration::from_millis(*ms)),
            Setting::Loss { a, b, permille } => {
                self.sim.set_link_fail_rate(a.as_str(), b.as_str(), *permille as f64 / 1_000.0);
            }
            Setting::Duplicate { host, percent } => self.message_faults().duplicate(host, *percent),
            Setting::LargeLost { host } => self.message_faults().lose_large(host, true),
            Setting::Firewall { host } => self.message_faults().firewall(host, true),
            Setting::Storm => self.workload.borrow_mut().storm = true,
        }
    }

    /// Ends the setting of a fault that is no longer active, and keeps those of the other faults.
    pub(super) fn end_setting(&mut self, setting: Setting, now_ms: u64) {
        match setting {
            Setting::SlowDisk { place, .. } => self.nodes[place].pace.slow_down(0),
            Setting::SlowNode { place, .. } => {
                self.nodes[place].pace.slow_down(0);
                self.set_added_delay_of(place, Duration::ZERO);
            }
            Setting::SlowCpu { place, .. } => self.nodes[place].cpu.set_speed(None),
            Setting::BrokenDisk { place, .. } => {
                let node = &mut self.nodes[place];
                node.disk.set_faults(DiskFaults::default());
                if node.state == NodeState::Down {
                    node.up_at_ms = Some(now_ms);
                }
            }
            Setting::LowDisks { places, .. } => {
                for place in places {
                    self.nodes[place].disk.set_low_space(None);
                }
            }
            Setting::Drift { place, .. } => self.nodes[place].clock.drift(0, now_ms * 1_000_000),
            Setting::SlowLink { a, b, .. } => self.set_added_delay(&a, &b, Duration::ZERO),
            Setting::Loss { a, b, .. } => self.sim.set_link_fail_rate(a.as_str(), b.as_str(), 0.0),
            Setting::Duplicate { host, .. } => self.message_faults().duplicate(&host, 0),
            Setting::LargeLost { host } => self.message_faults().lose_large(&host, false),
            Setting::Firewall { host } => self.message_faults().firewall(&host, false),
            Setting::Storm => self.workload.borrow_mut().storm = false,
        }
        self.apply_active_settings(now_ms);
    }
}

fn combine(older: DiskFaults, newer: DiskFaults) -> DiskFaults {
    let newest = |older_percent: u64, newer_percent: u64| if newer_percent > 0 { newer_percent } else { older_percent };
    DiskFaults {
        full: older.full || newer.full,
        sync_fails: older.sync_fails || newer.sync_fails,
        reads_fail_percent: newest(older.reads_fail_percent, newer.reads_fail_percent),
        reads_flip_percent: newest(older.reads_flip_percent, newer.reads_flip_percent),
    }
}
