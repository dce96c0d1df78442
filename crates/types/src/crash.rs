//! Crash points: places between two individually durable steps at which a test can kill the
//! process.
//!
//! Code that writes to disk calls [`point`] between its steps. Without the feature `failpoints` the
//! call compiles to nothing. With that feature, a test *arms* the process with a hook. The hook is
//! called with the name of every point reached, and may end the process. A first run counts how
//! often each point is hit. The test then makes one further run for each hit, so that every gap
//! between two writes is covered:
//!
//! 1. A child process (the test's own executable) arms a hook, runs a script, and records the
//!    responses that it gets.
//! 2. The hook records what has reached the disk: the file length after a sync, and whether the
//!    directory was synced after a rename. At the n-th hit of the chosen point, the hook aborts the
//!    process. The hook runs under a lock, so no other thread passes a point in the meantime.
//! 3. The parent discards unsynced data (the page cache survives a process crash, but not a power
//!    cut). It opens what remains and checks that against the recorded responses.
//!
//! A point's name gives the component, the object and the completed action, as in
//! `crash:metadata/vote/saved`. See `metadata/src/store/tests/crash.rs` for an example.

/// Marks a place where a test may kill the process. Does nothing in shipped builds.
#[cfg(not(feature = "failpoints"))]
#[inline(always)]
pub const fn point(_name: &'static str) {}

#[cfg(feature = "failpoints")]
pub use armed::{arm, point};

#[cfg(feature = "failpoints")]
mod armed {
    use std::sync::{Mutex, OnceLock};

    type Hook = Box<dyn FnMut(&'static str) + Send>;

    static HOOK: OnceLock<Mutex<Hook>> = OnceLock::new();

    /// Marks a place where a test may kill the process.
    pub fn point(name: &'static str) {
        if let Some(hook) = HOOK.get() {
            // `tests/tests/smoke/shipped.rs` searches binaries for the `expect` message below, to
            // detect the `failpoints` feature. It cannot search for point names, because those can
            // appear in any unoptimised build.
            hook.lock().expect("failpoint hooks do not panic")(name);
        }
    }

    /// Installs a hook that is called at every crash point for the rest of the process. The hook
    /// must not reach a crash point itself. A second hook is ignored.
    pub fn arm(hook: impl FnMut(&'static str) + Send + 'static) {
        let _ = HOOK.set(Mutex::new(Box::new(hook)));
    }
}
