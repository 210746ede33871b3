//! The `main` of every program: command line, runtime, signals and exit code, as docs/reference/programs.md describes
//! them.

use std::{env, io::Write as _, process::ExitCode, time::Duration};

use clap::{Arg, Command, Parser, value_parser};
use tokio::runtime::Builder;
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    prelude::*,
};

use crate::{
    failure::{EXIT_CODES, Failure, IoContext as _, Kind},
    interruption,
    output::{Output, Stdout},
    text::printable,
};

/// How long a program waits for the runtime's threads before it exits. The TLS library frees its random generator at
/// exit, while a thread may still be in a handshake. The limit keeps an abandoned blocking call from delaying the exit.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_millis(100);

/// Parses the command line and runs the command that `run` makes of it, until it ends or a signal ends it.
pub fn main<C: Parser, F: Future<Output = Result<(), Failure>>>(run: impl FnOnce(C) -> F) -> ExitCode {
    execute(C::command(), &mut Builder::new_multi_thread(), run)
}

/// Runs a service as [`main`] runs a command. A service also gets a log on standard error, the option `--output`, and
/// the exit codes in its help.
///
/// The command runs on the main thread. `runtime` needs a worker, which receives the signals while that thread blocks.
pub fn service<C: Parser, F: Future<Output = Result<(), Failure>>>(
    runtime: &mut Builder,
    run: impl FnOnce(C) -> F,
) -> ExitCode {
    // The NATS client would log each attempt to connect. Its errors are logged where they are retried.
    let targets = Targets::new().with_default(LevelFilter::INFO).with_target("async_nats", LevelFilter::OFF);
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).finish().with(targets).init();

    // Services record no steps, so without this the report of an interruption would claim that nothing was changed.
    interruption::progress("the command didn't finish");
    interruption::advise("run it again to continue");

    let output = Arg::new("output").short('o').long("output").value_name("OUTPUT").help("Output format").global(true);
    let definition = C::command().next_help_heading(None::<&str>);
    let definition = definition.arg(output.value_parser(value_parser!(Output)).default_value("table"));
    let examples = definition.get_after_help().map(|examples| format!("{examples}\n\n")).unwrap_or_default();
    execute(definition.after_help(examples + EXIT_CODES), runtime, run)
}

/// Writes a service's result to standard output: `json` as one line, or `text`. Escapes control characters.
pub fn print(json: &serde_json::Value, text: &str) -> Result<(), Failure> {
    let line = if Output::requested() == Output::Json { printable(&json.to_string()) } else { printable(text) };
    writeln!(Stdout, "{line}").during(|| "writing to standard output".to_owned())
}

/// Parses the command line, runs the command on a new runtime, reports any failure, and returns the exit code.
fn execute<C: Parser, F: Future<Output = Result<(), Failure>>>(
    definition: Command,
    runtime: &mut Builder,
    run: impl FnOnce(C) -> F,
) -> ExitCode {
    let command = match definition.try_get_matches().and_then(|matches| C::from_arg_matches(&matches)) {
        Ok(command) => command,
        Err(error) if error.use_stderr() && Output::requested() == Output::Json => {
            return Failure::usage(error.to_string().trim_start_matches("error: ").trim_end()).report();
        }
        Err(error) => {
            // clap prints help and version to standard output with 0, mistakes to standard error.
            let _ = error.print();
            return if error.use_stderr() { Kind::Usage.exit_code() } else { ExitCode::SUCCESS };
        }
    };
    if let Err(failure) = check_environment() {
        return failure.report();
    }

    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Failure::from(error).report(),
    };
    let outcome = runtime.block_on(interruption::run(run(command)));
    runtime.shutdown_timeout(SHUTDOWN_WAIT_MAX);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Fails if `JANGBU_ENDPOINTS` is set. A program that ignored the variable could reach another cluster than was meant:
/// the one in ./jangbu-dev, or that of an inherited `JANGBU_GRPC_ENDPOINTS`.
fn check_environment() -> Result<(), Failure> {
    if env::var_os("JANGBU_ENDPOINTS").is_some() {
        return Err(Failure::usage("the JANGBU_ENDPOINTS environment variable is not supported")
            .advise("unset it, and specify the nodes with JANGBU_GRPC_ENDPOINTS or --endpoints"));
    }
    Ok(())
}
