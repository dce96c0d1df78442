//! Users that get access to a topic and lose it again, one after another. After the loss, a guest
//! may neither store a record nor receive a newer one, even on the streams that it has open.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::admin::v1::AlterSecurityResponse;
use tidelog_client::client::ClientBuilder;
use tidelog_client::{Admin, Client, Consumer, NewTopic, OffsetAt, Producer, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::secure;
use tidelog_tls::{Authority, CERTIFICATE_FILE, Certificate, Holder, Validity};
use tidelog_toolkit::admin::{AclRule, AdminExt as _, Password};
use tidelog_types::AclOperation;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::BROKERS;
use super::steps::Counts;

const TOPIC: &str = "guests";
/// The value of a record that must never be stored, and of one that must never be received.
const FORBIDDEN: &str = "forbidden";
const SECRET: &str = "secret";
/// The promised time within which a removed credential's streams end.
const GRACE: Duration = Duration::from_secs(1);
/// Time for which a guest tries to write and read after its loss.
const ATTEMPT: Duration = Duration::from_secs(1);

/// A guest's credential, with what is needed to revoke it.
enum Credential {
    Password,
    Token(String),
    Certificate(Certificate),
}

pub(super) struct Guests {
    operator: Client,
    admin: Admin,
    bootstrap: Vec<String>,
    certs: PathBuf,
    counts: Counts,
}

impl Guests {
    pub(super) async fn prepare(cluster: &Cluster, operator: &Client, counts: Counts) -> Result<Self> {
        let admin = operator.admin();
        admin
            .create_topic(NewTopic::new(TOPIC).partitions(1).replication_factor(BROKERS))
            .await?;
        Ok(Self {
            operator: operator.clone(),
            admin,
            bootstrap: cluster.bootstrap(),
            certs: secure::certs(cluster),
            counts,
        })
    }

    pub(super) async fn run(self, stop: CancellationToken) -> Result<()> {
        for number in (0..).take_while(|_| !stop.is_cancelled()) {
            self.visit(number)
                .await
                .with_context(|| format!("guest {number}"))?;
        }
        let mut consumer = self
            .operator
            .consumer()
            .topic(TOPIC, OffsetAt::Earliest)
            .build()
            .await?;
        let ends = consumer.end_offsets().await?;
        while let Some(record) = timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
            ensure!(
                record.value != Some(FORBIDDEN.into()),
                "a guest stored a record after its loss: {record:?}"
            );
        }
        Ok(())
    }

    /// Nine visits cover each credential with each kind of loss.
    async fn visit(&self, number: usize) -> Result<()> {
        let name = format!("guest-{number}");
        let rule = AclRule::allow(&name, AclOperation::All, format!("topic:{TOPIC}").parse()?);
        insist("creating it", || {
            self.admin.tools().create_user(&name, Password::None)
        })
        .await?;
        let (builder, credential) = self.credential(&name, number % 3).await?;
        insist("allowing it", || self.admin.tools().add_acls([rule.clone()])).await?;
        let (producer, mut consumer) = arrive(&builder).await?;

        let (admin, loss) = (&self.admin, number / 3 % 3);
        let (kind, receipt) = match (loss, &credential) {
            (0, _) => (
                "rules removed",
                insist("its loss", || admin.tools().remove_acls([rule.clone()])).await?,
            ),
            (1, _) => (
                "users deleted",
                insist("its loss", || admin.tools().delete_user(&name)).await?,
            ),
            (_, Credential::Token(id)) => (
                "tokens revoked",
                insist("its loss", || admin.tools().revoke_token(id)).await?,
            ),
            (_, Credential::Certificate(shown)) => (
                "certificates of users revoked",
                insist("its loss", || {
                    admin.tools().revoke_certificate(shown.digest, shown.expires_ms)
                })
                .await?,
            ),
            (_, Credential::Password) => {
                let changed =
                    insist("its loss", || admin.tools().set_password(&name, Password::Random)).await?;
                ("passwords changed", changed)
            }
        };
        self.confirm(receipt).await?;
        // A removed rule counts at once.
        if loss > 0 {
            sleep(GRACE).await;
        }
        let forbidden = Record::to(TOPIC).key(name.clone()).value(FORBIDDEN);
        let sent = timeout(ATTEMPT, producer.send(forbidden)).await;
        ensure!(!matches!(sent, Ok(Ok(_))), "it could write after {kind}");
        insist("writing a secret", || async {
            let producer = self.operator.producer().build().await?;
            producer
                .send(Record::to(TOPIC).key(name.clone()).value(SECRET))
                .await
        })
        .await?;
        while let Ok(Ok(record)) = timeout(ATTEMPT, consumer.recv()).await {
            let is_secret = record.key == Some(name.clone().into()) && record.value == Some(SECRET.into());
            ensure!(!is_secret, "it could read after {kind}");
        }
        self.counts.add(kind);
        // The producer must not outlive its test: its records would wait for minutes.
        let _ = producer.close(Duration::ZERO).await;
        insist("deleting it", || admin.tools().delete_user(&name))
            .await
            .map(drop)
    }

    async fn credential(&self, name: &str, kind: usize) -> Result<(ClientBuilder, Credential)> {
        let builder = Client::builder(&self.bootstrap)
            .client_id(name)
            .certs(&self.certs);
        Ok(match kind {
            0 => {
                let password = format!("the password of {name}");
                insist("its password", || {
                    self.admin.tools().set_password(name, Password::Chosen(&password))
                })
                .await?;
                (builder.password(name, &password), Credential::Password)
            }
            1 => {
                let created = insist("its token", || {
                    self.admin.tools().create_token(name, Duration::from_hours(1), "")
                })
                .await?;
                let created = created.context("the user is gone")?;
                (
                    builder.token(&created.secret),
                    Credential::Token(created.listing.id),
                )
            }
            _ => {
                let folder = Authority::open_or_create(&self.certs)?.issue(
                    &Holder::User(name.parse()?),
                    &[],
                    Validity::days(1),
                )?;
                let certificate = Certificate::read(&folder.join(CERTIFICATE_FILE))?;
                (builder.certs(folder), Credential::Certificate(certificate))
            }
        })
    }

    /// Waits until every live broker has applied a change. If its receipt does not say so, that of
    /// a later change must.
    async fn confirm(&self, mut receipt: Option<AlterSecurityResponse>) -> Result<()> {
        let end = Instant::now() + TIMEOUT;
        while receipt.is_none_or(|receipt| !receipt.lagging_brokers.is_empty()) {
            ensure!(Instant::now() < end, "the brokers do not confirm a change");
            receipt = insist("a later change", || {
                self.admin.tools().set_password("monitor", Password::Random)
            })
            .await?;
        }
        Ok(())
    }
}

/// Writes a record and reads it, so that both streams are open. A broker that lags may not know the
/// guest yet.
async fn arrive(builder: &ClientBuilder) -> Result<(Producer, Consumer)> {
    let end = Instant::now() + TIMEOUT;
    loop {
        let arriving = async {
            let client = builder.clone().connect().await?;
            let producer = client.producer().build().await?;
            let stored = producer.send(Record::to(TOPIC).value("hello")).await?;
            let mut consumer = client
                .consumer()
                .partition(TOPIC, 0, stored.offset)
                .build()
                .await?;
            consumer.recv().await?;
            anyhow::Ok((producer, consumer))
        };
        match timeout(TIMEOUT / 6, arriving).await {
            Ok(Ok(arrived)) => return Ok(arrived),
            failed if Instant::now() > end => bail!(
                "it does not get in: {:?}",
                failed.map(|arrived| arrived.map(drop))
            ),
            _ => sleep(ATTEMPT).await,
        }
    }
}
