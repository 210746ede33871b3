//! `jangbu`, the operator's command. The commands are in the library, where tests and `jangbu-lab` can use them.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: jangbu_transport::MeteredAllocator = jangbu_transport::MeteredAllocator;

fn main() -> ExitCode {
    // Exports, backups and data directories hold every transfer: only their owner may read what this command creates.
    // SAFETY: umask only sets a number of this process.
    unsafe { libc::umask(0o077) };
    jangbu_cli::cli::main()
}
