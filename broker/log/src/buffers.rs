//! A pool of buffers for large reads, because page faults on fresh memory cost more than the read.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use util::locks::lock;

/// Smaller buffers are not pooled, because the allocator reuses them cheaply.
const POOLED_BYTES_MIN: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct BufferPool {
    free: Mutex<FreeBuffers>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct FreeBuffers {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

/// A read buffer that returns to its pool when the last reference to its bytes is dropped.
struct PooledBuffer {
    buffer: Vec<u8>,
    pool: Arc<BufferPool>,
}

impl BufferPool {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { free: Mutex::default(), bytes_max }
    }

    /// Calls `fill` with a buffer of `len` bytes with arbitrary contents. `fill` returns the number
    /// of bytes that it has written.
    pub(crate) fn fill<E>(
        self: &Arc<Self>,
        len: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<Bytes, E> {
        if len < POOLED_BYTES_MIN {
            let mut buffer = vec![0; len];
            return fill(&mut buffer).map(|filled| Bytes::from(buffer).slice(..filled));
        }
        let mut pooled = PooledBuffer { buffer: self.take(len), pool: self.clone() };
        let filled = fill(&mut pooled.buffer[..len])?;
        Ok(Bytes::from_owner(pooled).slice(..filled))
    }

    /// Returns a buffer for `len` bytes. It is at most twice that size, because the memory
    /// accounting of a response counts only the bytes in use.
    fn take(&self, len: usize) -> Vec<u8> {
        let mut free = lock(&self.free);
        let Some(index) = free.buffers.iter().rposition(|it| (len..=2 * len).contains(&it.len()))
        else {
            drop(free);
            return vec![0; len];
        };
        let buffer = free.buffers.remove(index);
        free.bytes -= buffer.len();
        buffer
    }

    /// Frees the buffers that are not in use.
    pub(crate) fn clear(&self) {
        let _freed = std::mem::take(&mut *lock(&self.free));
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut free = lock(&self.pool.free);
        if free.bytes + self.buffer.len() <= self.pool.bytes_max {
            free.bytes += self.buffer.len();
            free.buffers.push(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled_buffer(pool: &Arc<BufferPool>, len: usize, value: u8) -> Bytes {
        pool.fill(len, |buffer| {
            buffer.fill(value);
            Ok::<_, ()>(len)
        })
        .unwrap()
    }

    #[test]
    fn a_buffer_is_reused_only_after_its_last_reader() {
        let pool = Arc::new(BufferPool::new(1 << 20));
        let first = filled_buffer(&pool, 200_000, 1);
        let (address, part) = (first.as_ptr(), first.slice(..10));
        drop(first);
        let second = filled_buffer(&pool, 200_000, 2);
        assert_eq!(part, [1; 10][..]);
        drop((second, part));
        let third = filled_buffer(&pool, 150_000, 3);
        assert_eq!((third.as_ptr(), third.len()), (address, 150_000));
    }

    #[test]
    fn the_pool_is_bounded() {
        let pool = Arc::new(BufferPool::new(1 << 20));
        drop(Vec::from_iter((0..10).map(|_| filled_buffer(&pool, 300_000, 1))));
        assert_eq!(lock(&pool.free).bytes, 900_000);
        pool.clear();
        assert!(lock(&pool.free).buffers.is_empty());
    }
}
