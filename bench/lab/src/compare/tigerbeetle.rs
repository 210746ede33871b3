//! TigerBeetle: three replicas of the program on the PATH, which must be no older than its client crate.
//!
//! Each worker has its own client. Other callers share one client, which batches their calls, and is faster than
//! several clients. Accounts are always numeric, because TigerBeetle has no names.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ::tigerbeetle::{Account, Client, CreateAccountStatus, CreateTransferStatus, Transfer, TransferFlags, id};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::dev;
use jangbu_cluster::{local_cluster::free_ports, process::ProcessHandle};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use super::{
    jangbu::{LEDGER, account_id, one_found},
    system::{Caller, System},
    workload::{ACCOUNTS_COUNT, Access, LARGEST, Payment, Request, Row, Work},
};
use crate::process;

/// Its client retries for ever.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster keeps this many client sessions. A further client evicts the one that has been idle the longest, so no
/// client is kept from one workload to the next.
const CLIENTS_MAX: u32 = 64;

/// The option that lets a replica accept `CLIENTS_MAX` connections. By default, it resets all but the first 32.
const ALL_CLIENTS_OPTION: &str = "--limit-pipeline-requests=56";

pub struct TigerBeetle {
    program: PathBuf,
    directory: PathBuf,
    addresses: String,
    /// `None` while killed.
    processes: [Option<ProcessHandle>; 3],
}

pub fn program() -> Option<PathBuf> {
    let found = env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join("tigerbeetle")).find(|path| path.is_file());
    fs::canonicalize(found?).ok()
}

impl TigerBeetle {
    pub async fn start(directory: &Path) -> Result<TigerBeetle> {
        let program =
            program().context("`tigerbeetle` is not on the PATH: install it, or exclude it with --systems")?;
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
        let mut system = Self { program, directory: directory.to_owned(), addresses, processes: [None; 3] };
        system.start_replicas().await?;
        Ok(system)
    }

    /// Starts the replicas, and waits until all have joined a view.
    async fn start_replicas(&mut self) -> Result<()> {
        let addresses = format!("--addresses={}", self.addresses);
        for replica in 0..3 {
            let log = self.log(replica);
            let arguments = ["start", "--experimental", ALL_CLIENTS_OPTION, &addresses, &file(replica)];
            self.processes[replica] = Some(process::start(&self.program, &arguments, &self.directory, &log, None)?);
        }
        let began = std::time::Instant::now();
        while let Some(replica) = (0..3).find(|replica| self.view(*replica).is_none()) {
            if began.elapsed() > TIMEOUT || !self.processes[replica].is_some_and(|process| process.is_running()) {
                bail!("TigerBeetle failed to start: {}", dev::last_log_message(&self.log(replica)));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    fn client(&self) -> Result<Arc<Client>> {
        Ok(Arc::new(Client::new(1, &self.addresses)?))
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

    /// Kills the leader. Replicas lead in turn, view by view.
    async fn kill(&mut self) -> Result<()> {
        let view = (0..3)
            .filter_map(|replica| self.view(replica))
            .max()
            .context("no view number found in the replicas' logs")?;
        let process = self.processes[view % 3].take().context("the leader was already killed")?;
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

    /// Histories are compared only with PostgreSQL.
    fn can(&self, row: &Row) -> bool {
        match row.access {
            Access::Shared | Access::Python => row.work != Work::History,
            Access::Workers | Access::PythonWorkers => row.callers_count <= CLIENTS_MAX,
        }
    }

    fn open_accounts(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let account = |number| Account { id: account_id(number).0, ledger: LEDGER, code: 1, ..Account::default() };
            let new: Vec<_> = (0..ACCOUNTS_COUNT).map(account).collect();
            let client = self.client()?;
            for accounts in new.chunks(LARGEST as usize) {
                for result in timeout(TIMEOUT, client.create_accounts(accounts)).await?? {
                    ensure!(result.status == CreateAccountStatus::Created, "an account was refused: {}", result.status);
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
        async move {
            let clients_count = if row.access == Access::Workers { row.callers_count } else { 1 };
            let clients: Vec<Arc<Client>> = (0..clients_count).map(|_| self.client()).collect::<Result<_>>()?;
            let caller = |client| Box::new(BeetleCaller { client }) as Box<dyn Caller>;
            Ok(clients.into_iter().cycle().take(row.callers_count as usize).map(caller).collect())
        }
        .boxed()
    }

    fn python_addresses(&self) -> BoxFuture<'_, Result<String>> {
        std::future::ready(Ok(self.addresses.clone())).boxed()
    }

    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
        Some(self.kill().boxed())
    }
}

fn transfers(payments: &[Payment], flags: TransferFlags) -> Vec<Transfer> {
    let transfer = |payment: &Payment| Transfer {
        id: id(),
        debit_account_id: account_id(payment.debit).0,
        credit_account_id: account_id(payment.credit).0,
        amount: payment.amount.into(),
        ledger: LEDGER,
        code: 1,
        flags: if payment.linked { flags | TransferFlags::Linked } else { flags },
        ..Transfer::default()
    };
    payments.iter().map(transfer).collect()
}

struct BeetleCaller {
    client: Arc<Client>,
}

impl BeetleCaller {
    async fn send(&self, request: &Request) -> Result<()> {
        match request {
            Request::Pay(payments) => self.create(&transfers(payments, TransferFlags::empty())).await,
            Request::Order(legs) => self.create(&transfers(legs, TransferFlags::empty())).await,
            Request::Ride(legs) => self.ride(legs).await,
            Request::Lookup(number) => {
                one_found(self.client.lookup_accounts(&[account_id(*number).0]).await?.len(), *number)
            }
            Request::History(_) => bail!("histories are compared only with PostgreSQL"),
        }
    }

    /// Books a pending transfer, and then a linked chain of its post and the two splits.
    async fn ride(&self, legs: &[Payment; 3]) -> Result<()> {
        let fare = Payment { linked: false, ..legs[0] };
        let hold = transfers(&[fare], TransferFlags::Pending);
        self.create(&hold).await?;

        let mut capture = transfers(legs, TransferFlags::empty());
        capture[0].pending_id = hold[0].id;
        capture[0].flags = TransferFlags::PostPendingTransfer | TransferFlags::Linked;
        self.create(&capture).await
    }

    async fn create(&self, transfers: &[Transfer]) -> Result<()> {
        for result in self.client.create_transfers(transfers).await? {
            ensure!(result.status == CreateTransferStatus::Created, "a transfer was refused: {}", result.status);
        }
        Ok(())
    }
}

impl Caller for BeetleCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move { timeout(TIMEOUT, self.send(request)).await? }.boxed()
    }
}
