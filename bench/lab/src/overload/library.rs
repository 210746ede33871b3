//! Builds the load generator of each client library, and makes the command that starts it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use jangbu_program::failure::{Failure, IoContext as _};
use tokio::process::Command;

const GENERATORS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rides");

#[derive(Clone, Copy, Debug)]
pub enum Library {
    Go,
    Python,
    Typescript,
    Java,
    Rust,
}

pub struct Paths {
    /// The absolute path of a copy of the directory `clients/`.
    pub sources: PathBuf,
    /// The experiment's temporary directory, which receives the compiled load generators.
    pub directory: PathBuf,
}

impl Library {
    pub fn name(self) -> &'static str {
        match self {
            Library::Go => "Go",
            Library::Python => "Python",
            Library::Typescript => "TypeScript",
            Library::Java => "Java",
            Library::Rust => "Rust",
        }
    }

    /// Checks that the library's sources exist, and compiles the load generator if its language needs that.
    pub async fn build(self, paths: &Paths) -> Result<(), Failure> {
        match self {
            Library::Go => build_go(paths).await,
            // Without this check, Python might import an installed copy of the library.
            Library::Python => check_source(paths, "python/src/jangbu/__init__.py"),
            Library::Typescript => build_typescript(paths).await,
            Library::Java => build_java(paths).await,
            Library::Rust => Ok(()),
        }
    }

    /// Returns the command that starts the load generator, or `None` if the generator runs in this process.
    pub fn command(self, paths: &Paths) -> Option<Command> {
        match self {
            Library::Go => Some(Command::new(paths.directory.join("go/rides"))),
            Library::Python => {
                let mut command = Command::new("python3");
                command.env("PYTHONPATH", paths.sources.join("python/src")).env("PYTHONDONTWRITEBYTECODE", "1");
                command.arg(Path::new(GENERATORS).join("rides.py"));
                Some(command)
            }
            Library::Typescript => {
                let mut command = Command::new("node");
                command.env("JANGBU_LIBRARY", paths.directory.join("typescript/dist/cjs/index.js"));
                command.arg(Path::new(GENERATORS).join("rides.mjs"));
                Some(command)
            }
            Library::Java => {
                let mut command = Command::new("java");
                // The optimizing compiler would compete with the clients for their CPU during much of a short run.
                command.arg("-XX:TieredStopAtLevel=1");
                // With one CPU, CompletableFuture would otherwise start a thread for each asynchronous task.
                command.arg("-Djava.util.concurrent.ForkJoinPool.common.parallelism=2");
                command.arg("-cp").arg(paths.directory.join("java")).arg("Rides");
                Some(command)
            }
            Library::Rust => None,
        }
    }
}

fn check_source(paths: &Paths, file: &str) -> Result<(), Failure> {
    let path = paths.sources.join(file);
    if path.is_file() {
        return Ok(());
    }
    let failure = Failure::usage(format!("{} doesn't exist", path.display()));
    Err(failure.advise("specify a copy of the clients/ directory with --sources"))
}

/// Builds the generator in a module of its own, which names the chosen copy of the library.
async fn build_go(paths: &Paths) -> Result<(), Failure> {
    check_source(paths, "go/go.mod")?;
    let module = paths.directory.join("go");
    let library = paths.sources.join("go");
    let manifest =
        format!("module rides\ngo 1.24\nrequire jangbu v0.0.0\nreplace jangbu => \"{}\"\n", library.display());
    let failed = || module.display().to_string();
    fs::create_dir_all(&module).during(failed)?;
    fs::write(module.join("go.mod"), manifest).during(failed)?;
    fs::copy(Path::new(GENERATORS).join("rides.go"), module.join("rides.go")).during(failed)?;

    let mut command = Command::new("go");
    command.current_dir(&module).env("CGO_ENABLED", "0");
    command.args(["build", "-buildvcs=false", "-o", "rides", "."]);
    compile("go", command).await
}

/// Builds a copy of the library, because the lab runs as root, and must leave no files of root in the sources.
async fn build_typescript(paths: &Paths) -> Result<(), Failure> {
    check_source(paths, "typescript/build.sh")?;
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(paths.sources.join("typescript")).arg(&paths.directory);
    compile("cp", copy).await?;
    compile("typescript/build.sh", Command::new(paths.directory.join("typescript/build.sh"))).await
}

async fn build_java(paths: &Paths) -> Result<(), Failure> {
    check_source(paths, "java/src/main/java/io/jangbu/Client.java")?;
    let mut command = Command::new("javac");
    command.args(["-encoding", "UTF-8", "-d"]).arg(paths.directory.join("java"));
    command.arg("-sourcepath").arg(paths.sources.join("java/src/main/java"));
    command.arg(Path::new(GENERATORS).join("Rides.java"));
    compile("javac", command).await
}

async fn compile(compiler: &str, mut command: Command) -> Result<(), Failure> {
    let status = command.kill_on_drop(true).status().await.during(|| compiler.to_owned())?;
    if status.success() {
        return Ok(());
    }
    Err(Failure::general(format!("{compiler} failed to build the load generator ({status}); see the error above")))
}
