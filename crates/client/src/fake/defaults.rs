//! Default producers, consumers and group members for a [`FakeCluster`]. Their options can be
//! overridden.

use tidelog_types::TopicPartition;

use super::model::SharedModel;
use super::{FakeCluster, FakeSession, TOPIC, within};
use crate::consumer::{
    AssignedConsumerBuilder, Committer, Consumer, GroupConsumerBuilder, RebalanceListener,
};
use crate::offsets::OffsetAt;
use crate::producer::{Producer, ProducerBuilder};

impl FakeCluster {
    pub(crate) async fn producer(&self) -> Producer {
        self.producer_with(|usual| usual).await
    }

    pub(crate) async fn producer_with(
        &self,
        options: impl FnOnce(ProducerBuilder) -> ProducerBuilder,
    ) -> Producer {
        let usual = self.client().await.producer();
        options(usual).build().await.unwrap()
    }

    /// Returns a consumer without a group that reads the topic from the start.
    pub(crate) async fn reader(&self) -> Consumer {
        self.reader_with(|usual| usual).await
    }

    pub(crate) async fn reader_with(
        &self,
        options: impl FnOnce(AssignedConsumerBuilder) -> AssignedConsumerBuilder,
    ) -> Consumer {
        let usual = self.client().await.consumer().topic(TOPIC, OffsetAt::Earliest);
        options(usual).build().await.unwrap()
    }

    /// Returns a consumer that has joined the group and been assigned these partitions, and the
    /// coordinator's side of its session. The consumer's rebalance callbacks are recorded in the
    /// cluster's events.
    pub(crate) async fn member(&mut self, partitions: &[u32]) -> (Consumer, FakeSession) {
        self.member_with(partitions, |usual| usual).await
    }

    pub(crate) async fn member_with(
        &mut self,
        partitions: &[u32],
        options: impl FnOnce(GroupConsumerBuilder) -> GroupConsumerBuilder,
    ) -> (Consumer, FakeSession) {
        let joining = options(self.group().await).build();
        let (consumer, session) = tokio::join!(within(joining), self.admit(partitions));
        (consumer.unwrap(), session)
    }

    /// Returns the default member's builder, for tests that handle the join themselves.
    pub(crate) async fn group(&self) -> GroupConsumerBuilder {
        let group = self.client().await.group("g").topics([TOPIC]);
        group.rebalance_listener(self.notes())
    }

    pub(crate) fn notes(&self) -> Notes {
        Notes {
            model: self.model.clone(),
            commits: false,
        }
    }
}

/// A rebalance listener that records its calls in the cluster's events.
pub(crate) struct Notes {
    model: SharedModel,
    commits: bool,
}

impl Notes {
    /// Makes the listener commit on revocation, and record that too.
    pub(crate) fn committing(self) -> Self {
        Self {
            commits: true,
            ..self
        }
    }

    fn note(&self, what: &str, partitions: &[TopicPartition]) {
        let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
        self.model.note(format!("{what} {}", names.join(" ")));
    }
}

impl RebalanceListener for Notes {
    async fn assigned(&self, partitions: &[TopicPartition]) {
        self.note("assigned", partitions);
    }

    async fn revoked(&self, partitions: &[TopicPartition], committer: &Committer) {
        self.note("revoked", partitions);
        if self.commits {
            committer.commit().await.unwrap();
            self.note("committed", partitions);
        }
    }

    async fn lost(&self, partitions: &[TopicPartition]) {
        self.note("lost", partitions);
    }
}
