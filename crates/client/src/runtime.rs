//! The runtime of a client's tasks, and timers for callers that have none.
//!
//! A client's tasks renew leases and locks, so they must go on while the application blocks. They
//! must also outlive a runtime that ends with one test.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::runtime::{Builder, EnterGuard, Handle, RuntimeFlavor};
use tokio::time::{Instant, Sleep, Timeout};

use crate::error::{Error, ErrorKind};

/// The crate's own runtime. Its one thread starts at the first use, and ends with the process.
pub(crate) static OWN: LazyLock<Handle> = LazyLock::new(|| {
    let start = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new().name("tidelog-client".to_owned());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        std::io::Result::Ok(handle)
    };
    start().expect("the process can start a thread and open a file")
});

/// Returns the runtime for a new client: the caller's if that has worker threads.
pub(crate) fn for_client() -> Handle {
    let current = Handle::try_current().ok();
    let threaded = current.filter(|current| current.runtime_flavor() == RuntimeFlavor::MultiThread);
    threaded.unwrap_or_else(|| OWN.clone())
}

/// Returns the runtime for the application's hooks and handlers.
pub(crate) fn of_caller() -> Handle {
    Handle::try_current().unwrap_or_else(|_| OWN.clone())
}

/// Returns the error of every call after the client's runtime has ended.
pub(crate) fn ended() -> Error {
    let text = "the client is closed, because its runtime has ended; connect a new client, or give \
                its builder a runtime that lasts";
    Error::new(ErrorKind::Closed, text)
}

/// Calls a function when it is dropped, as a task is at the end of its runtime.
pub(crate) struct OnDrop<F: FnMut()>(pub(crate) F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Aborts a task when it is dropped.
#[derive(Debug)]
pub(crate) struct AbortOnDrop(pub(crate) tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Lends the crate's runtime to a caller without one. A timer keeps the runtime of its creation.
fn enter() -> Option<EnterGuard<'static>> {
    Handle::try_current().is_err().then(|| OWN.enter())
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    let _entered = enter();
    tokio::time::sleep(duration)
}

pub(crate) fn sleep_until(deadline: Instant) -> Sleep {
    let _entered = enter();
    tokio::time::sleep_until(deadline)
}

pub(crate) fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    let _entered = enter();
    tokio::time::timeout(duration, future)
}

pub(crate) fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    let _entered = enter();
    tokio::time::timeout_at(deadline, future)
}
