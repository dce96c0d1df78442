//! The Admin service: topics and the cluster.

mod bucket;
mod encode;
mod load;
mod mirrors;
mod moves;
mod unavailable;

use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::bucket::BucketService;
use tidelog_broker::service::cluster::{ClusterDescription, ClusterService};
use tidelog_broker::service::connections::ConnectionService;
use tidelog_broker::service::load::{LoadService, Span};
use tidelog_broker::service::login::Logins;
use tidelog_broker::service::moves::MoveService;
use tidelog_broker::service::queues::QueueService;
use tidelog_broker::service::topics::{
    ConfigChanges, MAX_CREATE_WAIT, NewPartitions, NewTopic, TopicService,
};
use tidelog_broker::service::{Caller, MAX_CHANGE_WAIT, Services, TopicRef};
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::{BrokerLoad, PartitionCounts};
use tidelog_proto::v1;
use tidelog_proto::v1::admin_server::Admin;
use tidelog_types::limits::{MAX_PAGE_SIZE, MAX_TOPICS_PER_REQUEST};
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicId};
use tonic::{Request, Response, Status};

use super::callers::Callers;
use super::deadline;
use super::page::Page;
use super::refusals::{check_count, denied, invalid_token, malformed, respond};

/// The Admin service of one client listener. Responses contain that listener's addresses.
#[derive(Clone)]
pub(crate) struct AdminApi {
    service: TopicService,
    cluster: ClusterService,
    moves: MoveService,
    bucket: BucketService,
    load: Arc<LoadService>,
    queues: QueueService,
    logins: Arc<Logins>,
    connections: Arc<ConnectionService>,
    callers: Callers,
}

impl AdminApi {
    /// Creates the service for one listener.
    pub(crate) fn new(services: &Services, callers: Callers) -> Self {
        Self {
            service: services.topics.clone(),
            cluster: services.cluster.clone(),
            moves: services.moves.clone(),
            bucket: services.bucket.clone(),
            load: Arc::clone(&services.load),
            queues: services.queues.clone(),
            logins: Arc::clone(&services.logins),
            connections: Arc::clone(&services.connections),
            callers,
        }
    }

    async fn do_metadata(
        &self,
        caller: &Caller,
        request: v1::MetadataRequest,
    ) -> Result<v1::MetadataResponse, Refusal> {
        let index = MetadataIndex(request.min_metadata_index);
        let image = self.cluster.metadata_at(caller, index).await?;
        if request.topics.len() > MAX_TOPICS_PER_REQUEST {
            let text = format!(
                "the request names {} topics, but at most {MAX_TOPICS_PER_REQUEST} are allowed",
                request.topics.len()
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("request all topics, or split the request"));
        }
        let (topics, next_token) = encode::topics_of(caller, &image, request)?;
        let brokers = image.brokers.values().map(|broker| v1::BrokerNode {
            broker_id: broker.id.get(),
            address: caller.listener.address(&image, broker.id),
            alive: !broker.fenced,
            // Clients expect the successors from now on, and a mildly sick broker still leads.
            sick: broker.is_severely_sick() || broker.disk.is_slow(),
        });
        Ok(v1::MetadataResponse {
            cluster_id: encode::cluster_id(&image),
            metadata_index: image.index.0,
            brokers: brokers.collect(),
            topics,
            error: None,
            next_token,
        })
    }

    async fn do_create(
        &self,
        caller: &Caller,
        request: v1::CreateTopicRequest,
        within: Duration,
    ) -> Result<v1::CreateTopicResponse, Refusal> {
        let unless_zero = |value: u32| (value != 0).then_some(value);
        let topic = NewTopic {
            replicas: Vec::new(),
            name: request.name,
            partitions: unless_zero(request.partitions),
            replication_factor: unless_zero(request.replication_factor),
            configs: request.configs.into_iter().collect(),
            wait: unless_zero(request.timeout_ms).map(|ms| Duration::from_millis(ms.into())),
        };
        if request.validate_only {
            let would_be = self.service.validate(caller, topic).await?;
            return Ok(v1::CreateTopicResponse {
                partitions: would_be.partitions,
                replication_factor: would_be.replication_factor,
                ..Default::default()
            });
        }
        let (created, index) = self.service.create(caller, topic, within).await?;
        Ok(v1::CreateTopicResponse {
            error: None,
            topic_id: created.topic_id.as_bytes().to_vec().into(),
            partitions: created.partitions,
            replication_factor: created.replication_factor,
            metadata_index: index.0,
        })
    }

    async fn do_alter(
        &self,
        caller: &Caller,
        request: v1::AlterTopicConfigsRequest,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        let topic = TopicRef::named(request.name);
        let changes = ConfigChanges {
            set: request.set.into_iter().collect(),
            remove: request.remove,
        };
        if request.validate_only {
            return self.service.validate_configs(caller, &topic, changes).await;
        }
        self.service.alter_configs(caller, &topic, changes, within).await
    }

    async fn do_delete(
        &self,
        caller: &Caller,
        request: v1::DeleteTopicRequest,
        within: Duration,
    ) -> Result<v1::DeleteTopicResponse, Refusal> {
        let topic = topic_ref(request.name, &request.topic_id)?;
        let (deleted, index) = self
            .service
            .delete(caller, &topic, request.at_once, within)
            .await?;
        Ok(v1::DeleteTopicResponse {
            error: None,
            metadata_index: index.0,
            topic_id: deleted.topic_id.as_bytes().to_vec().into(),
            restorable_until_ms: deleted.restorable_until_ms,
        })
    }

    async fn do_restore(
        &self,
        caller: &Caller,
        request: v1::RestoreTopicRequest,
        within: Duration,
    ) -> Result<v1::RestoreTopicResponse, Refusal> {
        let topic = topic_ref(request.name, &request.topic_id)?;
        let name = Some(request.new_name.as_str()).filter(|name| !name.is_empty());
        let (restored, index) = self.service.restore(caller, &topic, name, within).await?;
        Ok(v1::RestoreTopicResponse {
            error: None,
            metadata_index: index.0,
            name: restored.name.to_string(),
            topic_id: restored.topic_id.as_bytes().to_vec().into(),
        })
    }

    async fn do_add_partitions(
        &self,
        caller: &Caller,
        request: v1::AddPartitionsRequest,
        within: Duration,
    ) -> Result<v1::AddPartitionsResponse, Refusal> {
        let topic = TopicRef::named(request.name);
        let new = NewPartitions {
            replicas: Vec::new(),
            total: request.total,
            force: request.force,
        };
        let (partitions, index) = if request.validate_only {
            self.service.validate_partitions(caller, &topic, new)?
        } else {
            self.service.add_partitions(caller, &topic, new, within).await?
        };
        Ok(v1::AddPartitionsResponse {
            error: None,
            metadata_index: index.0,
            partitions,
        })
    }

    async fn do_describe(
        &self,
        caller: &Caller,
        request: v1::DescribeTopicRequest,
    ) -> Result<v1::DescribeTopicResponse, Refusal> {
        let topic = self.service.describe(caller, &TopicRef::named(request.name))?;
        let mut page = Page::of(request.page);
        let first = match page.token() {
            "" => 0,
            token => token.parse::<usize>().map_err(|_| invalid_token())?,
        };
        let has_bucket = self.service.image().bucket.is_active() && !topic.is_internal;
        let entries = topic.partitions.iter().zip(0..).skip(first);
        let mut partitions = Vec::new();
        let more = page.fill(
            &mut partitions,
            entries.map(|(registration, partition)| encode::partition(registration, partition, has_bucket)),
        );
        // Query only the leaders of the partitions on this page.
        let end = first.saturating_add(partitions.len());
        let bounds = self.service.bounds(&topic, first..end).await;
        // The leaders may have known of a deletion that reached this broker only meanwhile.
        self.service
            .describe(caller, &TopicRef::named(topic.name.as_str()))?;
        for (partition, bounds) in partitions.iter_mut().zip(bounds.into_iter().skip(first)) {
            encode::put_bounds(partition, bounds);
        }
        let mut response = v1::DescribeTopicResponse {
            error: None,
            name: topic.name.to_string(),
            topic_id: topic.id.as_bytes().to_vec().into(),
            internal: topic.is_internal,
            answered_by: Some(self.broker_health(caller)),
            partitions,
            next_token: if more { end.to_string() } else { String::new() },
            ..Default::default()
        };
        if caller.may(Operation::DescribeConfigs, &topic.name) {
            response.configs = topic.configs.overrides().clone().into_iter().collect();
            response.effective_configs = encode::effective_configs(&topic, has_bucket);
        }
        Ok(response)
    }

    fn broker_health(&self, caller: &Caller) -> v1::BrokerStanding {
        encode::broker_health(self.cluster.health(caller))
    }
}

impl Admin for AdminApi {
    async fn metadata(
        &self,
        request: Request<v1::MetadataRequest>,
    ) -> Result<Response<v1::MetadataResponse>, Status> {
        let caller = self.callers.of(&request);
        let answer = self.do_metadata(&caller, request.into_inner()).await;
        Ok(respond(answer))
    }

    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> Result<Response<v1::CreateTopicResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CREATE_WAIT);
        let answer = self.do_create(&caller, request.into_inner(), within).await;
        Ok(respond(answer))
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Result<Response<v1::DeleteTopicResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        let answer = self.do_delete(&caller, request.into_inner(), within).await;
        Ok(respond(answer))
    }

    async fn restore_topic(
        &self,
        request: Request<v1::RestoreTopicRequest>,
    ) -> Result<Response<v1::RestoreTopicResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CREATE_WAIT);
        let answer = self.do_restore(&caller, request.into_inner(), within).await;
        Ok(respond(answer))
    }

    async fn add_partitions(
        &self,
        request: Request<v1::AddPartitionsRequest>,
    ) -> Result<Response<v1::AddPartitionsResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CREATE_WAIT);
        let answer = self
            .do_add_partitions(&caller, request.into_inner(), within)
            .await;
        Ok(respond(answer))
    }

    async fn alter_topic_configs(
        &self,
        request: Request<v1::AlterTopicConfigsRequest>,
    ) -> Result<Response<v1::AlterTopicConfigsResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        let altered = self.do_alter(&caller, request.into_inner(), within).await;
        Ok(respond(altered.map(|index| v1::AlterTopicConfigsResponse {
            error: None,
            metadata_index: index.0,
        })))
    }

    async fn describe_topic(
        &self,
        request: Request<v1::DescribeTopicRequest>,
    ) -> Result<Response<v1::DescribeTopicResponse>, Status> {
        let caller = self.callers.of(&request);
        let answer = self.do_describe(&caller, request.into_inner()).await;
        Ok(respond(answer))
    }

    async fn list_topics(
        &self,
        request: Request<v1::ListTopicsRequest>,
    ) -> Result<Response<v1::ListTopicsResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        let page = request.page.unwrap_or_default();
        let size = match page.size {
            0 => MAX_PAGE_SIZE,
            size => size.min(MAX_PAGE_SIZE),
        } as usize;
        let foreign = || malformed(invalid_token().message);
        let token = Some(page.token.as_str()).filter(|token| !token.is_empty());
        let listed = if request.deleted {
            let after = token.map(|token| token.parse().map(TopicId));
            let after = after.transpose().map_err(|_| foreign())?;
            self.service.list_deleted(&caller, after, size)
        } else {
            let after = token.map(str::parse).transpose().map_err(|_| foreign())?;
            self.service
                .list(&caller, after.as_ref(), request.include_internal, size)
        };
        let (topics, more) = listed.map_err(denied)?;
        let next_token = match topics.last() {
            Some(last) if more && request.deleted => last.id.to_string(),
            Some(last) if more => last.name.to_string(),
            _ => String::new(),
        };
        Ok(Response::new(v1::ListTopicsResponse {
            topics: topics.iter().map(|topic| encode::summary(topic)).collect(),
            next_token,
            answered_by: Some(self.broker_health(&caller)),
        }))
    }

    async fn describe_cluster(
        &self,
        request: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let caller = self.callers.of(&request);
        let cluster = self.cluster.describe(&caller).map_err(denied)?;
        let (image, leader) = (&cluster.image, cluster.metadata_leader);
        let counts = PartitionCounts::of(image);
        Ok(Response::new(v1::DescribeClusterResponse {
            cluster_id: encode::cluster_id(image),
            metadata_leader: leader.map_or(0, |leader| leader.broker.get()),
            metadata_term: leader.map_or(0, |leader| leader.term),
            metadata_index: image.index.0,
            brokers: brokers(&caller, &cluster),
            under_replicated: counts.under_replicated,
            under_min_isr: counts.under_min_isr,
            offline: counts.offline,
            unavailable: unavailable::partitions(&caller, image, counts),
            answered_by: Some(self.broker_health(&caller)),
            missing_voters: cluster.missing_voters().map(BrokerId::get).collect(),
            feature_level: image.feature_level.0,
        }))
    }

    async fn update_features(
        &self,
        request: Request<v1::UpdateFeaturesRequest>,
    ) -> Result<Response<v1::UpdateFeaturesResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        let raised = self.cluster.raise_feature_level(&caller, within).await;
        Ok(respond(raised.map(|(level, index)| v1::UpdateFeaturesResponse {
            error: None,
            metadata_index: index.0,
            feature_level: level.0,
        })))
    }

    async fn move_partitions(
        &self,
        request: Request<v1::MovePartitionsRequest>,
    ) -> Result<Response<v1::MovePartitionsResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        check_count(request.get_ref().moves.len())?;
        Ok(respond(
            moves::start(&self.moves, &caller, request.into_inner(), within).await,
        ))
    }

    async fn alter_mirror(
        &self,
        request: Request<v1::AlterMirrorRequest>,
    ) -> Result<Response<v1::AlterMirrorResponse>, Status> {
        let (caller, now_ms) = (self.callers.of(&request), self.queues.now_ms());
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        Ok(respond(
            mirrors::alter(&self.service, &caller, request.into_inner(), (now_ms, within)).await,
        ))
    }

    async fn list_mirrors(
        &self,
        request: Request<v1::ListMirrorsRequest>,
    ) -> Result<Response<v1::ListMirrorsResponse>, Status> {
        let image = self.service.mirrors(&self.callers.of(&request));
        let image = image.and_then(|image| self.moves.check_current().map(|()| image));
        Ok(respond(image.map(|image| {
            mirrors::list(&image, request.get_ref(), self.queues.now_ms())
        })))
    }

    async fn set_move_rate(
        &self,
        request: Request<v1::SetMoveRateRequest>,
    ) -> Result<Response<v1::SetMoveRateResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        let rate = request.into_inner().bytes_per_second;
        let set = self.moves.set_rate(&caller, rate, within).await;
        Ok(respond(set.map(|index| v1::SetMoveRateResponse {
            error: None,
            metadata_index: index.0,
        })))
    }

    async fn check_bucket(
        &self,
        request: Request<v1::CheckBucketRequest>,
    ) -> Result<Response<v1::CheckBucketResponse>, Status> {
        let checks = self.bucket.check(&self.callers.of(&request)).await;
        Ok(respond(checks.map(encode::bucket_checks)))
    }

    async fn claim_bucket(
        &self,
        request: Request<v1::ClaimBucketRequest>,
    ) -> Result<Response<v1::ClaimBucketResponse>, Status> {
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        let claimed = self.bucket.claim(&self.callers.of(&request), within).await;
        Ok(respond(
            claimed.map(|claimed| v1::ClaimBucketResponse { error: None, claimed }),
        ))
    }

    async fn list_restore_points(
        &self,
        request: Request<v1::ListRestorePointsRequest>,
    ) -> Result<Response<v1::ListRestorePointsResponse>, Status> {
        Ok(respond(
            bucket::list_points(&self.bucket, &self.callers.of(&request)).await,
        ))
    }

    async fn create_topic_from_point(
        &self,
        request: Request<v1::CreateTopicFromPointRequest>,
    ) -> Result<Response<v1::CreateTopicFromPointResponse>, Status> {
        let (caller, within) = (
            self.callers.of(&request),
            deadline::within(request.metadata(), MAX_CHANGE_WAIT),
        );
        Ok(respond(
            bucket::create_topic(&self.bucket, &caller, request.into_inner(), within).await,
        ))
    }

    async fn refill_partitions(
        &self,
        request: Request<v1::RefillPartitionsRequest>,
    ) -> Result<Response<v1::RefillPartitionsResponse>, Status> {
        let caller = self.callers.of(&request);
        check_count(request.get_ref().partitions.len())?;
        Ok(respond(
            bucket::refill(&self.bucket, &caller, request.into_inner()).await,
        ))
    }

    async fn resume_retention(
        &self,
        request: Request<v1::ResumeRetentionRequest>,
    ) -> Result<Response<v1::ResumeRetentionResponse>, Status> {
        let (caller, within) = (
            self.callers.of(&request),
            deadline::within(request.metadata(), MAX_CHANGE_WAIT),
        );
        Ok(respond(
            bucket::resume_retention(&self.bucket, &caller, request.get_ref().dry_run, within).await,
        ))
    }

    async fn retire_broker(
        &self,
        request: Request<v1::RetireBrokerRequest>,
    ) -> Result<Response<v1::RetireBrokerResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        Ok(respond(
            moves::retire(&self.moves, &caller, request.into_inner(), within).await,
        ))
    }

    async fn set_voters(
        &self,
        request: Request<v1::SetVotersRequest>,
    ) -> Result<Response<v1::SetVotersResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        Ok(respond(
            moves::set_voters(&self.moves, &caller, request.into_inner(), within).await,
        ))
    }

    async fn list_placements(
        &self,
        request: Request<v1::ListPlacementsRequest>,
    ) -> Result<Response<v1::ListPlacementsResponse>, Status> {
        let caller = self.callers.of(&request);
        let page = moves::list(&self.moves, &caller, request.into_inner());
        let about = self.cluster.describe_broker(&caller);
        Ok(respond(page.map(|page| v1::ListPlacementsResponse {
            room_bytes: about.map_or(0, |about| (about.disk)().room_bytes()),
            answered_by: Some(self.broker_health(&caller)),
            ..page
        })))
    }

    async fn describe_broker(
        &self,
        request: Request<v1::DescribeBrokerRequest>,
    ) -> Result<Response<v1::DescribeBrokerResponse>, Status> {
        let caller = self.callers.of(&request);
        let about = self.cluster.describe_broker(&caller).map_err(denied)?;
        let mut warnings = self.queues.warnings(&caller).map_err(denied)?;
        warnings.extend(self.logins.warnings(&caller).map_err(denied)?);
        Ok(Response::new(encode::about(
            about,
            self.load.listener_connections(),
            self.load.shared_limits(&caller),
            self.bucket.describe(&caller).map_err(denied)?,
            warnings,
        )))
    }

    async fn list_connections(
        &self,
        request: Request<v1::ListConnectionsRequest>,
    ) -> Result<Response<v1::ListConnectionsResponse>, Status> {
        let (caller, mut page) = (self.callers.of(&request), Page::of(request.into_inner().page));
        let after = page.token().to_owned();
        let listed = self.connections.list(&caller, &after).map(|all| {
            let mut connections = Vec::<v1::ConnectionListing>::new();
            let has_more = page.fill(&mut connections, all.map(Into::into));
            let next_token = connections
                .last()
                .filter(|_| has_more)
                .map_or_default(|last| last.id.clone());
            v1::ListConnectionsResponse {
                error: None,
                connections,
                next_token,
            }
        });
        Ok(respond(listed))
    }

    async fn close_connections(
        &self,
        request: Request<v1::CloseConnectionsRequest>,
    ) -> Result<Response<v1::CloseConnectionsResponse>, Status> {
        let closed = self
            .connections
            .close(&self.callers.of(&request), &request.get_ref().ids);
        Ok(respond(closed.map(|closed| v1::CloseConnectionsResponse {
            error: None,
            closed,
        })))
    }

    async fn describe_load(
        &self,
        request: Request<v1::DescribeLoadRequest>,
    ) -> Result<Response<v1::DescribeLoadResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        let load = self.load.describe(&caller, request.group_id.as_deref());
        let load = load.await.map_err(denied)?;
        Ok(Response::new(load::page(&caller, load, request)))
    }

    async fn describe_history(
        &self,
        request: Request<v1::DescribeHistoryRequest>,
    ) -> Result<Response<v1::DescribeHistoryResponse>, Status> {
        let (caller, request) = (self.callers.of(&request), request.into_inner());
        let span = if request.day { Span::Day } else { Span::Hour };
        match self.load.history(&caller, span, &request.topics, &request.groups) {
            Ok(history) => Ok(Response::new(load::history(history))),
            Err(refusal) if refusal.code == ErrorCode::InvalidRequest => Err(malformed(refusal.message)),
            Err(refusal) => Err(denied(refusal)),
        }
    }
}

fn brokers(caller: &Caller, cluster: &ClusterDescription) -> Vec<v1::BrokerDescription> {
    let image = &cluster.image;
    let loads = BrokerLoad::by_broker(image);
    let brokers = image.brokers.values().map(|broker| {
        let load = loads.get(&broker.id).copied().unwrap_or_default();
        v1::BrokerDescription {
            broker_id: broker.id.get(),
            alive: !broker.fenced,
            address: caller.listener.address(image, broker.id),
            directory_id: broker.directory.as_bytes().to_vec().into(),
            broker_epoch: broker.epoch.0,
            voter: cluster.voters.contains(&broker.id),
            leaders: load.leaders,
            replicas: load.replicas,
            slow_disk: broker.has_slow_disk(),
        }
    });
    brokers.collect()
}

/// Returns the topic that a request refers to by name, id or both.
fn topic_ref(name: String, id: &[u8]) -> Result<TopicRef, Refusal> {
    if id.is_empty() {
        return Ok(TopicRef::named(name));
    }
    let Some(id) = TopicId::from_slice(id) else {
        let text = format!("a topic id must have 16 bytes, not {}", id.len());
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    };
    Ok(if name.is_empty() {
        TopicRef::Id(id)
    } else {
        TopicRef::Named {
            name: name.into(),
            id: Some(id),
        }
    })
}
