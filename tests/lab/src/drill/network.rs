//! A network of the drill's own, in which a data centre can fall silent.
//!
//! ```text
//!     data centre 1 ──┐
//!     data centre 2 ──┼── bridge ── this program, with the people and the voucher service
//!     data centre 3 ──┘
//! ```
//!
//! Each data centre has a network namespace, and this program has another one. None of them leads anywhere else, and the kernel removes
//! them with their last process. Only root may make them; for other users, all nodes share the loopback interface.

use std::{
    env,
    fs::File,
    io::{self, Write as _},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::{Command, Stdio},
};

use crate::{
    error::{During as _, Failure},
    output,
};

pub struct Network {
    /// Of each data centre; none on the loopback interface.
    data_centers: Vec<Namespace>,
}

/// Set in a program that has a network of its own.
const ENTERED: &str = "JANGBU_DRILL_NETWORK";

/// Begins this command anew in a network of its own, if this user may make one.
pub fn enter() {
    // SAFETY: a plain system call.
    let is_root = unsafe { libc::geteuid() } == 0;
    let has_tools = || ["ip", "nft"].iter().all(|tool| Command::new(tool).arg("-V").output().is_ok());
    if env::var_os(ENTERED).is_some() || !is_root || !has_tools() {
        return;
    }
    let mut anew = Command::new("/proc/self/exe");
    anew.args(env::args_os().skip(1)).env(ENTERED, "1");
    // SAFETY: a plain system call.
    unsafe { anew.pre_exec(|| done(libc::unshare(libc::CLONE_NEWNET))) };
    // Returns only if it fails.
    output::note(format!("no network of its own can be made: {}", anew.exec()));
}

impl Network {
    pub fn new(data_centers_count: usize) -> Result<Network, Failure> {
        let mut network = Network { data_centers: Vec::new() };
        if env::var_os(ENTERED).is_none() {
            return Ok(network);
        }
        let own = address(data_centers_count);
        ip(&format!("link set lo up\nlink add hub type bridge\naddress add {own}/24 dev hub\nlink set hub up"))?;
        for number in 0..data_centers_count {
            let (namespace, address) = (Namespace::new()?, address(number));
            let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.0.as_raw_fd());
            ip(&format!(
                "link add dc-{number} type veth peer name eth0 netns {path}\nlink set dc-{number} master hub up"
            ))?;
            namespace
                .within(|| ip(&format!("link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up")))??;
            network.data_centers.push(namespace);
        }
        Ok(network)
    }

    /// Whether packets can be lost.
    pub fn is_own(&self) -> bool {
        !self.data_centers.is_empty()
    }

    /// Where nodes of a data centre listen, which is counted from 0.
    pub fn host(&self, data_center: usize) -> String {
        if self.is_own() { address(data_center) } else { "127.0.0.1".into() }
    }

    /// Runs `start` in the network of a data centre, where the processes that it starts will stay.
    pub fn at<T>(&self, data_center: usize, start: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        match self.data_centers.get(data_center) {
            Some(namespace) => namespace.within(start)?,
            None => start(),
        }
    }

    /// Loses all packets from and to a data centre, without a word to their senders.
    pub fn silence(&self, data_center: usize) -> Result<(), Failure> {
        let address = address(data_center);
        // What a data centre sends passes `received`; what it gets passes `sent`.
        nft(&format!(
            "table bridge silence {{
                chain received {{ type filter hook prerouting priority 0; ip saddr {address} drop; }}
                chain sent {{ type filter hook postrouting priority 0; ip daddr {address} drop; }}
            }}"
        ))
    }

    pub fn repair(&self) -> Result<(), Failure> {
        nft("delete table bridge silence")
    }
}

/// The same in each drill: their networks don't meet.
fn address(number: usize) -> String {
    format!("10.78.0.{}", number + 1)
}

/// A network namespace, which lasts as long as this or a process in it.
struct Namespace(File);

impl Namespace {
    fn new() -> Result<Namespace, Failure> {
        let home = Namespace::current()?;
        // SAFETY: a plain system call.
        done(unsafe { libc::unshare(libc::CLONE_NEWNET) }).during(|| "a new network namespace".into())?;
        let new = Namespace::current()?;
        home.enter()?;
        Ok(new)
    }

    /// That of this thread.
    fn current() -> Result<Namespace, Failure> {
        const PATH: &str = "/proc/thread-self/ns/net";
        File::open(PATH).map(Namespace).during(|| PATH.into())
    }

    fn enter(&self) -> Result<(), Failure> {
        // SAFETY: a plain system call on an open file.
        done(unsafe { libc::setns(self.0.as_raw_fd(), libc::CLONE_NEWNET) }).during(|| "a network namespace".into())
    }

    fn within<T>(&self, act: impl FnOnce() -> T) -> Result<T, Failure> {
        let home = Namespace::current()?;
        self.enter()?;
        let result = act();
        home.enter()?;
        Ok(result)
    }
}

fn ip(commands: &str) -> Result<(), Failure> {
    run("ip", &["-batch", "-"], commands)
}

fn nft(rules: &str) -> Result<(), Failure> {
    run("nft", &["-f", "-"], rules)
}

fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), Failure> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().during(|| program.into())?;
    // An error: it has ended already, and says why.
    let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
    let output = child.wait_with_output().during(|| program.into())?;
    if output.status.success() {
        return Ok(());
    }
    Err(Failure::general(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

fn done(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
