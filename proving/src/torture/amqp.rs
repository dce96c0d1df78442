//! AMQP's publishers send with confirms to an exchange with two queues, whose consumers
//! acknowledge, requeue and vanish. Each connection goes to a random broker.
//!
//! No message is published twice, so a second copy in a log is the broker's.

mod ends;
mod relay;
mod tally;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use parking_lot::Mutex;
use tidelog_amqp::ReplyCode;
use tidelog_client::Client;
use tidelog_tests::amqp::client::{AmqpClient, Closure, Login};
use tidelog_tests::amqp::methods::{Flag, ack, bind, consume, declare, exchange, prefetch, requeue, text};
use tidelog_tests::amqp::{address, stored_bodies};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::secure;
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::security::Security;
use super::workers::wait_worked_off;
pub use ends::EndCounts;
pub use relay::RelayCounts;
pub use tally::AmqpCounts;
use tally::{Job, PREFETCH, QUEUES, Tally};

const USER: &str = "amqp";
const EXCHANGE: &str = "amqp-events";
/// Pause between two bursts of a publisher, and before a new connection.
const PACE: Duration = Duration::from_millis(200);
/// Time for which a consumer lets deliveries gather, so that a surplus shows.
const WORK: Duration = Duration::from_millis(50);
const MAX_BURST: u32 = 16;
/// Publishers pause while more confirmed copies are undelivered.
const MAX_BACKLOG: usize = 2000;

/// The running publishers and consumers.
pub struct AmqpLoad(JoinHandle<Result<AmqpCounts>>);

struct Load {
    addresses: Vec<String>,
    /// The user's folder of certificates and its password, if clients log in.
    secrets: Option<(PathBuf, String)>,
    tally: Mutex<Tally>,
    stop: CancellationToken,
}

impl AmqpLoad {
    /// Declares the exchange and its queues, and publishes until `stop` is cancelled.
    pub async fn start(
        cluster: &Cluster,
        operator: &Client,
        security: Security,
        stop: &CancellationToken,
    ) -> Result<Self> {
        let mut load = Load {
            addresses: cluster.brokers().iter().map(address).collect::<Result<_>>()?,
            secrets: None,
            tally: Mutex::default(),
            stop: stop.clone(),
        };
        if security.has_logins() {
            secure::cert(cluster, &["--user", USER])?;
            let password =
                secure::create_user(cluster, USER, &[("all", "topic:amqp-*"), ("all", "group:amqp-*")])?;
            load.secrets = Some((secure::certs(cluster).join(USER), password));
        }
        let (mut client, admin) = (load.connect(None).await?, operator.admin());
        client.call(exchange(EXCHANGE, "fanout")).await?;
        for queue in QUEUES {
            client
                .call_all([declare(queue, Flag::Durable), bind(EXCHANGE, queue, "")])
                .await?;
            // The last check reads the whole log, so a full disk must spare the finished messages.
            let kept = topic_settings([("retention.ms", "-1")]);
            insist("keeping a log", || {
                admin.tools().alter_topic_configs(queue, kept.clone())
            })
            .await?;
        }
        client.call_all(ends::topology()).await?;
        client.call_all(relay::topology()).await?;
        Ok(Self(tokio::spawn(load.run(operator.clone()))))
    }

    /// Waits until a check fails.
    pub async fn failed(&mut self) -> Error {
        self.settle()
            .await
            .err()
            .unwrap_or_else(|| anyhow!("the load of AMQP ended early"))
    }

    /// Waits for the last checks after `stop` was cancelled.
    pub async fn settle(&mut self) -> Result<AmqpCounts> {
        (&mut self.0).await?.context("the load of AMQP")
    }
}

/// Passes over the errors after which clients connect again. Any other would end a real program.
fn tolerate(result: Result<()>) -> Result<()> {
    result.or_else(|error| {
        let code = error.downcast_ref::<Closure>().map(|closure| closure.code);
        if error.is::<std::io::Error>() || code == Some(ReplyCode::ConnectionForced.number()) {
            Ok(())
        } else {
            Err(error)
        }
    })
}

impl Load {
    async fn run(self, operator: Client) -> Result<AmqpCounts> {
        let consumers = async { tokio::try_join!(self.work(0), self.work(0), self.work(1), self.work(1)) };
        let (ends, relay) = (
            Box::pin(ends::run(&self, &operator)),
            Box::pin(relay::run(&self, &operator)),
        );
        let senders = async { tokio::try_join!(self.send_all(&operator), ends, relay) };
        tokio::select! {
            sent = senders => {
                let counts = &mut self.tally.lock().counts;
                ((), counts.ends, counts.relay) = sent?;
            }
            Err(error) = consumers => return Err(error),
        }
        let logs = [
            stored_bodies(&operator, QUEUES[0]).await?,
            stored_bodies(&operator, QUEUES[1]).await?,
        ];
        self.tally.lock().settled(&logs)
    }

    /// Connects to the broker with this index, or to a random one.
    async fn connect(&self, broker: Option<usize>) -> Result<AmqpClient> {
        let broker = broker.unwrap_or_else(|| rand::random_range(0..self.addresses.len()));
        let (certs, login) = match &self.secrets {
            None => (None, Login::GUEST),
            Some((certs, _)) if rand::random_ratio(1, 2) => (Some(certs.as_path()), Login::Certificate),
            Some((_, password)) => (None, Login::Password(USER, password)),
        };
        AmqpClient::open(&self.addresses[broker], certs, login).await
    }

    /// Publishes during the faults, then once at each broker, and waits until the queues are empty.
    async fn send_all(&self, operator: &Client) -> Result<()> {
        tokio::try_join!(self.send(), self.send())?;
        ensure!(self.confirmed() > 0, "no message was confirmed during the faults");
        for broker in 0..self.addresses.len() {
            let outcome = timeout(TIMEOUT, self.send_until_confirmed(broker)).await;
            outcome.with_context(|| format!("broker {} confirms nothing after healing", broker + 1))??;
        }
        wait_worked_off(operator.admin(), QUEUES[0]).await?;
        wait_worked_off(operator.admin(), QUEUES[1]).await
    }

    fn confirmed(&self) -> usize {
        self.tally.lock().counts.confirmed
    }

    async fn send(&self) -> Result<()> {
        while self.stop.run_until_cancelled(sleep(PACE)).await.is_some() {
            if self.tally.lock().backlog() <= MAX_BACKLOG {
                tolerate(self.publisher(None).await)?;
            }
        }
        Ok(())
    }

    async fn send_until_confirmed(&self, broker: usize) -> Result<()> {
        let before = self.confirmed();
        while self.confirmed() == before {
            sleep(PACE).await;
            tolerate(self.publisher(Some(broker)).await)?;
        }
        Ok(())
    }

    /// Uses one connection. Its confirms count however it ends.
    async fn publisher(&self, broker: Option<usize>) -> Result<()> {
        let mut client = self.connect(broker).await?;
        let channel = self.tally.lock().new_channel();
        let outcome = self.publish(&mut client, channel).await;
        ensure!(
            client.inbox.returns == 0,
            "a message of channel {channel} had no route"
        );
        self.tally
            .lock()
            .confirmed(channel, &client.inbox.confirmed, client.inbox.nacks);
        outcome
    }

    /// Does not wait for each burst, so that a fault finds several batches under way.
    async fn publish(&self, client: &mut AmqpClient, channel: u64) -> Result<()> {
        let mut job = Job { channel, number: 0 };
        loop {
            for _ in 0..rand::random_range(1..=MAX_BURST) {
                job.number += 1;
                client.publish(EXCHANGE, "", &text(job.to_string())).await?;
            }
            if self.stop.is_cancelled() || rand::random_ratio(1, 100) {
                return client.until_unconfirmed(0).await;
            }
            client.until_unconfirmed(4 * MAX_BURST as usize).await?;
            // The pause reads on, because a kill would discard the last confirms before it.
            if let Ok(closure) = timeout(PACE, client.closure()).await {
                return Err(closure?.into());
            }
        }
    }

    async fn work(&self, queue: usize) -> Result<()> {
        loop {
            tolerate(self.consumer(queue).await)?;
            sleep(PACE).await;
        }
    }

    /// Uses one connection, and drops it while it holds messages.
    async fn consumer(&self, queue: usize) -> Result<()> {
        let (mut client, mut held) = (self.connect(None).await?, Vec::new());
        client
            .call_all([prefetch(PREFETCH), consume(QUEUES[queue])])
            .await?;
        while !client.inbox.is_cancelled && !rand::random_ratio(1, 300) {
            sleep(WORK).await;
            client.flush().await?;
            held.extend(client.inbox.deliveries.drain(..));
            self.tally.lock().holding(held.len())?;
            for message in std::mem::take(&mut held) {
                match rand::random_range(0..20) {
                    0 => client.send(requeue(message.tag)).await?,
                    1..4 => held.push(message),
                    _ => {
                        self.tally.lock().acknowledging(queue, message.text().parse()?);
                        client.send(ack(message.tag)).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
