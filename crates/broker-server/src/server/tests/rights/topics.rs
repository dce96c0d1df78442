//! The parts of responses that depend on a right, and calls that need a second one.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, CreateTopicsRequest, DeleteTopicsRequest};
use tidelog_cluster::security::Operation::{AlterConfigs, Create, Describe, DescribeConfigs, Read, Write};
use tidelog_cluster::security::Resource::{Cluster, Group, Topic};
use tidelog_proto::v1;

use super::kafka_calls::{alter_configs, consumer_join, metadata, replace_configs};
use super::rig::{GROUP, Rig, TOPIC, allow, commit, named};

#[tokio::test]
async fn bad_config_value_is_examined_only_with_the_right() {
    let rig = Rig::start().await;
    let mut kafka = rig.kafka().await;
    for (operation, expected) in [(DescribeConfigs, 29), (AlterConfigs, 40)] {
        rig.set_rules([allow(operation, Topic(TOPIC))]).await;
        let replaced = kafka
            .call(2, &replace_configs(2, TOPIC))
            .await
            .responses
            .remove(0);
        // Operation 2 appends, which the handler itself refuses for a config that is no list.
        let altered = kafka
            .call(1, &alter_configs(2, TOPIC, 2))
            .await
            .responses
            .remove(0);
        for (code, message) in [
            (replaced.error_code, replaced.error_message),
            (altered.error_code, altered.error_message),
        ] {
            let is_examined = message.unwrap().contains("retention.ms");
            assert_eq!((code, is_examined), (expected, expected == 40));
        }
    }
}

#[tokio::test]
async fn topic_asked_for_by_id_is_named_only_with_describe() {
    let rig = Rig::start().await;
    let by_id = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(rig.topic_id(TOPIC).0);
    let request = DeleteTopicsRequest::default().with_topics(vec![by_id]);
    for rule in [None, Some(allow(Describe, Topic(TOPIC)))] {
        rig.set_rules(rule.clone()).await;
        let response = rig.kafka().await.call(6, &request).await;
        assert_eq!(response.responses[0].error_code, 29);
        assert_eq!(
            format!("{response:?}").contains(TOPIC),
            rule.is_some(),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn auto_creation_needs_describe_and_create() {
    let rig = Rig::start().await;
    let (describe, create) = (allow(Describe, Topic("new")), allow(Create, Cluster));
    for (rules, expected) in [
        (vec![describe.clone()], (29, false)),
        (vec![create.clone()], (29, false)),
        (vec![describe, create], (0, true)),
    ] {
        rig.set_rules(rules).await;
        let response = rig.kafka().await.call(12, &metadata("new")).await;
        let exists = rig.image().topic_by_name(&"new".parse().unwrap()).is_some();
        assert_eq!((response.topics[0].error_code, exists), expected);
    }
}

#[tokio::test]
async fn configs_are_shown_only_with_describe_configs() {
    let rig = Rig::start().await;
    for (name, shows) in [("first", false), ("second", true)] {
        let rules = [allow(Create, Topic(name)), allow(Describe, Topic(name))];
        let extra = shows.then(|| allow(DescribeConfigs, Topic(name)));
        rig.set_rules(rules.into_iter().chain(extra)).await;
        let topic = CreatableTopic::default()
            .with_name(named(name))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let created = rig.kafka().await.call(7, &request).await.topics.remove(0);
        assert_eq!(
            (created.error_code, created.topic_config_error_code == 0),
            (0, shows)
        );
        assert_eq!(created.configs.unwrap().is_empty(), !shows);
        let request = v1::DescribeTopicRequest {
            name: name.to_owned(),
            page: None,
        };
        let described = rig
            .user
            .admin()
            .describe_topic(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!(
            [
                described.configs.is_empty(),
                described.effective_configs.is_empty()
            ],
            [!shows; 2]
        );
    }
}

#[tokio::test]
async fn authorized_operations_follow_rules() {
    let rig = Rig::start().await;
    rig.set_rules([allow(Write, Topic(TOPIC)), allow(Describe, Cluster)])
        .await;
    let request = metadata(TOPIC)
        .with_include_topic_authorized_operations(true)
        .with_include_cluster_authorized_operations(true);
    let response = rig.kafka().await.call(10, &request).await;
    assert_eq!(response.topics[0].topic_authorized_operations, 1 << 4 | 1 << 8);
    assert_eq!(response.cluster_authorized_operations, 1 << 8);
}

#[tokio::test]
async fn deleted_topic_is_hidden_and_restored_under_new_name_only_with_read() {
    let rig = Rig::start().await;
    let delete = v1::DeleteTopicRequest {
        name: TOPIC.to_owned(),
        at_once: Some(false),
        ..Default::default()
    };
    assert_eq!(
        rig.admin
            .admin()
            .delete_topic(delete)
            .await
            .unwrap()
            .into_inner()
            .error,
        None
    );
    let restore = async |name: &str| {
        let request = v1::RestoreTopicRequest {
            name: name.to_owned(),
            new_name: "mine".to_owned(),
            ..Default::default()
        };
        rig.user
            .admin()
            .restore_topic(request)
            .await
            .unwrap()
            .into_inner()
            .error
    };
    rig.set_rules([allow(Create, Topic("mine"))]).await;
    let (deleted, absent) = (restore(TOPIC).await.unwrap(), restore("absent").await.unwrap());
    assert_eq!(
        (deleted.code, deleted.message),
        (absent.code, absent.message.replace("absent", TOPIC))
    );
    let list = v1::ListTopicsRequest {
        deleted: true,
        ..Default::default()
    };
    assert_eq!(
        rig.user
            .admin()
            .list_topics(list)
            .await
            .unwrap()
            .into_inner()
            .topics,
        []
    );
    rig.set_rules([allow(Create, Cluster)]).await;
    assert_eq!(restore(TOPIC).await.unwrap().code, 29);
    rig.set_rules([allow(Create, Cluster), allow(Read, Topic(TOPIC))])
        .await;
    assert_eq!(restore(TOPIC).await, None);
}

#[tokio::test]
async fn commit_keeps_readable_topics_and_refuses_others() {
    let rig = Rig::start().await;
    rig.create("secrets").await;
    rig.set_rules([allow(Read, Group(GROUP)), allow(Read, Topic(TOPIC))])
        .await;
    let response = rig
        .user
        .groups()
        .commit(commit(GROUP, &["secrets", TOPIC], 1))
        .await;
    let failures = response.unwrap().into_inner().failures.into_iter();
    let failures: Vec<_> = failures.map(|one| (one.topic, one.error.unwrap().code)).collect();
    assert_eq!(failures, [("secrets".to_owned(), 29)]);
    let request = v1::OffsetsRequest {
        group_id: GROUP.to_owned(),
        ..Default::default()
    };
    let offsets = rig
        .admin
        .groups()
        .offsets(request)
        .await
        .unwrap()
        .into_inner()
        .offsets;
    let offsets: Vec<_> = offsets
        .iter()
        .map(|one| (one.topic.as_str(), one.offset))
        .collect();
    assert_eq!(offsets, [(TOPIC, 1)]);
}

#[tokio::test]
async fn group_description_leaves_out_members_hidden_topics() {
    let rig = Rig::start().await;
    let (group, topic) = (allow(Read, Group(GROUP)), allow(Read, Topic(TOPIC)));
    rig.set_rules([group.clone(), topic]).await;
    let mut kafka = rig.kafka().await;
    assert_eq!(kafka.call(1, &consumer_join(GROUP, TOPIC)).await.error_code, 0);
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![named(GROUP)]);
    assert!(format!("{:?}", kafka.call(1, &request).await).contains(TOPIC));
    rig.set_rules([group]).await;
    let described = kafka.call(1, &request).await;
    assert_eq!(described.groups[0].members.len(), 1);
    assert!(!format!("{described:?}").contains(TOPIC), "{described:?}");
}

#[tokio::test]
async fn group_list_fills_pages_past_hidden_groups() {
    let rig = Rig::start().await;
    for group in ["a", "b", "c", "d"] {
        rig.commit(group, TOPIC).await;
    }
    rig.set_rules(["b", "d"].map(|group| allow(Describe, Group(group))))
        .await;
    for (token, group, next_token) in [("", "b", "b"), ("b", "d", "")] {
        let page = v1::PageRequest {
            size: 1,
            token: token.to_owned(),
        };
        let request = v1::ListGroupsRequest { page: Some(page) };
        let listed = rig.user.groups().list(request).await.unwrap().into_inner();
        assert_eq!(
            (&*listed.groups[0].group_id, &*listed.next_token),
            (group, next_token)
        );
    }
}
