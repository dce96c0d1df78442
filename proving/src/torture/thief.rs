//! A thief whose credential is taken away while a broker is frozen or down. It then asks that
//! broker for changes before the broker has caught up. None may be made.

use std::path::Path;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tidelog_client::{Admin, Client};
use tidelog_proto::v1;
use tidelog_proto::v1::admin_client::AdminClient;
use tidelog_proto::v1::security_change::Change;
use tidelog_proto::v1::security_client::SecurityClient;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::secure::{self, ADMIN};
use tidelog_tests::wait;
use tidelog_tls::{Authority, CERTIFICATE_FILE, Certificate, ClientCerts, Holder, Stream, Validity};
use tidelog_toolkit::admin::{AclRule, AdminExt as _, Password};
use tidelog_types::AclOperation;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tonic::Request;
use tonic::codegen::Service;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint, Uri};

/// The name of every topic and user that the thief tries to create.
const LOOT: &str = "loot";
/// Timeout of one attempt, and the pause after it.
const ATTEMPT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// The way in which the thief loses its access.
enum Loss {
    /// A super user's certificate is revoked.
    Certificate(Certificate),
    User(String),
    Right(AclRule),
}

/// A thief that knows only one broker.
pub(super) struct Thief {
    operator: Admin,
    login: Login,
    /// A connection that logged in before the loss.
    connected: Channel,
    loss: Loss,
}

impl Thief {
    /// Gives a thief every right, and connects it to `broker`. `number` must be new, and `turn`
    /// chooses its credential.
    pub(super) async fn arrive(
        cluster: &Cluster,
        operator: &Client,
        broker: u32,
        (number, turn): (usize, usize),
    ) -> Result<Self> {
        let (operator, certs) = (operator.admin(), secure::certs(cluster));
        let address = cluster.brokers()[broker as usize - 1].client_address();
        let (login, loss) = if turn.is_multiple_of(3) {
            // The operator's own certificate must stay, so the CA is used from another folder.
            let own = certs.join(format!("thief-{number}"));
            std::fs::create_dir_all(&own)?;
            for file in ["ca.crt", "ca.key"] {
                std::fs::copy(certs.join(file), own.join(file))?;
            }
            let holder = Holder::User(ADMIN.parse()?);
            let folder = Authority::open_or_create(&own)?.issue(&holder, &[], Validity::days(1))?;
            let certificate = Certificate::read(&folder.join(CERTIFICATE_FILE))?;
            (
                Login::new(address, &folder, None)?,
                Loss::Certificate(certificate),
            )
        } else {
            let name = format!("thief-{number}");
            let rule = AclRule::allow(&name, AclOperation::All, "cluster".parse()?);
            insist("creating a thief", || {
                operator.tools().create_user(&name, Password::None)
            })
            .await?;
            insist("allowing a thief", || operator.tools().add_acls([rule.clone()])).await?;
            let token = insist("a thief's token", || {
                operator.tools().create_token(&name, TIMEOUT * 10, "")
            })
            .await?;
            let token = token.context("the thief is gone")?.secret;
            let loss = if turn % 3 == 1 {
                Loss::User(name)
            } else {
                Loss::Right(rule)
            };
            (Login::new(address, &certs, Some(&token))?, loss)
        };
        let connected = login.channel();
        wait::until("the thief to get in", TIMEOUT, || {
            let (mut admin, request) = (
                AdminClient::new(connected.clone()),
                login.request(v1::DescribeBrokerRequest::default()),
            );
            async move { Ok(admin.describe_broker(request).await?) }
        })
        .await?;
        Ok(Self {
            operator,
            login,
            connected,
            loss,
        })
    }

    /// Takes the thief's access away.
    pub(super) async fn lose_access(&self) -> Result<()> {
        let (what, admin) = ("taking a thief's access away", &self.operator);
        match &self.loss {
            Loss::Certificate(shown) => {
                insist(what, || {
                    admin.tools().revoke_certificate(shown.digest, shown.expires_ms)
                })
                .await
            }
            Loss::User(name) => insist(what, || admin.tools().delete_user(name)).await,
            Loss::Right(rule) => insist(what, || admin.tools().remove_acls([rule.clone()])).await,
        }
        .map(drop)
    }

    /// Keeps asking for changes, on the old and on new connections, until the handle is dropped.
    pub(super) fn attack(&self) -> AbortOnDropHandle<()> {
        let (login, connected) = (self.login.clone(), self.connected.clone());
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::join!(
                    login.take_loot(connected.clone()),
                    login.take_loot(login.channel())
                );
                sleep(PAUSE).await;
            }
        }))
    }

    /// Fails if the thief has changed anything.
    pub(super) async fn check(self) -> Result<()> {
        // A change returns once the live brokers have applied it, and with it all earlier ones.
        let admin = &self.operator;
        insist("a later change", || {
            admin.tools().set_password("monitor", Password::Random)
        })
        .await?;
        let users = insist("listing users", || admin.tools().list_users()).await?;
        let topics = insist("listing topics", || admin.list_topics(false)).await?;
        let mut names = users
            .into_iter()
            .flatten()
            .map(|user| user.user)
            .collect::<Vec<_>>();
        names.extend(
            topics
                .into_iter()
                .flat_map(|listed| listed.topics)
                .map(|topic| topic.name),
        );
        ensure!(
            !names.iter().any(|name| name == LOOT),
            "a thief made a change after it had lost its access"
        );
        Ok(())
    }
}

/// A credential and one broker's address. The client crate would turn to another broker.
#[derive(Clone)]
struct Login {
    address: String,
    certs: Arc<ClientCerts>,
    authorization: Option<AsciiMetadataValue>,
}

impl Login {
    fn new(address: String, certs: &Path, token: Option<&str>) -> Result<Self> {
        Ok(Self {
            address,
            certs: Arc::new(ClientCerts::load(certs)?),
            authorization: token.map(|token| format!("Bearer {token}").parse()).transpose()?,
        })
    }

    fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_static("http://broker").timeout(ATTEMPT);
        endpoint
            .connect_timeout(ATTEMPT)
            .connect_with_connector_lazy(self.clone())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(value) = &self.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
        request
    }

    /// Asks for a topic and a user. The results do not matter: a change may be made although its
    /// caller gets an error.
    async fn take_loot(&self, channel: Channel) {
        let topic = v1::CreateTopicRequest {
            name: LOOT.to_owned(),
            partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let user = Change::CreateUser(v1::UserPassword {
            user: LOOT.to_owned(),
            ..Default::default()
        });
        let user = v1::AlterSecurityRequest {
            changes: vec![v1::SecurityChange { change: Some(user) }],
            ..Default::default()
        };
        let (mut admin, mut security) = (AdminClient::new(channel.clone()), SecurityClient::new(channel));
        let _ = tokio::join!(
            admin.create_topic(self.request(topic)),
            security.alter(self.request(user))
        );
    }
}

impl Service<Uri> for Login {
    type Response = TokioIo<Stream>;
    type Error = anyhow::Error;
    type Future = BoxFuture<'static, Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { address, certs, .. } = self.clone();
        Box::pin(async move {
            let socket = TcpStream::connect(address).await?;
            Ok(TokioIo::new(certs.connect("localhost", socket).await?))
        })
    }
}
