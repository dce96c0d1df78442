//! Parses the metadata that Kafka consumers exchange in classic groups. The coordinator does not
//! use it to assign partitions, only to know which topics the group reads, and which member owns
//! which partitions.

use std::collections::BTreeSet;

use tidelog_types::{PartitionIndex, TopicIdPartition, TopicName};

use crate::record::ClassicProtocol;
use crate::topics::Topics;

/// The protocol type of groups whose metadata has this format.
pub(crate) const PROTOCOL_TYPE: &str = "consumer";

/// Parses Kafka's `ConsumerProtocolAssignment`: a version, then the name and partition numbers of
/// each topic. `None` if the input is truncated.
pub(crate) fn partitions(rest: &[u8], topics: &Topics) -> Option<BTreeSet<TopicIdPartition>> {
    let mut found = BTreeSet::new();
    for (name, indexes) in assigned(rest)? {
        if let Some(topic_id) = topics.get(&name).map(|topic| topic.id) {
            found.extend(
                indexes
                    .into_iter()
                    .map(|partition| TopicIdPartition { topic_id, partition }),
            );
        }
    }
    Some(found)
}

/// Like [`partitions`], but returns the names, whether their topics exist or not.
pub(crate) fn assigned(mut rest: &[u8]) -> Option<Vec<(TopicName, Vec<PartitionIndex>)>> {
    let mut found = Vec::new();
    take::<2>(&mut rest)?;
    for _ in 0..i32::from_be_bytes(take(&mut rest)?) {
        let (topic, mut indexes) = (name(&mut rest)?.parse().ok(), Vec::new());
        for _ in 0..i32::from_be_bytes(take(&mut rest)?) {
            indexes.push(PartitionIndex(u32::from_be_bytes(take(&mut rest)?)));
        }
        found.extend(topic.map(|topic| (topic, indexes)));
    }
    Some(found)
}

/// Parses Kafka's `ConsumerProtocolSubscription`: a version, then topic names. `None` if the input
/// is truncated or a name is invalid.
pub(crate) fn subscribed(mut rest: &[u8]) -> Option<BTreeSet<TopicName>> {
    let mut found = BTreeSet::new();
    take::<2>(&mut rest)?;
    for _ in 0..i32::from_be_bytes(take(&mut rest)?) {
        found.insert(name(&mut rest)?.parse().ok()?);
    }
    Some(found)
}

/// Returns the topics that a member's protocols name, as far as they are a consumer's.
pub fn subscribed_topics(protocol_type: &str, protocols: &[ClassicProtocol]) -> BTreeSet<TopicName> {
    let known = protocols.iter().filter(|_| protocol_type == PROTOCOL_TYPE);
    known
        .filter_map(|protocol| subscribed(&protocol.metadata))
        .flatten()
        .collect()
}

fn name<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::try_from(i16::from_be_bytes(take(rest)?)).ok()?;
    let (name, behind) = rest.split_at_checked(length)?;
    *rest = behind;
    std::str::from_utf8(name).ok()
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, behind) = rest.split_first_chunk()?;
    *rest = behind;
    Some(*bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{p, set, topics};

    #[test]
    fn assignment_is_parsed_and_malformed_input_is_none() {
        let topics = topics(&[4, 1]);
        let given = b"\0\x03\0\0\0\x02\0\x02t1\0\0\0\x02\0\0\0\0\0\0\0\x03\0\x04gone\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";
        assert_eq!(partitions(given, &topics), Some(set(&[p(1, 0), p(1, 3)])));
        for end in 0..given.len() - 4 {
            assert_eq!(partitions(&given[..end], &topics), None, "{end}");
        }
        assert_eq!(partitions(b"\0\0\x7f\xff\xff\xff", &topics), None);
    }

    #[test]
    fn subscription_is_parsed_and_malformed_input_is_none() {
        let encoded = b"\0\x01\0\0\0\x02\0\x02t1\0\x02t2\xff\xff\xff\xff\0\0\0\0";
        let names = ["t1", "t2"].map(|name| name.parse().unwrap());
        assert_eq!(subscribed(encoded), Some(BTreeSet::from(names)));
        for end in 0..encoded.len() - 8 {
            assert_eq!(subscribed(&encoded[..end]), None, "{end}");
        }
        assert_eq!(subscribed(b"\0\0\x7f\xff\xff\xff"), None);
    }
}
