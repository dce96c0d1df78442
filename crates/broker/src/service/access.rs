//! Authorization of operations on topics.
//!
//! There are currently only rules for internal topics: clients cannot change them, and only clients
//! that understand their format can see them. Future user permissions belong here too. Access is
//! checked by topic name before the topic is looked up, so that a refusal does not reveal whether
//! the topic exists.

use std::sync::Arc;

use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_types::{ErrorCode, Refusal, TopicName};

use super::Caller;

/// An operation on a topic, named as in Kafka's ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Read the topic's records.
    Read,
    /// Append records to the topic.
    Write,
    /// Create the topic.
    Create,
    /// Delete the topic.
    Delete,
    /// Change the topic's configs.
    AlterConfigs,
    /// Add partitions to the topic.
    AddPartitions,
    /// View the topic's partitions, offsets and configs.
    Describe,
}

impl Caller {
    /// Refuses an operation that the caller may not perform on `topic`. For an internal topic, the
    /// error is INVALID_TOPIC_EXCEPTION.
    pub fn authorize(&self, operation: Operation, topic: &TopicName) -> Result<(), Refusal> {
        let what = match operation {
            _ if !topic.is_internal() => return Ok(()),
            Operation::Read | Operation::Describe if self.sees_internal_topics => return Ok(()),
            Operation::Read | Operation::Describe => {
                let text =
                    format!("{topic} is not shown to Kafka's clients: ask for groups and their offsets");
                return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text));
            }
            Operation::Write => "produce to a topic of your own",
            Operation::Create => "choose another name",
            Operation::Delete | Operation::AlterConfigs | Operation::AddPartitions => {
                "it is looked after without you"
            }
        };
        tracing::debug!(caller = %self, ?operation, %topic, "refused: the topic is internal");
        let text = format!("{topic} belongs to the cluster itself; {what}");
        Err(Refusal::new(ErrorCode::InvalidTopicException, text))
    }

    /// Returns the topics that the caller may see, sorted by name, starting after `after`.
    pub fn topics<'a>(
        &'a self,
        image: &'a ClusterImage,
        after: Option<&TopicName>,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let topics = image.topics_by_name(after);
        topics.filter(|topic| self.authorize(Operation::Describe, &topic.name).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_topics_are_read_only() {
        let all = [
            Operation::Read,
            Operation::Describe,
            Operation::Write,
            Operation::Create,
            Operation::Delete,
            Operation::AlterConfigs,
            Operation::AddPartitions,
        ];
        let (ours, theirs) = ("orders".parse().unwrap(), TopicName::consumer_offsets());
        let caller = Caller::test();
        let may = |topic| all.map(|operation| caller.authorize(operation, topic).is_ok());
        assert_eq!(may(&ours), [true; 7]);
        assert_eq!(may(&theirs), [true, true, false, false, false, false, false]);
        let refused = caller.authorize(Operation::Write, &theirs).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidTopicException);
        let of_kafka = Caller {
            sees_internal_topics: false,
            ..caller
        };
        let refused = of_kafka.authorize(Operation::Read, &theirs).unwrap_err();
        assert_eq!(refused.code, ErrorCode::UnknownTopicOrPartition);
        assert_eq!(of_kafka.authorize(Operation::Read, &ours), Ok(()));
    }
}
