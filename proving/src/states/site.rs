//! A secure broker with a memory cap, the user who fills it, and another user.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_client::{Client, NewQueue, NewTopic, Producer, Record};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::bucket::Store;
use tidelog_tests::cluster::{Cluster, crowd};
use tidelog_tests::{amqp, secure};

/// The longest wait for anything.
pub const PATIENCE: Duration = Duration::from_mins(3);
pub const BUDGET_MIB: u64 = 256;

pub struct Site {
    pub cluster: Cluster,
    /// The owner of the states.
    pub(super) client: Client,
    password: String,
    other: Client,
    orders: Producer,
    scale: f64,
    cap_bytes: u64,
}

impl Site {
    /// `scale` is the fraction of the full counts and sizes.
    pub async fn start(brokers: u32, has_bucket: bool, scale: f64, cap_bytes: u64) -> Result<Self> {
        let mut cluster = Cluster::prepare(brokers, false, &amqp::LISTEN)?;
        secure::configure(&mut cluster)?;
        let folder = cluster.folder().join("bucket");
        std::fs::create_dir(&folder)?;
        let store = Store::directory(&folder)
            .every(Duration::from_secs(5))
            .encrypted(cluster.folder())?;
        for id in 1..=brokers {
            let broker = cluster.broker(id);
            broker.set_env("TIDELOG__BROKER__MEMORY_BUDGET", format!("{BUDGET_MIB}MiB"));
            broker.set_env("TIDELOG__GROUPS__OFFSETS_RETENTION_MS", "10000");
            if has_bucket {
                store.attach(broker);
            }
        }
        cluster.start_all()?;
        crowd::cap_memory_at(&cluster, cap_bytes)?;
        cluster.wait_ready(PATIENCE).await?;
        let log_in = async |user| {
            let rules = ["topic:*", "group:*", "transactional-id:*"].map(|all| ("all", all));
            let password = secure::create_user(&cluster, user, &rules)?;
            let builder = Client::builder(cluster.bootstrap()).ca(secure::certs(&cluster).join("admin"));
            anyhow::Ok((builder.password(user, &password).connect().await?, password))
        };
        let ((client, password), (other, _)) = (log_in("eve").await?, log_in("ada").await?);
        other
            .admin()
            .create_queue(NewQueue::with_own_topic("orders"))
            .await?;
        let letters = NewTopic::new("letters").config("max.message.bytes", "16777216");
        client.admin().create_topic(letters).await?;
        let orders = other.producer().build().await?;
        let site = Self {
            cluster,
            client,
            password,
            other,
            orders,
            scale,
            cap_bytes,
        };
        site.probe().await?;
        Ok(site)
    }

    /// Scales a count or a size.
    pub(super) fn n(&self, full: usize) -> usize {
        ((full as f64 * self.scale) as usize).max(full.min(2))
    }

    /// Returns the time at which records that are written next should fall due.
    pub fn due_ms(&self) -> i64 {
        jiff::Timestamp::now().as_millisecond() + self.n(8000) as i64
    }

    pub(super) async fn amqp(&self) -> Result<AmqpClient> {
        let address = amqp::address(&self.cluster.brokers()[0])?;
        AmqpClient::open(&address, None, Login::Password("eve", &self.password)).await
    }

    /// Kills the only broker and starts it. Of three, it kills the other two, and starts one.
    pub async fn crash(&mut self) -> Result<()> {
        let count = self.cluster.brokers().len() as u32;
        let first = count.min(2);
        for id in first..=count {
            self.cluster.broker(id).kill()?;
        }
        self.cluster.broker(first).start()?;
        crowd::cap_memory_at(&self.cluster, self.cap_bytes)?;
        self.cluster.broker(first).wait_ready(PATIENCE).await
    }

    /// Sends, receives and accepts a message as the other user. Returns the longest of these calls.
    pub async fn probe(&self) -> Result<Duration> {
        let (admin, began) = (self.other.admin(), Instant::now());
        self.orders.send(Record::to("orders").value("paid")).await?;
        let sent = Instant::now();
        let receipt = receive(&self.other, "orders", 1).await?;
        let received = Instant::now();
        let all = [Acknowledgement {
            receipt,
            outcome: Outcome::Accept,
        }];
        admin
            .acknowledge(Some("orders"), &all)
            .await?
            .into_iter()
            .collect::<Result<(), _>>()?;
        Ok((sent - began).max(received - sent).max(received.elapsed()))
    }
}

/// Locks messages, and returns the receipt of one.
pub(super) async fn receive(client: &Client, queue: &str, max_messages: u32) -> Result<String> {
    let options = ReceiveOptions {
        max_messages,
        wait: ReceiveOptions::MAX_WAIT,
        ..ReceiveOptions::default()
    };
    let message = client.admin().receive(queue, &options).await?.messages.pop();
    Ok(message
        .with_context(|| format!("queue {queue} delivers nothing"))?
        .receipt)
}
