//! A file system for each node, and its faults: a frozen disk, slow syncs, and a storage thread that hangs.

use std::{
    fs::{self, DirEntry, File},
    io::{BufRead as _, BufReader},
    marker::PhantomData,
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use jangbu_tests::{Node, Process, scratch_dir, until_ok};

use crate::network::{mount_privately, run};

/// Room for the log and the state. Takes on the real disk what is written.
const BYTES: u64 = 8 << 30;

/// Makes empty disks: files without a name on a real disk. All other files of this program go to memory from now on, so
/// that nothing is left of them either.
pub(crate) fn make(count: usize) -> Vec<File> {
    let directory = scratch_dir();
    let disk = |_| {
        let file = tempfile::tempfile_in(&directory).expect("the build's directory takes files");
        file.set_len(BYTES).expect("a file can have holes");
        file
    };
    let disks = (0..count).map(disk).collect();
    mount_privately(&["-t", "tmpfs", "tmpfs", &directory.display().to_string()]);
    disks
}

/// Formats a disk and mounts it.
pub(crate) fn mount(disk: &File, directory: &Path) {
    fs::create_dir_all(directory).expect("the test's directory takes more");
    let disk = format!("/proc/{}/fd/{}", std::process::id(), disk.as_raw_fd());
    let directory = directory.display().to_string();
    // Few inodes, written at once: otherwise the kernel writes them in the background, while waits are measured.
    run("mkfs.ext4", &["-q", "-F", "-N", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", &disk], "");
    run("mount", &["-o", "loop", &disk, &directory], "");
    fs::remove_dir(format!("{directory}/lost+found")).expect("mkfs has made it");
}

/// A mounted disk on which every write waits. Dropping it lets them go on.
pub(crate) struct FrozenDisk {
    freezer: Child,
}

impl FrozenDisk {
    pub(crate) fn freeze(directory: &Path) -> FrozenDisk {
        // The disk is released when the script's input ends, which it does however this program ends: a process that
        // waits for a frozen disk can't even be killed. In a process group of its own, so that Ctrl-C doesn't end it.
        let script = r#"fsfreeze --freeze "$0" && echo frozen && read -r _; fsfreeze --unfreeze "$0""#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(directory).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut freezer = command.spawn().expect("there is a shell");
        let mut answer = String::new();
        BufReader::new(freezer.stdout.take().expect("it is piped")).read_line(&mut answer).expect("a pipe can be read");
        assert_eq!(answer, "frozen\n", "{} can't be frozen", directory.display());
        FrozenDisk { freezer }
    }
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.freezer.wait();
    }
}

/// A delay that `strace` adds to every sync of a node. Dropping it removes the delay.
pub(crate) struct SlowDisk {
    strace: Process,
}

impl SlowDisk {
    /// Returns when a sync has been delayed, so the node must be under load.
    pub(crate) async fn attach(node: &Node, delay: Duration) -> SlowDisk {
        let inject = format!("inject=fsync,fdatasync:delay_exit={}ms", delay.as_millis());
        let pid = node.pid().to_string();
        let arguments = ["-f", "-e", "trace=fsync,fdatasync", "-e", inject.as_str(), "-p", pid.as_str()];
        let strace = Process::start(Path::new("strace"), &arguments, &node.config.with_extension("strace"));
        until_ok(format!("strace delays a sync of node {}", node.id), async || {
            let output = strace.output();
            if output.contains("(DELAYED)") { Ok(()) } else { Err(output) }
        })
        .await;
        SlowDisk { strace }
    }

    pub(crate) fn is_attached(&mut self) -> bool {
        self.strace.exit_status().is_none()
    }
}

/// One thread of a node, stopped as by a debugger. Dropping this value resumes the thread.
pub(crate) struct StoppedThread {
    id: libc::pid_t,
    /// Only the thread that has stopped it can release it.
    _not_send: PhantomData<*const ()>,
}

impl StoppedThread {
    /// Stops the thread whose name ends with `suffix`.
    pub(crate) fn named(pid: u32, suffix: &str) -> StoppedThread {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the node runs");
        let has_name = |thread: &DirEntry| {
            fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.trim_end().ends_with(suffix))
        };
        let thread = threads.flatten().find(has_name).expect("the node has a thread with this name");
        let id: libc::pid_t = thread.file_name().to_string_lossy().parse().expect("threads have numbers");
        // SAFETY: these requests take numbers only, and touch no memory of this process.
        let is_stopped = unsafe {
            libc::ptrace(libc::PTRACE_SEIZE, id, 0usize, 0usize) == 0
                && libc::ptrace(libc::PTRACE_INTERRUPT, id, 0usize, 0usize) == 0
                && libc::waitpid(id, std::ptr::null_mut(), libc::__WALL) == id
        };
        assert!(is_stopped, "thread {id} can't be stopped: {}", std::io::Error::last_os_error());
        StoppedThread { id, _not_send: PhantomData }
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        // SAFETY: as above.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.id, 0usize, 0usize) };
    }
}
