//! Large buffers that are used again. The allocator keeps freed memory for each thread apart, so buffers that many
//! threads allocate anew take several times the space.

use bytes::Bytes;
use parking_lot::Mutex;

/// Holds as many buffers as were in use at once.
#[derive(Default)]
pub(crate) struct BufferPool(Mutex<Vec<Bytes>>);

impl BufferPool {
    /// An empty buffer: one that nobody uses any more, or a new one.
    pub fn take(&self) -> Vec<u8> {
        let mut all = self.0.lock();
        let mut buffer: Vec<u8> =
            all.iter().position(Bytes::is_unique).map(|i| all.swap_remove(i).into()).unwrap_or_default();
        buffer.clear();
        buffer
    }

    /// Shares a filled buffer. It can be taken again when all its users have dropped it.
    pub fn share(&self, buffer: Vec<u8>) -> Bytes {
        let bytes = Bytes::from(buffer);
        self.0.lock().push(bytes.clone());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_when_its_last_piece_is_dropped() {
        let buffers = BufferPool::default();
        let piece = buffers.share(vec![1; 1000]).slice(10..20);
        assert_eq!(buffers.take().capacity(), 0);
        drop(piece);
        let again = buffers.take();
        assert_eq!((again.len(), again.capacity()), (0, 1000));
    }
}
