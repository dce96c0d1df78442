//! The state that all callers of one broker's registry share, and catching up.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::schemas::{SchemaEdit, SchemaImage};
use tidelog_fair::{Cpu, Lease, Limit, Party, Pool, Resources};
use tidelog_schema::StoredForm;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Refusal};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::cache::Cache;
use crate::compiler::Compiler;
use crate::host::Host;
use crate::models::Models;

/// Minimum time between two catch-ups. Each costs a write to the metadata log.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(200);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const COMPILERS: Limit = Limit {
    name: "schema_compilers",
    unit: "compilers of schemas",
    capacity: 3,
};
const LISTED: Limit = Limit {
    name: "listed_schemas",
    unit: "entries in unsent lists of schemas",
    capacity: 1_000_000,
};
const COSTLY_CHECKS: Limit = Limit {
    name: "costly_checks",
    unit: "costly checks of batches against schemas",
    capacity: 6,
};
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
    pub(crate) cpu: Cpu,
    /// Bounds the schemas that are parsed, loaded or compared at once.
    pub(crate) compilers: Pool,
    pub(crate) costly_checks: Pool,
    pub(crate) listed: Pool,
    /// The start and the result of the last catch-up.
    caught_up: tokio::sync::Mutex<Option<(Instant, Result<(), Refusal>)>>,
}

impl Registry {
    pub fn new(host: Arc<dyn Host>, compiler: Compiler, resources: &Resources) -> Arc<Self> {
        Arc::new(Self {
            host,
            compiler,
            models: Models::new(),
            prepared: Mutex::new(Cache::new(MAX_PREPARED_BYTES)),
            cpu: resources.cpu.clone(),
            compilers: resources.pool(COMPILERS),
            costly_checks: resources.pool(COSTLY_CHECKS),
            listed: resources.pool(LISTED),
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
    pub(crate) async fn turn(&self, party: &Party, deadline: Instant) -> Result<Lease, Refusal> {
        let turn = timeout_at(deadline, self.compilers.take(party, 1)).await;
        turn.map_err(|_| {
            self.compilers
                .full(party)
                .refusal(ErrorCode::ThrottlingQuotaExceeded)
                .with_advice("nothing was changed, so try again")
        })
    }

    /// Runs slow work on a thread of its own. Its flag is set when the caller has left.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        turn: Lease,
        work: impl FnOnce(&Arc<AtomicBool>) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let stopping = |_| {
            Refusal::new(ErrorCode::NotController, "this broker is stopping")
                .with_advice("retry at another broker")
        };
        self.cpu.run_apart(turn, work).await.map_err(stopping)
    }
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
