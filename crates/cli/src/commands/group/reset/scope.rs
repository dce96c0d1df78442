//! `--topic`: the partitions to reset.

use std::collections::BTreeSet;
use std::str::FromStr;

use tidelog_client::TopicPartition;
use tidelog_types::plural;

use crate::exit::{Exit, Failure};

/// A topic, or some of its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) topic: String,
    /// The partitions; empty means all of them.
    partitions: BTreeSet<u32>,
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topic, partitions) = match text.split_once(':') {
            None => (text, BTreeSet::new()),
            Some((topic, list)) => {
                let number = |number: &str| {
                    let parsed = number.parse::<u32>();
                    parsed.map_err(|_| format!("{number:?} is not a partition number; use TOPIC:0,1,2"))
                };
                (topic, list.split(',').map(number).collect::<Result<_, _>>()?)
            }
        };
        if topic.is_empty() {
            return Err("expected TOPIC or TOPIC:0,1,2".to_owned());
        }
        Ok(Self {
            topic: topic.to_owned(),
            partitions,
        })
    }
}

impl Scope {
    /// Filters `all`, the partitions of the topic, down to those in this scope. Fails if the scope
    /// names a partition that does not exist.
    pub(super) fn of(&self, all: Vec<TopicPartition>) -> Result<Vec<TopicPartition>, Failure> {
        if self.partitions.is_empty() {
            return Ok(all);
        }
        let known: BTreeSet<u32> = all.iter().map(|partition| partition.partition.0).collect();
        if let Some(missing) = self.partitions.difference(&known).next() {
            let message = format!(
                "topic {} has no partition {missing}; it has {}, numbered from 0",
                self.topic,
                plural(known.len(), "partition")
            );
            return Err(Failure::new(Exit::NotFound, message));
        }
        let is_selected = |partition: &TopicPartition| self.partitions.contains(&partition.partition.0);
        Ok(all.into_iter().filter(is_selected).collect())
    }
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::PartitionIndex;

    use super::*;

    fn all() -> Vec<TopicPartition> {
        let one = |index| TopicPartition {
            topic: "flights".parse().unwrap(),
            partition: PartitionIndex(index),
        };
        (0..3).map(one).collect()
    }

    #[test]
    fn scope_selects_topic_or_listed_partitions() {
        let of = |text: &str| text.parse::<Scope>().unwrap().of(all());
        assert_eq!(of("flights").unwrap(), all());
        assert_eq!(of("flights:2,0").unwrap(), [all()[0].clone(), all()[2].clone()]);
        let missing = of("flights:1,7").unwrap_err();
        assert_eq!(missing.exit, Exit::NotFound);
        assert!(missing.message.contains("no partition 7"), "{}", missing.message);
        for bad in ["", ":1", "flights:", "flights:a", "flights:1,,2", "flights:-1"] {
            assert!(bad.parse::<Scope>().is_err(), "{bad}");
        }
    }
}
