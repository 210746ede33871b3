//! Finds PostgreSQL's programs, and runs them as a user that they accept.
//!
//! Not here: the servers' settings, which each experiment chooses.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
use jangbu_cluster::process::ProcessHandle;
use tokio::process::Command;

use crate::process::{self, User};

/// The programs of one installation, with the directory in which they work.
pub struct Programs {
    binaries: PathBuf,
    user: Option<User>,
    directory: PathBuf,
}

impl Programs {
    /// Finds the programs on the PATH, and gives `directory` to the user that will run them.
    pub fn find(directory: &Path) -> Result<Programs> {
        let path = env::var_os("PATH").unwrap_or_default();
        let found = env::split_paths(&path).find(|binaries| binaries.join("postgres").is_file());
        let found = found.context("`postgres` is not on the PATH: start the experiment with bench/lab/run.sh")?;
        let binaries = fs::canonicalize(found)?;
        let user = User::instead_of_root(&binaries)?;
        process::own(directory, user)?;
        Ok(Programs { binaries, user, directory: directory.to_owned() })
    }

    /// Creates a server's data directory. Its superuser is `postgres`, and needs no password.
    pub async fn initialize(&self, data: &str) -> Result<()> {
        self.run("initdb", &["-D", data, "-A", "trust", "-U", "postgres", "-E", "UTF8", "--locale=C"]).await
    }

    /// Runs a program to its end. The program is killed if the caller is interrupted.
    pub async fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let path = self.binaries.join(program);
        let mut command = Command::new(&path);
        command.args(arguments).current_dir(&self.directory).stdin(Stdio::null()).kill_on_drop(true);
        if let Some(user) = self.user {
            command.uid(user.uid).gid(user.gid);
        }
        let output = command.output().await.with_context(|| path.display().to_string())?;
        ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    /// Starts a server, and doesn't wait until it accepts connections.
    pub fn start_server(&self, arguments: &[&str], log: &Path) -> Result<ProcessHandle> {
        process::start(&self.binaries.join("postgres"), arguments, &self.directory, log, self.user)
    }
}
