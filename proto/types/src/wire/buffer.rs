//! A pool of buffers for received payloads. Without it, freed buffers would often go back to the kernel, which
//! would have to zero new pages for each payload.

use bytes::Bytes;
use parking_lot::Mutex;

/// The size of every pooled buffer, which is the payload size of streams.
const POOLED_BYTES: usize = 1 << 20;
/// Smaller payloads don't use the pool, because they might hold a large buffer for long.
const SMALL_BYTES: usize = 512 << 10;
const POOLED_MAX: usize = 16;

pub(crate) static POOL: BufferPool = BufferPool(Mutex::new(Vec::new()));

#[derive(Debug)]
pub(crate) struct BufferPool(Mutex<Vec<Vec<u8>>>);

impl BufferPool {
    /// An empty buffer for a payload of known size.
    pub(crate) fn take_buffer(&'static self, length: usize) -> Buffer {
        if !(SMALL_BYTES..=POOLED_BYTES).contains(&length) {
            return Buffer { bytes: Vec::with_capacity(length), pool: self };
        }
        let bytes = self.0.lock().pop().unwrap_or_else(|| Vec::with_capacity(POOLED_BYTES));
        Buffer { bytes, pool: self }
    }
}

/// A buffer that returns to the pool on drop, if it has the pool's size.
#[derive(Debug)]
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    pool: &'static BufferPool,
}

impl Buffer {
    /// Returns the content. The buffer is dropped with the last reference to the content.
    pub(crate) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.bytes.capacity() != POOLED_BYTES {
            return;
        }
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
        let mut buffer = HERE.take_buffer(POOLED_BYTES);
        buffer.bytes.extend_from_slice(b"one");
        let one = buffer.freeze();
        let (first, rest) = (one.as_ptr(), one.slice(1..));
        drop(one);
        assert!(rest == "ne" && HERE.0.lock().is_empty());
        drop(rest);
        let again = HERE.take_buffer(SMALL_BYTES);
        assert!(again.bytes.is_empty() && again.bytes.as_ptr() == first);
        drop(HERE.take_buffer(SMALL_BYTES - 1));
        assert!(HERE.0.lock().is_empty());
        drop((0..=POOLED_MAX).map(|_| HERE.take_buffer(POOLED_BYTES)).collect::<Vec<_>>());
        assert_eq!(HERE.0.lock().len(), POOLED_MAX);
    }
}
