//! Authorized operations, which a client can request along with other data: one bit per Kafka
//! operation (KIP-430).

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

/// Value of the field when the client did not request it.
const UNTOLD: i32 = i32::MIN;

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

pub(super) fn topic(is_asked: bool, caller: &Caller, topic: &TopicName) -> i32 {
    let may = |(_, operation): &(u8, Operation)| caller.check(*operation, topic).is_ok();
    told(
        is_asked,
        TOPIC.iter().filter(|one| may(one)).map(|(number, _)| *number),
    )
}

/// Returns the authorized operations on the cluster. Every caller may perform all of them.
pub(super) fn cluster(is_asked: bool) -> i32 {
    let all = [
        CREATE,
        ALTER,
        DESCRIBE,
        CLUSTER_ACTION,
        DESCRIBE_CONFIGS,
        ALTER_CONFIGS,
        IDEMPOTENT_WRITE,
    ];
    told(is_asked, all)
}

/// Returns the authorized operations on a group. Every caller may perform all of them.
pub(super) fn group(is_asked: bool) -> i32 {
    told(is_asked, [READ, DELETE, DESCRIBE])
}

fn told(is_asked: bool, operations: impl IntoIterator<Item = u8>) -> i32 {
    if is_asked {
        operations.into_iter().fold(0, |bits, number| bits | 1 << number)
    } else {
        UNTOLD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_for_is_told_and_an_internal_topic_is_read_alone() {
        let caller = Caller::test();
        let bits = |name: &TopicName| topic(true, &caller, name);
        assert_eq!(bits(&"orders".parse().unwrap()), 0b1101_1111_1000);
        assert_eq!(bits(&TopicName::consumer_offsets()), 0b0101_0000_1000);
        assert_eq!(cluster(false), i32::MIN);
    }
}
