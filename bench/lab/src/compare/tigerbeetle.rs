//! TigerBeetle: three replicas of the program on the PATH, which must be no older than its client crate.
//!
//! All callers share one client, which batches their calls: with several, it is slower.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ::tigerbeetle::{
    Account, AccountFilter, AccountFilterFlags, Client, CreateAccountStatus, CreateTransferStatus, Transfer,
    TransferFlags, id,
};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::{dev, load::Ids};
use jangbu_cluster::{local_cluster::free_ports, process::ProcessHandle};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use super::{
    jangbu::{account_id, one_found},
    system::{Caller, System, check_history},
    workload::{ACCOUNTS_COUNT, Freshness, HISTORY_TRANSFERS_COUNT, LARGEST, Payment, Request, Row, Work},
};
use crate::process;

/// Its client retries for ever.
const TIMEOUT: Duration = Duration::from_secs(120);

pub struct TigerBeetle {
    program: PathBuf,
    directory: PathBuf,
    addresses: String,
    client: Arc<Client>,
    /// `None` while killed.
    processes: [Option<ProcessHandle>; 3],
    accounts_count: AtomicU64,
}

pub fn program() -> Option<PathBuf> {
    let found = env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join("tigerbeetle")).find(|path| path.is_file());
    fs::canonicalize(found?).ok()
}

impl TigerBeetle {
    pub async fn start(directory: &Path) -> Result<TigerBeetle> {
        let program =
            program().context("`tigerbeetle` is not on the PATH: install it, or leave it out with --systems")?;
        let ports = free_ports(3).context("looking for free ports")?;
        let addresses = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
        for replica in 0..3 {
            let mut command = Command::new(&program);
            command.args([
                "format",
                "--cluster=1",
                "--replica-count=3",
                &format!("--replica={replica}"),
                &file(replica),
            ]);
            let output = command.current_dir(directory).kill_on_drop(true).output().await?;
            ensure!(output.status.success(), "tigerbeetle format: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        let client = Arc::new(Client::new(1, &addresses)?);
        let directory = directory.to_owned();
        let mut system = Self { program, directory, addresses, client, processes: [None; 3], accounts_count: 0.into() };
        system.revive().await?;
        Ok(system)
    }

    fn log(&self, replica: usize) -> PathBuf {
        self.directory.join(format!("replica-{replica}.log"))
    }

    /// The latest view in which a replica has worked since its start. Only its log tells.
    fn view(&self, replica: usize) -> Option<usize> {
        let log = fs::read_to_string(self.log(replica)).ok()?;
        let line = log.lines().rfind(|line| line.contains("transition_to_normal"))?;
        line.split_once("view=")?.1.split_whitespace().next()?.rsplit('.').next()?.parse().ok()
    }

    /// Replicas lead in turn, view by view.
    async fn kill(&mut self, places_after_leader: usize) -> Result<()> {
        let view = (0..3).filter_map(|replica| self.view(replica)).max().context("no log names a view")?;
        let process = self.processes[(view + places_after_leader) % 3].take().context("it was killed before")?;
        process::end(process, libc::SIGKILL, TIMEOUT).await
    }
}

fn file(replica: usize) -> String {
    format!("replica-{replica}.tigerbeetle")
}

impl Drop for TigerBeetle {
    fn drop(&mut self) {
        self.processes.iter().flatten().for_each(|process| process::end_blocking(*process, libc::SIGKILL));
    }
}

impl System for TigerBeetle {
    fn name(&self) -> &'static str {
        "tigerbeetle"
    }

    fn replicas(&self) -> Vec<u32> {
        process::running_pids(&self.processes)
    }

    /// All its reads are linearizable. Like the other systems, it leaves out the large workload.
    fn can(&self, row: &Row) -> bool {
        row.accounts_count == ACCOUNTS_COUNT
            && !matches!(row.work, Work::Lookup(Freshness::BoundedStaleness | Freshness::Local))
    }

    fn open_accounts(&self, count: u64) -> BoxFuture<'_, Result<()>> {
        async move {
            let account = |number| Account { id: account_id(number).0, ledger: 1, code: 1, ..Account::default() };
            let new: Vec<_> = (self.accounts_count.fetch_max(count, Ordering::Relaxed)..count).map(account).collect();
            for accounts in new.chunks(LARGEST as usize) {
                for result in timeout(TIMEOUT, self.client.create_accounts(accounts)).await?? {
                    ensure!(result.status == CreateAccountStatus::Created, "an account is refused: {}", result.status);
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
        let caller = |_| {
            Box::new(BeetleCaller { client: self.client.clone(), ids: row.ids, held: Vec::new() }) as Box<dyn Caller>
        };
        std::future::ready(Ok((0..row.callers_count).map(caller).collect())).boxed()
    }

    fn kill_follower(&mut self) -> BoxFuture<'_, Result<()>> {
        self.kill(2).boxed()
    }

    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
        Some(self.kill(0).boxed())
    }

    fn revive(&mut self) -> BoxFuture<'_, Result<Option<Duration>>> {
        async move {
            for replica in 0..3 {
                if self.processes[replica].is_none() {
                    let addresses = format!("--addresses={}", self.addresses);
                    let log = self.log(replica);
                    fs::write(&log, "")?;
                    let arguments = ["start", &addresses, &file(replica)];
                    self.processes[replica] =
                        Some(process::start(&self.program, &arguments, &self.directory, &log, None)?);
                }
            }
            let began = std::time::Instant::now();
            while let Some(replica) = (0..3).find(|replica| self.view(*replica).is_none()) {
                if began.elapsed() > TIMEOUT || !self.processes[replica].is_some_and(|process| process.is_running()) {
                    bail!("TigerBeetle does not serve: {}", dev::last_log_message(&self.log(replica)));
                }
                sleep(Duration::from_millis(20)).await;
            }
            Ok(None)
        }
        .boxed()
    }
}

fn transfers(payments: &[Payment], flags: TransferFlags, ids: Ids) -> Vec<Transfer> {
    let transfer = |payment: &Payment| Transfer {
        id: ids.generate(id),
        debit_account_id: account_id(payment.debit).0,
        credit_account_id: account_id(payment.credit).0,
        amount: payment.amount.into(),
        ledger: 1,
        code: 1,
        flags: if payment.linked { flags | TransferFlags::Linked } else { flags },
        ..Transfer::default()
    };
    payments.iter().map(transfer).collect()
}

struct BeetleCaller {
    client: Arc<Client>,
    ids: Ids,
    /// The pending transfers of the last `Hold`.
    held: Vec<Transfer>,
}

impl BeetleCaller {
    async fn send(&mut self, request: &Request) -> Result<()> {
        match request {
            Request::Pay(payments) => self.create(&transfers(payments, TransferFlags::empty(), self.ids)).await,
            Request::Order(legs) => self.create(&transfers(legs, TransferFlags::empty(), self.ids)).await,
            Request::Ride(legs) => self.ride(legs).await,
            Request::Hold(payments) => {
                self.held = transfers(payments, TransferFlags::Pending, self.ids);
                self.create(&self.held).await
            }
            Request::Post => {
                let flags = TransferFlags::PostPendingTransfer;
                let post =
                    |hold: &Transfer| Transfer { id: self.ids.generate(id), pending_id: hold.id, flags, ..*hold };
                let posts: Vec<Transfer> = self.held.iter().map(post).collect();
                self.create(&posts).await
            }
            Request::Lookup(number) => {
                one_found(self.client.lookup_accounts(&[account_id(*number).0]).await?.len(), *number)
            }
            Request::History(number) => {
                let flags = AccountFilterFlags::Debits | AccountFilterFlags::Credits | AccountFilterFlags::Reversed;
                let filter = AccountFilter {
                    account_id: account_id(*number).0,
                    limit: HISTORY_TRANSFERS_COUNT,
                    flags,
                    ..Default::default()
                };
                let history = self.client.get_account_transfers(filter).await?;
                check_history(history.len(), *number)
            }
        }
    }

    /// Books a pending transfer, and then a linked chain of its post and the two splits.
    async fn ride(&self, legs: &[Payment; 3]) -> Result<()> {
        let fare = Payment { linked: false, ..legs[0] };
        let hold = transfers(&[fare], TransferFlags::Pending, self.ids);
        self.create(&hold).await?;

        let mut capture = transfers(legs, TransferFlags::empty(), self.ids);
        capture[0].pending_id = hold[0].id;
        capture[0].flags = TransferFlags::PostPendingTransfer | TransferFlags::Linked;
        self.create(&capture).await
    }

    async fn create(&self, transfers: &[Transfer]) -> Result<()> {
        for result in self.client.create_transfers(transfers).await? {
            ensure!(result.status == CreateTransferStatus::Created, "a transfer is refused: {}", result.status);
        }
        Ok(())
    }
}

impl Caller for BeetleCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move { timeout(TIMEOUT, self.send(request)).await? }.boxed()
    }
}
