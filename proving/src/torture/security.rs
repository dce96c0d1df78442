//! The security of a torture run: the brokers' modes, the load's logins, and changes to its rights
//! and to all certificates and provider's keys that must disturb nobody.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;
use tidelog_client::admin::{Destination, ExchangeBinding};
use tidelog_client::{Admin, Client};
use tidelog_tests::cluster::{Cluster, http_get_with};
use tidelog_tests::issuer::{Condition, Issuer, VARIABLE};
use tidelog_tests::links::ClientLinks;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::secure::{self, ADMIN, Mode};
use tidelog_tests::wait;
use tidelog_tls::{Authority, CERTIFICATE_FILE, Certificate, Holder, PREVIOUS_FILE, Validity};
use tidelog_toolkit::admin::{AclRule, AdminExt as _};
use tidelog_types::{AclOperation, BrokerId};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::guests::Guests;
use super::librdkafka::Librdkafka;
use super::steps::{Counts, PACE};
use super::{BROKERS, Clients, DELAYED_EXCHANGE, RELAY_QUEUE};

/// The user of the load. librdkafka shows its password. Tidelog's client shows its certificate, or
/// in a secure run the tokens of a provider's user in [`TEAM`].
const USER: &str = "load";
/// A user who binds a queue of the load, and does not read it.
const COLLEAGUE: &str = "colleague";
const TEAM: &str = "team:load";
const TOKEN_LIFETIME: Duration = Duration::from_secs(10);
/// Time between two changes of the provider's key, and the length of an outage between them.
const ROTATION_INTERVAL: Duration = Duration::from_secs(20);
const OUTAGE: Duration = Duration::from_secs(5);
/// Time after which librdkafka must log in again, in milliseconds.
const SESSION_MS: &str = "15000";

/// The security of the brokers in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Security {
    /// No broker has a certificate
    Open,
    /// Each broker restarts open or migrating; clients do not log in
    OpenToMigrating,
    /// Each broker restarts migrating or secure; clients log in
    MigratingToSecure,
    /// All are secure, and users, rights and certificates keep changing
    Secure,
}

impl Security {
    /// Returns the mode in which the brokers start, and the other one in which they may restart.
    const fn modes(self) -> [Mode; 2] {
        match self {
            Self::Open => [Mode::Open; 2],
            Self::OpenToMigrating => [Mode::Open, Mode::Migrating],
            Self::MigratingToSecure => [Mode::Migrating, Mode::Secure],
            Self::Secure => [Mode::Secure; 2],
        }
    }

    /// True if the clients of the load log in.
    pub(super) fn has_logins(self) -> bool {
        self.modes()[0] != Mode::Open
    }

    pub(super) fn prepare(self, cluster: &mut Cluster, issuer: &Issuer) -> Result<()> {
        secure::certify(cluster)?;
        if self == Self::Secure {
            issuer.configure(cluster);
        }
        for id in 1..=BROKERS {
            secure::set_mode(cluster, id, self.modes()[0]);
            cluster
                .broker(id)
                .set_env("TIDELOG__KAFKA__CONNECTIONS_MAX_REAUTH_MS", SESSION_MS);
        }
        Ok(())
    }

    /// Prepares a broker that joins during the run.
    pub(super) fn prepare_spare(self, cluster: &mut Cluster, id: u32) -> Result<()> {
        if let Some(providers) = cluster.broker(1).env(VARIABLE) {
            cluster.broker(id).set_env(VARIABLE, providers);
        }
        secure::set_mode(cluster, id, self.modes()[0]);
        secure::cert(cluster, &[&format!("--broker={id}=localhost")])
    }

    /// Chooses each broker's mode for its next start.
    pub(super) fn choose_modes(self, cluster: &mut Cluster, random: &mut StdRng) {
        let [first, second] = self.modes();
        for id in (1..=BROKERS).filter(|_| first != second) {
            secure::set_mode(cluster, id, if random.random_bool(0.6) { second } else { first });
        }
    }

    /// Returns a new client with all rights.
    pub(super) async fn operator(self, cluster: &Cluster) -> Result<Client> {
        let builder = if self.has_logins() {
            secure::client(cluster, ADMIN)
        } else {
            Client::builder(cluster.bootstrap())
        };
        Ok(builder.connect().await?)
    }

    /// Returns the operator's client, and the clients of the load.
    pub(super) async fn connect(
        self,
        cluster: &Cluster,
        links: &ClientLinks,
        issuer: &Issuer,
    ) -> Result<(Client, Clients)> {
        let certs = secure::certs(cluster);
        let builder = |bootstrap| Client::builder(bootstrap).client_id("torture");
        let load = |bootstrap| match self {
            Self::Secure => {
                let issuer = issuer.clone();
                let token = move || Ok::<_, Infallible>(issuer.token(USER, &[USER], TOKEN_LIFETIME));
                builder(bootstrap)
                    .ca(&certs)
                    .token_with(move || std::future::ready(token()))
            }
            _ if self.has_logins() => builder(bootstrap).certs(certs.join(USER)),
            _ => builder(bootstrap),
        };
        let (operator, tidelog, login) = if self.has_logins() {
            secure::cert(cluster, &["--user", USER])?;
            let rules = [
                ("all", "topic:torture"),
                ("all", "group:torture"),
                ("describe", "group:none"),
                ("all", "topic:copies*"),
                ("all", "group:copies*"),
                ("write", "transactional-id:copies*"),
            ];
            let password = secure::create_user(cluster, USER, &rules)?;
            if self == Self::Secure {
                for (operations, resource) in rules {
                    secure::admin(cluster).ok(&["acl", "add", TEAM, operations, resource])?;
                }
            }
            let login = json!({
                "security.protocol": "sasl_ssl",
                "ssl.ca.location": certs.join("ca.crt"),
                "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.username": USER,
                "sasl.password": password,
            });
            let operator = builder(cluster.bootstrap())
                .certs(certs.join(ADMIN))
                .connect()
                .await?;
            (operator, load(cluster.bootstrap()).connect().await?, login)
        } else {
            let client = load(cluster.bootstrap()).connect().await?;
            (client.clone(), client, json!({}))
        };
        let librdkafka = Librdkafka::with(cluster, login)?;
        let far = load(links.bootstrap()).connect().await?;
        Ok((
            operator,
            Clients {
                tidelog,
                far,
                librdkafka,
            },
        ))
    }
}

/// The tasks that change users, rights and certificates. Only a secure run has any.
#[derive(Default)]
pub struct Churn {
    tasks: JoinSet<Result<()>>,
    counts: Counts,
}

impl Churn {
    pub(super) async fn start(
        security: Security,
        cluster: &Cluster,
        (operator, issuer): (&Client, &Issuer),
        stop: &CancellationToken,
    ) -> Result<Self> {
        let mut churn = Self::default();
        if security != Security::Secure {
            return Ok(churn);
        }
        let token = secure::create_user(cluster, "monitor", &[("describe", "cluster")])
            .and_then(|_| secure::admin(cluster).ok(&["token", "create", "monitor"]))?;
        let renewals = Renewals {
            admin: operator.admin(),
            certs: secure::certs(cluster),
            http: cluster
                .brokers()
                .iter()
                .map(tidelog_tests::cluster::Broker::http_address)
                .collect(),
            authorization: format!("authorization: Bearer {}\r\n", token.trim()),
            counts: churn.counts.clone(),
        };
        secure::cert(cluster, &["--user", COLLEAGUE])?;
        secure::create_user(
            cluster,
            COLLEAGUE,
            &[("all", "topic:amqp-*"), ("all", "group:amqp-*")],
        )?;
        let colleague = secure::client(cluster, COLLEAGUE).connect().await?.admin();
        let guests = Guests::prepare(cluster, operator, churn.counts.clone()).await?;
        churn.tasks.spawn(renewals.run(stop.clone()));
        churn
            .tasks
            .spawn(swap_rules(operator.admin(), churn.counts.clone(), stop.clone()));
        churn.tasks.spawn(guests.run(stop.clone()));
        let locking = lock_out(operator.admin(), colleague, churn.counts.clone(), stop.clone());
        churn.tasks.spawn(locking);
        churn
            .tasks
            .spawn(rotate_keys(issuer.clone(), churn.counts.clone(), stop.clone()));
        Ok(churn)
    }

    /// Waits until a task fails.
    pub(super) async fn failed(&mut self) -> Error {
        match self.tasks.join_next().await {
            Some(Ok(Err(error))) => error,
            Some(ended) => anyhow!("the changes of security ended early: {ended:?}"),
            None => std::future::pending().await,
        }
    }

    /// Waits for the tasks to end after `stop` was cancelled. Returns the number of changes.
    pub(super) async fn settle(&mut self) -> Result<Vec<(&'static str, usize)>> {
        while let Some(done) = self.tasks.join_next().await {
            done??;
        }
        Ok(self.counts.0.lock().clone().into_iter().collect())
    }
}

/// Keeps replacing the load's rules by others that allow the same. The new ones come first, so no
/// broker may ever refuse the load.
async fn swap_rules(admin: Admin, counts: Counts, stop: CancellationToken) -> Result<()> {
    let rules = |name: &str| -> Result<Vec<AclRule>> {
        let rule = |(user, kind)| {
            Ok(AclRule::allow(
                user,
                AclOperation::All,
                format!("{kind}:{name}").parse()?,
            ))
        };
        let all = [(USER, "topic"), (USER, "group"), (TEAM, "topic"), (TEAM, "group")];
        all.into_iter().map(rule).collect()
    };
    let (mut old, mut new) = (rules("torture")?, rules("tor*")?);
    while stop.run_until_cancelled(tokio::time::sleep(PACE)).await.is_some() {
        insist("adding rules", || admin.tools().add_acls(new.clone())).await?;
        insist("removing rules", || admin.tools().remove_acls(old.clone())).await?;
        (old, new) = (new, old);
        counts.add("rules of the load");
    }
    Ok(())
}

/// Keeps locking out the user who has last made a binding of the load. Its queue must lose nothing.
async fn lock_out(admin: Admin, colleague: Admin, counts: Counts, stop: CancellationToken) -> Result<()> {
    let exchange = format!("topic:{DELAYED_EXCHANGE}").parse()?;
    let deny = vec![AclRule::deny(COLLEAGUE, AclOperation::Read, exchange)];
    let binding = ExchangeBinding::new(DELAYED_EXCHANGE, Destination::Queue(RELAY_QUEUE.to_owned()), "");
    let pause = || stop.run_until_cancelled(tokio::time::sleep(PACE));
    while pause().await.is_some() {
        // Faults make this fail, and the next one follows soon.
        if colleague.exchanges("/").bind(&binding).await.is_ok() {
            insist("adding a deny", || admin.tools().add_acls(deny.clone())).await?;
            pause().await;
            counts.add("denies of a binding's creator");
        }
        insist("removing a deny", || admin.tools().remove_acls(deny.clone())).await?;
    }
    Ok(())
}

/// Keeps replacing the provider's key, and lets the provider fail in between. The previous key
/// stays until its tokens have ended.
async fn rotate_keys(issuer: Issuer, counts: Counts, stop: CancellationToken) -> Result<()> {
    let pause = |time| stop.run_until_cancelled(tokio::time::sleep(time));
    for outage in [Condition::Down, Condition::Hanging].into_iter().cycle() {
        if pause(ROTATION_INTERVAL).await.is_none() {
            break;
        }
        issuer.set(outage);
        pause(OUTAGE).await;
        issuer.set(Condition::Healthy);
        issuer.rotate(1);
        counts.add("keys of the provider");
    }
    Ok(())
}

/// Renews each broker's certificate in turn and revokes the previous one, as
/// `docs/operating/security.md` describes. That breaks the broker's connections to the others.
struct Renewals {
    admin: Admin,
    certs: PathBuf,
    http: Vec<String>,
    authorization: String,
    counts: Counts,
}

impl Renewals {
    async fn run(self, stop: CancellationToken) -> Result<()> {
        let authority = Authority::open_or_create(&self.certs)?;
        for (id, http) in (1..).zip(&self.http).cycle().take_while(|_| !stop.is_cancelled()) {
            let holder = Holder::Broker(BrokerId::new(id).context("a broker's id")?);
            let folder = authority.issue(&holder, &[], Validity::days(365))?;
            let expires = Certificate::read(&folder.join(CERTIFICATE_FILE))?.expires_ms / 1000;
            let gauge = format!("tidelog_tls_certificate_expiry_timestamp_seconds {expires}\n");
            let (http, authorization) = (http.clone(), self.authorization.clone());
            wait::until("a broker to use its new certificate", TIMEOUT, move || {
                let (http, authorization, gauge) = (http.clone(), authorization.clone(), gauge.clone());
                async move {
                    tokio::time::sleep(PACE).await;
                    let metrics =
                        tokio::task::spawn_blocking(move || http_get_with(&http, "/metrics", &authorization));
                    ensure!(metrics.await??.1.contains(&gauge), "broker {id} does not");
                    Ok(())
                }
            })
            .await?;
            let previous = Certificate::read(&folder.join(PREVIOUS_FILE))?;
            insist("revoking a broker's certificate", || {
                self.admin
                    .tools()
                    .revoke_certificate(previous.digest, previous.expires_ms)
            })
            .await?;
            self.counts.add("certificates of brokers");
        }
        Ok(())
    }
}
