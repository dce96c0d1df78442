//! The state that all callers of one broker's registry share, and catching up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::schemas::{SchemaEdit, SchemaImage};
use tidelog_schema::StoredForm;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Refusal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::cache::Cache;
use crate::compiler::Compiler;
use crate::host::Host;
use crate::models::Models;

/// Minimum time between two catch-ups. Each costs a write to the metadata log.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(200);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of new schemas that are parsed or compared at once.
const MAX_JUDGING: usize = 2;
/// Maximum memory of the remembered results of parsing, in bytes.
const MAX_PREPARED_BYTES: usize = 16 * 1024 * 1024;

/// The result of parsing a request's schema. The error is a message.
pub(crate) type Preparation = Result<Arc<StoredForm>, Arc<str>>;

/// One broker's registry.
pub struct Registry {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) compiler: Compiler,
    pub(crate) models: Models,
    /// By a digest of the request. A starting fleet sends one schema many times.
    pub(crate) prepared: Mutex<Cache<[u8; 32], Preparation>>,
    judging: Arc<Semaphore>,
    /// The start and the result of the last catch-up.
    caught_up: tokio::sync::Mutex<Option<(Instant, Result<(), Refusal>)>>,
}

impl Registry {
    pub fn new(host: Arc<dyn Host>, compiler: Compiler) -> Arc<Self> {
        Arc::new(Self {
            host,
            compiler,
            models: Models::new(),
            prepared: Mutex::new(Cache::new(MAX_PREPARED_BYTES)),
            judging: Arc::new(Semaphore::new(MAX_JUDGING)),
            caught_up: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn schemas(&self) -> Arc<SchemaImage> {
        Arc::clone(&self.host.image().schemas)
    }

    /// Returns once this broker knows every change that was acknowledged before `since` (S3).
    /// Callers share one catch-up.
    pub(crate) async fn catch_up(&self, since: Instant) -> Result<(), Refusal> {
        if mutant::is_on(Mutant::DenySchemaUnasked) {
            return Ok(());
        }
        let mut last = self.caught_up.lock().await;
        match &*last {
            Some((began, result)) if *began > since => return result.clone(),
            Some((began, _)) => sleep_until(*began + CATCH_UP_INTERVAL).await,
            None => {}
        }
        let began = Instant::now();
        let result = match self
            .host
            .propose(SchemaEdit::CatchUp, None, CATCH_UP_TIMEOUT)
            .await
        {
            Ok(outcome) if outcome.result.is_ok() => self.await_index(outcome.index).await,
            // Below feature level 4 there are no schemas to miss.
            Ok(outcome)
                if outcome
                    .result
                    .as_ref()
                    .is_err_and(|low| low.code == ErrorCode::UnsupportedVersion) =>
            {
                Ok(())
            }
            _ => Err(out_of_date()),
        };
        *last = Some((began, result.clone()));
        result
    }

    pub(crate) async fn await_index(&self, index: MetadataIndex) -> Result<(), Refusal> {
        let has_applied = timeout(CATCH_UP_TIMEOUT, self.host.applied(index)).await == Ok(true);
        has_applied.then_some(()).ok_or_else(out_of_date)
    }

    /// Waits for the right to parse or compare.
    pub(crate) async fn turn(&self, deadline: Instant) -> Result<OwnedSemaphorePermit, Refusal> {
        let turn = timeout_at(deadline, Arc::clone(&self.judging).acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or_else(busy)
    }
}

/// Runs slow work on the blocking pool. It keeps its turn even if the caller leaves.
pub(crate) async fn blocking<T: Send + 'static>(
    turn: OwnedSemaphorePermit,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let working = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    let stopping = |_| {
        Refusal::new(ErrorCode::NotController, "this broker is stopping")
            .with_advice("retry at another broker")
    };
    working.await.map_err(stopping)
}

pub(crate) fn busy() -> Refusal {
    let text = "this broker is busy with other schemas, so nothing was changed";
    Refusal::new(ErrorCode::ThrottlingQuotaExceeded, text).with_advice("try again")
}

fn out_of_date() -> Refusal {
    let text = "this broker cannot confirm that it knows all schemas";
    Refusal::new(ErrorCode::NotController, text)
        .with_advice("retry at another broker, and check that a majority of the voters is running")
}
