//! A thief whose credential is taken away while a broker is frozen or down. It then asks that
//! broker for changes before the broker has caught up. None may be made.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{AclOperation, AclRule, Admin, Client, ClientBuilder, NewTopic, Password};
use tidelog_tls::{Authority, CERTIFICATE_FILE, Certificate, Holder, Validity};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::security::{TIMEOUT, insist};
use crate::cluster::Cluster;
use crate::secure::{self, ADMIN};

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
    login: ClientBuilder,
    /// A client that logged in before the loss.
    connected: Client,
    loss: Loss,
}

impl Thief {
    /// Gives a thief every right, and connects it to `broker`. `number` chooses its credential.
    pub(super) async fn arrive(
        cluster: &Cluster,
        operator: &Client,
        broker: u32,
        number: usize,
    ) -> Result<Self> {
        let (operator, certs) = (operator.admin(), secure::certs(cluster));
        let address = cluster.brokers()[broker as usize - 1].client_address();
        let login = Client::builder([address])
            .client_id("thief")
            .connect_timeout(ATTEMPT);
        let (login, loss) = if number.is_multiple_of(3) {
            // The operator's own certificate must stay, so the CA is used from another folder.
            let own = certs.join(format!("thief-{number}"));
            std::fs::create_dir_all(&own)?;
            for file in ["ca.crt", "ca.key"] {
                std::fs::copy(certs.join(file), own.join(file))?;
            }
            let holder = Holder::User(ADMIN.parse()?);
            let folder = Authority::open_or_create(&own)?.issue(&holder, &[], Validity::days(1))?;
            let certificate = Certificate::read(&folder.join(CERTIFICATE_FILE))?;
            (login.certs(folder), Loss::Certificate(certificate))
        } else {
            let name = format!("thief-{number}");
            let rule = AclRule::allow(&name, AclOperation::All, "cluster".parse()?);
            insist("creating a thief", || operator.create_user(&name, Password::None)).await?;
            insist("allowing a thief", || operator.add_acls([rule.clone()])).await?;
            let token = insist("a thief's token", || {
                operator.create_token(&name, TIMEOUT * 10, "")
            })
            .await?;
            let login = login
                .certs(certs)
                .token(token.context("the thief is gone")?.token.expose());
            (
                login,
                if number % 3 == 1 {
                    Loss::User(name)
                } else {
                    Loss::Right(rule)
                },
            )
        };
        let end = Instant::now() + TIMEOUT;
        let connected = loop {
            let listing = async {
                let client = login.clone().connect().await?;
                client.admin().list_users().await.map(|_| client)
            };
            match listing.await {
                Ok(client) => break client,
                Err(error) if Instant::now() > end => return Err(error).context("the thief does not get in"),
                Err(_) => sleep(PAUSE).await,
            }
        };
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
                insist(what, || admin.revoke_certificate(shown.digest, shown.expires_ms)).await
            }
            Loss::User(name) => insist(what, || admin.delete_user(name)).await,
            Loss::Right(rule) => insist(what, || admin.remove_acls([rule.clone()])).await,
        }
        .map(drop)
    }

    /// Keeps asking for changes, on the old connection and on new ones, until the handle is dropped.
    pub(super) fn attack(&self) -> AbortOnDropHandle<()> {
        let (login, connected) = (self.login.clone(), self.connected.clone());
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let anew = async {
                    if let Ok(client) = login.clone().connect().await {
                        take_loot(&client).await;
                    }
                };
                tokio::join!(take_loot(&connected), anew);
                sleep(PAUSE).await;
            }
        }))
    }

    /// Fails if the thief has changed anything.
    pub(super) async fn check(self) -> Result<()> {
        // A change returns once the live brokers have applied it, and with it all earlier ones.
        let admin = &self.operator;
        insist("a later change", || {
            admin.set_password("monitor", Password::Random)
        })
        .await?;
        let users = insist("listing users", || admin.list_users()).await?;
        let topics = insist("listing topics", || admin.list_topics(false)).await?;
        let mut names = users
            .into_iter()
            .flatten()
            .map(|user| user.name)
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

/// Asks for a topic and a user. The results do not matter: a change may be made although its caller
/// gets an error.
async fn take_loot(client: &Client) {
    let admin = client.admin().timeout(ATTEMPT);
    let topic = NewTopic::new(LOOT).partitions(1).replication_factor(1);
    let _ = tokio::join!(admin.create_topic(topic), admin.create_user(LOOT, Password::None));
}
