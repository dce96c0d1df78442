//! Runs long computations on threads of their own, so that other requests go on.
//!
//! glibc keeps up to 64 MiB of freed memory for each thread. Jobs that allocate megabytes therefore
//! run on a few fixed threads, and not on whichever is idle.

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::CancellationToken;

/// A fixed number of threads, which start on demand. They inherit the priority of the API's thread.
pub(crate) struct Workers(Option<Runtime>);

impl Workers {
    pub(super) fn new(threads: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(threads)
            .thread_name("tidelog-console")
            .build();
        Self(Some(
            runtime.expect("a runtime without drivers needs no resources"),
        ))
    }

    /// Like [`work`], on one of these threads.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> T {
        run_on(
            self.0
                .as_ref()
                .expect("the runtime is taken only on drop")
                .handle(),
            job,
        )
        .await
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        // Joining the threads would block, which is not allowed in a task.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs a job on any idle thread. The job's token is cancelled when its caller leaves.
pub(crate) async fn work<T: Send + 'static>(job: impl FnOnce(&CancellationToken) -> T + Send + 'static) -> T {
    run_on(&Handle::current(), job).await
}

async fn run_on<T: Send + 'static>(
    threads: &Handle,
    job: impl FnOnce(&CancellationToken) -> T + Send + 'static,
) -> T {
    let stop = CancellationToken::new();
    let _guard = stop.clone().drop_guard();
    match threads.spawn_blocking(move || job(&stop)).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The console is stopping, and is about to drop this task.
        Err(_) => std::future::pending().await,
    }
}
