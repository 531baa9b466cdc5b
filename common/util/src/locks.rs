//! Acquires the standard library's locks, and decides what happens if a lock is poisoned, that is,
//! if an earlier holder panicked.
//!
//! - [`lock`], [`read`] and [`write()`] continue with the data. Use them if every single update
//!   leaves the data valid, as in a cache, a counter or a table of sessions.
//! - The functions of [`strict`] panic. Use them if an interrupted update could lead to a wrong
//!   write or deletion, as in the state of a partition.

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Locks `mutex`, even if it is poisoned.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Locks `lock` for reading, even if it is poisoned.
pub fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

/// Locks `lock` for writing, even if it is poisoned.
pub fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

/// Locking functions that panic if the lock is poisoned, so that half-updated data is never used.
pub mod strict {
    use std::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

    /// How the message of that panic begins.
    pub const POISONED: &str = "another thread panicked while it held this lock";

    /// Locks `mutex`. Panics if it is poisoned.
    #[track_caller]
    pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
        mutex.lock().expect(POISONED)
    }

    /// Locks `lock` for reading. Panics if it is poisoned.
    #[track_caller]
    pub fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
        lock.read().expect(POISONED)
    }

    /// Locks `lock` for writing. Panics if it is poisoned.
    #[track_caller]
    pub fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
        lock.write().expect(POISONED)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn only_the_strict_functions_reject_a_poisoned_lock() {
        let (mutex, shared) = (Mutex::new(1), RwLock::new(2));
        let holder = catch_unwind(|| {
            let _held = (strict::lock(&mutex), strict::write(&shared));
            panic!("poisons both locks");
        });
        assert!(holder.is_err());
        *write(&shared) += 1;
        assert_eq!((*lock(&mutex), *read(&shared)), (1, 3));
        assert!(catch_unwind(|| *strict::lock(&mutex)).is_err());
        assert!(catch_unwind(|| *strict::read(&shared)).is_err());
        assert!(catch_unwind(|| *strict::write(&shared)).is_err());
    }
}
