//! Tests of the checks of one caller.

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
        Operation::Alter,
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
