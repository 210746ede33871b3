//! Shows, for each second of a drill, where requests waited: in the load generator, in the service's queue, or for the
//! ledger.
//!
//! Probes measure the first two, at no cost per request. The rest of a request's latency is the ledger's. The probe of
//! the queue also records the service's status.

use std::{
    fs,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::time::sleep_until;

use super::status::{self, States};

/// Between two probes of the generator's lag.
const LAG_INTERVAL: Duration = Duration::from_millis(10);

/// What the probes found in one second.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    /// The longest delay of a timer in the generator's thread. Requests are sent, and responses read, that late.
    pub lag: Duration,
    /// The latency of `/v1/status` at the slower instance: its accept queue and its run queue, without the ledger.
    pub queue: Duration,
    /// The utilization of each CPU. CPU 0 runs the nodes, and CPU 1 runs the generator, the service and the bank.
    pub busy_percent: [u64; 2],
    pub status: States,
}

#[derive(Clone)]
pub struct Timeline {
    began: Instant,
    samples: Arc<Mutex<Vec<Sample>>>,
}

impl Timeline {
    pub fn new(began: Instant, lasts: Duration) -> Timeline {
        Timeline { began, samples: Arc::new(Mutex::new(vec![Sample::default(); lasts.as_secs() as usize])) }
    }

    pub fn samples(&self) -> Vec<Sample> {
        self.samples.lock().expect("no probe panics").clone()
    }

    /// Runs the load generator, and probes the lag of its thread.
    pub async fn probe_generator<T>(&self, generator: impl Future<Output = T>) -> T {
        let mut generator = std::pin::pin!(generator);
        loop {
            let due = Instant::now() + LAG_INTERVAL;
            tokio::select! {
                biased;
                () = sleep_until(due.into()) => self.record(due, |sample| sample.lag = sample.lag.max(due.elapsed())),
                output = &mut generator => return output,
            }
        }
    }

    /// Probes the instances of the service and the CPUs once a second. Must not run in the generator's thread.
    pub async fn probe_machine(&self, services: &[String]) {
        let probe = |second: usize| async move {
            let at = self.began + Duration::from_secs(second as u64);
            sleep_until(at.into()).await;
            let queue = async {
                let sent_at = Instant::now();
                let states = status::read(services).await;
                (sent_at.elapsed(), states)
            };
            let busy = async {
                let before = [0, 1].map(cpu_ticks);
                sleep_until((at + Duration::from_secs(1)).into()).await;
                [0, 1].map(|cpu| {
                    let (idle, all) = cpu_ticks(cpu);
                    let (idle_before, all_before) = before[cpu];
                    100 - (100 * idle.saturating_sub(idle_before) / all.saturating_sub(all_before).max(1)).min(100)
                })
            };
            let ((queue, status), busy_percent) = tokio::join!(queue, busy);
            self.record(at, |sample| *sample = Sample { queue, busy_percent, status, ..*sample });
        };
        join_all((0..self.samples().len()).map(probe)).await;
    }

    fn record(&self, at: Instant, change: impl FnOnce(&mut Sample)) {
        let mut samples = self.samples.lock().expect("no probe panics");
        if let Some(sample) = samples.get_mut((at - self.began).as_secs() as usize) {
            change(sample);
        }
    }
}

/// Returns a CPU's idle ticks and all its ticks.
fn cpu_ticks(cpu: usize) -> (u64, u64) {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let name = format!("cpu{cpu} ");
    let line = text.lines().find_map(|line| line.strip_prefix(&name)).unwrap_or_default();
    // user, nice, system, idle, iowait, irq, softirq, steal
    let ticks: Vec<u64> = line.split_whitespace().take(8).filter_map(|ticks| ticks.parse().ok()).collect();
    (ticks.iter().skip(3).take(2).sum(), ticks.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_blocked_generator_shows_as_lag() {
        let timeline = Timeline::new(Instant::now(), Duration::from_secs(600));
        let generator = async {
            std::thread::sleep(6 * LAG_INTERVAL);
            tokio::time::sleep(LAG_INTERVAL).await;
        };
        timeline.probe_generator(generator).await;
        assert!(timeline.samples().iter().any(|sample| sample.lag >= 5 * LAG_INTERVAL));
    }
}
