//! Tells whether reading a file will wait for its disk. If not, the read can stay on its thread of the async runtime:
//! handing the thread's other tasks to another one costs more than a short read from memory.

use std::io::IoSliceMut;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use rustix::io::{ReadWriteFlags, preadv2};

/// Whether the first and the last byte of a range are in the page cache. The kernel loads and drops neighbouring pages
/// together, so a gap between them is rare. False on filesystems that can't tell.
pub fn is_probably_cached(file: BorrowedFd<'_>, range: Range<u64>) -> bool {
    let is_cached = |at| preadv2(file, &mut [IoSliceMut::new(&mut [0])], at, ReadWriteFlags::NOWAIT) == Ok(1);
    range.is_empty() || (is_cached(range.start) && is_cached(range.end - 1))
}
