//! The authorized-operations field that a client can request in metadata and describe responses
//! (KIP-430). It has one bit per Kafka ACL operation.

use tidelog_types::TopicName;

use crate::service::Caller;
use crate::service::access::Operation;

/// Kafka's ACL operation codes.
const READ: u8 = 3;
const WRITE: u8 = 4;
const CREATE: u8 = 5;
const DELETE: u8 = 6;
const ALTER: u8 = 7;
const DESCRIBE: u8 = 8;
const CLUSTER_ACTION: u8 = 9;
const DESCRIBE_CONFIGS: u8 = 10;
const ALTER_CONFIGS: u8 = 11;
const IDEMPOTENT_WRITE: u8 = 12;

/// Value of the authorized-operations field when the client did not request it.
const OMITTED: i32 = i32::MIN;

/// Kafka's operations on a topic, and the corresponding Tidelog operations.
const TOPIC: [(u8, Operation); 8] = [
    (READ, Operation::Read),
    (WRITE, Operation::Write),
    (CREATE, Operation::Create),
    (DELETE, Operation::Delete),
    (ALTER, Operation::AddPartitions),
    (DESCRIBE, Operation::Describe),
    (DESCRIBE_CONFIGS, Operation::Describe),
    (ALTER_CONFIGS, Operation::AlterConfigs),
];

pub(super) fn topic(is_requested: bool, caller: &Caller, topic: &TopicName) -> i32 {
    let may = |(_, operation): &(u8, Operation)| caller.authorize(*operation, topic).is_ok();
    bit_field(
        is_requested,
        TOPIC.iter().filter(|one| may(one)).map(|(number, _)| *number),
    )
}

/// Returns the authorized operations on the cluster. Every caller may perform all of them.
pub(super) fn cluster(is_requested: bool) -> i32 {
    let all = [
        CREATE,
        ALTER,
        DESCRIBE,
        CLUSTER_ACTION,
        DESCRIBE_CONFIGS,
        ALTER_CONFIGS,
        IDEMPOTENT_WRITE,
    ];
    bit_field(is_requested, all)
}

/// Returns the authorized operations on a group. Every caller may perform all of them.
pub(super) fn group(is_requested: bool) -> i32 {
    bit_field(is_requested, [READ, DELETE, DESCRIBE])
}

fn bit_field(is_requested: bool, operations: impl IntoIterator<Item = u8>) -> i32 {
    if is_requested {
        operations.into_iter().fold(0, |bits, number| bits | 1 << number)
    } else {
        OMITTED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_reported_on_request_internal_topic_read_only() {
        let caller = Caller::test();
        let bits = |name: &TopicName| topic(true, &caller, name);
        assert_eq!(bits(&"orders".parse().unwrap()), 0b1101_1111_1000);
        assert_eq!(bits(&TopicName::consumer_offsets()), 0b0101_0000_1000);
        assert_eq!(cluster(false), i32::MIN);
    }
}
