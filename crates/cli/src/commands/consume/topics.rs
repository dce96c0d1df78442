//! Selects the topics to read, by name or by regular expression.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use tidelog_client::{Client, TopicPartition};
use tidelog_group::{AssignorName, Subscription};
use tidelog_types::{PartitionIndex, TopicName, plural};

use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::{report, waiting};

/// Flags that select the topics and partitions.
#[derive(Debug, Args)]
pub(super) struct TopicFlags {
    /// Topics to read
    #[arg(required_unless_present = "topic_regex")]
    pub(super) topics: Vec<String>,
    /// Also read every topic whose whole name matches this regular expression; a group also picks
    /// up topics that are created later
    #[arg(long, value_name = "REGEX", value_parser = topic_regex)]
    pub(super) topic_regex: Option<Subscription>,
    /// Read only this partition; repeatable
    #[arg(short, long, value_name = "N", conflicts_with = "group")]
    partition: Vec<u32>,
}

impl TopicFlags {
    /// Returns the partitions to read. Fails if a topic does not exist.
    pub(super) async fn partitions(
        &self,
        client: &Client,
        connect: &ConnectFlags,
        in_group: bool,
    ) -> Result<Vec<TopicPartition>> {
        let mut topics = self.topics.clone();
        if let Some(subscribed) = &self.topic_regex {
            let matching = matching(client, connect, subscribed).await?;
            if !in_group {
                report_matches(subscribed, &matching)?;
            } else if matching.is_empty() {
                let regex = subscribed.regex().unwrap_or_default();
                report!("tidelog: no topic matches {regex} yet; `tidelog topic list` shows all topics");
            }
            topics.extend(matching);
        }
        topics.sort_unstable();
        topics.dedup();
        let mut all = Vec::new();
        for topic in &topics {
            let there = waiting::for_topic(client, topic, connect.timeout()).await?;
            all.extend(self.chosen(topic, there)?);
        }
        Ok(all)
    }

    /// True unless single partitions were chosen.
    pub(super) fn has_all_partitions(&self) -> bool {
        self.partition.is_empty()
    }

    fn chosen(&self, topic: &str, there: Vec<TopicPartition>) -> Result<Vec<TopicPartition>> {
        if self.partition.is_empty() {
            return Ok(there);
        }
        let one = |number: &u32| {
            let wanted = PartitionIndex(*number);
            let found = there.iter().find(|partition| partition.partition == wanted);
            let missing = || waiting::no_partition(topic, there.len(), *number);
            Ok(found.cloned().ok_or_else(missing)?)
        };
        self.partition.iter().map(one).collect()
    }
}

/// Parses a topic regular expression by the same rules as the group coordinator.
fn topic_regex(source: &str) -> Result<Subscription, String> {
    let subscribed = Subscription::new(BTreeSet::new(), Some(source.to_owned()), AssignorName::default());
    subscribed.map_err(|error| error.message)
}

/// Returns the topics that a subscription currently covers.
async fn matching(client: &Client, connect: &ConnectFlags, subscribed: &Subscription) -> Result<Vec<String>> {
    let admin = client.admin().timeout(connect.timeout());
    let listed = waiting::on(
        || "waiting for the list of topics".to_owned(),
        admin.list_topics(false),
    );
    let names = listed.await?.topics.into_iter().map(|topic| topic.name);
    let covered = |name: &String| {
        let name = name.parse::<TopicName>();
        name.is_ok_and(|name| subscribed.covers(&name))
    };
    Ok(names.filter(covered).collect())
}

fn report_matches(subscribed: &Subscription, topics: &[String]) -> Result<()> {
    if topics.is_empty() {
        let regex = subscribed.regex().unwrap_or_default();
        let text = format!("no topic matches {regex}; `tidelog topic list` shows all topics");
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    report!(
        "tidelog: reading {}: {}; to include topics that are created later, join a group (-g)",
        plural(topics.len(), "matching topic"),
        topics.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regex_invalid_for_coordinator_is_refused_early() {
        let refused = topic_regex("X)|(?:Y").unwrap_err();
        assert!(refused.contains("does not compile"), "{refused}");
        let subscribed = topic_regex("(?x) orders # the old )").unwrap();
        assert!(subscribed.covers(&"orders".parse().unwrap()));
        assert!(!subscribed.covers(&"orders-old".parse().unwrap()));
    }
}
