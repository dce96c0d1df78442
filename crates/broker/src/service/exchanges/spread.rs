//! Asks the other brokers for what [`Spread`] must know. Waiting calls share the questions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_cluster::spread::{LEASE_WAIT, Spread};
use tidelog_metadata::Metadata;
use tidelog_types::{BrokerId, Refusal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{RETRY, unconfirmed};

/// Time after which a silent broker is asked again.
const ATTEMPT: Duration = Duration::from_secs(2);

pub(super) struct SpreadWait {
    metadata: Metadata,
    known: Mutex<Spread>,
    /// The highest index for which a call has waited.
    wanted: watch::Sender<MetadataIndex>,
    /// Fires after each round of questions.
    rounds: watch::Sender<()>,
}

impl SpreadWait {
    pub(super) fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            known: Mutex::default(),
            wanted: watch::Sender::new(MetadataIndex(0)),
            rounds: watch::Sender::new(()),
        }
    }

    pub(super) fn is_done(&self, index: MetadataIndex) -> bool {
        self.known.lock().may_confirm(&self.metadata.image(), index)
    }

    /// Waits until no broker routes without the change at `index`.
    pub(super) async fn wait(&self, index: MetadataIndex) -> Result<(), Refusal> {
        self.wait_for_healthy(index).await?;
        let straggler = self.known.lock().straggler(&self.metadata.image(), index);
        let Some(sick) = straggler else {
            return self.wait_for_all(index).await;
        };
        timeout(LEASE_WAIT, self.wait_for_all(index))
            .await
            .unwrap_or_else(|_| {
                self.known.lock().note(sick, index);
                Ok(())
            })
    }

    /// Waits until each broker has the change at `index`, or is fenced.
    async fn wait_for_all(&self, index: MetadataIndex) -> Result<(), Refusal> {
        let mut rounds = self.rounds.subscribe();
        if !self.metadata.wait_for_index(index).await {
            return Err(unconfirmed());
        }
        while !self.is_done(index) {
            self.wanted.send_modify(|wanted| *wanted = index.max(*wanted));
            rounds.changed().await.map_err(|_| unconfirmed())?;
        }
        Ok(())
    }

    /// Like [`Self::wait`], for a change that no message's route depends on. A sick broker may
    /// still lack it afterwards.
    pub(super) async fn wait_for_healthy(&self, index: MetadataIndex) -> Result<(), Refusal> {
        let mut images = self.metadata.subscribe();
        let without_sick = async {
            let image = images
                .wait_for(|image| image.index >= index && image.sick_broker().is_some())
                .await
                .map(|image| Arc::clone(&image))
                .map_err(|_| unconfirmed())?;
            let lagging = self.known.lock().lagging(&image, index).into_iter();
            join_all(
                lagging
                    .filter(|id| image.sickness(*id).is_none())
                    .map(|id| self.ask(id, index)),
            )
            .await;
            Ok(())
        };
        tokio::select! {
            result = self.wait_for_all(index) => result,
            result = Box::pin(without_sick) => result,
        }
    }

    /// Asks for all waiting calls, so that one whose connection is stuck holds up no other.
    pub(super) async fn run(&self) {
        let mut wanted = self.wanted.subscribe();
        loop {
            let index = *wanted.borrow_and_update();
            let lagging = self.known.lock().lagging(&self.metadata.image(), index);
            join_all(lagging.into_iter().map(|broker| self.ask(broker, index))).await;
            self.rounds.send_replace(());
            if wanted.changed().await.is_err() {
                return;
            }
        }
    }

    async fn ask(&self, broker: BrokerId, index: MetadataIndex) {
        let answer = async {
            while !self.metadata.wait_for_index_at(broker, index, ATTEMPT).await {
                sleep(RETRY).await;
            }
        };
        let mut images = self.metadata.subscribe();
        let fencing = async { images.wait_for(|image| !image.is_unfenced(broker)).await.is_ok() };
        tokio::select! {
            () = answer => self.known.lock().note(broker, index),
            true = fencing => {}
        }
    }
}
