//! A previewed reset as a text, which a later command or request executes.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tidelog_client::TopicPartition;
use tidelog_client::admin::{PartitionIndex, TopicId, TopicName};

use super::{OffsetsByPartition, PartitionReset, Reset, ResetError};

/// The offsets of a preview, and the state in which they were computed.
///
/// Its text needs no quotes in a shell or in JSON. It is `TOPIC:ID:PARTITIONS` for each topic,
/// joined by `+`. Partitions are `INDEX/BEFORE/AFTER`, joined by commas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan(BTreeMap<TopicPartition, Step>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Step {
    topic_id: TopicId,
    before: Option<u64>,
    after: u64,
}

impl Reset {
    pub fn plan(&self) -> Plan {
        let step = |(partition, one): (&TopicPartition, &PartitionReset)| {
            let step = Step {
                topic_id: one.known.topic_id,
                before: one.known.committed,
                after: one.offset,
            };
            (partition.clone(), step)
        };
        Plan(self.partitions.iter().map(step).collect())
    }
}

impl Plan {
    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.0.keys().cloned().collect()
    }

    /// Returns the previewed reset. A partition that has its new offset already is not a change, so
    /// a plan may be executed twice.
    pub(super) fn repeat(&self, known: OffsetsByPartition) -> Result<Reset, ResetError> {
        let mut partitions = BTreeMap::new();
        for (partition, known) in known {
            let step = self.0[&partition];
            let change = if known.topic_id != step.topic_id {
                format!("topic {} was deleted and created again", partition.topic)
            } else if ![step.before, Some(step.after)].contains(&known.committed) {
                format!("the group's offset in {partition} has changed")
            } else if step.after > known.end {
                format!("{partition} ends before offset {}", step.after)
            } else {
                partitions.insert(partition, PartitionReset::new(known, step.after, None));
                continue;
            };
            return Err(ResetError::Outdated(format!(
                "the preview is out of date, so nothing was changed: {change}; preview the reset again"
            )));
        }
        Ok(Reset { partitions })
    }

    fn parse(text: &str) -> Option<Self> {
        let mut steps = BTreeMap::new();
        for of_topic in text.split('+') {
            let [topic, id, partitions] = fields(of_topic, ':')?;
            let topic: TopicName = topic.parse().ok()?;
            let topic_id = TopicId::from_slice(&URL_SAFE_NO_PAD.decode(id).ok()?)?;
            for one in partitions.split(',') {
                let [index, before, after] = fields(one, '/')?;
                let step = Step {
                    topic_id,
                    before: (!before.is_empty()).then(|| before.parse()).transpose().ok()?,
                    after: after.parse().ok()?,
                };
                let (topic, partition) = (topic.clone(), PartitionIndex(index.parse().ok()?));
                steps.insert(TopicPartition { topic, partition }, step);
            }
        }
        Some(Self(steps))
    }
}

fn fields(text: &str, separator: char) -> Option<[&str; 3]> {
    text.splitn(3, separator).collect::<Vec<_>>().try_into().ok()
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| "invalid plan; pass the `plan` of a preview unchanged".to_owned())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut last = None;
        for (TopicPartition { topic, partition }, step) in &self.0 {
            match last.replace(topic) {
                Some(last) if last == topic => f.write_str(",")?,
                last => {
                    let id = URL_SAFE_NO_PAD.encode(step.topic_id.as_bytes());
                    write!(f, "{}{topic}:{id}:", last.map_or("", |_| "+"))?;
                }
            }
            let before = step.before.map(|before| before.to_string());
            write!(f, "{partition}/{}/{}", before.unwrap_or_default(), step.after)?;
        }
        Ok(())
    }
}
