//! Catches a panic in a simulation run, and captures its message and source location.
//!
//! The location is available only to the panic hook, which is process-wide. So this module installs
//! a hook that captures panics of simulation runs and passes all other panics to the previous hook.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    /// True while this thread is in a run.
    static RUNNING: Cell<bool> = const { Cell::new(false) };
    /// The message of the run's panic.
    static MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `act` and returns the panic message as an error if it panics. Changes made before the panic
/// are not rolled back.
pub(crate) fn caught(act: impl FnOnce()) -> Result<(), String> {
    hook();
    RUNNING.set(true);
    let done = catch_unwind(AssertUnwindSafe(act));
    RUNNING.set(false);
    done.map_err(|_| MESSAGE.take().unwrap_or_default())
}

fn hook() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let before = take_hook();
        set_hook(Box::new(move |panic| {
            if !RUNNING.get() {
                return before(panic);
            }
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                eprintln!("{backtrace}");
            }
            MESSAGE.set(Some(panic.to_string().replace('\n', " ")));
        }));
    });
}
