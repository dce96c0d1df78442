//! The fake brokers' Admin service: metadata, and descriptions of topics and of the cluster.

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_proto::v1::admin_server::Admin;
use tidelog_types::ErrorCode;
use tonic::{Request, Response, Status};

use super::broker::Broker;
use super::model::{Model, refusal};
use super::partition::Partition;
use super::records::topic_id;

impl Admin for Broker {
    async fn metadata(
        &self,
        request: Request<v1::MetadataRequest>,
    ) -> Result<Response<v1::MetadataResponse>, Status> {
        self.until_thawed().await;
        let request = request.into_inner();
        super::broker::check_count(request.topics.len())?;
        let (names, next_token) = self.model.change(|model| {
            model.received.metadata += 1;
            model.page(request.topics, request.page)
        });
        let model = self.model.read();
        let brokers = model.addresses.iter().map(|(id, address)| v1::BrokerNode {
            broker_id: *id,
            address: address.clone(),
            alive: true,
            sick: model.faults.sick == Some(*id),
        });
        Ok(Response::new(v1::MetadataResponse {
            brokers: brokers.collect(),
            topics: names.into_iter().map(|name| topic(&model, name)).collect(),
            next_token,
            ..Default::default()
        }))
    }

    async fn describe_topic(
        &self,
        request: Request<v1::DescribeTopicRequest>,
    ) -> Result<Response<v1::DescribeTopicResponse>, Status> {
        let request = request.into_inner();
        let ((partitions, next_token), id) = self.model.change(|model| {
            let known = model.partitions.iter().filter(|(key, _)| key.0 == request.name);
            let known = known.map(|((_, index), partition)| v1::PartitionDescription {
                partition: *index,
                leader: partition.leadership.by,
                ..Default::default()
            });
            let known = known.collect();
            (
                model.page(known, request.page),
                model.faults.described_as.pop_front(),
            )
        });
        let id = id.unwrap_or_else(|| topic_id(&request.name));
        Ok(Response::new(v1::DescribeTopicResponse {
            name: request.name,
            topic_id: Bytes::copy_from_slice(id.as_bytes()),
            partitions,
            next_token,
            ..Default::default()
        }))
    }

    /// Creates the topic, and simulates a lost response.
    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> Result<Response<v1::CreateTopicResponse>, Status> {
        let message = request.into_inner();
        self.model.change(|model| {
            if model.partitions.keys().any(|(topic, _)| *topic == message.name) {
                return Ok(Response::new(v1::CreateTopicResponse {
                    error: Some(refusal(ErrorCode::TopicAlreadyExists)),
                    ..Default::default()
                }));
            }
            let partitions = (0..message.partitions).map(|index| (message.name.clone(), index));
            let partitions = partitions.map(|key| (key, Partition::led_by(1)));
            model.partitions.extend(partitions);
            Err(Status::unavailable("the test loses the answer"))
        })
    }

    async fn describe_cluster(
        &self,
        _: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let contact_ms_ago = self.model.read().faults.cut_off_ms.get(&self.id).copied();
        Ok(Response::new(v1::DescribeClusterResponse {
            answered_by: Some(v1::BrokerStanding {
                broker_id: self.id,
                contact_ms_ago,
                stale: contact_ms_ago.is_some(),
                unready_reasons: Vec::new(),
            }),
            ..Default::default()
        }))
    }

    unserved! {
        delete_topic(DeleteTopicRequest) -> DeleteTopicResponse;
        restore_topic(RestoreTopicRequest) -> RestoreTopicResponse;
        add_partitions(AddPartitionsRequest) -> AddPartitionsResponse;
        alter_topic_configs(AlterTopicConfigsRequest) -> AlterTopicConfigsResponse;
        list_topics(ListTopicsRequest) -> ListTopicsResponse;
        describe_broker(DescribeBrokerRequest) -> DescribeBrokerResponse;
        describe_load(DescribeLoadRequest) -> DescribeLoadResponse;
        describe_history(DescribeHistoryRequest) -> DescribeHistoryResponse;
        list_connections(ListConnectionsRequest) -> ListConnectionsResponse;
        close_connections(CloseConnectionsRequest) -> CloseConnectionsResponse;
        move_partitions(MovePartitionsRequest) -> MovePartitionsResponse;
        alter_mirror(AlterMirrorRequest) -> AlterMirrorResponse;
        list_mirrors(ListMirrorsRequest) -> ListMirrorsResponse;
        set_move_rate(SetMoveRateRequest) -> SetMoveRateResponse;
        check_bucket(CheckBucketRequest) -> CheckBucketResponse;
        claim_bucket(ClaimBucketRequest) -> ClaimBucketResponse;
        list_restore_points(ListRestorePointsRequest) -> ListRestorePointsResponse;
        create_topic_from_point(CreateTopicFromPointRequest) -> CreateTopicFromPointResponse;
        refill_partitions(RefillPartitionsRequest) -> RefillPartitionsResponse;
        resume_retention(ResumeRetentionRequest) -> ResumeRetentionResponse;
        retire_broker(RetireBrokerRequest) -> RetireBrokerResponse;
        set_voters(SetVotersRequest) -> SetVotersResponse;
        list_placements(ListPlacementsRequest) -> ListPlacementsResponse;
        update_features(UpdateFeaturesRequest) -> UpdateFeaturesResponse;
    }
}

fn topic(model: &Model, name: String) -> v1::TopicMetadata {
    let known = model.partitions.iter().filter(|((topic, _), _)| *topic == name);
    let partitions: Vec<_> = known
        .map(|((_, index), partition)| {
            let led = partition.reported.unwrap_or(partition.leadership);
            v1::PartitionMetadata {
                partition: *index,
                leader: led.by,
                leader_epoch: led.epoch,
            }
        })
        .collect();
    let is_unknown = partitions.is_empty();
    v1::TopicMetadata {
        topic_id: Bytes::copy_from_slice(topic_id(&name).as_bytes()),
        error: is_unknown.then(|| refusal(ErrorCode::UnknownTopicOrPartition)),
        name,
        internal: false,
        partitions,
        message_id_window_ms: 0,
    }
}
