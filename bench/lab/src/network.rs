//! A network of this program's own, in which packets can be lost or late.
//!
//! ```text
//!     node 1 ──┐
//!     node 2 ──┼── bridge `near` ── this program, with the clients
//!     node 3 ──┘        │
//!                 a delay of 25 ms
//!                       │
//!                 bridge `far`, to which a node can be moved
//! ```
//!
//! Each node (in a drill, each data centre) has a network namespace, and this program has another one. None of them
//! leads anywhere else, and the kernel removes them with their last process.

use std::{
    env,
    fs::{File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::{Command, Stdio},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

/// The number of this program in the network, where a node has its id.
pub(crate) const CLIENTS: u64 = 100;

/// Half of a round trip to a node that is far away.
const DELAY: Duration = Duration::from_millis(25);

/// Room for a frame of an interface's usual size, with its header.
const FRAME_BYTES_MAX: usize = 2_048;

/// The address of a node, or of [`CLIENTS`]. The same in each run: their networks don't meet.
pub(crate) fn address(id: u64) -> String {
    format!("10.77.0.{id}")
}

/// Holds the id of the process that has left the host's namespaces. A process that inherits it has another id.
const ENTERED: &str = "JANGBU_LAB_NAMESPACES";

/// Restarts this program in new network and mount namespaces, unless it is in them. Fails if this user may not make
/// them.
///
/// `unshare` moves only the calling thread, and `exec` ends the others.
pub(crate) fn leave_the_host() -> io::Result<()> {
    if has_left_the_host() {
        return Ok(());
    }
    // SAFETY: a plain system call.
    done(unsafe { libc::unshare(libc::CLONE_NEWNET | libc::CLONE_NEWNS) })?;
    let mut command = Command::new(env::current_exe().expect("a running program has a path"));
    let error = command.args(env::args_os().skip(1)).env(ENTERED, std::process::id().to_string()).exec();
    panic!("this program can't be restarted: {error}");
}

pub(crate) fn has_left_the_host() -> bool {
    env::var(ENTERED).is_ok_and(|id| id == std::process::id().to_string())
}

/// Runs `mount` so that only this program and its children see the result.
pub(crate) fn mount_privately(arguments: &[&str]) {
    assert!(has_left_the_host(), "the host's mounts must stay as they are");
    // Otherwise what is mounted in this namespace would be mounted outside, too.
    run("mount", &["--make-rprivate", "/"], "");
    run("mount", arguments, "");
}

/// The network, for as long as this program runs.
pub(crate) struct Network {
    /// Of the nodes 1, 2, …
    namespaces: Vec<Namespace>,
}

impl Network {
    pub(crate) fn new(nodes_count: usize) -> Network {
        assert!(has_left_the_host(), "the host's network must stay as it is");
        // The address is set, as a bridge would change its own whenever a node moves.
        ip(&format!(
            "link set lo up
             link add near address 02:00:00:00:00:01 type bridge
             link set near up
             address add {}/24 dev near",
            address(CLIENTS)
        ));
        // A kernel without bridge filters fails here, before a node runs.
        nft("");
        let network = Network { namespaces: (0..nodes_count).map(|_| Namespace::new()).collect() };
        for (id, namespace) in (1..).zip(&network.namespaces) {
            let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.0.as_raw_fd());
            ip(&format!("link add node-{id} type veth peer name eth0 netns {path}\nlink set node-{id} master near up"));
            let address = address(id);
            namespace.within(|| ip(&format!("link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up")));
        }
        network
    }

    /// Adds the bridge that [`Network::move_away`] needs.
    pub(crate) fn with_far_bridge(self) -> Network {
        let near = Arc::new(tap("near-end"));
        let far = Arc::new(tap("far-end"));
        ip("link add far address 02:00:00:00:00:02 type bridge
            link set near-end master near up
            link set far-end master far up
            link set far up");
        delay(near.clone(), far.clone());
        delay(far, near);
        self
    }

    /// Runs `start` in the network of a node, where the processes that it starts will stay.
    pub(crate) fn at_node<T>(&self, id: u64, start: impl FnOnce() -> T) -> T {
        self.namespaces[id as usize - 1].within(start)
    }

    /// Loses packets on all these paths from now on.
    pub(crate) fn lose(&self, packets: Packets, paths: &[Path]) {
        let addresses = |ids: &[u64]| ids.iter().map(|id| address(*id)).collect::<Vec<_>>().join(", ");
        let rule = |path: &Path| {
            let from = addresses(&path.from);
            let to = addresses(&path.to);
            format!("ip saddr {{ {from} }} ip daddr {{ {to} }} {} drop\n", packets.filter())
        };
        let rules: String = paths.iter().map(rule).collect();
        // What a node sends passes `received`; what it gets passes `sent`.
        let hooks = [("received", "prerouting"), ("sent", "postrouting")];
        let chain = |(name, hook)| format!("chain {name} {{ type filter hook {hook} priority 0;\n{rules}}}\n");
        nft(&format!("table bridge faults {{\n{}}}", hooks.map(chain).concat()));
    }

    /// Moves a node away, so that a round trip takes 50 ms.
    pub(crate) fn move_away(&self, id: u64) {
        ip(&format!("link set node-{id} master far"));
    }

    /// Limits the rate at which a node sends or receives data.
    pub(crate) fn limit_bandwidth(&self, id: u64, direction: Direction, shape: Shape) {
        let Shape { kbit_per_s, burst_kib, queue_ms } = shape;
        let bucket = format!("tbf rate {kbit_per_s}kbit burst {burst_kib}kb latency {queue_ms}ms");
        self.change_queue(id, direction, "add", &format!("root {bucket}"));
    }

    /// Returns whether the limit on a node's downlink has delayed any packet.
    pub(crate) fn has_throttled(&self, id: u64) -> bool {
        let json = tc(&format!("-s -j qdisc show dev node-{id}"));
        let queues: serde_json::Value = serde_json::from_str(&json).expect("tc prints JSON");
        queues[0]["overlimits"].as_u64().is_some_and(|count| count > 0)
    }

    pub(crate) fn remove_bandwidth_limit(&self, id: u64, direction: Direction) {
        self.change_queue(id, direction, "del", "root");
    }

    fn change_queue(&self, id: u64, direction: Direction, verb: &str, queue: &str) {
        match direction {
            Direction::Up => self.at_node(id, || tc(&format!("qdisc {verb} dev eth0 {queue}"))),
            Direction::Down => tc(&format!("qdisc {verb} dev node-{id} {queue}")),
        };
    }

    /// Undoes [`Network::lose`] and [`Network::move_away`].
    pub(crate) fn repair(&self) {
        nft("");
        for id in 1..=self.namespaces.len() {
            ip(&format!("link set node-{id} master near"));
        }
    }
}

/// One direction of a node's link, as seen from the node.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Up,
    Down,
}

/// A bandwidth limit, as a token bucket.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) kbit_per_s: u32,
    /// How much data may pass at full speed after an idle period.
    pub(crate) burst_kib: u32,
    /// How long a packet may wait. Packets that would wait longer are dropped.
    pub(crate) queue_ms: u32,
}

/// Packets that a fault loses.
#[derive(Clone, Copy)]
pub(crate) enum Packets {
    All,
    /// As on a path with a smaller MTU than both ends believe, and no word about it.
    Large,
    /// Those that open a TCP connection, as with a firewall that knows the old ones.
    Opening,
    /// A random quarter of the packets.
    Quarter,
}

impl Packets {
    fn filter(self) -> &'static str {
        match self {
            Packets::All => "",
            Packets::Large => "ip length > 1400",
            Packets::Opening => "tcp flags & (syn | ack) == syn",
            // A packet passes the filter twice.
            Packets::Quarter => "numgen random mod 1000 < 134",
        }
    }
}

/// From each of these to each of those.
pub(crate) struct Path {
    pub(crate) from: Vec<u64>,
    pub(crate) to: Vec<u64>,
}

/// Both directions between a node and all else in a network of `nodes_count`, the clients included.
pub(crate) fn around(id: u64, nodes_count: usize) -> [Path; 2] {
    let others: Vec<u64> = (1..=nodes_count as u64).filter(|other| *other != id).chain([CLIENTS]).collect();
    between(id, &others)
}

/// Both directions between a node and others.
pub(crate) fn between(id: u64, others: &[u64]) -> [Path; 2] {
    [Path { from: vec![id], to: others.to_vec() }, Path { from: others.to_vec(), to: vec![id] }]
}

/// A network namespace, which lasts as long as this or a process in it.
struct Namespace(File);

impl Namespace {
    fn new() -> Namespace {
        let home = Namespace::current();
        // SAFETY: a plain system call.
        done(unsafe { libc::unshare(libc::CLONE_NEWNET) }).expect("it worked before");
        let new = Namespace::current();
        home.enter();
        new
    }

    /// That of this thread.
    fn current() -> Namespace {
        Namespace(File::open("/proc/thread-self/ns/net").expect("Linux has namespaces"))
    }

    fn enter(&self) {
        // SAFETY: a plain system call on an open file.
        done(unsafe { libc::setns(self.0.as_raw_fd(), libc::CLONE_NEWNET) }).expect("root may enter it");
    }

    fn within<T>(&self, act: impl FnOnce() -> T) -> T {
        let home = Namespace::current();
        self.enter();
        let result = act();
        home.enter();
        result
    }
}

/// A network interface whose cable ends in this file.
fn tap(name: &str) -> File {
    let device = OpenOptions::new().read(true).write(true).open("/dev/net/tun").expect("the kernel has TAP devices");
    // SAFETY: all its fields may be zero.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The name is shorter than the field, and so ends with a zero.
    request.ifr_name.iter_mut().zip(name.bytes()).for_each(|(to, byte)| *to = byte as libc::c_char);
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: a system call on an open file and a structure that outlives it.
    done(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &request) }).expect("root may add an interface");
    device
}

/// Hands frames from one interface to another, each [`DELAY`] after it came. Many kernels lack `tc netem`, which would.
fn delay(from: Arc<File>, to: Arc<File>) {
    let (queue, frames) = mpsc::channel();
    thread::spawn(move || {
        let mut frame = [0; FRAME_BYTES_MAX];
        while let Ok(length) = (&*from).read(&mut frame) {
            let _ = queue.send((Instant::now() + DELAY, frame[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due_at, frame) in frames {
            thread::sleep(due_at.saturating_duration_since(Instant::now()));
            // A network may lose a frame.
            let _ = (&*to).write(&frame);
        }
    });
}

fn ip(commands: &str) {
    run("ip", &["-batch", "-"], commands);
}

fn tc(command: &str) -> String {
    let arguments: Vec<&str> = command.split(' ').collect();
    run("tc", &arguments, "")
}

/// Replaces all rules at once. The first line makes the second one work where there is no table yet.
fn nft(rules: &str) {
    run("nft", &["-f", "-"], &format!("table bridge faults\ndelete table bridge faults\n{rules}\n"));
}

/// Runs a program to its end, and returns its output. Panics if it fails.
pub(crate) fn run(program: &str, arguments: &[&str], input: &str) -> String {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| {
        panic!("`{program}` doesn't start: {error}; bench/lab/run.sh installs what is missing")
    });
    // An error: it has ended already, and says why.
    let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("a child can be waited for");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "`{program} {}` failed: {errors}{input}", arguments.join(" "));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn done(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
