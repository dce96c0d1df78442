//! The rights of every gRPC method.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::{FutureExt as _, stream};
use prost::Message as _;
use tidelog_cluster::security::Operation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use tidelog_cluster::security::Resource;
use tidelog_proto::v1;
use tidelog_proto::v1::list_bindings_request::End;
use tidelog_proto::v1::security_change::Change;
use tidelog_share::{Grant, Receipt};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, TopicIdPartition};
use tonic::{Code, Response, Status, Streaming};

use super::rig::{allow, commit, fetch, join, produce, to_topic};
use super::walk::Need::{AnyWrite, Cluster, Group, GroupListed, Topic, TopicListed, Transaction};
use super::walk::{self, Need, Row, TRANSACTIONAL_ID, Target};

fn row<R: Debug, F>(name: &str, needs: &[Need], call: impl Fn(Target) -> F + 'static) -> Row
where
    F: Future<Output = Result<Response<R>, Status>> + 'static,
{
    let shown = |result: Result<Response<R>, Status>| match result {
        Ok(response) => format!("{:?}", response.into_inner()),
        Err(status) if status.code() == Code::PermissionDenied => format!("code: 31, {}", status.message()),
        Err(status) => panic!("{status}"),
    };
    Row {
        name: name.to_owned(),
        versions: 0..=0,
        needs: needs.to_vec(),
        call: Box::new(move |target| call(target).map(shown).boxed_local()),
    }
}

/// Builds the row of a unary method. `$target` names the call's arguments within `$request`.
macro_rules! unary {
    ($name:literal, $needs:expr, $client:ident.$method:ident, |$target:ident| $request:expr) => {
        row($name, &$needs, |$target: Target| async move {
            $target.rig.user.$client().$method($request).await
        })
    };
}

/// Builds a message from some of its fields.
macro_rules! message {
    ($type:ident { $($field:ident: $value:expr),* }) => {{
        #[allow(clippy::needless_update, reason = "a few calls set every field")]
        v1::$type { $($field: $value.into(),)* ..Default::default() }
    }};
}

/// Returns a stream's first response.
async fn first<R>(opened: Result<Response<Streaming<R>>, Status>) -> Result<Response<Option<R>>, Status> {
    opened?.into_inner().message().await.map(Response::new)
}

mod bucket;
mod schemas;
mod vhosts;

fn log_rows() -> Vec<Row> {
    vec![
        unary!("Log.Produce", [Topic(Write)], log.produce, |t| produce(
            t.topic, 1
        )),
        row("Log.ProduceStream", &[Topic(Write)], async |t| {
            first(
                t.rig
                    .user
                    .log()
                    .produce_stream(stream::iter([produce(t.topic, 1)]))
                    .await,
            )
            .await
        }),
        unary!("Log.Fetch", [Topic(Read)], log.fetch, |t| fetch(t.topic, 0)),
        row("Log.FetchStream", &[Topic(Read)], async |t| {
            first(
                t.rig
                    .user
                    .log()
                    .fetch_stream(stream::iter([fetch(t.topic, 0)]))
                    .await,
            )
            .await
        }),
        unary!("Log.ListOffsets", [Topic(Describe)], log.list_offsets, |t| {
            let latest = v1::partition_offset_query::At::Latest(true);
            let query = message!(PartitionOffsetQuery {
                topic: t.topic,
                at: latest
            });
            message!(ListOffsetsRequest { partitions: [query] })
        }),
        unary!("Log.DeleteRecords", [Topic(Delete)], log.delete_records, |t| {
            message!(DeleteRecordsRequest {
                partitions: [message!(PartitionDelete { topic: t.topic })]
            })
        }),
        unary!(
            "Log.CopyBatches",
            [Cluster(Alter), Topic(Write)],
            log.copy_batches,
            |t| {
                message!(CopyBatchesRequest {
                    partitions: [message!(PartitionCopy { topic: t.topic })]
                })
            }
        ),
        unary!("Log.InitProducer", [AnyWrite], log.init_producer, |t| {
            v1::InitProducerRequest::default()
        }),
    ]
}

fn group_rows() -> Vec<Row> {
    vec![
        unary!(
            "Groups.FindCoordinator",
            [Group(Describe)],
            groups.find_coordinator,
            |t| {
                v1::FindCoordinatorRequest {
                    group_ids: vec![t.group.to_owned()],
                }
            }
        ),
        unary!("Groups.Commit", [Group(Read), Topic(Read)], groups.commit, |t| {
            commit(t.group, &[t.topic], 1)
        }),
        unary!(
            "Groups.Offsets",
            [Group(Describe), Topic(Describe)],
            groups.offsets,
            |t| {
                let partitions = message!(TopicPartitions {
                    topic: t.topic,
                    partitions: [0]
                });
                message!(OffsetsRequest {
                    group_id: t.group,
                    partitions: [partitions]
                })
            }
        ),
        unary!(
            "Groups.Offsets",
            [Group(Describe), TopicListed],
            groups.offsets,
            |t| message!(OffsetsRequest { group_id: t.group })
        ),
        unary!(
            "Groups.Offsets",
            [Group(Describe), TopicListed],
            groups.offsets,
            |t| {
                let id = t.topic_id.as_bytes().to_vec();
                let partitions = message!(TopicPartitions {
                    topic_id: id,
                    partitions: [0]
                });
                message!(OffsetsRequest {
                    group_id: t.group,
                    partitions: [partitions]
                })
            }
        ),
        unary!("Groups.List", [GroupListed], groups.list, |t| {
            v1::ListGroupsRequest::default()
        }),
        unary!(
            "Groups.Describe",
            [Group(Describe), TopicListed],
            groups.describe,
            |t| message!(DescribeGroupRequest { group_id: t.group })
        ),
        unary!("Groups.Delete", [Group(Delete)], groups.delete, |t| {
            v1::DeleteGroupRequest {
                group_id: t.group.to_owned(),
            }
        }),
        row("Groups.Session", &[Group(Read), Topic(Read)], async |t| {
            let requests = stream::iter([join(t.group, to_topic(t.topic))]);
            first(t.rig.user.groups().session(requests).await).await
        }),
    ]
}

fn admin_rows() -> Vec<Row> {
    vec![
        unary!("Admin.Metadata", [Topic(Describe)], admin.metadata, |t| {
            message!(MetadataRequest {
                topics: [t.topic.to_owned()]
            })
        }),
        unary!("Admin.Metadata", [TopicListed], admin.metadata, |t| message!(
            MetadataRequest { all_topics: true }
        )),
        unary!("Admin.ListTopics", [TopicListed], admin.list_topics, |t| {
            v1::ListTopicsRequest::default()
        }),
        unary!(
            "Admin.DescribeTopic",
            [Topic(Describe)],
            admin.describe_topic,
            |t| message!(DescribeTopicRequest { name: t.topic })
        ),
        unary!("Admin.CreateTopic", [Topic(Create)], admin.create_topic, |t| {
            message!(CreateTopicRequest { name: t.topic })
        }),
        unary!("Admin.AddPartitions", [Topic(Alter)], admin.add_partitions, |t| {
            message!(AddPartitionsRequest {
                name: t.topic,
                total: 2_u32
            })
        }),
        unary!(
            "Admin.AlterTopicConfigs",
            [Topic(AlterConfigs)],
            admin.alter_topic_configs,
            |t| {
                message!(AlterTopicConfigsRequest {
                    name: t.topic,
                    set: [("retention.ms".to_owned(), "9999999".to_owned())]
                })
            }
        ),
        unary!("Admin.DescribeCluster", [], admin.describe_cluster, |t| {
            v1::DescribeClusterRequest {}
        }),
        unary!("Admin.DescribeLoad", [], admin.describe_load, |t| {
            v1::DescribeLoadRequest::default()
        }),
        unary!("Admin.ListConnections", [], admin.list_connections, |t| {
            v1::ListConnectionsRequest::default()
        }),
        unary!("Admin.CloseConnections", [], admin.close_connections, |t| {
            v1::CloseConnectionsRequest::default()
        }),
        unary!("Admin.DescribeHistory", [], admin.describe_history, |t| {
            v1::DescribeHistoryRequest::default()
        }),
        unary!(
            "Admin.DescribeBroker",
            [Cluster(Describe)],
            admin.describe_broker,
            |t| v1::DescribeBrokerRequest {}
        ),
        unary!(
            "Admin.UpdateFeatures",
            [Cluster(Alter)],
            admin.update_features,
            |t| v1::UpdateFeaturesRequest {}
        ),
        unary!(
            "Admin.MovePartitions",
            [Cluster(Alter)],
            admin.move_partitions,
            |t| v1::MovePartitionsRequest::default()
        ),
        unary!("Admin.AlterMirror", [Cluster(Alter)], admin.alter_mirror, |t| {
            let begin = v1::alter_mirror_request::Edit::Begin("source".to_owned());
            message!(AlterMirrorRequest {
                name: "old",
                edit: Some(begin)
            })
        }),
        unary!(
            "Admin.ListMirrors",
            [Cluster(Describe)],
            admin.list_mirrors,
            |t| v1::ListMirrorsRequest::default()
        ),
        unary!("Admin.SetMoveRate", [Cluster(Alter)], admin.set_move_rate, |t| {
            v1::SetMoveRateRequest::default()
        }),
        unary!("Admin.RetireBroker", [Cluster(Alter)], admin.retire_broker, |t| {
            v1::RetireBrokerRequest {
                broker_id: 1,
                undo: true,
            }
        }),
        unary!("Admin.SetVoters", [Cluster(Alter)], admin.set_voters, |t| {
            v1::SetVotersRequest { broker_ids: vec![1] }
        }),
        unary!(
            "Admin.ListPlacements",
            [Cluster(Describe)],
            admin.list_placements,
            |t| v1::ListPlacementsRequest::default()
        ),
        unary!("Admin.DeleteTopic", [Topic(Delete)], admin.delete_topic, |t| {
            message!(DeleteTopicRequest { name: t.topic })
        }),
        unary!("Admin.RestoreTopic", [Topic(Create)], admin.restore_topic, |t| {
            message!(RestoreTopicRequest { name: t.topic })
        }),
    ]
}

fn security_rows() -> Vec<Row> {
    fn alter(change: Change) -> v1::AlterSecurityRequest {
        let change = v1::SecurityChange { change: Some(change) };
        message!(AlterSecurityRequest { changes: [change] })
    }
    fn list(wanted: v1::SecurityKind) -> v1::ListSecurityRequest {
        message!(ListSecurityRequest { kind: wanted })
    }
    vec![
        unary!("Security.Alter", [Cluster(Alter)], security.alter, |t| {
            alter(Change::CreateUser(message!(UserPassword {
                user: "other",
                no_password: true
            })))
        }),
        unary!("Security.Alter", [Cluster(Alter)], security.alter, |t| {
            alter(Change::ImportUser(message!(ImportedUser {
                user: "moved",
                password_hash: vec![0_u8; 36]
            })))
        }),
        unary!("Security.Alter", [Cluster(Alter)], security.alter, |t| {
            alter(Change::SetRootVhost(message!(RootVhost {
                user: "other",
                vhost: "root"
            })))
        }),
        unary!("Security.Alter", [Cluster(Alter)], security.alter, |t| {
            alter(Change::CreateAccessKey(message!(NewToken { user: "other" })))
        }),
        unary!("Security.Alter", [Cluster(Alter)], security.alter, |t| {
            alter(Change::RevokeAccessKey("TIDE0000000000000001".to_owned()))
        }),
        unary!("Security.Alter", [Cluster(AlterConfigs)], security.alter, |t| {
            alter(Change::SetQuota(message!(UserQuota {
                user: "other",
                fetch_bytes_per_second: 1
            })))
        }),
        unary!("Security.List", [Cluster(Describe)], security.list, |t| list(
            v1::SecurityKind::Tokens
        )),
        unary!("Security.List", [Cluster(Describe)], security.list, |t| list(
            v1::SecurityKind::AccessKeys
        )),
        unary!("Security.List", [Cluster(DescribeConfigs)], security.list, |t| {
            list(v1::SecurityKind::Quotas)
        }),
        unary!("Security.Refused", [Cluster(Describe)], security.refused, |t| {
            v1::RefusedRequest {}
        }),
        unary!("Security.Rights", [], security.rights, |t| {
            v1::RightsRequest::default()
        }),
    ]
}

/// Returns a receipt of the queue, with a grant that it never made.
fn receipt(target: &Target) -> String {
    let image = target.rig.image();
    let receipt = Receipt {
        queue: *image.queues.keys().next().unwrap(),
        partition: TopicIdPartition {
            topic_id: target.topic_id,
            partition: PartitionIndex(0),
        },
        offset: Offset(0),
        epoch: LeaderEpoch(0),
        grant: Grant(0),
    };
    receipt.to_string()
}

fn transaction_rows() -> Vec<Row> {
    const PRODUCER: v1::TransactionalProducer = v1::TransactionalProducer {
        producer_id: 7,
        producer_epoch: 0,
    };
    vec![
        unary!(
            "Transactions.Init",
            [Transaction(Write)],
            transactions.init,
            |t| {
                message!(InitTransactionsRequest {
                    transactional_id: TRANSACTIONAL_ID
                })
            }
        ),
        unary!("Transactions.End", [Transaction(Write)], transactions.end, |t| {
            message!(EndTransactionRequest {
                transactional_id: TRANSACTIONAL_ID,
                producer: PRODUCER
            })
        }),
        unary!(
            "Transactions.CommitOffsets",
            [Transaction(Write), Group(Read)],
            transactions.commit_offsets,
            |t| {
                message!(TransactionOffsetsRequest {
                    transactional_id: TRANSACTIONAL_ID,
                    producer: PRODUCER,
                    commit: commit(t.group, &[t.topic], 0)
                })
            }
        ),
        unary!("Transactions.List", [], transactions.list, |t| message!(
            ListTransactionsRequest { all: true }
        )),
        unary!(
            "Transactions.Describe",
            [Transaction(Describe)],
            transactions.describe,
            |t| {
                message!(TransactionRequest {
                    transactional_id: TRANSACTIONAL_ID
                })
            }
        ),
        unary!(
            "Transactions.Abort",
            [Transaction(Write)],
            transactions.abort,
            |t| {
                message!(TransactionRequest {
                    transactional_id: TRANSACTIONAL_ID
                })
            }
        ),
        unary!(
            "Transactions.ListHanging",
            [Cluster(Describe)],
            transactions.list_hanging,
            |t| v1::ListHangingRequest {}
        ),
        unary!(
            "Transactions.AbortHanging",
            [Cluster(Alter)],
            transactions.abort_hanging,
            |t| message!(AbortHangingRequest { topic: t.topic })
        ),
    ]
}

fn queue_rows() -> Vec<Row> {
    fn hold() -> [(String, String); 1] {
        [("share.retention.hold".to_owned(), "true".to_owned())]
    }
    let (work, look) = ([Group(Read), Topic(Read)], [Group(Describe), Topic(Describe)]);
    let manage = [Group(AlterConfigs), Topic(Read), Topic(AlterConfigs)];
    vec![
        unary!("Queues.Receive", work, queues.receive, |t| message!(
            ReceiveRequest { queue: t.group }
        )),
        unary!("Queues.Acknowledge", work, queues.acknowledge, |t| {
            let one = message!(Acknowledgement {
                receipt: receipt(&t),
                outcome: v1::Outcome::Accept
            });
            message!(AcknowledgeRequest {
                queue: t.group,
                acknowledgements: [one]
            })
        }),
        row("Queues.Work", &work, async |t| {
            let start = message!(WorkRequest {
                start: message!(WorkStart { queue: t.group })
            });
            first(t.rig.user.queues().work(stream::iter([start])).await).await
        }),
        unary!("Queues.Create", manage, queues.create, |t| message!(
            CreateQueueRequest {
                queue: t.group,
                topics: [t.topic.to_owned()]
            }
        )),
        unary!("Queues.Alter", manage, queues.alter, |t| message!(
            AlterQueueRequest {
                queue: t.group,
                set: hold()
            }
        )),
        unary!(
            "Queues.Describe",
            [Group(Describe), TopicListed],
            queues.describe,
            |t| message!(DescribeQueueRequest { queue: t.group })
        ),
        unary!("Queues.List", [GroupListed, TopicListed], queues.list, |t| {
            v1::ListQueuesRequest::default()
        }),
        unary!("Queues.Inspect", look, queues.inspect, |t| {
            message!(InspectRequest {
                queue: t.group,
                position: message!(RecordPosition { topic: t.topic })
            })
        }),
        unary!(
            "Queues.ListDeadLetters",
            look,
            queues.list_dead_letters,
            |t| message!(ListDeadLettersRequest { queue: t.group })
        ),
        unary!(
            "Queues.Peek",
            [Group(Describe), Topic(Read)],
            queues.peek,
            |t| message!(PeekRequest { queue: t.group })
        ),
        unary!(
            "Queues.Locate",
            [Group(Describe), Topic(Write)],
            queues.locate,
            |t| message!(LocateQueueRequest { queue: t.group })
        ),
        unary!("Queues.FreeLocks", work, queues.free_locks, |t| message!(
            FreeLocksRequest { queue: t.group }
        )),
        unary!("Queues.RedriveByReason", work, queues.redrive_by_reason, |t| {
            message!(RedriveByReasonRequest {
                redrive: message!(RedriveRequest { queue: t.group }),
                reason: "timeout"
            })
        }),
        unary!("Queues.Redrive", work, queues.redrive, |t| message!(
            RedriveRequest { queue: t.group }
        )),
        unary!(
            "Queues.Redrive",
            [Group(Read), Topic(Read), Topic(Write)],
            queues.redrive,
            |t| message!(RedriveRequest {
                queue: t.group,
                republish: true
            })
        ),
        unary!(
            "Queues.Purge",
            [Group(Delete), Topic(Describe)],
            queues.purge,
            |t| message!(PurgeQueueRequest { queue: t.group })
        ),
        unary!("Queues.Delete", [Group(Delete)], queues.delete, |t| message!(
            DeleteQueueRequest { queue: t.group }
        )),
    ]
}

/// The exchange has the topic's name. Each row needs the effects of those before it.
fn exchange_rows() -> Vec<Row> {
    fn binding(target: &Target) -> v1::BindRequest {
        let queue = v1::destination::Target::Queue(target.group.to_owned());
        let to = message!(Destination { target: queue });
        let wanted = message!(ExchangeBinding {
            source: target.topic,
            destination: to
        });
        message!(BindRequest { binding: wanted })
    }
    let ends = [Topic(Read), Topic(Write)];
    let (from, to) = ([Topic(Describe), GroupListed], [Group(Describe), TopicListed]);
    vec![
        unary!("Exchanges.Declare", [Topic(Create)], exchanges.declare, |t| {
            let new = message!(Exchange {
                name: t.topic,
                kind: "fanout"
            });
            message!(DeclareExchangeRequest { exchange: new })
        }),
        unary!("Exchanges.Bind", ends, exchanges.bind, |t| binding(&t)),
        unary!("Exchanges.List", [TopicListed], exchanges.list, |t| {
            v1::ListExchangesRequest::default()
        }),
        unary!(
            "Exchanges.Describe",
            [Topic(Describe)],
            exchanges.describe,
            |t| message!(DescribeExchangeRequest { exchange: t.topic })
        ),
        unary!(
            "Exchanges.ListBindings",
            from,
            exchanges.list_bindings,
            |t| message!(ListBindingsRequest {
                end: End::Exchange(t.topic.to_owned())
            })
        ),
        unary!(
            "Exchanges.ListBindings",
            to,
            exchanges.list_bindings,
            |t| message!(ListBindingsRequest {
                end: End::Queue(t.group.to_owned())
            })
        ),
        unary!(
            "Exchanges.DescribeQueue",
            [Group(Describe)],
            exchanges.describe_queue,
            |t| message!(DescribeDeclaredQueueRequest { queue: t.group })
        ),
        unary!("Exchanges.Route", from, exchanges.route, |t| message!(
            RouteRequest { exchange: t.topic }
        )),
        unary!("Exchanges.Publish", [Topic(Write)], exchanges.publish, |t| {
            message!(PublishRequest { exchange: t.topic })
        }),
        unary!("Exchanges.Unbind", ends, exchanges.unbind, |t| binding(&t)),
        unary!(
            "Exchanges.Delete",
            [Topic(Delete)],
            exchanges.delete,
            |t| message!(DeleteExchangeRequest { exchange: t.topic })
        ),
    ]
}

fn declare_jobs() -> v1::DeclareQueueRequest {
    let jobs = message!(QueueDeclaration { name: "jobs" });
    message!(DeclareQueueRequest { declaration: jobs })
}

fn declaration_row() -> Row {
    let needs = [Group(AlterConfigs), Topic(Read), Topic(Create)];
    unary!("Exchanges.DeclareQueue", needs, exchanges.declare_queue, |t| {
        declare_jobs()
    })
}

fn rows() -> Vec<Row> {
    [
        log_rows(),
        group_rows(),
        admin_rows(),
        bucket::rows(),
        security_rows(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The parts of a protobuf descriptor set that name the methods.
#[derive(prost::Message)]
struct Descriptors {
    #[prost(message, repeated, tag = 1)]
    files: Vec<File>,
}

#[derive(prost::Message)]
struct File {
    #[prost(string, tag = 2)]
    package: String,
    #[prost(message, repeated, tag = 6)]
    services: Vec<Service>,
}

#[derive(prost::Message)]
struct Service {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(message, repeated, tag = 2)]
    methods: Vec<Method>,
}

#[derive(prost::Message)]
struct Method {
    #[prost(string, tag = 1)]
    name: String,
}

#[test]
fn sec1_every_grpc_method_has_a_row() {
    let files = Descriptors::decode(tidelog_proto::FILE_DESCRIPTOR_SET)
        .unwrap()
        .files;
    let files = files.iter().filter(|file| file.package == "tidelog.v1");
    let methods = files.flat_map(|file| &file.services).flat_map(|service| {
        let methods = service.methods.iter();
        methods.map(|method| format!("{}.{}", service.name, method.name))
    });
    let in_table: BTreeSet<_> = rows()
        .into_iter()
        .chain(queue_rows())
        .chain(transaction_rows())
        .chain(schemas::rows())
        .chain(exchange_rows())
        .chain([declaration_row()])
        .chain(vhosts::rows())
        .map(|row| row.name)
        .chain(super::policies::METHODS.map(str::to_owned))
        .collect();
    assert_eq!(in_table, methods.collect());
}

#[tokio::test]
async fn sec1_grpc_methods_need_exactly_their_rights() {
    walk::check(&rows()).await;
}

#[tokio::test]
async fn sec1_transaction_methods_need_exactly_their_rights() {
    walk::check(&transaction_rows()).await;
}

#[tokio::test]
async fn sec1_schema_methods_need_exactly_their_rights() {
    walk::check(&schemas::rows()).await;
}

#[tokio::test]
async fn sec1_queue_methods_need_exactly_their_rights() {
    walk::check_at(&super::rig::Rig::with_queue().await, &queue_rows()).await;
}

#[tokio::test]
async fn sec1_exchange_methods_need_exactly_their_rights() {
    let rig = super::rig::Rig::with_queue().await;
    let unbind: Vec<_> = exchange_rows()
        .into_iter()
        .filter(|row| row.name == "Exchanges.Unbind")
        .collect();
    let faults = walk::faults_without_rights(&rig, &unbind).await;
    assert!(faults.is_empty(), "{faults:?}");
    for row in exchange_rows() {
        // The user has created the exchange, and its owner needs no further right to unbind.
        if row.name == "Exchanges.Unbind" {
            let faults = walk::faults_with_rights(&rig, &[row]).await;
            assert!(faults.is_empty(), "{faults:?}");
            continue;
        }
        walk::check_at(&rig, &[row]).await;
    }
    let faults = walk::faults_without_rights(&rig, &[declaration_row()]).await;
    assert!(faults.is_empty(), "{faults:?}");
    // The walk has no rules for a queue and a topic of one name.
    let (queue, topic) = (Resource::Group("jobs"), Resource::Topic("jobs"));
    let rules = [
        allow(AlterConfigs, queue),
        allow(Read, topic),
        allow(Create, topic),
    ];
    rig.set_rules(rules).await;
    let declared = rig.user.exchanges().declare_queue(declare_jobs()).await;
    assert_eq!(declared.unwrap().into_inner().error, None);
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn sec1_walk_catches_mutant_allow_by_default() {
    use tidelog_types::mutant::{Mutant, switch_here};
    let rig = super::rig::Rig::start().await;
    switch_here(Some(Mutant::AllowByDefault));
    let faults = walk::faults_without_rights(&rig, &log_rows()).await;
    switch_here(None);
    assert!(
        faults
            .iter()
            .any(|fault| fault.starts_with("Log.Fetch 0 without")),
        "{faults:?}"
    );
    assert!(
        faults
            .iter()
            .any(|fault| fault.starts_with("refused calls changed")),
        "{faults:?}"
    );
}
