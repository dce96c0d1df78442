//! Retention that waits for queues (Q12).
//!
//! Before a leader deletes records by age, it asks each queue that holds the topic for the lowest
//! offset that it needs. A queue gives up the records below its answer, so a redrive cannot race
//! with their deletion. An answer serves one deletion. It is void if a queue may have come to need
//! a lower offset since the question: by a new start, or because it is new.

use std::collections::BTreeMap;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::configs::RETENTION_HOLD;
use tidelog_types::{LeaderEpoch, Offset, QueueId, TopicId, TopicIdPartition};

/// Returns the queues for which a topic's `retention.ms` waits.
pub fn holders(metadata: &ClusterImage, topic: TopicId) -> Vec<QueueId> {
    let holding = metadata
        .queues_of(topic)
        .filter(|queue| queue.settings.holds_retention);
    holding.map(|queue| queue.id).collect()
}

/// Returns the queues of share consumers for which the default retention waits as for a group:
/// while the disks have room. A full hold needs a right that those consumers may lack.
pub fn yielding_holders(metadata: &ClusterImage, topic: TopicId) -> Vec<QueueId> {
    let unchosen = metadata
        .queues_of(topic)
        .filter(|queue| queue.follows_members && !queue.configs.contains_key(RETENTION_HOLD));
    unchosen.map(|queue| queue.id).collect()
}

/// True if a topic gets dead letters, and no queue reads them.
pub fn has_unread_letters(metadata: &ClusterImage, topic: TopicId) -> bool {
    let name = metadata.topic(topic).map_or("", |own| own.name.as_str());
    metadata.dead_letter_sources(name).next().is_some() && metadata.queues_of(topic).next().is_none()
}

/// One broker's questions and their answers.
#[derive(Debug, Default)]
pub struct Holds {
    questions: BTreeMap<TopicIdPartition, Question>,
    count: u64,
}

#[derive(Debug)]
struct Question {
    number: u64,
    leader_epoch: LeaderEpoch,
    queues: Vec<QueueId>,
    answer: Option<Offset>,
}

impl Holds {
    /// Notes that the leader asks these queues, and returns the question's number. It replaces an
    /// earlier question.
    pub fn ask(
        &mut self,
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        queues: Vec<QueueId>,
    ) -> u64 {
        self.count += 1;
        let question = Question {
            number: self.count,
            leader_epoch,
            queues,
            answer: None,
        };
        self.questions.insert(partition, question);
        self.count
    }

    /// Notes the lowest offset that any of the queues needs, or `None` if one did not answer.
    pub fn answer(&mut self, partition: TopicIdPartition, number: u64, lowest: Option<Offset>) {
        let Some(question) = self
            .questions
            .get_mut(&partition)
            .filter(|own| own.number == number)
        else {
            return;
        };
        question.answer = lowest;
        if lowest.is_none() {
            self.questions.remove(&partition);
        }
    }

    /// True while a question waits for its answer.
    pub fn is_open(&self, partition: TopicIdPartition) -> bool {
        self.questions
            .get(&partition)
            .is_some_and(|own| own.answer.is_none())
    }

    /// Makes earlier questions void. The leader calls this when a queue gets a start.
    pub fn discard(&mut self, partition: TopicIdPartition) {
        self.questions.remove(&partition);
    }

    /// Uses up the answer of these queues, and returns the offset below which records may be
    /// deleted. The caller must delete them before [`Self::discard`] can be called again.
    pub fn take(
        &mut self,
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        queues: &[QueueId],
    ) -> Option<Offset> {
        let answer = self.questions.get(&partition)?.answer?;
        let question = self.questions.remove(&partition)?;
        (question.leader_epoch == leader_epoch && question.queues == queues).then_some(answer)
    }
}
