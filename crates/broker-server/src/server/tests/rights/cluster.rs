//! Calls in which a right on the cluster stands for rights on topics or groups, as in Kafka.

use kafka_protocol::messages::{
    DeleteTopicsRequest, DescribeLogDirsRequest, ListConfigResourcesRequest, ListGroupsRequest,
};
use tidelog_cluster::security::Operation::{All, Delete, Describe, DescribeConfigs};
use tidelog_cluster::security::Resource::{Cluster, Group, Topic};
use tidelog_proto::v1;

use super::rig::{GROUP, Rig, TOPIC, allow, deny, named};

#[tokio::test]
async fn monitor_lists_groups_and_sizes_unless_denied() {
    let rig = Rig::start().await;
    let mut kafka = rig.kafka().await;
    let monitor = [allow(Describe, Cluster), allow(DescribeConfigs, Cluster)];
    let denials = [deny(Describe, Group(GROUP)), deny(All, Topic(TOPIC))];
    for (rules, is_listed) in [
        (monitor.to_vec(), true),
        ([monitor.clone(), denials].concat(), false),
    ] {
        rig.set_rules(rules).await;
        let groups = rig.user.groups().list(v1::ListGroupsRequest::default()).await;
        let sizes = DescribeLogDirsRequest::default().with_topics(None);
        let lists = [
            (GROUP, format!("{:?}", groups.unwrap().into_inner())),
            (
                GROUP,
                format!("{:?}", kafka.call(4, &ListGroupsRequest::default()).await),
            ),
            (TOPIC, format!("{:?}", kafka.call(4, &sizes).await)),
            (
                TOPIC,
                format!(
                    "{:?}",
                    kafka.call(1, &ListConfigResourcesRequest::default()).await
                ),
            ),
        ];
        for (name, list) in lists {
            assert_eq!(list.contains(name), is_listed, "{list}");
        }
    }
}

#[tokio::test]
async fn all_on_the_cluster_deletes_topics_unless_denied_and_no_records() {
    let rig = Rig::start().await;
    let mut kafka = rig.kafka().await;
    rig.set_rules([allow(All, Cluster), deny(Delete, Topic(TOPIC))])
        .await;
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![named(TOPIC)]);
    assert_eq!(kafka.call(5, &delete).await.responses[0].error_code, 29);
    rig.set_rules([allow(All, Cluster)]).await;
    let mut trim = v1::DeleteRecordsRequest::default();
    trim.partitions.resize_with(1, Default::default);
    trim.partitions[0].topic = TOPIC.to_owned();
    let trimmed = rig.user.log().delete_records(trim).await.unwrap().into_inner();
    assert_eq!(trimmed.partitions[0].error.as_ref().unwrap().code, 29);
    assert_eq!(kafka.call(5, &delete).await.responses[0].error_code, 0);
}
