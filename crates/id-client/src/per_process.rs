//! Global state that a forked child does not share with its parent.

use std::{ops::Deref, sync::OnceLock};

/// A static value of which each process has its own.
///
/// A forked child has none of its parent's other threads. It would wait forever for a lock that one
/// of them held, and that includes the locks of a runtime whose task it wakes. It therefore leaks the
/// parent's value, and starts with the default.
#[derive(Debug, Default)]
pub struct PerProcess<T>(OnceLock<Box<Generation<T>>>);

#[derive(Debug)]
struct Generation<T> {
    pid: u32,
    value: T,
    /// Set only in a forked child.
    next: PerProcess<T>,
}

impl<T: Default> PerProcess<T> {
    /// Returns a value that is created on first use.
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    fn of(&self, pid: u32) -> &T {
        let create = || Box::new(Generation { pid, value: T::default(), next: Self::new() });
        let mut latest = self.0.get_or_init(create);
        // A process can have the id of an ancestor that has exited.
        while latest.pid != pid || latest.next.0.get().is_some() {
            latest = latest.next.0.get_or_init(create);
        }
        &latest.value
    }
}

impl<T: Default> Deref for PerProcess<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.of(if cfg!(target_family = "wasm") { 0 } else { std::process::id() })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[test]
    fn child_is_not_blocked_by_its_ancestors_locks() {
        let state = PerProcess::<Mutex<u32>>::new();
        let mut held = Vec::new();
        for pid in [7, 8, 7] {
            let mut guard = state.of(pid).try_lock().expect("locked by an ancestor");
            assert_eq!(std::mem::replace(&mut *guard, pid), 0);
            assert!(state.of(pid).try_lock().is_err(), "a process keeps its value");
            held.push(guard);
        }
    }
}
