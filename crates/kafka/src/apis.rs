//! The table of served APIs and their versions. It drives the ApiVersions response, the decoder,
//! and the mapping from request type to response type.

use kafka_protocol::messages::{self, ApiKey};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use crate::shape::{Shape, cluster, groups, records, share, tools, transactions};

/// A Kafka API and the versions in which it is served.
#[derive(Debug)]
pub struct Api {
    /// The API key.
    pub key: ApiKey,
    /// The name of the key, such as "Produce".
    pub name: &'static str,
    /// The lowest version announced to clients.
    pub announced_from: i16,
    /// The lowest version served. Lower versions are announced only because clients check for them:
    /// without Produce v0, librdkafka sends everything uncompressed (KAFKA-18659).
    pub served_from: i16,
    /// The highest version that is announced and served.
    pub until: i16,
    pub(crate) shape: &'static Shape,
}

/// A request message of a served API.
pub trait ServedRequest: Decodable {
    /// The API that the request belongs to.
    const KEY: ApiKey;
    /// The matching response message.
    type Response: Encodable + HeaderVersion;
}

macro_rules! apis {
    ($($key:ident $announced:literal $(($served:literal))? to $until:literal, $request:ident => $answer:ident, $shape:path;)*) => {
        /// All served APIs, sorted by key.
        pub const APIS: &[Api] = &[$(Api {
            key: ApiKey::$key,
            name: stringify!($key),
            announced_from: $announced,
            served_from: apis!(@served $announced $($served)?),
            until: $until,
            shape: &$shape,
        },)*];

        $(impl ServedRequest for messages::$request {
            const KEY: ApiKey = ApiKey::$key;
            type Response = messages::$answer;
        })*
    };
    (@served $announced:literal) => { $announced };
    (@served $announced:literal $served:literal) => { $served };
}

// Each row holds the API key, the lowest announced version, and the highest version. If the lowest
// served version differs from the lowest announced one, it follows in parentheses.
//
// Higher versions are not served, for these reasons:
//
// - Produce 13, OffsetCommit 10 and OffsetFetch 10 identify topics by id only.
// - Fetch 17 and 18 are for followers.
// - ListOffsets 11 is unknown to kafka-protocol.
// - FindCoordinator 6 finds share coordinators, which only brokers ask for.
// - AddPartitionsToTxn 4 and 5 are for brokers.
// - Metadata 13 only adds an error.
apis! {
    Produce 0 (3) to 12, ProduceRequest => ProduceResponse, records::PRODUCE;
    Fetch 4 to 16, FetchRequest => FetchResponse, records::FETCH;
    ListOffsets 1 to 10, ListOffsetsRequest => ListOffsetsResponse, records::LIST_OFFSETS;
    Metadata 0 to 12, MetadataRequest => MetadataResponse, cluster::METADATA;
    OffsetCommit 2 to 9, OffsetCommitRequest => OffsetCommitResponse, groups::OFFSET_COMMIT;
    OffsetFetch 1 to 9, OffsetFetchRequest => OffsetFetchResponse, groups::OFFSET_FETCH;
    FindCoordinator 0 to 5,
        FindCoordinatorRequest => FindCoordinatorResponse, groups::FIND_COORDINATOR;
    JoinGroup 0 to 9, JoinGroupRequest => JoinGroupResponse, groups::JOIN_GROUP;
    Heartbeat 0 to 4, HeartbeatRequest => HeartbeatResponse, groups::HEARTBEAT;
    LeaveGroup 0 to 5, LeaveGroupRequest => LeaveGroupResponse, groups::LEAVE_GROUP;
    SyncGroup 0 to 5, SyncGroupRequest => SyncGroupResponse, groups::SYNC_GROUP;
    DescribeGroups 0 to 6, DescribeGroupsRequest => DescribeGroupsResponse, groups::DESCRIBE_GROUPS;
    ListGroups 0 to 5, ListGroupsRequest => ListGroupsResponse, groups::LIST_GROUPS;
    SaslHandshake 0 to 1,
        SaslHandshakeRequest => SaslHandshakeResponse, tools::SASL_HANDSHAKE;
    ApiVersions 0 to 4, ApiVersionsRequest => ApiVersionsResponse, cluster::API_VERSIONS;
    CreateTopics 2 to 7, CreateTopicsRequest => CreateTopicsResponse, cluster::CREATE_TOPICS;
    DeleteTopics 1 to 6, DeleteTopicsRequest => DeleteTopicsResponse, cluster::DELETE_TOPICS;
    DeleteRecords 0 to 2, DeleteRecordsRequest => DeleteRecordsResponse, records::DELETE_RECORDS;
    InitProducerId 0 to 5,
        InitProducerIdRequest => InitProducerIdResponse, records::INIT_PRODUCER_ID;
    OffsetForLeaderEpoch 2 to 4,
        OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse, records::OFFSET_FOR_LEADER_EPOCH;
    AddPartitionsToTxn 0 to 3,
        AddPartitionsToTxnRequest => AddPartitionsToTxnResponse, transactions::ADD_PARTITIONS;
    AddOffsetsToTxn 0 to 4, AddOffsetsToTxnRequest => AddOffsetsToTxnResponse, transactions::ADD_OFFSETS;
    EndTxn 0 to 5, EndTxnRequest => EndTxnResponse, transactions::END;
    WriteTxnMarkers 1 to 1, WriteTxnMarkersRequest => WriteTxnMarkersResponse, transactions::WRITE_MARKERS;
    TxnOffsetCommit 0 to 5, TxnOffsetCommitRequest => TxnOffsetCommitResponse, transactions::OFFSET_COMMIT;
    DescribeAcls 1 to 3, DescribeAclsRequest => DescribeAclsResponse, tools::DESCRIBE_ACLS;
    CreateAcls 1 to 3, CreateAclsRequest => CreateAclsResponse, tools::CREATE_ACLS;
    DeleteAcls 1 to 3, DeleteAclsRequest => DeleteAclsResponse, tools::DELETE_ACLS;
    DescribeConfigs 1 to 4,
        DescribeConfigsRequest => DescribeConfigsResponse, cluster::DESCRIBE_CONFIGS;
    AlterConfigs 0 to 2, AlterConfigsRequest => AlterConfigsResponse, cluster::ALTER_CONFIGS;
    DescribeLogDirs 1 to 4,
        DescribeLogDirsRequest => DescribeLogDirsResponse, tools::DESCRIBE_LOG_DIRS;
    SaslAuthenticate 0 to 2,
        SaslAuthenticateRequest => SaslAuthenticateResponse, tools::SASL_AUTHENTICATE;
    CreatePartitions 0 to 3,
        CreatePartitionsRequest => CreatePartitionsResponse, cluster::CREATE_PARTITIONS;
    DeleteGroups 0 to 2, DeleteGroupsRequest => DeleteGroupsResponse, groups::DELETE_GROUPS;
    ElectLeaders 0 to 2, ElectLeadersRequest => ElectLeadersResponse, tools::ELECT_LEADERS;
    IncrementalAlterConfigs 0 to 1,
        IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse, cluster::INCREMENTAL_ALTER_CONFIGS;
    AlterPartitionReassignments 0 to 1,
        AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse, tools::ALTER_PARTITION_REASSIGNMENTS;
    ListPartitionReassignments 0 to 0,
        ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse, tools::LIST_PARTITION_REASSIGNMENTS;
    OffsetDelete 0 to 0, OffsetDeleteRequest => OffsetDeleteResponse, groups::OFFSET_DELETE;
    DescribeClientQuotas 0 to 1,
        DescribeClientQuotasRequest => DescribeClientQuotasResponse, tools::DESCRIBE_CLIENT_QUOTAS;
    AlterClientQuotas 0 to 1,
        AlterClientQuotasRequest => AlterClientQuotasResponse, tools::ALTER_CLIENT_QUOTAS;
    DescribeUserScramCredentials 0 to 0,
        DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse, tools::DESCRIBE_USER_SCRAM_CREDENTIALS;
    AlterUserScramCredentials 0 to 0,
        AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse, tools::ALTER_USER_SCRAM_CREDENTIALS;
    DescribeQuorum 0 to 2, DescribeQuorumRequest => DescribeQuorumResponse, tools::DESCRIBE_QUORUM;
    UpdateFeatures 0 to 2,
        UpdateFeaturesRequest => UpdateFeaturesResponse, tools::UPDATE_FEATURES;
    DescribeCluster 0 to 2,
        DescribeClusterRequest => DescribeClusterResponse, cluster::DESCRIBE_CLUSTER;
    DescribeProducers 0 to 0,
        DescribeProducersRequest => DescribeProducersResponse, tools::DESCRIBE_PRODUCERS;
    UnregisterBroker 0 to 0, UnregisterBrokerRequest => UnregisterBrokerResponse, tools::UNREGISTER_BROKER;
    DescribeTransactions 0 to 0,
        DescribeTransactionsRequest => DescribeTransactionsResponse, transactions::DESCRIBE;
    ListTransactions 0 to 2,
        ListTransactionsRequest => ListTransactionsResponse, transactions::LIST;
    ConsumerGroupHeartbeat 0 to 1,
        ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse, groups::CONSUMER_GROUP_HEARTBEAT;
    ConsumerGroupDescribe 0 to 1,
        ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse, groups::CONSUMER_GROUP_DESCRIBE;
    ListConfigResources 0 to 1,
        ListConfigResourcesRequest => ListConfigResourcesResponse, tools::LIST_CONFIG_RESOURCES;
    DescribeTopicPartitions 0 to 0,
        DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse, tools::DESCRIBE_TOPIC_PARTITIONS;
    ShareGroupHeartbeat 1 to 1,
        ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse, share::HEARTBEAT;
    ShareGroupDescribe 1 to 1, ShareGroupDescribeRequest => ShareGroupDescribeResponse, share::DESCRIBE;
    ShareFetch 1 to 2, ShareFetchRequest => ShareFetchResponse, share::FETCH;
    ShareAcknowledge 1 to 2, ShareAcknowledgeRequest => ShareAcknowledgeResponse, share::ACKNOWLEDGE;
    DescribeShareGroupOffsets 0 to 1,
        DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse, share::DESCRIBE_OFFSETS;
    AlterShareGroupOffsets 0 to 0,
        AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse, share::ALTER_OFFSETS;
    DeleteShareGroupOffsets 0 to 0,
        DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse, share::DELETE_OFFSETS;
}

impl Api {
    /// Returns the API with this key, if the given version is served.
    pub fn serving(key: i16, version: i16) -> Option<&'static Self> {
        let api = APIS.iter().find(|api| api.key as i16 == key)?;
        (api.served_from..=api.until).contains(&version).then_some(api)
    }
}
