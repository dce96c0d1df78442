//! Commands that are decided differently from feature level 4 on, and as before below it.

use super::*;
use crate::command::{AlterSecurity, RestoreTopic};
use crate::level::FOURTH;
use crate::security::{Edit, Operation, Resource, Rule};

fn at_level_3() -> Log {
    let mut log = Log::with_brokers(3);
    log.image.feature_level = FeatureLevel(3);
    log
}

#[test]
fn share_group_state_is_reserved_only_from_level_4() {
    const NAME: &str = "__share_group_state";
    let mut log = at_level_3();
    let create = |number| {
        Command::CreateTopic(CreateTopic {
            name: NAME.parse().unwrap(),
            topic_id: topic_id(number),
            ..topic("t", 1, 3, &[])
        })
    };
    log.apply(create(1)).unwrap();
    let raise = Command::RaiseFeatureLevel(FOURTH);
    let supported = (1..=3).map(|broker| (id(broker), FOURTH)).collect();
    let early = level::check_proposal(&log.image, &supported, &raise).unwrap_err();
    assert!(early.message.contains(NAME), "{early}");
    assert_eq!(log.apply(raise.clone()), Err(early));

    let delete = DeleteTopic {
        topic_id: topic_id(1),
        now_ms: 1,
        at_once: false,
    };
    log.apply(Command::DeleteTopic(delete)).unwrap();
    log.apply(raise).unwrap();
    let restore = |name: Option<&str>| {
        Command::RestoreTopic(RestoreTopic {
            topic_id: topic_id(1),
            name: name.map(|name| name.parse().unwrap()),
        })
    };
    for command in [create(2), restore(None), restore(Some(NAME))] {
        assert_eq!(log.code(command), ErrorCode::InvalidTopicException);
    }
    log.apply(restore(Some("mine"))).unwrap();
}

#[test]
fn network_in_a_rule_needs_level_4() {
    let add = |host: &str| {
        let rule = Rule {
            host: host.parse().ok(),
            ..Rule::allow(&"ada".parse().unwrap(), Operation::Read, Resource::Topic("t"))
        };
        let edits = vec![Edit::AddRule(rule)];
        Command::AlterSecurity(AlterSecurity { edits, now_ms: 0 })
    };
    let mut log = at_level_3();
    log.apply(add("10.0.0.7")).unwrap();
    assert_eq!(log.code(add("10.0.0.7/32")), ErrorCode::UnsupportedVersion);
    log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
    log.apply(add("10.0.0.7/32")).unwrap();
    assert_eq!(log.image.security.rules(None).count(), 2);
}
