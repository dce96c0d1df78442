//! Routes each API to its handler.

use std::sync::atomic::Ordering;

use tidelog_kafka::apis::Served;
use tidelog_kafka::messages::ApiKey;
use tidelog_kafka::messages::{ApiVersionsRequest, ApiVersionsResponse};
use tidelog_kafka::{HELD_PER_BYTE, Refused, Request, versions};

use super::frames::Held;
use super::said::{Begun, at_once, to_its_end};
use super::{
    Call, absent, cluster, commits, configs, fetch, group_admin, groups, members, offsets, partitions,
    polled, produce, producers, tools, topics,
};

/// Without a transaction coordinator, this client retries FindCoordinator 50 times.
const SARAMA: &str = "sarama";

/// Starts the work that must happen on arrival, and returns a future for the rest. `held` accounts
/// for the memory of that future.
pub(super) async fn begin(call: Call, request: Request, held: &mut Held) -> Begun {
    match call.asked.api.key {
        ApiKey::Produce => return produce::begin(call, request, held).await,
        ApiKey::OffsetCommit => return commits::begin(call, request, held).await,
        _ => {}
    }
    held.set(HELD_PER_BYTE * request.size_bytes());
    match call.asked.api.key {
        ApiKey::Fetch => Box::pin(fetch::answer(call, request)),
        ApiKey::ApiVersions => answered(call, request, api_versions),
        ApiKey::Metadata => answered(call, request, cluster::metadata),
        ApiKey::DescribeCluster => answered(call, request, cluster::describe),
        ApiKey::FindCoordinator => answered(call, request, cluster::find_coordinator),
        ApiKey::JoinGroup => answered(call, request, members::join),
        ApiKey::SyncGroup => answered(call, request, members::sync),
        ApiKey::Heartbeat => answered(call, request, members::heartbeat),
        ApiKey::LeaveGroup => to_its_end(answered(call, request, members::leave)),
        ApiKey::ConsumerGroupHeartbeat => polled::begin(call, request),
        ApiKey::ConsumerGroupDescribe => answered(call, request, group_admin::describe_consumers),
        ApiKey::ListGroups => answered(call, request, group_admin::list),
        ApiKey::DescribeGroups => answered(call, request, group_admin::describe),
        ApiKey::DeleteGroups => answered(call, request, group_admin::delete),
        ApiKey::OffsetDelete => answered(call, request, groups::delete),
        ApiKey::OffsetFetch => answered(call, request, groups::fetch),
        ApiKey::ListOffsets => answered(call, request, offsets::list),
        ApiKey::OffsetForLeaderEpoch => answered(call, request, offsets::end_of_epoch),
        ApiKey::DeleteRecords => answered(call, request, offsets::delete_records),
        ApiKey::InitProducerId => answered(call, request, produce::init_producer),
        ApiKey::CreateTopics => answered(call, request, topics::create),
        ApiKey::DeleteTopics => answered(call, request, topics::delete),
        ApiKey::CreatePartitions => answered(call, request, topics::add_partitions),
        ApiKey::DescribeConfigs => answered(call, request, configs::describe),
        ApiKey::AlterConfigs => answered(call, request, configs::replace),
        ApiKey::IncrementalAlterConfigs => answered(call, request, configs::alter),
        ApiKey::SaslHandshake => answered(call, request, tools::sasl_handshake),
        ApiKey::SaslAuthenticate => answered(call, request, tools::sasl_authenticate),
        ApiKey::DescribeAcls => answered(call, request, tools::describe_acls),
        ApiKey::CreateAcls => answered(call, request, tools::create_acls),
        ApiKey::DeleteAcls => answered(call, request, tools::delete_acls),
        ApiKey::DescribeClientQuotas => answered(call, request, tools::describe_quotas),
        ApiKey::DescribeLogDirs => answered(call, request, tools::describe_disk),
        ApiKey::ListConfigResources => answered(call, request, tools::list_with_configs),
        ApiKey::DescribeQuorum => answered(call, request, tools::describe_quorum),
        ApiKey::ElectLeaders => answered(call, request, partitions::elect_leaders),
        ApiKey::ListPartitionReassignments => answered(call, request, partitions::list_moves),
        ApiKey::DescribeTopicPartitions => answered(call, request, partitions::describe),
        ApiKey::AlterPartitionReassignments => answered(call, request, absent::move_replicas),
        ApiKey::AlterClientQuotas => answered(call, request, absent::alter_quotas),
        ApiKey::DescribeUserScramCredentials => answered(call, request, absent::describe_users),
        ApiKey::AlterUserScramCredentials => answered(call, request, absent::alter_users),
        ApiKey::UpdateFeatures => answered(call, request, absent::update_features),
        ApiKey::DescribeProducers => answered(call, request, producers::describe),
        ApiKey::ListTransactions => answered(call, request, absent::list_transactions),
        // ApiVersions does not advertise the remaining APIs.
        key => {
            let refused = Refused::Unsupported {
                key: key as i16,
                version: call.asked.version,
                correlation_id: call.asked.correlation_id,
            };
            at_once(call.api.ended_by(&refused, &call.caller))
        }
    }
}

/// Responds with the result of `handler`. The request is decoded only when it reaches the front of
/// the queue.
fn answered<M, A>(call: Call, request: Request, handler: impl FnOnce(Call, M) -> A + Send + 'static) -> Begun
where
    M: Served + Send,
    M::Answer: Send + Sync,
    A: Future<Output = M::Answer> + Send,
{
    Box::pin(async move {
        match call.read::<M>(request) {
            Ok(message) => {
                let answer = handler(call.clone(), message).await;
                call.says::<M>(&answer)
            }
            Err(ended) => ended,
        }
    })
}

async fn api_versions(call: Call, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let software = request.client_software_name.as_str();
    let shows_why = !software.is_empty() && software != SARAMA;
    call.connection.shows_why.store(shows_why, Ordering::Relaxed);
    versions::answer(&request, call.version())
}
