//! Measures the heap memory that each connection holds.
//!
//! hyper, h2 and rustls don't report what they keep for a client, and it isn't proportional to what the client has
//! sent: a frame of one byte keeps the whole buffer that it was read into. So each allocation records the [`Owner`] for
//! which its thread was working, and counts for that owner until it is freed, by whichever thread.
//!
//! ```text
//! ┌─ what the program asked for ─┬─ *const Owner, or null ─┐
//! ```
//!
//! Invariants
//! * An allocation holds one strong reference to its owner, and keeps that owner when it is resized.
//!
//! Not here: which code runs for a connection (`usage.rs`).

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    ptr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use mimalloc::MiMalloc;

/// The size of the tag: the pointer to the owner that follows each allocation.
const TAG_BYTES: usize = size_of::<*const Owner>();

thread_local! {
    /// The owner for which this thread works. It is null except during [`with_owner`], which borrows the owner's `Arc`.
    static CURRENT: Cell<*const Owner> = const { Cell::new(ptr::null()) };
}

/// A wrapper of mimalloc that also measures the memory of each connection. A program that serves untrusted clients
/// must make it the `#[global_allocator]`; otherwise [`crate::Http2Settings::connections_bytes_max`] has no effect.
pub struct MeteredAllocator;

/// A counter of the bytes that were allocated for one connection and aren't freed yet.
#[derive(Debug, Default)]
pub(crate) struct Owner(AtomicUsize);

impl Owner {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Runs `work`, and counts what it allocates on this thread for `owner`.
pub(crate) fn with_owner<T>(owner: &Arc<Owner>, work: impl FnOnce() -> T) -> T {
    struct Restore(*const Owner);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = Restore(CURRENT.replace(Arc::as_ptr(owner)));
    work()
}

/// Returns the layout of a block of `size` bytes with its tag, or `None` if that is too large for any allocator.
#[inline]
fn tagged(size: usize, align: usize) -> Option<Layout> {
    Layout::from_size_align(size.checked_add(TAG_BYTES)?, align).ok()
}

/// Returns the address of the tag of a block of `size` bytes. The address may be unaligned.
#[inline]
fn tag_of(block: *mut u8, size: usize) -> *mut *const Owner {
    block.wrapping_add(size).cast()
}

/// Allocates a block with `inner`, tags it with the current owner, and counts it for that owner. Returns null on
/// failure.
///
/// # Safety
/// `inner` returns null, or a new block of the layout that it is given.
#[inline]
unsafe fn allocate(layout: Layout, inner: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
    let block = tagged(layout.size(), layout.align()).map_or(ptr::null_mut(), inner);
    if block.is_null() {
        return block;
    }
    let owner = CURRENT.get();
    // SAFETY: the block has room for the tag, and the `Arc` of the current owner is alive.
    unsafe {
        tag_of(block, layout.size()).write_unaligned(owner);
        if !owner.is_null() {
            Arc::increment_strong_count(owner);
            (*owner).0.fetch_add(layout.size(), Ordering::Relaxed);
        }
    }
    block
}

// SAFETY: every block is mimalloc's, with the alignment that was asked for. It is longer by its tag, which the
// program can't reach.
unsafe impl GlobalAlloc for MeteredAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: a tagged layout is never empty.
        unsafe { allocate(layout, |tagged| MiMalloc.alloc(tagged)) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: a tagged layout is never empty.
        unsafe { allocate(layout, |tagged| MiMalloc.alloc_zeroed(tagged)) }
    }

    /// Resizes a block, moves its tag to the new end, and counts the difference for the block's original owner.
    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let Some(resized) = tagged(size, layout.align()) else { return ptr::null_mut() };
        // SAFETY: the block was allocated here for `layout`, so it has a tag, whose reference keeps the owner alive.
        unsafe {
            let owner = tag_of(block, layout.size()).read_unaligned();
            let layout_tagged = Layout::from_size_align_unchecked(layout.size() + TAG_BYTES, layout.align());
            let block = MiMalloc.realloc(block, layout_tagged, resized.size());
            if !block.is_null() {
                tag_of(block, size).write_unaligned(owner);
                if !owner.is_null() {
                    // If the block has shrunk, the difference wraps around, and adding it subtracts.
                    (*owner).0.fetch_add(size.wrapping_sub(layout.size()), Ordering::Relaxed);
                }
            }
            block
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as in `realloc`. The tag's reference is given up last; that may free the owner, through this
        // function.
        unsafe {
            let owner = tag_of(block, layout.size()).read_unaligned();
            MiMalloc.dealloc(block, Layout::from_size_align_unchecked(layout.size() + TAG_BYTES, layout.align()));
            if !owner.is_null() {
                (*owner).0.fetch_sub(layout.size(), Ordering::Relaxed);
                Arc::decrement_strong_count(owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{hint::black_box, panic::catch_unwind, thread};

    use super::*;

    #[global_allocator]
    static ALLOCATOR: MeteredAllocator = MeteredAllocator;

    #[test]
    fn an_allocation_counts_for_its_first_owner_until_any_thread_frees_it() {
        let owner = Arc::<Owner>::default();
        let other = Arc::<Owner>::default();
        let mut block = with_owner(&owner, || black_box(vec![7_u8; 1_001]));
        let _unowned = black_box(vec![0_u8; 50]);
        assert_eq!(owner.bytes(), 1_001);
        with_owner(&other, || block.reserve_exact(1 << 20));
        assert_eq!((owner.bytes(), other.bytes()), (1_001 + (1 << 20), 0));
        block.truncate(3);
        block.shrink_to_fit();
        assert_eq!((owner.bytes(), &block[..]), (3, &[7; 3][..]));
        thread::spawn(move || drop(block)).join().unwrap();
        assert_eq!((owner.bytes(), Arc::strong_count(&owner)), (0, 1));
    }

    #[test]
    fn an_owner_lives_as_long_as_its_last_allocation() {
        let owner = Arc::<Owner>::default();
        let block = with_owner(&owner, || black_box(vec![0_u8; 9]));
        let weak = Arc::downgrade(&owner);
        drop(owner);
        assert_eq!((weak.strong_count(), &block[..]), (1, &[0; 9][..]));
        drop(block);
        assert_eq!(weak.strong_count(), 0);
    }

    #[test]
    fn a_panic_leaves_no_current_owner() {
        let owner = Arc::<Owner>::default();
        catch_unwind(|| with_owner(&owner, || panic!("planted"))).unwrap_err();
        assert!(CURRENT.get().is_null());
    }

    #[test]
    fn a_size_without_room_for_the_tag_is_refused() {
        let mut block = black_box(vec![7_u8]);
        assert!(block.try_reserve_exact(isize::MAX as usize - 1).is_err());
        assert_eq!(block, [7]);
    }
}
