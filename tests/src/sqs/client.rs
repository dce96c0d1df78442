//! A client of SQS's JSON protocol. Each request goes to a random broker.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::request::{Key, request, request_at, status_and_body};
use crate::cluster::{Cluster, READY};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub fn url(queue: &str) -> String {
    format!("http://localhost/000000000000/{queue}")
}

pub fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:local:000000000000:{queue}")
}

pub struct SqsClient {
    addresses: Vec<String>,
    key: Option<Key>,
    /// Timeout of one attempt.
    pub timeout: Duration,
    /// The time in signatures, for brokers whose clocks are set.
    pub signed_at: Option<Timestamp>,
}

impl SqsClient {
    /// Creates a client of a cluster whose brokers have all started.
    pub fn of(cluster: &Cluster) -> Result<Self> {
        let addresses = cluster.brokers().iter().map(|broker| broker.bound("sqs"));
        Ok(Self {
            addresses: addresses.collect::<Result<_>>()?,
            key: None,
            timeout: READY,
            signed_at: None,
        })
    }

    /// Sends every request to the broker with this id.
    #[must_use]
    pub fn only_at(mut self, id: u32) -> Self {
        self.addresses = vec![self.addresses.swap_remove(id as usize - 1)];
        self
    }

    pub fn log_in(&mut self, id: &str, secret: &str) {
        let (id, secret) = (id.to_owned(), secret.to_owned());
        self.key = Some(Key { id, secret });
    }

    /// Returns a whole HTTP request, which is signed after a login.
    pub fn request_text(&self, action: &str, body: &Value) -> String {
        match self.signed_at {
            Some(time) => request_at(time, self.key.as_ref(), action, body),
            None => request(self.key.as_ref(), action, body),
        }
    }

    /// Makes one attempt. Returns `None` after an error that SDKs retry, and fails after any other.
    pub async fn attempt(&self, action: &str, body: &Value) -> Result<Option<Value>> {
        let address = &self.addresses[rand::random_range(0..self.addresses.len())];
        let request = self.request_text(action, body);
        let exchange = async {
            let mut socket = TcpStream::connect(address).await?;
            socket.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            socket.read_to_string(&mut response).await?;
            std::io::Result::Ok(response)
        };
        let Ok(Ok(response)) = timeout(self.timeout, exchange).await else {
            return Ok(None);
        };
        let Some((status, body)) = status_and_body(&response).filter(|(status, _)| *status < 500) else {
            return Ok(None);
        };
        ensure!(status == 200, "{action} at {address} gets {status}: {body}");
        // A broker that is killed may leave a part of the body.
        Ok(serde_json::from_str(body).ok())
    }

    /// Repeats a request as an SDK would.
    pub async fn call(&self, action: &str, body: &Value) -> Result<Value> {
        let began = Instant::now();
        loop {
            if let Some(response) = self.attempt(action, body).await? {
                return Ok(response);
            }
            ensure!(began.elapsed() < 2 * READY, "no broker answers {action}");
            sleep(RETRY_PAUSE).await;
        }
    }
}
