//! Lists the fields of `-o json` and the metrics, as the program shows them for a stored cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Deserializer, Value, json};
use tidelog_client::{Client, Consumer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Lines;
use crate::amqp::client::{AmqpClient, Login};
use crate::amqp::methods::{self, Flag};
use crate::cluster::api::Api;
use crate::cluster::{READY, http_get_with};
use crate::program::stderr;
use crate::secure::ADMIN;
use crate::sqs::client::SqsClient;
use crate::stored::{PASSWORD, READER, SHOP, StoredCluster};
use crate::{amqp, checkout, kafka, wait};

/// The commands to run. The file explains its sections.
const SCRIPT: &str = "tests/src/interfaces/outputs.txt";
/// Time between the samples of a release. Brokers renew some figures only every 5 s.
const SAMPLE_PAUSE: Duration = Duration::from_secs(6);

/// A running stored cluster, and the lines that it has shown so far.
pub struct Outputs {
    stored: StoredCluster,
    token: String,
    json: Lines,
    metrics: Lines,
    /// A group's member and a queue's consumer, for the commands that list such clients.
    clients: Option<(Consumer, AmqpClient)>,
}

impl Outputs {
    /// Starts a revision's cluster, and runs the commands that cannot be repeated.
    pub async fn start(revision: &str) -> Result<Self> {
        let mut outputs = Self {
            stored: StoredCluster::prepare(revision).await?,
            token: String::new(),
            json: Lines::new(),
            metrics: Lines::new(),
            clients: None,
        };
        // A sick broker would add fields and series, and fail the commands that check health.
        outputs.stored.cluster.disable_sick_marks();
        let folder = outputs.stored.cluster.folder();
        std::fs::write(folder.join("text.avsc"), "\"string\"")?;
        let definitions = r#"{"queues":[{"name":"imported","vhost":"/","durable":true}]}"#;
        std::fs::write(folder.join("rabbitmq.json"), definitions)?;
        outputs.run("[stopped]")?;
        let client = outputs.stored.start().await?;
        let program = outputs.stored.program();
        program.ok(&["cluster", "health", "--wait", "2m"])?;
        outputs.token = program.ok(&["token", "create", ADMIN])?.trim().into();
        let mut member = client.group("billing").topics(["orders"]).build().await?;
        timeout(READY, member.recv()).await??;
        outputs.clients = Some((member, outputs.use_listeners().await?));
        outputs.run("[once]")?;
        Ok(outputs)
    }

    /// Makes the requests and causes the refusals without which some metrics have no series.
    async fn use_listeners(&self) -> Result<AmqpClient> {
        let cluster = &self.stored.cluster;
        let broker = &cluster.brokers()[0];
        Api::of_registry(broker)?
            .with_token(&self.token)
            .call("GET", "subjects", "")?;
        let unsigned = SqsClient::of(cluster)?.call("ListQueues", &json!({})).await;
        let reader = Client::builder(cluster.bootstrap()).password(READER, PASSWORD);
        let forbidden = reader.connect().await?.admin().describe_topic("single").await;
        ensure!(
            unsigned.is_err() && forbidden.is_err(),
            "a caller without rights was served"
        );
        // An empty TLS greeting, and a Kafka request of an unknown API.
        for request in [
            &b"\x16\x03\x01\0\x04\x01\0\0\0"[..],
            b"\0\0\0\x0a\x03\0\0\0\0\0\0\x01\0\0",
        ] {
            let mut socket = TcpStream::connect(kafka::address(broker)?).await?;
            socket.write_all(request).await?;
            // The broker may end the connection by a reset.
            let _ = timeout(READY, socket.read_to_end(&mut Vec::new())).await?;
        }
        let login = Login::Password(ADMIN, PASSWORD);
        let mut shop = AmqpClient::open_in(SHOP, &amqp::address(broker)?, None, login).await?;
        shop.refusal(methods::declare("absent", Flag::Passive)).await?;
        shop.call(methods::consume("orders")).await?;
        shop.delivery().await?;
        Ok(shop)
    }

    /// Waits until every line of a release has been shown. Some figures take seconds to appear.
    pub async fn compare(mut self, revision: &str) -> Result<()> {
        wait::until("the released fields and metrics", 2 * READY, async || {
            self.sample()?;
            super::compare(
                revision,
                &[("json", self.json.clone()), ("metrics", self.metrics.clone())],
            )
        })
        .await
    }

    /// Returns the lists without the lines that only some of three samples show.
    pub(super) async fn steady(mut self) -> Result<[(&'static str, Lines); 2]> {
        let (once, mut samples) = (std::mem::take(&mut self.json), Vec::new());
        for _ in 0..3 {
            sleep(SAMPLE_PAUSE).await;
            self.sample()?;
            samples.push((std::mem::take(&mut self.json), std::mem::take(&mut self.metrics)));
        }
        let common = samples
            .into_iter()
            .reduce(|one, next| (&one.0 & &next.0, &one.1 & &next.1));
        let (json, metrics) = common.unwrap_or_default();
        Ok([("json", &json | &once), ("metrics", metrics)])
    }

    fn sample(&mut self) -> Result<()> {
        self.run("[repeated]")?;
        let login = format!("Authorization: Bearer {}\r\n", self.token);
        for broker in self.stored.cluster.brokers() {
            for path in ["/livez", "/readyz", "/metrics", "/metrics/detail"] {
                let (status, body) = http_get_with(&broker.http_address(), path, &login)?;
                ensure!(status == 200, "{path} returns {status}: {body}");
                if path.starts_with("/metrics") {
                    self.metrics.extend(body.lines().flat_map(metric_lines));
                } else if let Ok(value) = serde_json::from_str(&body) {
                    add_fields(&format!("GET {path} $"), &value, &mut self.json);
                }
            }
        }
        Ok(())
    }

    /// Runs the commands of a section of the script, in the cluster's folder.
    fn run(&mut self, section: &str) -> Result<()> {
        let (script, mut last) = (super::read(&checkout::path(SCRIPT))?, Value::Null);
        let lines = script.lines().skip_while(|line| *line != section).skip(1);
        for line in lines.take_while(|line| !line.is_empty()) {
            let (name, arguments) = line.split_once(": ").unwrap_or((line, ""));
            let words = name
                .split(' ')
                .chain(arguments.split_whitespace())
                .chain(["-o", "json"]);
            let filled = |word| match str::strip_prefix(word, '$') {
                Some(field) => last.pointer(field).and_then(Value::as_str).unwrap_or(word),
                None => word,
            };
            let mut command = self
                .stored
                .program()
                .command(&words.map(filled).collect::<Vec<_>>())?;
            let output = command.current_dir(self.stored.cluster.folder()).output()?;
            ensure!(output.status.success(), "tidelog {line}: {}", stderr(&output));
            for value in Deserializer::from_slice(&output.stdout).into_iter() {
                last = value.with_context(|| format!("reading the output of tidelog {line}"))?;
                add_fields(&format!("{name} $"), &last, &mut self.json);
            }
        }
        Ok(())
    }
}

/// Adds each value's path, with its type unless it is null.
fn add_fields(path: &str, value: &Value, lines: &mut Lines) {
    let kind = match value {
        Value::Null => "",
        Value::Bool(_) => ": boolean",
        Value::Number(_) => ": number",
        Value::String(_) => ": string",
        Value::Array(all) => {
            for one in all {
                add_fields(&format!("{path}[]"), one, lines);
            }
            ": array"
        }
        Value::Object(all) => {
            for (name, one) in all {
                // Other keys are data, such as the ids of brokers or the names of configs.
                let is_field = name.starts_with(char::is_alphabetic) && !name.contains(['.', '-']);
                add_fields(
                    &format!("{path}.{}", if is_field { name } else { "*" }),
                    one,
                    lines,
                );
            }
            ": object"
        }
    };
    lines.extend([path.to_owned(), format!("{path}{kind}")]);
}

/// Returns the type of a family, or the name and the labels of a series.
fn metric_lines(line: &str) -> Vec<String> {
    if line.starts_with('#') {
        return Vec::from_iter(line.strip_prefix("# TYPE ").map(str::to_owned));
    }
    let (name, rest) = line.split_once(['{', ' ']).unwrap_or_default();
    let labels = rest
        .split('"')
        .step_by(2)
        .filter_map(|part| part.strip_suffix('='));
    let labels = labels.map(|label| format!("{name} by {}", label.trim_start_matches(',')));
    labels.chain([name.to_owned()]).collect()
}
