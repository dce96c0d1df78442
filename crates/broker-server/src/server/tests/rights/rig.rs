//! A secure broker with a topic, a group, and clients that log in.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{self, ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, StrBytes};
use tidelog_cluster::command::AlterSecurity;
use tidelog_cluster::proposal;
use tidelog_cluster::security::{Digest, Edit, Operation, Permission, Resource, Rule, Token, User};
use tidelog_proto::v1;
use tidelog_proto::v1::admin_client::AdminClient;
use tidelog_proto::v1::exchanges_client::ExchangesClient;
use tidelog_proto::v1::groups_client::GroupsClient;
use tidelog_proto::v1::log_client::LogClient;
use tidelog_proto::v1::queues_client::QueuesClient;
use tidelog_proto::v1::schemas_client::SchemasClient;
use tidelog_proto::v1::security_client::SecurityClient;
use tidelog_proto::v1::transactions_client::TransactionsClient;
use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_types::{TopicId, UserName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::server::tests::secure::SecureBroker;
use crate::server::tests::{TIMEOUT, connect, until_coordinated};

/// A topic with one partition and one record.
pub(super) const TOPIC: &str = "orders";
/// A group with an offset in [`TOPIC`].
pub(super) const GROUP: &str = "shipping";
/// The user whose rules the tests change.
pub(super) const USER: &str = "billing";
pub(super) const ADMIN: &str = "admin";

pub(super) fn user() -> UserName {
    USER.parse().unwrap()
}

pub(super) fn allow(operation: Operation, resource: Resource<'_>) -> Rule {
    Rule::allow(&user(), operation, resource)
}

pub(super) fn deny(operation: Operation, resource: Resource<'_>) -> Rule {
    Rule {
        permission: Permission::Deny,
        ..allow(operation, resource)
    }
}

pub(super) fn token(user: &str) -> String {
    format!("tidelog_{user:x<43}")
}

pub(super) struct Rig {
    pub(super) broker: SecureBroker,
    pub(super) admin: Grpc,
    pub(super) user: Grpc,
}

impl Rig {
    pub(super) async fn start() -> Arc<Self> {
        let rig = Self::with_topic().await;
        rig.commit(GROUP, TOPIC).await;
        rig
    }

    /// Starts a broker at which [`GROUP`] is a queue that has the topic's record.
    pub(super) async fn with_queue() -> Arc<Self> {
        let rig = Self::with_topic().await;
        let request = v1::CreateQueueRequest {
            queue: GROUP.to_owned(),
            topics: vec![TOPIC.to_owned()],
            configs: [("share.auto.offset.reset".to_owned(), "earliest".to_owned())].into(),
            ..Default::default()
        };
        let created = rig.admin.queues().create(request).await.unwrap();
        assert_eq!(created.into_inner().error, None);
        rig
    }

    async fn with_topic() -> Arc<Self> {
        let broker = SecureBroker::start_with(|config| {
            config.kafka.auto_create_topics = true;
            config.amqp_bind = Some("127.0.0.1:0".to_owned());
            config.sqs_bind = Some("127.0.0.1:0".to_owned());
        })
        .await;
        let rig = Self {
            admin: Grpc(connect(&broker.server).await, ADMIN),
            user: Grpc(connect(&broker.server).await, USER),
            broker,
        };
        for name in [ADMIN, USER] {
            let digest = ring::digest::digest(&ring::digest::SHA256, token(name).as_bytes());
            let token = Token {
                user: name.parse().unwrap(),
                expires_ms: i64::MAX,
                note: String::new(),
            };
            let created = Edit::CreateUser(token.user.clone(), User::default());
            let added = Edit::AddToken(Digest(digest.as_ref().try_into().unwrap()), token);
            rig.edit(vec![created, added]).await;
        }
        rig.create(TOPIC).await;
        Arc::new(rig)
    }

    /// Creates a topic with one record.
    pub(super) async fn create(&self, topic: &str) {
        let request = v1::CreateTopicRequest {
            name: topic.to_owned(),
            partitions: 1,
            ..Default::default()
        };
        let created = self.admin.admin().create_topic(request).await.unwrap();
        assert_eq!(created.into_inner().error, None);
        self.append(topic, 1).await;
    }

    /// Appends one record with a value of this size.
    pub(super) async fn append(&self, topic: &str, value_bytes: usize) {
        let produced = self.admin.log().produce(produce(topic, value_bytes)).await;
        assert_eq!(produced.unwrap().into_inner().partitions[0].error, None);
    }

    pub(super) async fn commit(&self, group: &str, topic: &str) {
        until_coordinated(async || {
            let committed = self.admin.groups().commit(commit(group, &[topic], 0)).await;
            ((), committed.unwrap().into_inner().error)
        })
        .await;
    }

    /// Changes the security metadata, and waits until the broker has applied the change.
    pub(super) async fn edit(&self, edits: Vec<Edit>) {
        let metadata = &self.broker.server.metadata;
        let proposal = proposal::alter_security(AlterSecurity {
            edits,
            now_ms: 0,
            own_ms: 0,
        });
        let outcome = metadata.propose(proposal, TIMEOUT).await.unwrap();
        outcome.result.unwrap();
        assert!(metadata.wait_for_index(outcome.index).await);
    }

    /// Replaces all rules.
    pub(super) async fn set_rules(&self, rules: impl IntoIterator<Item = Rule>) {
        let image = self.image();
        let old = image.security.rules(None).cloned().map(Edit::RemoveRule);
        let edits: Vec<_> = old.chain(rules.into_iter().map(Edit::AddRule)).collect();
        if !edits.is_empty() {
            self.edit(edits).await;
        }
    }

    pub(super) fn image(&self) -> Arc<tidelog_cluster::image::ClusterImage> {
        self.broker.server.metadata.image()
    }

    pub(super) fn topic_id(&self, topic: &str) -> TopicId {
        self.image().topic_by_name(&topic.parse().unwrap()).unwrap().id
    }

    /// Opens a Kafka connection as [`USER`].
    pub(super) async fn kafka(&self) -> Kafka {
        let address = self.broker.server.addresses().kafka.values().next().unwrap();
        let io = TcpStream::connect(address).await.unwrap();
        io.set_nodelay(true).unwrap();
        let mut kafka = Kafka(io);
        let handshake = messages::SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
        assert_eq!(kafka.call(1, &handshake).await.error_code, 0);
        let secret = format!("\0{USER}\0{}", token(USER));
        let login = messages::SaslAuthenticateRequest::default().with_auth_bytes(secret.into());
        assert_eq!(kafka.call(2, &login).await.error_code, 0);
        kafka
    }
}

/// A gRPC connection, and the user that its calls log in as.
#[derive(Clone)]
pub(super) struct Grpc(Channel, &'static str);

type Login = InterceptedService<Channel, Grpc>;

impl Grpc {
    fn login(&self) -> Login {
        InterceptedService::new(self.0.clone(), self.clone())
    }

    pub(super) fn log(&self) -> LogClient<Login> {
        LogClient::new(self.login())
    }

    pub(super) fn admin(&self) -> AdminClient<Login> {
        AdminClient::new(self.login())
    }

    pub(super) fn security(&self) -> SecurityClient<Login> {
        SecurityClient::new(self.login())
    }

    pub(super) fn queues(&self) -> QueuesClient<Login> {
        QueuesClient::new(self.login())
    }

    pub(super) fn exchanges(&self) -> ExchangesClient<Login> {
        ExchangesClient::new(self.login())
    }

    pub(super) fn schemas(&self) -> SchemasClient<Login> {
        SchemasClient::new(self.login())
    }

    pub(super) fn transactions(&self) -> TransactionsClient<Login> {
        TransactionsClient::new(self.login())
    }

    pub(super) fn groups(&self) -> GroupsClient<Login> {
        GroupsClient::new(self.login())
    }
}

impl Interceptor for Grpc {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let header = format!("Bearer {}", token(self.1)).parse().unwrap();
        request.metadata_mut().insert("authorization", header);
        Ok(request)
    }
}

pub(super) struct Kafka(TcpStream);

impl Kafka {
    pub(super) async fn call<R: kafka_protocol::protocol::Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> R::Response {
        let api = ApiKey::try_from(R::KEY).unwrap();
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version);
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        header.encode(&mut frame, R::header_version(version)).unwrap();
        let encoded = request.encode(&mut frame, version);
        encoded.unwrap_or_else(|error| panic!("{api:?} {version}: {error}"));
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.0.write_all(&frame).await.unwrap();
        let length = tokio::time::timeout(TIMEOUT, self.0.read_u32()).await.unwrap();
        let length = length.unwrap_or_else(|error| panic!("{api:?} {version}: {error}"));
        let mut response = vec![0; length as usize];
        self.0.read_exact(&mut response).await.unwrap();
        let mut response = Bytes::from(response);
        ResponseHeader::decode(&mut response, api.response_header_version(version)).unwrap();
        R::Response::decode(&mut response, version).unwrap()
    }
}

/// Converts text to one of the string types of Kafka's messages.
pub(super) fn named<N: From<StrBytes>>(name: &str) -> N {
    StrBytes::from_string(name.to_owned()).into()
}

/// Returns a batch of one record with a value of this size.
pub(super) fn batch(value_bytes: usize) -> Bytes {
    let (mut builder, value) = (BatchBuilder::new(Compression::None), vec![b'v'; value_bytes]);
    builder.append(NewRecord::new(1, None, Some(&value))).unwrap();
    builder.build(None).unwrap().bytes().clone()
}

pub(super) fn produce(topic: &str, value_bytes: usize) -> v1::ProduceRequest {
    let partition = v1::PartitionProduce {
        topic: topic.to_owned(),
        data: Some(v1::partition_produce::Data::Batch(batch(value_bytes))),
        ..Default::default()
    };
    v1::ProduceRequest {
        partitions: vec![partition],
        ..Default::default()
    }
}

pub(super) fn fetch(topic: &str, fetch_offset: u64) -> v1::FetchRequest {
    let partition = v1::PartitionFetch {
        topic: topic.to_owned(),
        fetch_offset,
        ..Default::default()
    };
    v1::FetchRequest {
        partitions: vec![partition],
        ..Default::default()
    }
}

pub(super) fn commit(group: &str, topics: &[&str], offset: u64) -> v1::CommitRequest {
    let offsets = topics.iter().map(|topic| v1::OffsetToCommit {
        topic: (*topic).to_owned(),
        offset,
        ..Default::default()
    });
    v1::CommitRequest {
        group_id: group.to_owned(),
        offsets: offsets.collect(),
        ..Default::default()
    }
}

pub(super) fn join(group: &str, subscription: v1::Subscribe) -> v1::SessionRequest {
    let join = v1::Join {
        group_id: group.to_owned(),
        subscription: Some(subscription),
        ..Default::default()
    };
    v1::SessionRequest {
        request: Some(v1::session_request::Request::Join(join)),
    }
}

pub(super) fn to_topic(topic: &str) -> v1::Subscribe {
    v1::Subscribe {
        topics: vec![topic.to_owned()],
        ..Default::default()
    }
}
