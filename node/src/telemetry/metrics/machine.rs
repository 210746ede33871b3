//! Defines the metrics of the process and its machine: CPU time, memory, file descriptors and disk space.

use std::sync::atomic::Ordering;

use prometheus_client::{
    metrics::gauge::Gauge,
    registry::{Registry, Unit},
};

use super::{FloatCounter, FloatGauge};
use crate::telemetry::process_stats::ProcessStats;

/// The metrics that are read from the operating system on each scrape.
#[derive(Default)]
pub(super) struct ProcessGauges {
    cpu: FloatCounter,
    resident: Gauge,
    memory_limit: Gauge,
    open_fds: Gauge,
    max_fds: Gauge,
    started: FloatGauge,
    disk_free: Gauge,
    disk_size: Gauge,
}

impl ProcessGauges {
    /// Registers the metrics that have standard Prometheus names in `process`, and the others in `registry`.
    pub(super) fn register(&self, registry: &mut Registry, process: &mut Registry) {
        let free = self.disk_free.clone();
        let size = self.disk_size.clone();
        registry.register_with_unit("disk_free", "Free space on the disk that holds the data", Unit::Bytes, free);
        registry.register_with_unit("disk_size", "Size of the disk that holds the data", Unit::Bytes, size);
        let limit = self.memory_limit.clone();
        registry.register_with_unit(
            "memory_limit",
            "Memory limit of the control group, or total memory of the machine",
            Unit::Bytes,
            limit,
        );
        process.register_with_unit("cpu", "CPU time of all threads", Unit::Seconds, self.cpu.clone());
        process.register_with_unit("resident_memory", "Memory in use", Unit::Bytes, self.resident.clone());
        process.register("open_fds", "Open file descriptors", self.open_fds.clone());
        process.register("max_fds", "Limit on open file descriptors", self.max_fds.clone());
        process.register_with_unit(
            "start_time",
            "Start time of the process, as a Unix timestamp",
            Unit::Seconds,
            self.started.clone(),
        );
    }

    pub(super) fn set(&self, now: &ProcessStats) {
        self.cpu.inner().store(now.cpu_seconds.to_bits(), Ordering::Relaxed);
        self.resident.set(now.resident_bytes as i64);
        self.memory_limit.set(now.memory_limit_bytes as i64);
        self.open_fds.set(now.open_fds as i64);
        self.max_fds.set(now.max_fds as i64);
        self.started.set(now.start_seconds);
        self.disk_free.set(now.disk_free_bytes as i64);
        self.disk_size.set(now.disk_size_bytes as i64);
    }
}
