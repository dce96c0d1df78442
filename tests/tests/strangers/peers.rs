//! An open broker trusts the broker id that a caller claims at its peer listener. But it refuses to
//! let one caller act on behalf of another broker.

use anyhow::{Context, Result, ensure};
use tidelog_client::Client;
use tidelog_proto::internal::v1 as internal;
use tidelog_proto::internal::v1::metadata_client::MetadataClient;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_proto::internal::v1::replication_client::ReplicationClient;
use tidelog_proto::keys::CLUSTER_ID;
use tidelog_proto::storage::v1 as storage;
use tidelog_proto::storage::v1::cluster_command::Command;
use tidelog_proto::v1;
use tidelog_proto::v1::log_client::LogClient;
use tidelog_tests::cluster::Cluster;
use tidelog_toolkit::admin::AdminExt as _;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::HonestClient;

/// A caller that claims to be a broker.
struct Impostor {
    from: u32,
    to: u32,
    cluster: Option<String>,
    channel: Channel,
}

impl Impostor {
    fn call<T>(&self, message: T) -> Result<Request<T>> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("tidelog-from", self.from.into());
        metadata.insert("tidelog-to", self.to.into());
        if let Some(cluster) = &self.cluster {
            metadata.insert(CLUSTER_ID, cluster.parse()?);
        }
        Ok(request)
    }

    async fn proposes(&self, command: Command) -> Result<Code> {
        let command = storage::ClusterCommand {
            command: Some(command),
        };
        let request = self.call(internal::ProposeRequest {
            authorized_at: None,
            command: Some(command),
            timeout_ms: 1_000,
        })?;
        let proposed = MetadataClient::new(self.channel.clone()).propose(request).await;
        Ok(code(&proposed))
    }
}

fn code<T>(answer: &Result<T, Status>) -> Code {
    answer.as_ref().map_or_else(Status::code, |_| Code::Ok)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_cannot_act_on_behalf_of_another() -> Result<()> {
    let cluster = Cluster::start_without_sick_marks(3).await?;
    let honest = HonestClient::first(&cluster).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let before = client.admin().tools().describe_cluster().await?;
    let leader = before.leader().context("a metadata leader")?;
    let mut others = before.brokers.iter().filter(|broker| broker.broker_id != leader);
    let victim = others.next().context("a victim")?;
    let from = others.next().context("a liar")?.broker_id;
    let address = cluster.brokers()[leader as usize - 1].peer_address();
    let mut impostor = Impostor {
        from,
        to: leader,
        cluster: before.id().map(|id| id.to_string()),
        channel: Endpoint::from_shared(format!("http://{address}"))?
            .connect()
            .await?,
    };

    let fence = Command::FenceBroker(storage::BrokerIncarnation {
        broker_id: victim.broker_id,
        epoch: victim.broker_epoch,
    });
    let register = Command::RegisterBroker(storage::RegisterBrokerCommand {
        rack: None,
        broker_id: victim.broker_id,
        directory_id: vec![7; 16].into(),
        peer_address: "127.0.0.1:1".to_owned(),
        listeners: Vec::new(),
        feature_level: 1,
        speaks: 2,
    });
    for command in [fence.clone(), register] {
        ensure!(impostor.proposes(command).await? == Code::PermissionDenied);
    }
    let mut raft = RaftClient::new(impostor.channel.clone());
    let hello = raft
        .hello(impostor.call(internal::HelloRequest::default())?)
        .await?;
    let hello = hello.into_inner();
    let victims = |node: &u64| node >> 32 == u64::from(victim.broker_id);
    let node = hello.voter_node_ids.iter().copied().find(victims);
    let vote = Some(storage::RaftVote {
        term: hello.term + 1,
        node_id: node.context("the victim votes")?,
        committed: false,
    });
    let voted = raft.vote(impostor.call(internal::VoteRequest {
        to_node: hello.node_id,
        vote,
        last_log_id: None,
    })?);
    ensure!(code(&voted.await) == Code::PermissionDenied);
    let appended = raft.append_entries(impostor.call(internal::AppendEntriesRequest {
        to_node: hello.node_id,
        vote,
        ..Default::default()
    })?);
    ensure!(code(&appended.await) == Code::PermissionDenied);
    let follows = internal::ReplicaFetchRequest {
        hello: Some(internal::Hello {
            broker_id: victim.broker_id,
            broker_epoch: victim.broker_epoch,
            leader_id: leader,
        }),
        ..Default::default()
    };
    let follows = impostor.call(tokio_stream::iter([follows]))?;
    let fetched = ReplicationClient::new(impostor.channel.clone())
        .fetch(follows)
        .await;
    ensure!(code(&fetched) == Code::PermissionDenied);
    // The peer listener does not serve produce or fetch requests for any caller.
    let mut log = LogClient::new(impostor.channel.clone());
    let produced = log.produce(impostor.call(v1::ProduceRequest::default())?).await;
    ensure!(code(&produced) == Code::Unimplemented);
    let fetched = log.fetch(impostor.call(v1::FetchRequest::default())?).await;
    ensure!(code(&fetched) == Code::Unimplemented);
    impostor.cluster = None;
    ensure!(impostor.proposes(fence).await? == Code::FailedPrecondition);

    let after = client.admin().tools().describe_cluster().await?;
    ensure!(after.metadata_term == before.metadata_term && after.leader() == Some(leader));
    for (now, then) in after.brokers.iter().zip(&before.brokers) {
        ensure!(now.alive && now.broker_epoch == then.broker_epoch, "{now:?}");
    }
    honest.finish().await
}
