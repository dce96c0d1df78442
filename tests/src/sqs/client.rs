//! A client of SQS's JSON protocol and of SNS. Each request goes to a random broker.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::request::{Key, form_request, request, request_at, status_and_body};
use crate::cluster::{Cluster, READY};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub fn url(queue: &str) -> String {
    format!("http://localhost/000000000000/{queue}")
}

pub fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:local:000000000000:{queue}")
}

pub fn topic_arn(topic: &str) -> String {
    format!("arn:aws:sns:local:000000000000:{topic}")
}

/// Returns the contents of all elements of this name in a response of SNS, still escaped.
pub fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let contents = xml.split(&start).skip(1).filter_map(|rest| rest.split_once(&end));
    contents.map(|(content, _)| content).collect()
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

    /// Like [`Self::request_text`], for the service `sns` or `sts`.
    pub fn form_text(&self, service: &str, action: &str, parameters: &[(&str, &str)]) -> String {
        form_request(self.key.as_ref(), service, action, parameters)
    }

    /// Makes one attempt. Returns `None` after an error that SDKs retry, and fails after any other.
    pub async fn attempt(&self, action: &str, body: &Value) -> Result<Option<Value>> {
        let response = self.exchange(action, &self.request_text(action, body)).await?;
        // A broker that is killed may leave a part of the body.
        Ok(response.and_then(|body| serde_json::from_str(&body).ok()))
    }

    /// Like [`Self::attempt`], for an action of SNS. Returns the response's XML.
    pub async fn sns_attempt(&self, action: &str, parameters: &[(&str, &str)]) -> Result<Option<String>> {
        let response = self
            .exchange(action, &self.form_text("sns", action, parameters))
            .await?;
        Ok(response.filter(|xml| xml.contains(&format!("</{action}Response>"))))
    }

    /// Repeats a request as an SDK would.
    pub async fn call(&self, action: &str, body: &Value) -> Result<Value> {
        repeat(action, || self.attempt(action, body)).await
    }

    /// Like [`Self::call`], for an action of SNS. Returns the response's XML.
    pub async fn sns(&self, action: &str, parameters: &[(&str, &str)]) -> Result<String> {
        repeat(action, || self.sns_attempt(action, parameters)).await
    }

    /// Subscribes a queue to a topic, both by name. Returns the subscription's ARN.
    pub async fn subscribe(&self, topic: &str, queue: &str, attributes: &[(&str, &str)]) -> Result<String> {
        let (topic, queue) = (topic_arn(topic), arn(queue));
        let names = (1..=attributes.len())
            .map(|at| ["key", "value"].map(|part| format!("Attributes.entry.{at}.{part}")));
        let names: Vec<_> = names.collect();
        let mut parameters = vec![("TopicArn", &*topic), ("Protocol", "sqs"), ("Endpoint", &*queue)];
        for ([key_name, value_name], (key, value)) in names.iter().zip(attributes) {
            parameters.extend([(&**key_name, *key), (&**value_name, *value)]);
        }
        let response = self.sns("Subscribe", &parameters).await?;
        Ok(elements(&response, "SubscriptionArn").concat())
    }

    async fn exchange(&self, action: &str, request: &str) -> Result<Option<String>> {
        let address = &self.addresses[rand::random_range(0..self.addresses.len())];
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
        Ok(Some(body.to_owned()))
    }
}

async fn repeat<T, F: Future<Output = Result<Option<T>>>>(
    action: &str,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(response) = attempt().await? {
            return Ok(response);
        }
        ensure!(began.elapsed() < 2 * READY, "no broker answers {action}");
        sleep(RETRY_PAUSE).await;
    }
}
