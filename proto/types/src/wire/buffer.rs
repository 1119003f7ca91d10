//! A pool of buffers for the payloads of streams. Without it, freed buffers would often go back to the kernel, which
//! would have to zero new pages for each payload.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// The size of every pooled buffer, which is the payload size of streams.
const POOLED_BYTES: usize = 1 << 20;
/// Smaller payloads don't use the pool, because they might hold a large buffer for long.
const SMALL_BYTES: usize = 512 << 10;
/// Enough for a writer, which frees 32 buffers at each sync and has 8 more in flight.
const POOLED_MAX: usize = 40;

static POOL: BufferPool = BufferPool(Mutex::new(Vec::new()));
/// Whether a buffer was asked for since the last [`release_unused`].
static IS_POOL_USED: AtomicBool = AtomicBool::new(false);

/// Frees the kept buffers, unless one was asked for since the last call.
pub fn release_unused() {
    if !IS_POOL_USED.swap(false, Ordering::Relaxed) {
        let unused = std::mem::take(&mut *POOL.0.lock());
        drop(unused);
    }
}

/// An empty buffer of exactly this capacity. Pass it to [`freeze`] when it is filled.
pub fn with_capacity(capacity: usize) -> BytesMut {
    POOL.take(capacity)
}

/// An empty buffer for a received payload. It may be up to twice as large.
pub(crate) fn for_payload(length: usize) -> BytesMut {
    with_capacity(if length < SMALL_BYTES { length } else { length.max(POOLED_BYTES) })
}

/// Returns the content of a buffer. The buffer goes back to the pool with the last reference to the content.
pub fn freeze(buffer: BytesMut) -> Bytes {
    POOL.freeze(buffer)
}

/// Like [`Bytes::copy_from_slice`], with a buffer from the pool if `data` has that size.
pub fn copy_from_slice(data: &[u8]) -> Bytes {
    let mut buffer = with_capacity(data.len());
    buffer.extend_from_slice(data);
    freeze(buffer)
}

struct BufferPool(Mutex<Vec<BytesMut>>);

impl BufferPool {
    fn take(&self, capacity: usize) -> BytesMut {
        if capacity != POOLED_BYTES {
            return BytesMut::with_capacity(capacity);
        }
        IS_POOL_USED.store(true, Ordering::Relaxed);
        let kept = self.0.lock().pop();
        kept.unwrap_or_else(|| BytesMut::with_capacity(capacity))
    }

    fn freeze(&'static self, bytes: BytesMut) -> Bytes {
        if bytes.capacity() == POOLED_BYTES {
            Bytes::from_owner(PooledBuffer { bytes, pool: self })
        } else {
            bytes.freeze()
        }
    }
}

/// Returns to its pool on drop.
struct PooledBuffer {
    bytes: BytesMut,
    pool: &'static BufferPool,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut kept = self.pool.0.lock();
        if kept.len() < POOLED_MAX {
            self.bytes.clear();
            kept.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_is_used_again_when_its_content_is_dropped() {
        static HERE: BufferPool = BufferPool(Mutex::new(Vec::new()));
        let mut buffer = HERE.take(POOLED_BYTES);
        buffer.extend_from_slice(b"one");
        let one = HERE.freeze(buffer);
        let (first, rest) = (one.as_ptr(), one.slice(1..));
        drop(one);
        assert!(rest == "ne" && HERE.0.lock().is_empty());
        drop(rest);
        let again = HERE.take(POOLED_BYTES);
        assert!(again.is_empty() && again.as_ptr() == first);
        drop(HERE.freeze(HERE.take(POOLED_BYTES - 1)));
        assert!(HERE.0.lock().is_empty());
        drop((0..=POOLED_MAX).map(|_| HERE.freeze(HERE.take(POOLED_BYTES))).collect::<Vec<_>>());
        assert_eq!(HERE.0.lock().len(), POOLED_MAX);
    }

    #[test]
    fn buffer_that_was_forwarded_in_pieces_is_kept() {
        static HERE: BufferPool = BufferPool(Mutex::new(Vec::new()));
        let (mut buffer, mut whole) = (HERE.take(POOLED_BYTES), BytesMut::new());
        let first = buffer.as_ptr();
        for _ in 0..4 {
            buffer.resize(POOLED_BYTES / 4, 1);
            whole.unsplit(buffer.split());
        }
        drop(HERE.freeze(whole));
        let again = HERE.take(POOLED_BYTES);
        assert_eq!((again.as_ptr(), again.len(), again.capacity()), (first, 0, POOLED_BYTES));
    }
}
