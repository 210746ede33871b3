//! Performs large writes with direct I/O (O_DIRECT), bypassing the page cache.
//!
//! ```text
//! start of write   page boundary                 page boundary    end of write
//! |   page cache   |   direct I/O, in chunks     |   page cache   |
//! ```
//!
//! The log is written once and rarely read, so caching it wastes CPU time and evicts more useful pages. The whole pages
//! of a large write go directly to the device. The unaligned parts at either end, and all small writes, use the page
//! cache.
//!
//! Invariants
//! * Within one write, each page goes either through direct I/O or through the page cache, never both. The file's
//!   contents are the same either way.
//! * Even with direct I/O, data isn't durable until `sync_data` returns.
//!
//! Not here: when to write, and when to sync (`log/writer.rs`).

use std::{
    fs, io,
    io::IoSlice,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    sync::Mutex,
};

use rustix::fs::OFlags;

use super::PAGE_BYTES;

/// The size of the smallest direct write. The largest entry exceeds it.
///
/// A direct write waits for the device, and the sync after it waits once more for the two ends that went through the
/// page cache. For a smaller write, that extra wait takes longer than a copy into the page cache.
pub(super) const WRITE_BYTES_MIN: usize = 768 << 10;

/// The size of the aligned buffer, which is small enough for the CPU's cache. Records are copied into this buffer,
/// because a direct write needs aligned memory.
const PIECE_BYTES: usize = 512 << 10;

/// A second handle on a file, which writes past the page cache.
pub(super) struct Direct {
    file: fs::File,
    piece: Mutex<Piece>,
}

/// A page-aligned buffer of [`PIECE_BYTES`]. It is allocated at the first large write.
#[derive(Default)]
struct Piece {
    memory: Vec<u8>,
    /// The offset of the first page boundary in `memory`.
    start: usize,
}

impl Direct {
    /// Opens a file for direct writes. Returns `None` if that fails, as on a file system without support for them.
    pub(super) fn open(path: &Path) -> Option<Direct> {
        let flags = OFlags::DIRECT.bits() as i32;
        let file = fs::OpenOptions::new().write(true).custom_flags(flags).open(path).ok()?;
        Some(Direct { file, piece: Mutex::default() })
    }

    /// Writes all slices one after the other, from `offset` on. Whole pages are written directly, and the two ends
    /// through `cached`, the ordinary handle on the same file.
    pub(super) fn write_all_at(&self, cached: &fs::File, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut piece = self.piece.lock().expect("nothing panics while it copies");
        let piece = piece.bytes();
        let mut rest = Rest::of(slices);
        let mut offset = offset;
        while rest.bytes > 0 {
            let bytes_to_boundary = (offset.next_multiple_of(PAGE_BYTES as u64) - offset) as usize;
            // The last page is cached even if it is whole: the next write is likely to change it.
            let whole_pages_bytes = (rest.bytes - 1).min(PIECE_BYTES) / PAGE_BYTES * PAGE_BYTES;
            let (file, count) = if bytes_to_boundary > 0 {
                (cached, bytes_to_boundary.min(rest.bytes))
            } else if whole_pages_bytes > 0 {
                (&self.file, whole_pages_bytes)
            } else {
                (cached, rest.bytes)
            };
            rest.copy_to(&mut piece[..count]);
            write_piece(file, cached, &piece[..count], offset)?;
            offset += count as u64;
        }
        Ok(())
    }
}

/// Writes to `file`, and falls back to `cached` if the write is refused as invalid. Some file systems accept O_DIRECT
/// at the opening, and then refuse the writes.
fn write_piece(file: &fs::File, cached: &fs::File, bytes: &[u8], offset: u64) -> io::Result<()> {
    match file.write_all_at(bytes, offset) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => cached.write_all_at(bytes, offset),
        result => result,
    }
}

impl Piece {
    fn bytes(&mut self) -> &mut [u8] {
        if self.memory.is_empty() {
            self.memory = vec![0; PIECE_BYTES + PAGE_BYTES];
            self.start = self.memory.as_ptr().align_offset(PAGE_BYTES);
        }
        &mut self.memory[self.start..self.start + PIECE_BYTES]
    }
}

/// The part of some slices that isn't written yet.
struct Rest<'a> {
    slices: std::slice::Iter<'a, IoSlice<'a>>,
    current: &'a [u8],
    bytes: usize,
}

impl<'a> Rest<'a> {
    fn of(slices: &'a [IoSlice<'a>]) -> Self {
        Self { slices: slices.iter(), current: &[], bytes: slices.iter().map(|slice| slice.len()).sum() }
    }

    /// Moves the next bytes into `out`, which must not be longer than the rest.
    fn copy_to(&mut self, mut out: &mut [u8]) {
        self.bytes -= out.len();
        while !out.is_empty() {
            if self.current.is_empty() {
                self.current = self.slices.next().expect("out is no longer than the rest");
            }
            let count = out.len().min(self.current.len());
            let (copied, left) = self.current.split_at(count);
            out[..count].copy_from_slice(copied);
            out = &mut out[count..];
            self.current = left;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Over what was there, from odd offsets, in sizes around a piece's and a page's.
    #[test]
    fn a_file_is_the_same_whichever_way_it_was_written() {
        let dir = tempfile::tempdir_in(".").unwrap();
        let path = dir.path().join("file");
        let cached = fs::OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
        let direct = Direct::open(&path).expect("the directory that tests run in lies on a disk");
        let mut expected = vec![0xee; 3 * PIECE_BYTES];
        cached.write_all_at(&expected, 0).unwrap();
        let writes = [
            (0, 1),
            (1, PAGE_BYTES),
            (4096, PAGE_BYTES),
            (4095, PAGE_BYTES + 2),
            (96, PIECE_BYTES),
            (8192, 2 * PIECE_BYTES + 33),
        ];
        for (round, (offset, count)) in writes.into_iter().enumerate() {
            let bytes: Vec<u8> = (0..count).map(|at| (at * 31 + round) as u8).collect();
            let slices: Vec<IoSlice<'_>> = bytes.chunks(100_003).map(IoSlice::new).collect();
            direct.write_all_at(&cached, &slices, offset as u64).unwrap();
            expected[offset..offset + count].copy_from_slice(&bytes);
            assert_eq!(fs::read(&path).unwrap(), expected, "{count} bytes at {offset}");
        }
    }
}
