//! The rights of every Kafka API, in every served version.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::FutureExt as _;
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::Request;
use tidelog_cluster::security::Operation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use tidelog_kafka::apis::APIS;

use super::rig::{batch, named};
use super::walk::Need::{AnyWrite, Cluster, Group, GroupListed, Topic, TopicListed, Transaction};
use super::walk::{self, Need, Row, TRANSACTIONAL_ID, Target};

/// Kafka's config resource types.
const TOPIC_CONFIGS: i8 = 2;
const BROKER_CONFIGS: i8 = 4;

/// Builds a message from some of its fields.
macro_rules! message {
    ($($type:ident)::+ { $($field:ident: $value:expr),* }) => {{
        let mut message = m::$($type)::+::default();
        $(message.$field = $value;)*
        message
    }};
}

fn row<R: Request + 'static>(needs: &[Need], request: impl Fn(&Target) -> R + 'static) -> Row
where
    R::Response: Debug,
{
    let api = APIS.iter().find(|api| api.key as i16 == R::KEY).unwrap();
    let call = move |target: Target| {
        let request = request(&target);
        async move {
            format!(
                "{:?}",
                target.rig.kafka().await.call(target.version, &request).await
            )
        }
        .boxed_local()
    };
    Row {
        name: format!("{:?}", api.key),
        versions: api.served_from..=api.until,
        needs: needs.to_vec(),
        call: Box::new(call),
    }
}

impl Row {
    fn since_version(mut self, version: i16) -> Self {
        self.versions = version..=*self.versions.end();
        self
    }
}

pub(super) fn produce(topic: &str, value_bytes: usize) -> m::ProduceRequest {
    let partition = message!(produce_request::PartitionProduceData {
        records: Some(batch(value_bytes))
    });
    let topic = message!(produce_request::TopicProduceData {
        name: named(topic),
        partition_data: vec![partition]
    });
    message!(ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![topic]
    })
}

/// Builds a fetch from offset 0. Versions before 13 send the name, and later ones the id.
pub(super) fn fetch(topic: &str, id: uuid::Uuid) -> m::FetchRequest {
    let partition = message!(fetch_request::FetchPartition {
        partition_max_bytes: 1 << 20
    });
    let topic = message!(fetch_request::FetchTopic {
        topic: named(topic),
        topic_id: id,
        partitions: vec![partition]
    });
    message!(FetchRequest { topics: vec![topic] })
}

pub(super) fn metadata(topic: &str) -> m::MetadataRequest {
    let topic = message!(metadata_request::MetadataRequestTopic {
        name: Some(named(topic))
    });
    message!(MetadataRequest {
        topics: Some(vec![topic])
    })
}

pub(super) fn heartbeat(group: &str) -> m::HeartbeatRequest {
    message!(HeartbeatRequest {
        group_id: named(group),
        member_id: named("m")
    })
}

/// Builds the first heartbeat of a KIP-848 member.
pub(super) fn consumer_join(group: &str, topic: &str) -> m::ConsumerGroupHeartbeatRequest {
    message!(ConsumerGroupHeartbeatRequest {
        group_id: named(group),
        member_id: named("m"),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![named(topic)]),
        topic_partitions: Some(Vec::new())
    })
}

/// Builds a dry run that sets `retention.ms` to a bad value.
pub(super) fn replace_configs(kind: i8, name: &str) -> m::AlterConfigsRequest {
    let config = message!(alter_configs_request::AlterableConfig {
        name: named("retention.ms"),
        value: Some(named("soon"))
    });
    let resource = message!(alter_configs_request::AlterConfigsResource {
        resource_type: kind,
        resource_name: named(name),
        configs: vec![config]
    });
    message!(AlterConfigsRequest {
        resources: vec![resource],
        validate_only: true
    })
}

/// Builds a change of `retention.ms` with a bad value.
pub(super) fn alter_configs(kind: i8, name: &str, operation: i8) -> m::IncrementalAlterConfigsRequest {
    let config = message!(incremental_alter_configs_request::AlterableConfig {
        name: named("retention.ms"),
        config_operation: operation,
        value: Some(named("soon"))
    });
    let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: kind,
        resource_name: named(name),
        configs: vec![config]
    });
    message!(IncrementalAlterConfigsRequest {
        resources: vec![resource]
    })
}

fn describe_configs(kind: i8, name: &str) -> m::DescribeConfigsRequest {
    let resource = message!(describe_configs_request::DescribeConfigsResource {
        resource_type: kind,
        resource_name: named(name)
    });
    message!(DescribeConfigsRequest {
        resources: vec![resource]
    })
}

fn offset_fetch(t: &Target, names_topic: bool) -> m::OffsetFetchRequest {
    if t.version < 8 {
        let topic = message!(offset_fetch_request::OffsetFetchRequestTopic {
            name: named(t.topic),
            partition_indexes: vec![0]
        });
        return message!(OffsetFetchRequest {
            group_id: named(t.group),
            topics: names_topic.then(|| vec![topic])
        });
    }
    let topic = message!(offset_fetch_request::OffsetFetchRequestTopics {
        name: named(t.topic),
        partition_indexes: vec![0]
    });
    let group = message!(offset_fetch_request::OffsetFetchRequestGroup {
        group_id: named(t.group),
        topics: names_topic.then(|| vec![topic])
    });
    message!(OffsetFetchRequest { groups: vec![group] })
}

fn record_rows() -> Vec<Row> {
    vec![
        row(&[Topic(Write)], |t| produce(t.topic, 1)),
        row(&[Topic(Read)], |t| fetch(t.topic, t.topic_id.0)),
        row(&[AnyWrite], |_| {
            message!(InitProducerIdRequest {
                transactional_id: None
            })
        }),
        row(&[Topic(Describe)], |t| {
            let partition = message!(list_offsets_request::ListOffsetsPartition { timestamp: -1 });
            let topic = message!(list_offsets_request::ListOffsetsTopic {
                name: named(t.topic),
                partitions: vec![partition]
            });
            message!(ListOffsetsRequest { topics: vec![topic] })
        }),
        row(&[Topic(Describe)], |t| {
            let partition = m::offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
            let topic = message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
                topic: named(t.topic),
                partitions: vec![partition]
            });
            message!(OffsetForLeaderEpochRequest { topics: vec![topic] })
        }),
        row(&[Topic(Read)], |t| {
            let topic = message!(describe_producers_request::TopicRequest {
                name: named(t.topic),
                partition_indexes: vec![0]
            });
            message!(DescribeProducersRequest { topics: vec![topic] })
        }),
        row(&[Topic(Delete)], |t| {
            let partition = message!(delete_records_request::DeleteRecordsPartition { offset: -1 });
            let topic = message!(delete_records_request::DeleteRecordsTopic {
                name: named(t.topic),
                partitions: vec![partition]
            });
            message!(DeleteRecordsRequest { topics: vec![topic] })
        }),
    ]
}

fn offset_rows() -> Vec<Row> {
    vec![
        row(&[Group(Read), Topic(Read)], |t| {
            let partition =
                message!(offset_commit_request::OffsetCommitRequestPartition { committed_offset: 1 });
            let topic = message!(offset_commit_request::OffsetCommitRequestTopic {
                name: named(t.topic),
                partitions: vec![partition]
            });
            message!(OffsetCommitRequest {
                group_id: named(t.group),
                topics: vec![topic]
            })
        }),
        row(&[Group(Describe), Topic(Describe)], |t| offset_fetch(t, true)),
        row(&[Group(Describe), TopicListed], |t| offset_fetch(t, false)).since_version(2),
        row(&[GroupListed], |_| m::ListGroupsRequest::default()),
        row(&[Group(Describe)], |t| {
            message!(DescribeGroupsRequest {
                groups: vec![named(t.group)]
            })
        }),
        row(&[Group(Delete), Topic(Read)], |t| {
            let partition = m::offset_delete_request::OffsetDeleteRequestPartition::default();
            let topic = message!(offset_delete_request::OffsetDeleteRequestTopic {
                name: named(t.topic),
                partitions: vec![partition]
            });
            message!(OffsetDeleteRequest {
                group_id: named(t.group),
                topics: vec![topic]
            })
        }),
        row(&[Group(Delete)], |t| {
            message!(DeleteGroupsRequest {
                groups_names: vec![named(t.group)]
            })
        }),
    ]
}

fn member_rows() -> Vec<Row> {
    vec![
        row(&[Group(Describe)], |t| match t.version {
            ..4 => message!(FindCoordinatorRequest { key: named(t.group) }),
            _ => message!(FindCoordinatorRequest {
                coordinator_keys: vec![named(t.group)]
            }),
        }),
        // Without a session timeout, the coordinator answers at once.
        row(&[Group(Read)], |t| {
            message!(JoinGroupRequest {
                group_id: named(t.group)
            })
        }),
        row(&[Group(Read)], |t| {
            message!(SyncGroupRequest {
                group_id: named(t.group),
                member_id: named("m")
            })
        }),
        row(&[Group(Read)], |t| heartbeat(t.group)),
        row(&[Group(Read)], |t| match t.version {
            ..3 => message!(LeaveGroupRequest {
                group_id: named(t.group),
                member_id: named("m")
            }),
            _ => message!(LeaveGroupRequest {
                group_id: named(t.group)
            }),
        }),
        row(&[Group(Read), Topic(Read)], |t| consumer_join(t.group, t.topic)),
        row(&[Group(Read)], |t| {
            consumer_join(t.group, t.topic).with_member_epoch(-1)
        }),
        row(&[Group(Describe)], |t| {
            message!(ConsumerGroupDescribeRequest {
                group_ids: vec![named(t.group)]
            })
        }),
    ]
}

fn topic_rows() -> Vec<Row> {
    vec![
        row(&[Topic(Describe)], |t| metadata(t.topic)),
        row(&[TopicListed], |t| {
            message!(MetadataRequest {
                topics: (t.version == 0).then(Vec::new)
            })
        }),
        row(&[Topic(Describe)], |t| {
            let topic = message!(describe_topic_partitions_request::TopicRequest { name: named(t.topic) });
            message!(DescribeTopicPartitionsRequest { topics: vec![topic] })
        }),
        row(&[TopicListed], |_| m::DescribeTopicPartitionsRequest::default()),
        row(&[Topic(DescribeConfigs)], |t| {
            describe_configs(TOPIC_CONFIGS, t.topic)
        }),
        row(&[Topic(AlterConfigs)], |t| {
            replace_configs(TOPIC_CONFIGS, t.topic)
        }),
        row(&[Topic(AlterConfigs)], |t| {
            alter_configs(TOPIC_CONFIGS, t.topic, 0)
        }),
        row(&[Topic(Create)], |t| {
            let topic = message!(create_topics_request::CreatableTopic {
                name: named(t.topic),
                num_partitions: 1,
                replication_factor: 1
            });
            message!(CreateTopicsRequest { topics: vec![topic] })
        }),
        row(&[Topic(Alter)], |t| {
            let topic = message!(create_partitions_request::CreatePartitionsTopic {
                name: named(t.topic),
                count: 2,
                assignments: None
            });
            message!(CreatePartitionsRequest { topics: vec![topic] })
        }),
        row(&[Topic(Delete)], |t| {
            let topic = message!(delete_topics_request::DeleteTopicState {
                name: Some(named(t.topic))
            });
            match t.version {
                ..6 => message!(DeleteTopicsRequest {
                    topic_names: vec![named(t.topic)]
                }),
                _ => message!(DeleteTopicsRequest { topics: vec![topic] }),
            }
        }),
    ]
}

fn cluster_rows() -> Vec<Row> {
    vec![
        row(&[], |_| m::DescribeClusterRequest::default()),
        row(&[], |_| m::ListTransactionsRequest::default()),
        row(&[Cluster(DescribeConfigs)], |_| {
            describe_configs(BROKER_CONFIGS, "1")
        }),
        row(&[Cluster(AlterConfigs)], |_| replace_configs(BROKER_CONFIGS, "1")),
        row(&[Cluster(AlterConfigs)], |_| {
            alter_configs(BROKER_CONFIGS, "1", 0)
        }),
        row(&[Cluster(AlterConfigs)], |_| {
            alter_configs(BROKER_CONFIGS, "1", 1)
        }),
        row(&[Cluster(DescribeConfigs), TopicListed], |_| {
            m::ListConfigResourcesRequest::default()
        })
        .since_version(1),
        // Earlier versions have no field for the error.
        row(&[Cluster(Describe), TopicListed], |_| {
            message!(DescribeLogDirsRequest { topics: None })
        })
        .since_version(3),
        row(&[Cluster(Describe)], |_| m::DescribeQuorumRequest::default()),
        row(&[Cluster(Describe)], |_| {
            m::ListPartitionReassignmentsRequest::default()
        }),
        row(&[Cluster(Alter)], |_| {
            m::AlterPartitionReassignmentsRequest::default()
        }),
        row(&[Cluster(Alter)], |_| m::UpdateFeaturesRequest::default()),
        row(&[Cluster(Alter)], |_| {
            m::UnregisterBrokerRequest::default().with_broker_id(9.into())
        }),
        row(&[Cluster(Alter)], |t| {
            let topic = message!(elect_leaders_request::TopicPartitions {
                topic: named(t.topic),
                partitions: vec![0]
            });
            message!(ElectLeadersRequest {
                topic_partitions: Some(vec![topic])
            })
        }),
    ]
}

fn security_rows() -> Vec<Row> {
    vec![
        row(&[Cluster(Describe)], |_| {
            message!(DescribeAclsRequest {
                resource_type_filter: 1,
                pattern_type_filter: 1,
                operation: 1,
                permission_type: 1
            })
        }),
        row(&[Cluster(Alter)], |_| {
            let rule = message!(create_acls_request::AclCreation {
                resource_type: 2,
                resource_name: named("other"),
                principal: named("User:other"),
                host: named("*"),
                operation: 3,
                permission_type: 3
            });
            message!(CreateAclsRequest {
                creations: vec![rule]
            })
        }),
        row(&[Cluster(Alter)], |_| {
            let filter = message!(delete_acls_request::DeleteAclsFilter {
                resource_type_filter: 2,
                resource_name_filter: Some(named("other")),
                operation: 1,
                permission_type: 1
            });
            message!(DeleteAclsRequest {
                filters: vec![filter]
            })
        }),
        row(&[Cluster(DescribeConfigs)], |_| {
            m::DescribeClientQuotasRequest::default()
        }),
        row(&[Cluster(AlterConfigs)], |_| {
            let user = message!(alter_client_quotas_request::EntityData {
                entity_type: named("user"),
                entity_name: Some(named("admin"))
            });
            let rate = message!(alter_client_quotas_request::OpData {
                key: named("producer_byte_rate"),
                value: 1e9
            });
            let entry = message!(alter_client_quotas_request::EntryData {
                entity: vec![user],
                ops: vec![rate]
            });
            message!(AlterClientQuotasRequest { entries: vec![entry] })
        }),
        row(&[Cluster(Describe)], |_| {
            m::DescribeUserScramCredentialsRequest::default()
        }),
        row(&[Cluster(Alter)], |_| {
            let user = message!(alter_user_scram_credentials_request::ScramCredentialDeletion {
                name: named("other"),
                mechanism: 1
            });
            message!(AlterUserScramCredentialsRequest {
                deletions: vec![user]
            })
        }),
    ]
}

/// Returns the rows of share groups. The last one deletes the queue.
fn transaction_rows() -> Vec<Row> {
    let id = || named::<m::TransactionalId>(TRANSACTIONAL_ID);
    vec![
        row(&[Transaction(Write)], move |_| {
            message!(InitProducerIdRequest {
                transactional_id: Some(id()),
                transaction_timeout_ms: 1000
            })
        }),
        row(&[Transaction(Write), Topic(Write)], move |t| {
            let mut request = produce(t.topic, 1);
            request.transactional_id = Some(id());
            request
        }),
        row(&[Transaction(Write), Topic(Write)], move |t| {
            let topic = message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                name: named(t.topic),
                partitions: vec![0]
            });
            message!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: id(),
                v3_and_below_topics: vec![topic]
            })
        }),
        row(&[Transaction(Write), Group(Read)], move |t| {
            message!(AddOffsetsToTxnRequest {
                transactional_id: id(),
                group_id: named(t.group)
            })
        }),
        row(&[Transaction(Write), Group(Read)], move |t| {
            let topic = message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
                name: named(t.topic),
                partitions: vec![m::txn_offset_commit_request::TxnOffsetCommitRequestPartition::default()]
            });
            message!(TxnOffsetCommitRequest {
                transactional_id: id(),
                group_id: named(t.group),
                topics: vec![topic]
            })
        }),
        row(&[Transaction(Write)], move |_| {
            message!(EndTxnRequest {
                transactional_id: id()
            })
        }),
        row(&[Transaction(Describe)], move |_| {
            message!(DescribeTransactionsRequest {
                transactional_ids: vec![id()]
            })
        }),
        row(&[Cluster(Alter)], |t| {
            let topic = message!(write_txn_markers_request::WritableTxnMarkerTopic {
                name: named(t.topic),
                partition_indexes: vec![0]
            });
            let marker = message!(write_txn_markers_request::WritableTxnMarker { topics: vec![topic] });
            message!(WriteTxnMarkersRequest {
                markers: vec![marker]
            })
        }),
    ]
}

fn share_rows() -> Vec<Row> {
    let fetch = |t: &Target| {
        let one = vec![m::share_fetch_request::FetchPartition::default()];
        let topic = message!(share_fetch_request::FetchTopic {
            topic_id: t.topic_id.0,
            partitions: one
        });
        message!(ShareFetchRequest {
            group_id: Some(named(t.group)),
            member_id: Some(named("m")),
            max_records: 1,
            topics: vec![topic]
        })
    };
    let rows = vec![
        row(&[Group(Read), Topic(Describe)], |t| {
            message!(ShareGroupHeartbeatRequest {
                group_id: named(t.group),
                member_id: named("m"),
                subscribed_topic_names: Some(vec![named(t.topic)])
            })
        }),
        row(&[Group(Describe), TopicListed], |t| {
            message!(ShareGroupDescribeRequest {
                group_ids: vec![named(t.group)]
            })
        }),
        row(&[Group(Read)], |t| {
            message!(ShareGroupHeartbeatRequest {
                group_id: named(t.group),
                member_id: named("m"),
                member_epoch: -1
            })
        }),
        row(&[Group(Read), Topic(Read)], fetch),
        row(&[Group(Read)], |t| {
            message!(ShareAcknowledgeRequest {
                group_id: Some(named(t.group)),
                member_id: Some(named("m"))
            })
        }),
        row(&[Group(Describe), TopicListed], |t| {
            let group = message!(
                describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                    group_id: named(t.group),
                    topics: None
                }
            );
            message!(DescribeShareGroupOffsetsRequest { groups: vec![group] })
        }),
        row(&[Group(Read), Topic(Read)], |t| {
            let one =
                vec![m::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition::default()];
            let topic = message!(
                alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
                    topic_name: named(t.topic),
                    partitions: one
                }
            );
            message!(AlterShareGroupOffsetsRequest {
                group_id: named(t.group),
                topics: vec![topic]
            })
        }),
        row(&[Group(Delete), Topic(Read)], |t| {
            let topic = message!(
                delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
                    topic_name: named(t.topic)
                }
            );
            message!(DeleteShareGroupOffsetsRequest {
                group_id: named(t.group),
                topics: vec![topic]
            })
        }),
        row(&[Group(Delete)], |t| {
            message!(DeleteGroupsRequest {
                groups_names: vec![named(t.group)]
            })
        }),
    ];
    // The test's client writes only each API's oldest version. The newer ones have the same
    // handler.
    let oldest = |row: Row| Row {
        versions: *row.versions.start()..=*row.versions.start(),
        ..row
    };
    rows.into_iter().map(oldest).collect()
}

/// Returns all other rows. The last one deletes the topic.
fn rows() -> Vec<Row> {
    let rows = [
        record_rows(),
        offset_rows(),
        member_rows(),
        cluster_rows(),
        security_rows(),
        topic_rows(),
    ];
    rows.into_iter().flatten().collect()
}

#[test]
fn sec1_every_kafka_api_has_a_row() {
    let before_login = [
        ApiKey::ApiVersions,
        ApiKey::SaslHandshake,
        ApiKey::SaslAuthenticate,
    ];
    let apis = APIS.iter().filter(|api| !before_login.contains(&api.key));
    let in_table: BTreeSet<_> = rows()
        .into_iter()
        .chain(share_rows())
        .chain(transaction_rows())
        .map(|row| row.name)
        .collect();
    assert_eq!(in_table, apis.map(|api| format!("{:?}", api.key)).collect());
}

#[tokio::test]
async fn sec1_kafka_apis_need_exactly_their_rights() {
    walk::check(&rows()).await;
}

#[tokio::test]
async fn sec1_transaction_apis_need_exactly_their_rights() {
    walk::check(&transaction_rows()).await;
}

#[tokio::test]
async fn sec1_share_group_apis_need_exactly_their_rights() {
    let rig = super::rig::Rig::with_queue().await;
    walk::check_at(&rig, &share_rows()).await;
}
