//! Test support: re-exports the log's test doubles, and lets a test process exit without running RocksDB's C++
//! destructors.

pub use jangbu_raft_log::testing::*;

/// Makes this process exit without running the global destructors of C++; its exit status is unchanged.
///
/// To be called once a store on RocksDB is open. A test's threads may still be running in it when the test ends, and
/// one that locks a destroyed mutex aborts the process. `jangbud` exits in the same way.
pub fn leave_without_destructors() {
    use std::ffi::{c_int, c_void};

    unsafe extern "C" {
        fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
    }
    extern "C" fn leave(status: c_int, _argument: *mut c_void) {
        // SAFETY: _exit ends the process at once and touches no memory of it.
        unsafe { libc::_exit(status) }
    }
    // Handlers run in the opposite order: before the destructors of all that was made before now.
    // SAFETY: the handler lives as long as the program, and its argument is not looked at.
    let refused = unsafe { on_exit(leave, std::ptr::null_mut()) };
    assert_eq!(refused, 0, "there is memory for one more handler");
}
