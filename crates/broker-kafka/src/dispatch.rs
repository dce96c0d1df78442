//! Routes each API to its handler.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures::FutureExt;
use tidelog_broker_net::Charge;
use tidelog_kafka::apis::ServedRequest;
use tidelog_kafka::messages::ApiKey;
use tidelog_kafka::messages::{ApiVersionsRequest, ApiVersionsResponse};
use tidelog_kafka::{HELD_PER_BYTE, ProtocolError, Request, versions};

use crate::call::Call;
use crate::parting::LastRequest;
use crate::response::{PendingResponse, Response, immediate};
use crate::{
    acls, cluster, commits, configs, consumer_heartbeat, credentials, fetch, group_admin, groups, members,
    moves, offsets, partitions, produce, producers, quotas, share, tools, topics, transaction_admin,
    transactions, unsupported,
};

/// Software name of the Sarama client. If FindCoordinator returns no transaction coordinator,
/// Sarama retries 50 times.
const SARAMA: &str = "sarama";
/// Maximum number of partitions, topics or members in a request on an async worker.
const MAX_QUICK_ENTRIES: usize = 1024;
const MAX_QUICK_BYTES: usize = 4 * 1024 * 1024;
/// The memory of a partition that waits with its result, and of any other entry, in bytes.
const PARTITION_BYTES: usize = 512;
const ENTRY_BYTES: usize = 256;

/// Starts the work that must happen as soon as a request arrives, and returns a future for the
/// remaining work. Sets `held` to the amount of memory that the future uses.
pub(crate) async fn begin(call: Call, request: Request, held: &mut Charge) -> PendingResponse {
    let (api, name, began) = (Arc::clone(&call.api), call.info.api.name, Instant::now());
    let (key, bytes) = (call.info.api.key, request.size_bytes());
    let few_entries = request.entry_count(MAX_QUICK_ENTRIES);
    let (entries, request) = if let Some(entries) = few_entries {
        (entries, request)
    } else {
        let counting = async move { (request.entry_count(usize::MAX).unwrap_or(0), request) };
        api.resources.cpu.run(&call.caller.party(), counting).await
    };
    held.set(match key {
        ApiKey::Produce => bytes + entries * PARTITION_BYTES,
        // Both the request and the coordinator hold a copy of the offsets.
        ApiKey::OffsetCommit => 2 * HELD_PER_BYTE * bytes,
        ApiKey::ListOffsets | ApiKey::DeleteRecords => HELD_PER_BYTE * bytes + entries * PARTITION_BYTES,
        _ => (HELD_PER_BYTE * bytes).max(entries * ENTRY_BYTES),
    });
    if call.usage.is_shed() {
        return immediate(Response::Close);
    }
    let is_heavy = few_entries.is_none() || bytes > MAX_QUICK_BYTES;
    let long = (is_heavy || !is_quick(key)).then(|| call.caller.party());
    let (pending, refused_bytes) = match &long {
        Some(party) if is_heavy => api.resources.cpu.run(party, start(call, request)).await,
        _ => start(call, request).await,
    };
    if key == ApiKey::Produce {
        held.set(refused_bytes.max(entries * PARTITION_BYTES));
    }
    Box::pin(async move {
        let response = match long {
            Some(party) => api.resources.cpu.run(&party, pending).await,
            None => pending.await,
        };
        api.metrics.durations.request("kafka", name, began.elapsed());
        response
    })
}

/// True if light requests stay on the async workers, because every message waits for them. All
/// others run on the threads for long work.
const fn is_quick(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::Produce
            | ApiKey::OffsetCommit
            | ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ApiVersions
            | ApiKey::Fetch
            | ApiKey::LeaveGroup
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::ShareFetch
            | ApiKey::ShareAcknowledge
            | ApiKey::AddPartitionsToTxn
            | ApiKey::AddOffsetsToTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::EndTxn
    )
}

/// Returns the remaining work, and the memory of a produce's refusals.
async fn start(call: Call, request: Request) -> (PendingResponse, usize) {
    match call.info.api.key {
        ApiKey::Produce => produce::begin(call, request).await,
        ApiKey::OffsetCommit => (commits::begin(call, request).await, 0),
        _ => (route(call, request), 0),
    }
}

fn route(call: Call, request: Request) -> PendingResponse {
    match call.info.api.key {
        ApiKey::Fetch => Box::pin(fetch::handle(call, request)),
        ApiKey::ApiVersions => handle(call, request, api_versions),
        ApiKey::Metadata => handle(call, request, cluster::metadata),
        ApiKey::DescribeCluster => handle(call, request, cluster::describe),
        ApiKey::FindCoordinator => {
            let connection = Arc::clone(&call.connection);
            fetch::ahead_of(connection, handle(call, request, cluster::find_coordinator))
        }
        ApiKey::JoinGroup => handle(call, request, members::join),
        ApiKey::SyncGroup => handle(call, request, members::sync),
        ApiKey::Heartbeat => handle(call, request, members::heartbeat),
        ApiKey::LeaveGroup => {
            LastRequest::of(&call, &request).completes(handle(call, request, members::leave))
        }
        ApiKey::ConsumerGroupHeartbeat => consumer_heartbeat::begin(call, request),
        ApiKey::ConsumerGroupDescribe => handle(call, request, group_admin::describe_consumers),
        ApiKey::ShareGroupHeartbeat => {
            LastRequest::of(&call, &request).completes(handle(call, request, share::members::heartbeat))
        }
        ApiKey::ShareFetch => Box::pin(share::fetch::fetch(call, request)),
        ApiKey::ShareAcknowledge => {
            LastRequest::of(&call, &request).completes(Box::pin(share::fetch::acknowledge(call, request)))
        }
        ApiKey::ShareGroupDescribe => handle(call, request, share::admin::describe),
        ApiKey::DescribeShareGroupOffsets => Box::pin(share::admin::describe_offsets(call, request)),
        ApiKey::AlterShareGroupOffsets => handle(call, request, share::admin::alter_offsets),
        ApiKey::DeleteShareGroupOffsets => handle(call, request, share::admin::delete_offsets),
        ApiKey::ListGroups => handle(call, request, group_admin::list),
        ApiKey::DescribeGroups => handle(call, request, group_admin::describe),
        ApiKey::DeleteGroups => handle(call, request, group_admin::delete),
        ApiKey::OffsetDelete => handle(call, request, groups::delete),
        ApiKey::OffsetFetch => handle(call, request, groups::fetch),
        ApiKey::ListOffsets => handle(call, request, offsets::list),
        ApiKey::OffsetForLeaderEpoch => handle(call, request, offsets::end_of_epoch),
        ApiKey::DeleteRecords => handle(call, request, offsets::delete_records),
        ApiKey::InitProducerId => handle(call, request, produce::init_producer),
        ApiKey::CreateTopics => handle(call, request, topics::create),
        ApiKey::DeleteTopics => handle(call, request, topics::delete),
        ApiKey::CreatePartitions => handle(call, request, topics::add_partitions),
        ApiKey::DescribeConfigs => Box::pin(async move { configs::describe(&call, request) }),
        ApiKey::AlterConfigs => handle(call, request, configs::replace),
        ApiKey::IncrementalAlterConfigs => handle(call, request, configs::alter),
        ApiKey::DescribeAcls => handle(call, request, acls::describe),
        ApiKey::CreateAcls => handle(call, request, acls::create),
        ApiKey::DeleteAcls => handle(call, request, acls::delete),
        ApiKey::DescribeClientQuotas => handle(call, request, quotas::describe),
        ApiKey::DescribeLogDirs => handle(call, request, tools::describe_disk),
        ApiKey::ListConfigResources => handle(call, request, tools::list_with_configs),
        ApiKey::DescribeQuorum => handle(call, request, tools::describe_quorum),
        ApiKey::ElectLeaders => handle(call, request, partitions::elect_leaders),
        ApiKey::ListPartitionReassignments => handle(call, request, moves::list),
        ApiKey::DescribeTopicPartitions => handle(call, request, partitions::describe),
        ApiKey::AlterPartitionReassignments => handle(call, request, moves::alter),
        ApiKey::UnregisterBroker => handle(call, request, moves::unregister),
        ApiKey::AlterClientQuotas => handle(call, request, quotas::alter),
        ApiKey::DescribeUserScramCredentials => handle(call, request, credentials::describe),
        ApiKey::AlterUserScramCredentials => handle(call, request, credentials::alter),
        ApiKey::UpdateFeatures => handle(call, request, unsupported::update_features),
        ApiKey::DescribeProducers => handle(call, request, producers::describe),
        ApiKey::AddPartitionsToTxn => handle_or_close(call, request, transactions::add_partitions),
        ApiKey::AddOffsetsToTxn => handle_or_close(call, request, transactions::add_offsets),
        ApiKey::TxnOffsetCommit => handle_or_close(call, request, transactions::commit_offsets),
        ApiKey::EndTxn => handle_or_close(call, request, transactions::end),
        ApiKey::ListTransactions => handle(call, request, transaction_admin::list),
        ApiKey::DescribeTransactions => handle(call, request, transaction_admin::describe),
        ApiKey::WriteTxnMarkers => handle(call, request, transaction_admin::abort_hanging),
        // The connection handles SASL itself, and ApiVersions does not advertise the other APIs.
        key => {
            let refused = ProtocolError::Unsupported {
                key: key as i16,
                version: call.info.version,
                correlation_id: call.info.correlation_id,
            };
            immediate(call.api.close_for(&refused, &call.caller))
        }
    }
}

/// Responds with the result of `handler`. The request is decoded only when it reaches the front of
/// the queue.
fn handle<M, A>(
    call: Call,
    request: Request,
    handler: impl FnOnce(Call, M) -> A + Send + 'static,
) -> PendingResponse
where
    M: ServedRequest + Send,
    M::Response: Send + Sync,
    A: Future<Output = M::Response> + Send,
{
    handle_or_close(call, request, |call, message| handler(call, message).map(Some))
}

/// Like [`handle`], but closes the connection if the handler has no response.
fn handle_or_close<M, A>(
    call: Call,
    request: Request,
    handler: impl FnOnce(Call, M) -> A + Send + 'static,
) -> PendingResponse
where
    M: ServedRequest + Send,
    M::Response: Send + Sync,
    A: Future<Output = Option<M::Response>> + Send,
{
    Box::pin(async move {
        match call.read::<M>(request) {
            Ok(message) => {
                let response = handler(call.clone(), message).await;
                response.map_or(Response::Close, |response| call.respond::<M>(&response))
            }
            Err(ended) => ended,
        }
    })
}

async fn api_versions(call: Call, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let software = request.client_software_name.as_str();
    call.connection.kept_positions.note_software(software);
    let shows_coordinator_error = !software.is_empty() && software != SARAMA;
    call.connection
        .shows_coordinator_error
        .store(shows_coordinator_error, Ordering::Relaxed);
    versions::response(&request, call.version(), call.api.cluster.has_queues())
}
