//! The entry point of `jangbud`: the command line, logging, signals, the panic hook and exit codes.
//!
//! Not here: the node itself (`node.rs`).

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt,
    panic::{self, PanicHookInfo},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, Mutex, atomic::Ordering, mpsc},
    thread,
    time::{Duration, UNIX_EPOCH},
};

use clap::Parser;
use jangbu_node::{
    Environment, Node, NodeConfig,
    auth::tls::TlsIdentity,
    clock::system_time,
    config::{CacheSizes, ENVIRONMENT_PREFIX, LogFormat, Logging},
    environment::{LinesLost, Term},
    node::systemd::ServiceManager,
    telemetry::{
        process_stats::{memory_limit_bytes, raise_max_fds},
        traces::Exporter,
    },
};
use jangbu_raft_store::{
    StoreEnv,
    engine::rocks::RocksEngines,
    panics::{critical_task, is_critical},
};
use tokio::{
    runtime::Runtime,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;
use tracing::{Event, Subscriber};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::{
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{Format, Json, Writer},
    },
    layer::SubscriberExt as _,
    registry::LookupSpan,
    util::SubscriberInitExt as _,
};

#[global_allocator]
static ALLOCATOR: jangbu_transport::MeteredAllocator = jangbu_transport::MeteredAllocator;

/// Log lines that may wait to be written: a few seconds of a busy node, and a few megabytes.
const LOG_LINES_MAX: usize = 16_384;

/// The memory size that is assumed if the real size can't be read. It is that of a small machine.
const MEMORY_BYTES_ASSUMED: u64 = 2 << 30;

/// The guard of the thread that writes the log. Dropping the guard writes the lines that are still buffered.
static LOG_WRITER: Mutex<Option<WorkerGuard>> = Mutex::new(None);

/// Runs a node of a Jangbu cluster.
#[derive(Parser)]
#[command(
    name = "jangbud",
    version,
    after_help = "Settings are read from the file, then the environment (JANGBU__SECTION__KEY), then --set.\n\n\
                  Examples:\n  jangbud --config /etc/jangbu/node.toml\n  \
                  jangbud --config node.toml --set network=metro --set limits.reads_max=5000\n  \
                  jangbud --config node.toml --check\n\n\
                  On SIGTERM or SIGINT, the node transfers leadership, finishes in-flight calls, and exits with \
                  code 0.\n\
                  Under systemd (Type=notify, WatchdogSec), the node reports readiness once its ports are open, and \
                  pings the watchdog."
)]
struct Arguments {
    /// The configuration file (TOML).
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Overrides one setting; can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Validates the configuration and its TLS files (but not data_dir), prints any errors, and exits.
    #[arg(long)]
    check: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs the node. Exits with 0 if it was asked to stop, 1 if it can't go on, and 2 if the configuration is wrong.
fn main() -> ExitCode {
    keep_large_blocks();
    // The data directory holds every transfer: only the node's user may read it.
    // SAFETY: umask only sets a number of this process.
    unsafe { libc::umask(0o077) };

    let arguments = Arguments::parse();
    let mut config = match read_config(&arguments) {
        Ok(config) => config,
        Err(message) => {
            eprintln!("jangbud: {message}");
            return ExitCode::from(2);
        }
    };
    if arguments.check {
        return check(&config, &arguments.config);
    }

    let term = Term::default();
    let (writer, lines_lost) = log_to_stderr(&config.logging, config.node_id, term.clone());
    *LOG_WRITER.lock().expect("no other thread has used it") = Some(writer);
    panic::set_hook(Box::new(on_panic));

    let open_files_max = raise_max_fds() as usize;
    fit_connections_to_open_files(&mut config, open_files_max);
    let store = fit_store_to_machine(&mut config, open_files_max);
    let threads = worker_threads(&config);
    let (core, clients) = match runtimes(threads) {
        Ok(runtimes) => runtimes,
        Err(error) => {
            eprintln!("jangbud: failed to start threads: {error}");
            return ExitCode::FAILURE;
        }
    };
    let environment = Environment {
        store,
        log_lines_lost: lines_lost,
        term,
        client_runtime: Some(clients.handle().clone()),
        ..Environment::production()
    };
    // The node runs as a task, because this thread isn't a worker of the runtime, and waking it would be costly.
    let ended = core.block_on(core.spawn(critical_task(serve(config, environment))));
    end(ended.expect("its panic ends the process").map_err(|error| error.to_string()))
}

/// Implements `--check` for a parsed configuration: opens the TLS files and prints a verdict. A certificate that peers
/// or clients would refuse causes only a warning, because the node can start with it.
fn check(config: &NodeConfig, file: &Path) -> ExitCode {
    let now = system_time().duration_since(UNIX_EPOCH).unwrap_or_default();
    let faults = match TlsIdentity::open(config) {
        Ok(Some(tls)) => tls.faults(now),
        Ok(None) => Vec::new(),
        Err(error) => {
            eprintln!("jangbud: {}: {error}", file.display());
            return ExitCode::from(2);
        }
    };
    for fault in &faults {
        eprintln!("jangbud: warning: {fault}");
    }
    let verdict = if faults.is_empty() {
        "this configuration is valid"
    } else {
        "the node can start, but peers or clients that use the same CAs will refuse its certificates"
    };
    println!("{}: {verdict}", file.display());
    ExitCode::SUCCESS
}

/// Logs every panic. A critical panic ends the process before any lock is released (`raft-store/log/src/panics.rs`).
fn on_panic(panic: &PanicHookInfo<'_>) {
    let backtrace = Backtrace::capture();
    let cause = match backtrace.status() {
        BacktraceStatus::Captured => format!("{panic}\n{backtrace}"),
        _ => panic.to_string(),
    };
    if is_critical() {
        tracing::error!(cause, "fatal error: this node is stopping");
        end(Err(cause));
    }
    tracing::error!(cause, "a panic aborted a call or connection; this is a bug, please report it");
}

/// Flushes the log, prints the error if there is one, and ends the process.
fn end(ended: Result<(), String>) -> ! {
    // The lock is held until the exit: a second thread that panics must not exit while the first one writes.
    let mut writer = LOG_WRITER.lock();
    if let Ok(guard) = &mut writer {
        drop(guard.take());
    }
    match ended {
        Ok(()) => exit(0),
        Err(cause) => {
            print_error(format!("jangbud: {cause}"));
            exit(1)
        }
    }
}

/// Starts two runtimes: one for Raft, and one with `client_threads` threads for the clients' calls.
fn runtimes(client_threads: usize) -> std::io::Result<(Runtime, Runtime)> {
    let core = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("jangbud")
        .worker_threads(client_threads.div_ceil(CLIENT_THREADS_PER_RAFT_THREAD))
        .build()?;

    let clients = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("clients")
        .worker_threads(client_threads)
        .on_thread_start(give_way)
        .build()?;
    Ok((core, clients))
}

/// The number of threads for clients per thread for Raft. Raft needs few threads, because the steps of an entry run one
/// after another.
const CLIENT_THREADS_PER_RAFT_THREAD: usize = 3;

/// The nice value of the threads that serve clients. When CPUs are short, a thread of Raft gets 1.5 times the CPU time
/// of such a thread. A higher value leaves the clients too little, and delays responses.
const CLIENTS_NICENESS: i32 = 2;

/// Lowers the scheduling priority of the calling thread.
fn give_way() {
    // SAFETY: nice only changes this thread's priority, and touches no memory.
    unsafe { libc::nice(CLIENTS_NICENESS) };
}

/// Lowers the limit on connections if they could take the file descriptors that the store needs.
fn fit_connections_to_open_files(config: &mut NodeConfig, allowed: usize) {
    let connections_max = config.connections_that_fit(allowed);
    if connections_max < config.limits.connections_max {
        tracing::warn!(
            allowed,
            connections_max,
            "the open file limit is too low for limits.connections_max, so the setting has been reduced: raise the \
             limit (LimitNOFILE, ulimit -n), or set a lower connections_max"
        );
        config.limits.connections_max = connections_max;
    }
}

/// Sizes the store's caches by the memory, and its open tables by the file descriptors that the ports leave.
fn fit_store_to_machine(config: &mut NodeConfig, open_files_max: usize) -> StoreEnv {
    let memory_bytes = memory_limit_bytes().unwrap_or(MEMORY_BYTES_ASSUMED) as usize;
    let CacheSizes { id_filter_bytes, block_cache_bytes } = config.storage.cache_sizes(memory_bytes);
    let open_tables_max = config.tables_that_fit(open_files_max);
    tracing::info!(memory_bytes, id_filter_bytes, block_cache_bytes, open_tables_max, "sized the store's caches");
    config.storage.id_filter_bytes = Some(id_filter_bytes);
    let engines = RocksEngines::new(block_cache_bytes).with_open_files_max(open_tables_max);
    StoreEnv { engines: Arc::new(engines), ..StoreEnv::production() }
}

/// Prints why the node ends, for a second at most: the process must end even if nothing reads its output.
#[expect(clippy::disallowed_methods, reason = "the runtime has ended; nothing of it is simulated")]
fn print_error(message: String) {
    let (printed, is_printed) = mpsc::channel();
    thread::spawn(move || {
        eprintln!("{message}");
        let _ = printed.send(()); // the receiver has timed out
    });
    let _ = is_printed.recv_timeout(Duration::from_secs(1));
}

/// Returns the number of threads that serve clients. By default, these threads and Raft's add up to the number of CPUs,
/// because more threads would mostly wake each other.
fn worker_threads(config: &NodeConfig) -> usize {
    let cpus = std::thread::available_parallelism().map_or(1, |count| count.get());
    let raft_threads = cpus.div_ceil(CLIENT_THREADS_PER_RAFT_THREAD + 1);
    let default_threads = (cpus - raft_threads).max(1);
    config.limits.worker_threads.unwrap_or(default_threads)
}

/// Ends the process without running RocksDB's global destructors. RocksDB's threads may still be at work, and a thread
/// that takes a destroyed mutex aborts the process. Nothing is lost: data was synced when it was written.
fn exit(code: i32) -> ! {
    // SAFETY: _exit ends the process at once and touches no memory of it.
    unsafe { libc::_exit(code) }
}

/// Tells glibc to keep large freed blocks. By default it returns each block above 128 KiB to the kernel. A flush frees
/// and allocates megabytes again and again, and would spend half of its kernel time on that.
fn keep_large_blocks() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt only sets numbers of the allocator, and no other thread runs yet.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 32 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 64 << 20);
    }
}

/// Starts the node, and serves until SIGTERM, SIGINT or a fatal error. Reports each phase to the service manager.
async fn serve(config: NodeConfig, environment: Environment) -> anyhow::Result<()> {
    let manager = Arc::new(ServiceManager::from_environment());
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stopping = stop.clone();
    let notifier = manager.clone();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        notifier.notify("STOPPING=1");
        stopping.cancel();
        // A second signal skips the drain.
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        exit(1);
    });

    let exporter = Exporter::start(&config.tracing, config.node_id).map_err(anyhow::Error::msg)?;
    let traces = exporter.as_ref().map(Exporter::traces).unwrap_or_default();
    let mut starting = Node::start(config, Environment { traces, ..environment });
    let Some(started) = stop.run_until_cancelled(&mut starting).await else {
        // There is nothing to drain. `starting` isn't dropped, so the data directory stays locked while threads use it.
        tracing::info!("stopped while loading the state");
        end(Ok(()));
    };
    let node = started?;

    manager.notify("READY=1");
    let core_answers = node.core_answers();
    tokio::spawn(async move { manager.keep_watchdog(core_answers).await });
    let ended = node.serve(stop).await;
    if let Some(exporter) = exporter {
        #[expect(clippy::disallowed_methods, reason = "the node has ended; nothing of it is simulated")]
        let _ = tokio::task::spawn_blocking(|| exporter.stop()).await; // only spans can be lost
    }
    Ok(ended?)
}

fn read_config(arguments: &Arguments) -> Result<NodeConfig, String> {
    let file = arguments.config.display();
    let toml =
        jangbu_transport::small_file::read_toml(&arguments.config).map_err(|error| format!("{file}: {error}"))?;
    let mut environment = Vec::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if name.starts_with(ENVIRONMENT_PREFIX) {
            let value = value.into_string().map_err(|_| format!("the environment variable {name} is not UTF-8"))?;
            environment.push((name, value));
        }
    }

    // The settings are checked together, so an error names all their sources.
    let mut sources = vec![file.to_string()];
    sources.extend(environment.iter().map(|(name, _)| name.clone()));
    sources.extend(arguments.set.iter().map(|(key, _)| format!("--set {key}")));
    let sources = sources.join(" or ");
    NodeConfig::read(&toml, environment, arguments.set.clone()).map_err(|error| format!("{sources}: {error}"))
}

/// Installs the global logger. Returns the guard that flushes the log, and the counter of lost lines.
///
/// Logging never blocks the node: a separate thread writes the lines, and lines that don't fit its queue are lost.
fn log_to_stderr(logging: &Logging, node_id: u64, term: Term) -> (WorkerGuard, LinesLost) {
    let builder = NonBlockingBuilder::default().buffered_lines_limit(LOG_LINES_MAX).lossy(true);
    let (writer, guard) = builder.thread_name("log").finish(std::io::stderr());
    let lost = writer.error_counter();
    let filter = logging.targets().expect("the configuration was checked");
    let subscriber = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    match logging.format {
        LogFormat::Text => subscriber.with(lines.with_ansi(false)).init(),
        LogFormat::Json => {
            subscriber.with(lines.json().map_event_format(|json| NodeFormat { json, node_id, term })).init()
        }
    }
    (guard, Arc::new(move || lost.dropped_lines() as u64))
}

/// Adds this node's id and term to each JSON line, for places where the logs of several nodes are collected.
struct NodeFormat {
    json: Format<Json>,
    node_id: u64,
    term: Term,
}

impl<S, N> FormatEvent<S, N> for NodeFormat
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    N: for<'writer> FormatFields<'writer> + 'static,
    Format<Json>: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut line = String::new();
        self.json.format_event(context, Writer::new(&mut line), event)?;
        let fields = line.strip_prefix('{').unwrap_or(&line);
        write!(writer, "{{\"node_id\":{},\"term\":{},{fields}", self.node_id, self.term.load(Ordering::Relaxed))
    }
}
