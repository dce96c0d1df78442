//! The rows of Kafka's protocol.

use bytes::Bytes;
use kafka_protocol::messages;
use kafka_protocol::protocol::StrBytes;
use tidelog_client::producer::Compression;
use tidelog_types::ErrorCode;

use crate::crowd::fixture::{Fixture, Recipe, SUBSCRIPTION, absent, batch, long_name, random_name};
use crate::crowd::link::{sasl_handshake, sasl_login};
use crate::crowd::row::{Row, kafka};

/// Nearly the most entries that a request may have.
const MANY: usize = 100_000;
/// The entries with which a request of every caller fits into the memory for requests. With
/// [`MANY`], the broker closes most connections before their work begins.
const ADMITTED: usize = 4000;
/// The resource type of topics, in configs and in ACLs.
const TOPIC: i8 = 2;
const ANY: i8 = 1;
const ELECTION_NOT_NEEDED: i32 = 84;

/// Builds a message from some of its fields.
macro_rules! m {
    ($($type:ident)::+) => { messages::$($type)::+::default() };
    ($($type:ident)::+ { $($field:ident: $value:expr),+ $(,)? }) => {{
        let mut message = messages::$($type)::+::default();
        $(message.$field = $value;)+
        message
    }};
}

#[rustfmt::skip]
pub(super) const ROWS: &[Recipe] = &[
    |_| kafka(3, m!(ApiVersionsRequest { client_software_name: s("a"), client_software_version: s("1") })),
    |_| sasl_handshake(),
    |f| sasl_login(f.account.user, &f.account.password),

    |f| produce("uploads", f.bomb(), f.n(1000)).case("bombs").changing(),
    |f| produce("uploads", batch(Compression::None, &[f.text(15 << 20).as_bytes()]), f.n(6))
        .case("large").changing(),
    |f| produce("checked", f.costly_batch(), f.n(100)).case("checked").refused(ErrorCode::InvalidRecord),
    |f| fetch(f, "noise", 4).case("noise").returns(f.large()),
    |f| kafka(12, m!(FetchRequest { session_epoch: 0, topics: vec![m!(fetch_request::FetchTopic {
        topic: s("wide"),
        partitions: f.each(10_000, |at| m!(fetch_request::FetchPartition { partition: (at % f.wide().len()) as i32 }))
    })] })).case("session").shows("wide"),
    |f| fetch(f, "empty", MANY).case("long poll"),
    |f| fetch(f, &format!("{:a<249}", absent(0)), MANY)
        .case("absent").refused(ErrorCode::UnknownTopicOrPartition),
    |f| list_offsets(f, MANY),
    |f| list_offsets(f, ADMITTED).case("admitted"),
    |f| kafka(4, m!(OffsetForLeaderEpochRequest {
        topics: vec![m!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
            topic: s("bombs"),
            partitions: f.times(MANY, m!(offset_for_leader_epoch_request::OffsetForLeaderPartition)),
        })],
    })),
    |f| kafka(2, m!(DeleteRecordsRequest {
        timeout_ms: 10_000,
        topics: vec![m!(delete_records_request::DeleteRecordsTopic {
            name: s("uploads"),
            partitions: f.times(MANY, m!(delete_records_request::DeleteRecordsPartition { offset: -1 })),
        })],
    })),
    |f| kafka(0, m!(DescribeProducersRequest { topics: vec![m!(describe_producers_request::TopicRequest {
        name: s(&long_name(0)), partition_indexes: f.each(MANY, |at| at as i32),
    })] })).refused(ErrorCode::UnknownTopicOrPartition),

    |_| kafka(12, m!(MetadataRequest { topics: None, include_topic_authorized_operations: true }))
        .case("all").shows("many-"),
    |f| kafka(12, m!(MetadataRequest {
        allow_auto_topic_creation: false,
        topics: Some(f.each(MANY, |at| m!(metadata_request::MetadataRequestTopic {
            name: Some(s(&absent(at))),
        }))),
    })).case("absent").refused(ErrorCode::UnknownTopicOrPartition),
    |_| kafka(0, m!(DescribeTopicPartitionsRequest)).shows("many-"),
    |f| create_topics(&f.each(1000, |_| f.fresh()), false),
    |f| create_topics(&f.each(MANY, absent), true).case("validation"),
    |f| create_topics(&f.each(ADMITTED, absent), true).case("admitted validation"),
    |f| {
        let names = f.each(32, |_| f.fresh());
        let topic_names = names.iter().map(|name| s(name)).collect();
        kafka(5, m!(DeleteTopicsRequest { timeout_ms: 10_000 }).with_topic_names(topic_names))
            .after(create_topics(&names, false))
    },
    |f| kafka(3, m!(CreatePartitionsRequest {
        validate_only: true,
        topics: f.times(MANY, m!(create_partitions_request::CreatePartitionsTopic {
            name: s("uploads"), count: f.n(10_000) as i32, assignments: None,
        })),
    })),
    |f| kafka(4, m!(DescribeConfigsRequest {
        include_synonyms: true,
        resources: f.each(500, |at| m!(describe_configs_request::DescribeConfigsResource {
            resource_type: TOPIC, resource_name: s(&long_name(at)),
        })),
    })).shows("retention.ms"),
    |f| kafka(2, m!(AlterConfigsRequest {
        resources: f.each(10_000, |at| m!(alter_configs_request::AlterConfigsResource {
            resource_type: TOPIC, resource_name: s("wide"),
            configs: vec![m!(alter_configs_request::AlterableConfig {
                name: s("retention.ms"), value: Some(s(&format!("1{at:09}"))),
            })],
        })),
    })).changing(),
    |f| kafka(1, m!(IncrementalAlterConfigsRequest {
        resources: f.each(10_000, |at| m!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: TOPIC, resource_name: s("wide"),
            configs: vec![m!(incremental_alter_configs_request::AlterableConfig {
                name: s("retention.ms"), value: Some(s(&format!("1{at:09}"))),
            })],
        })),
    })).changing(),
    |_| kafka(1, m!(ListConfigResourcesRequest)).shows("many-"),

    |_| kafka(1, m!(DescribeClusterRequest { include_cluster_authorized_operations: true })),
    |_| kafka(2, m!(DescribeQuorumRequest)),
    |_| kafka(1, m!(UpdateFeaturesRequest)),
    |f| kafka(4, m!(DescribeLogDirsRequest {
        topics: Some(f.each(MANY, |at| m!(describe_log_dirs_request::DescribableLogDirTopic {
            topic: s(&absent(at)),
        }))),
    })),
    |f| kafka(2, m!(ElectLeadersRequest {
        topic_partitions: Some(vec![m!(elect_leaders_request::TopicPartitions {
            topic: s("wide"), partitions: f.times(MANY, 0),
        })]),
    })).status(ELECTION_NOT_NEEDED),
    |f| kafka(0, m!(AlterPartitionReassignmentsRequest {
        topics: vec![m!(alter_partition_reassignments_request::ReassignableTopic {
            name: s("wide"),
            partitions: f.each(1000, |at| m!(alter_partition_reassignments_request::ReassignablePartition {
                partition_index: at as i32, replicas: Some(vec![messages::BrokerId(1)]),
            })),
        })],
    })),
    |_| kafka(0, m!(ListPartitionReassignmentsRequest)),
    |_| kafka(0, m!(UnregisterBrokerRequest { broker_id: messages::BrokerId(1) }))
        .refused(ErrorCode::InvalidRequest).shows("cannot be unregistered"),

    |f| kafka(4, m!(FindCoordinatorRequest { coordinator_keys: f.each(MANY, |at| s(&absent(at))) })),
    |f| join(f, &f.fresh()),
    sync,
    |f| kafka(3, m!(HeartbeatRequest {
        group_id: s("classic"), generation_id: 1, member_id: s(&f.handles.member),
    })),
    |f| kafka(4, m!(LeaveGroupRequest {
        group_id: s("classic"),
        members: f.each(MANY, |at| m!(leave_group_request::MemberIdentity { member_id: s(&absent(at)) })),
    })).refused(ErrorCode::UnknownMemberId),
    |f| kafka(5, m!(DescribeGroupsRequest { groups: f.times(MANY, s("classic")) })).returns(f.n(1_000_000)),
    |f| kafka(4, m!(ListGroupsRequest {
        states_filter: [f.times::<StrBytes>(MANY, s("Empt_")), vec![s("Empty")]].concat(),
    })).shows("many-"),
    |f| consume(&f.fresh(), &[], Some(SUBSCRIPTION)),
    |f| kafka(0, m!(ConsumerGroupDescribeRequest { group_ids: f.times(MANY, s("consumers")) }))
        .after(consume("consumers", &f.each(2000, long_name), None)).shows("many-").changing(),
    |f| commit(f, &f.fresh()),
    |f| fetch_offsets(f, MANY),
    |f| fetch_offsets(f, 8).case("admitted"),
    |f| kafka(0, m!(OffsetDeleteRequest {
        group_id: s("forgetful"),
        topics: vec![m!(offset_delete_request::OffsetDeleteRequestTopic {
            name: s("wide"),
            partitions: f.each(1000, |at| m!(offset_delete_request::OffsetDeleteRequestPartition {
                partition_index: at as i32,
            })),
        })],
    })).after(commit(f, "forgetful")).changing(),
    |f| kafka(2, m!(DeleteGroupsRequest { groups_names: f.each(MANY, |at| s(&absent(at))) }))
        .refused(ErrorCode::GroupIdNotFound),

    |f| share(f, &f.fresh()),
    |f| kafka(1, m!(ShareGroupDescribeRequest { group_ids: f.times(MANY, s("sharers")) }))
        .after(share(f, "sharers")).shows("many-").changing(),
    |f| share_fetch(f, 10_000).shows("delivery_count"),
    |f| kafka(1, m!(ShareAcknowledgeRequest {
        group_id: Some(s("bombs")), member_id: Some(s("m")), share_session_epoch: 1,
        topics: vec![m!(share_acknowledge_request::AcknowledgeTopic {
            topic_id: f.handles.topic_id,
            partitions: vec![m!(share_acknowledge_request::AcknowledgePartition {
                acknowledgement_batches: f.each(MANY / 2, |at| {
                    m!(share_acknowledge_request::AcknowledgementBatch {
                        first_offset: at as i64, last_offset: at as i64, acknowledge_types: vec![0],
                    })
                }),
            })],
        })],
    })).after(share_fetch(f, 0)),
    |f| kafka(0, m!(DescribeShareGroupOffsetsRequest {
        groups: f.each(500, |at| {
            m!(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                group_id: s(&format!("queue-{at}")), topics: None,
            })
        }),
    })).shows("many-"),
    rewind,
    |f| kafka(0, m!(DeleteShareGroupOffsetsRequest {
        group_id: s("rewound"),
        topics: vec![m!(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
            topic_name: s("wide"),
        })],
    })).after(rewind(f)).changing(),

    |f| kafka(4, m!(InitProducerIdRequest {
        transactional_id: Some(s(&(f.fresh() + &f.text(1000)))), transaction_timeout_ms: 60_000,
    })),
    |f| add_partitions(f, "by-kafka", f.handles.kafka_producer),
    add_offsets,
    |f| kafka(3, m!(TxnOffsetCommitRequest {
        transactional_id: s("by-kafka"), group_id: s("pending"),
        producer_id: f.handles.kafka_producer.0.into(), producer_epoch: f.handles.kafka_producer.1,
        topics: vec![m!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: s("wide"),
            partitions: f.each(1000, |at| m!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
                partition_index: at as i32, committed_metadata: Some(s(&f.text(4096))),
            })),
        })],
    })).after(add_offsets(f)).changing(),
    |f| kafka(3, m!(EndTxnRequest {
        transactional_id: s("by-kafka"), committed: true,
        producer_id: f.handles.kafka_producer.0.into(), producer_epoch: f.handles.kafka_producer.1,
    })).after(add_partitions(f, "by-kafka", f.handles.kafka_producer)).changing(),
    |f| kafka(0, m!(DescribeTransactionsRequest {
        transactional_ids: f.each(1000, |at| s(&random_name(at, 1000))),
    })),
    |_| kafka(2, m!(ListTransactionsRequest)).case("all").shows("many-"),
    |f| kafka(2, m!(ListTransactionsRequest { transactional_id_pattern: Some(s(&f.pattern())) }))
        .case("pattern"),
    |f| kafka(1, m!(WriteTxnMarkersRequest { markers: vec![m!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![m!(write_txn_markers_request::WritableTxnMarkerTopic {
            name: s("empty"), partition_indexes: f.times(MANY, 0),
        })],
    })] })).refused(ErrorCode::InvalidTxnState),

    |_| kafka(3, m!(DescribeAclsRequest {
        resource_type_filter: ANY, pattern_type_filter: ANY, operation: ANY, permission_type: ANY,
        resource_name_filter: None, principal_filter: None, host_filter: None,
    })).shows("absent-"),
    |f| kafka(3, m!(CreateAclsRequest { creations: f.each(10_000, |at| m!(create_acls_request::AclCreation {
        resource_type: TOPIC, resource_name: s(&absent(at)), principal: s("User:user-0"), host: s("*"),
        operation: 3, permission_type: 3,
    })) })).changing(),
    |f| kafka(3, m!(DeleteAclsRequest { filters: f.each(MANY, |at| m!(delete_acls_request::DeleteAclsFilter {
        resource_type_filter: ANY, pattern_type_filter: ANY, operation: ANY, permission_type: ANY,
        resource_name_filter: Some(s(&absent(at))), principal_filter: None, host_filter: None,
    })) })),
    |_| kafka(1, m!(DescribeClientQuotasRequest)).shows("user-"),
    |f| kafka(1, m!(AlterClientQuotasRequest {
        entries: f.each(9000, |at| m!(alter_client_quotas_request::EntryData {
            entity: vec![m!(alter_client_quotas_request::EntityData {
                entity_type: s("user"), entity_name: Some(s(&absent(at))),
            })],
            ops: vec![m!(alter_client_quotas_request::OpData { key: s("producer_byte_rate"), value: 1e9 })],
        })),
    })).changing(),
    |f| kafka(0, m!(DescribeUserScramCredentialsRequest {
        users: Some(f.each(MANY, |at| m!(describe_user_scram_credentials_request::UserName {
            name: s(&absent(at)),
        }))),
    })).refused(ErrorCode::ResourceNotFound),
    |f| kafka(0, m!(AlterUserScramCredentialsRequest {
        upsertions: f.each(9000, |at| m!(alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name: s(&absent(at)), mechanism: 1, iterations: 4096,
            salt: Bytes::from_static(&[1; 32]), salted_password: Bytes::from_static(&[1; 32]),
        })),
    })).changing(),
];

/// Returns a string as any of Kafka's types of names.
fn s<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub(super) fn produce(topic: &str, batch: Bytes, count: usize) -> Row {
    let partition = m!(produce_request::PartitionProduceData { records: Some(batch) });
    let topic = m!(produce_request::TopicProduceData {
        name: s(topic),
        partition_data: vec![partition; count]
    });
    kafka(
        9,
        m!(ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic]
        }),
    )
}

fn fetch(f: &Fixture, topic: &str, count: usize) -> Row {
    let partition = m!(fetch_request::FetchPartition {
        partition_max_bytes: i32::MAX
    });
    let topic = m!(fetch_request::FetchTopic {
        topic: s(topic),
        partitions: f.times(count, partition)
    });
    kafka(
        12,
        m!(FetchRequest {
            max_wait_ms: f.n(30_000) as i32,
            min_bytes: 1,
            topics: vec![topic]
        }),
    )
}

fn list_offsets(f: &Fixture, count: usize) -> Row {
    let partition = m!(list_offsets_request::ListOffsetsPartition { timestamp: 2 });
    let topic = m!(list_offsets_request::ListOffsetsTopic {
        name: s("bombs"),
        partitions: f.times(count, partition)
    });
    kafka(6, m!(ListOffsetsRequest { topics: vec![topic] })).shows("timestamp: 2")
}

fn fetch_offsets(f: &Fixture, count: usize) -> Row {
    let group = |at: usize| {
        m!(offset_fetch_request::OffsetFetchRequestGroup {
            group_id: s(&format!("many-offsets-{}", at % f.n(8))),
            topics: None
        })
    };
    kafka(
        9,
        m!(OffsetFetchRequest {
            groups: f.each(count, group)
        }),
    )
    .shows("wide")
}

fn create_topics(names: &[String], only_validates: bool) -> Row {
    let topics = names.iter().map(|name| {
        m!(create_topics_request::CreatableTopic {
            name: s(name),
            num_partitions: 1,
            replication_factor: 1
        })
    });
    kafka(
        7,
        m!(CreateTopicsRequest {
            topics: topics.collect(),
            validate_only: only_validates
        }),
    )
}

pub(crate) fn join(f: &Fixture, group: &str) -> Row {
    let protocol = m!(join_group_request::JoinGroupRequestProtocol {
        name: s("range"),
        metadata: f.text(1_000_000).into()
    });
    let request = m!(JoinGroupRequest {
        group_id: s(group),
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: s("crowd"),
        protocols: vec![protocol]
    });
    kafka(3, request).returns(f.n(1_000_000))
}

pub(crate) fn sync(f: &Fixture) -> Row {
    let assignment = m!(sync_group_request::SyncGroupRequestAssignment {
        member_id: s(&f.handles.member),
        assignment: f.text(1_000_000).into()
    });
    let request = m!(SyncGroupRequest {
        group_id: s("classic"),
        generation_id: 1,
        member_id: s(&f.handles.member),
        assignments: vec![assignment]
    });
    kafka(3, request).returns(f.n(1_000_000))
}

fn consume(group: &str, topics: &[String], pattern: Option<&str>) -> Row {
    let request = m!(ConsumerGroupHeartbeatRequest {
        group_id: s(group),
        member_id: s("m"),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|name| s(name)).collect()),
        subscribed_topic_regex: pattern.map(s),
        topic_partitions: Some(Vec::new())
    });
    kafka(1, request)
}

fn commit(f: &Fixture, group: &str) -> Row {
    commit_with(f, group, 4096)
}

pub(super) fn commit_with(f: &Fixture, group: &str, metadata_bytes: usize) -> Row {
    let partition = m!(offset_commit_request::OffsetCommitRequestPartition {
        committed_metadata: Some(s(&f.text(metadata_bytes)))
    });
    let topic = m!(offset_commit_request::OffsetCommitRequestTopic {
        name: s("wide"),
        partitions: f.each(1000, |at| partition.clone().with_partition_index(at as i32))
    });
    kafka(
        8,
        m!(OffsetCommitRequest {
            group_id: s(group),
            topics: vec![topic]
        }),
    )
}

fn share(f: &Fixture, group: &str) -> Row {
    let request = m!(ShareGroupHeartbeatRequest {
        group_id: s(group),
        member_id: s("m"),
        subscribed_topic_names: Some(f.each(100, |at| s(&long_name(at))))
    });
    kafka(1, request)
}

fn share_fetch(f: &Fixture, wait_ms: i32) -> Row {
    let topic = m!(share_fetch_request::FetchTopic {
        topic_id: f.handles.topic_id,
        partitions: vec![m!(share_fetch_request::FetchPartition)]
    });
    let request = m!(ShareFetchRequest {
        group_id: Some(s("bombs")),
        member_id: Some(s("m")),
        max_wait_ms: wait_ms,
        min_bytes: 1,
        max_records: 1000,
        topics: vec![topic]
    });
    kafka(1, request)
}

fn rewind(f: &Fixture) -> Row {
    let partition = m!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition);
    let topic = m!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
            topic_name: s("wide"),
            partitions: f.each(1000, |at| partition.clone().with_partition_index(at as i32))
        }
    );
    kafka(
        0,
        m!(AlterShareGroupOffsetsRequest {
            group_id: s("rewound"),
            topics: vec![topic]
        }),
    )
    .changing()
}

pub(crate) fn add_partitions(f: &Fixture, id: &str, (producer, epoch): (i64, i16)) -> Row {
    let topic = m!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: s("wide"),
        partitions: f.wide()
    });
    let request = m!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: s(id),
        v3_and_below_producer_id: producer.into(),
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: vec![topic]
    });
    kafka(3, request)
}

fn add_offsets(f: &Fixture) -> Row {
    let (producer, epoch) = f.handles.kafka_producer;
    let request = m!(AddOffsetsToTxnRequest {
        transactional_id: s("by-kafka"),
        group_id: s("pending"),
        producer_id: producer.into(),
        producer_epoch: epoch
    });
    kafka(3, request)
}
