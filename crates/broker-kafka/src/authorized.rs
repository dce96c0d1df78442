//! The authorized-operations field that a client can request in metadata and describe responses
//! (KIP-430). It has one bit per Kafka ACL operation.

use tidelog_broker::service::Caller;
use tidelog_broker::service::access::Operation::{self, Delete, Describe, Read};
use tidelog_types::TopicName;

/// Value of the authorized-operations field when the client did not request it.
const OMITTED: i32 = i32::MIN;

pub(crate) fn topic(is_requested: bool, caller: &Caller, topic: &TopicName) -> i32 {
    bit_field(is_requested, Operation::OF_TOPIC, |operation| {
        caller.may(operation, topic)
    })
}

/// Returns the authorized operations on the cluster. As in Kafka, a caller that may not describe
/// the cluster is shown none.
pub(crate) fn cluster(is_requested: bool, caller: &Caller) -> i32 {
    bit_field(is_requested, Operation::OF_CLUSTER, |operation| {
        caller.may_describe_cluster() && caller.may_on_cluster(operation)
    })
}

pub(crate) fn group(is_requested: bool, caller: &Caller, group: &str) -> i32 {
    let group = group.parse().ok();
    bit_field(is_requested, &[Read, Delete, Describe], |operation| {
        group
            .as_ref()
            .is_some_and(|group| caller.may_on_group(operation, group))
    })
}

fn bit_field(is_requested: bool, all: &[Operation], may: impl Fn(Operation) -> bool) -> i32 {
    if !is_requested {
        return OMITTED;
    }
    let allowed = all.iter().filter(|operation| may(**operation));
    allowed.fold(0, |bits, operation| bits | 1 << operation.code())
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
        assert_eq!(cluster(false, &caller), i32::MIN);
    }
}
