//! The calls of one instance to its transaction coordinator and to its group's coordinator.

use std::time::Duration;

use tidelog_producer::Identity;
use tidelog_types::{ErrorCode, TransactionOutcome, TransactionalId};

use crate::admin::retry::{Redirects, Retry};
use crate::client::Client;
use crate::consumer::{Positions, Source};
use crate::error::{Error, Result};
use crate::wire::groups::MAX_OFFSETS_PER_REQUEST;
use crate::wire::transactions as wire;

/// Timeout of one attempt. The coordinator waits up to 5 s for markers before it responds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);

/// One instance of a transactional id.
#[derive(Debug, Clone)]
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) id: TransactionalId,
    /// The producer id and epoch of the current transaction.
    pub(super) identity: Identity,
    coordinator: Redirects,
    /// The time for which a call is retried.
    retry_for: Duration,
    open_for: Duration,
}

impl Session {
    pub(super) async fn open(
        client: Client,
        id: TransactionalId,
        open_for: Duration,
        retry_for: Duration,
    ) -> Result<Self> {
        let mut coordinator = Redirects::default();
        let call = |channel, timeout| wire::init(channel, id.as_str(), open_for, timeout);
        let identity = coordinator
            .call(&client, (retry_for, ATTEMPT_TIMEOUT), call)
            .await?;
        Ok(Self {
            client,
            id,
            identity,
            coordinator,
            retry_for,
            open_for,
        })
    }

    /// Begins a new instance of the same id.
    pub(super) async fn reopened(&self) -> Result<Self> {
        Self::open(
            self.client.clone(),
            self.id.clone(),
            self.open_for,
            self.retry_for,
        )
        .await
    }

    /// Ends the current transaction. It may be repeated after an error. If the cluster has aborted
    /// a transaction that was to commit, the result is the reason.
    pub(super) async fn end(&mut self, outcome: TransactionOutcome) -> Result<Option<Error>> {
        match self.request_end(outcome).await {
            Err(error) if error.code() == Some(ErrorCode::TransactionAbortable) => {
                self.request_end(TransactionOutcome::Abort).await?;
                Ok(Some(error))
            }
            result => result.map(|()| None),
        }
    }

    async fn request_end(&mut self, outcome: TransactionOutcome) -> Result<()> {
        let (producer, commit) = (
            (self.id.as_str(), self.identity),
            outcome == TransactionOutcome::Commit,
        );
        let call = |channel, timeout| wire::end(channel, producer, commit, timeout);
        self.identity = self
            .coordinator
            .call(&self.client, (self.retry_for, ATTEMPT_TIMEOUT), call)
            .await?;
        Ok(())
    }

    /// Adds the consumer's positions to the current transaction, and returns them.
    pub(super) async fn send_positions(&self, source: &Source) -> Result<Positions> {
        let mut tries = Retry::within(self.retry_for);
        loop {
            // Each attempt looks again, because the member's epoch and partitions may have changed.
            let positions = source.positions().await?;
            match self
                .try_send(&source.group, &positions, tries.left().min(ATTEMPT_TIMEOUT))
                .await
            {
                Ok(()) => return Ok(positions),
                Err(error) => {
                    if error.is_unknown_topic() {
                        let metadata = &self.client.inner.metadata;
                        metadata.request_refresh();
                        source.check_topics(&positions, |id| metadata.snapshot().is_deleted(id))?;
                    }
                    tries
                        .backoff(error.context(format!("group {}", source.group)))
                        .await?;
                }
            }
        }
    }

    async fn try_send(&self, group: &str, positions: &Positions, timeout: Duration) -> Result<()> {
        let (inner, producer) = (&self.client.inner, (self.id.as_str(), self.identity));
        inner.metadata.check_cluster()?;
        for offsets in positions.offsets.chunks(MAX_OFFSETS_PER_REQUEST) {
            let (address, channel) = inner.coordinator_channel(group, timeout).await?;
            let member = (group, positions.member.clone());
            let call = |channel| wire::commit_offsets(channel, producer, member, offsets.to_vec(), timeout);
            let result = inner.metadata.unless_sick(channel, call).await;
            let failures = result.map_err(|refusal| {
                inner.coordinator_refused(group, &address, &refusal);
                refusal.error
            })?;
            if let Some((partition, error)) = failures.into_iter().next() {
                return Err(error.context(partition));
            }
        }
        Ok(())
    }
}
