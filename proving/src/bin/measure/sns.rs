//! The latency of SNS's Publish, compared with SendMessage, and with filters that do not match.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::sqs::client::{SqsClient, topic_arn, url};
use tidelog_tests::sqs::{self, LISTEN};

use crate::table::Table;

const QUEUES: [&str; 3] = ["inventory", "payment", "shipping"];
const FILTERS: usize = 200;
/// Each topic is named after the scope of its filters.
const TOPICS: [&str; 3] = ["none", "MessageAttributes", "MessageBody"];
/// The name of each load, and the load and the aim of its ratio.
const LOADS: [(&str, Option<(usize, f64)>); 4] = [
    ("SendMessage", None),
    ("Publish to three queues", Some((0, 1.5))),
    ("Publish with 200 filters of attributes", Some((1, 1.25))),
    ("Publish with 200 filters of the body", Some((1, 1.25))),
];
const COLUMN: &str = "Tidelog";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of requests of each load in a round, one at a time
    #[arg(long, default_value_t = 900, value_parser = clap::value_parser!(u32).range(1..))]
    requests: u32,
    /// How many times each load is measured, after a round that warms up
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let cluster = Cluster::prepare(3, false, &LISTEN)?.started().await?;
    let client = SqsClient::of(&cluster)?;
    prepare(&client).await?;
    let brokers = cluster.brokers().iter();
    let connections = brokers.map(|broker| Connection::open(&sqs::address(broker)?));
    let mut connections = connections.collect::<Result<Vec<_>>>()?;
    let (loads, mut table) = (requests(&client), Table::new([COLUMN]));
    for round in 0..=options.rounds as usize {
        let mut medians = [0.0; LOADS.len()];
        // Each round begins with another load.
        for load in (round..round + LOADS.len()).map(|at| at % LOADS.len()) {
            let time = |at: usize| connections[at % 3].time(&loads[load][at / 3 % loads[load].len()]);
            let mut times = (0..options.requests as usize)
                .map(time)
                .collect::<Result<Vec<_>>>()?;
            times.sort_by(f64::total_cmp);
            medians[load] = times[times.len() / 2];
        }
        for ((name, base), median) in LOADS.iter().zip(medians).filter(|_| round > 0) {
            table.note(&format!("{name}, median ms"), COLUMN, median);
            if let Some((base, aim)) = *base {
                let line = format!("ratio of {name} to {} (aim: at most {aim})", LOADS[base].0);
                table.note(&line, COLUMN, median / medians[base]);
            }
        }
    }
    let publishes = u64::from(options.requests) * (u64::from(options.rounds) + 1);
    for (outcome, each) in [("stored", TOPICS.len() * QUEUES.len()), ("filtered", 2 * FILTERS)] {
        let name = format!("tidelog_sns_copies_total{{outcome=\"{outcome}\"}}");
        let counts = cluster.brokers().iter().map(|broker| broker.metric(&name));
        let count = counts.sum::<Result<u64>>()?;
        ensure!(count == publishes * each as u64, "{count} copies were {outcome}");
    }
    println!(
        "orders of {} bytes, at each of three brokers in turn; {table}",
        order().len()
    );
    Ok(())
}

async fn prepare(client: &SqsClient) -> Result<()> {
    let stores: Vec<_> = (0..FILTERS).map(|number| format!("store-{number}")).collect();
    for queue in QUEUES.into_iter().chain(stores.iter().map(String::as_str)) {
        client.call("CreateQueue", &json!({"QueueName": queue})).await?;
    }
    for topic in TOPICS {
        client.sns("CreateTopic", &[("Name", topic)]).await?;
        for queue in QUEUES {
            client.subscribe(topic, queue, &[]).await?;
        }
    }
    for scope in &TOPICS[1..] {
        for store in &stores {
            // The first key matches, so both are compared.
            let policy = json!({"event": ["placed"], "store": [store, {"prefix": format!("{store}-")}]});
            let attributes = [
                ("FilterPolicy", &*policy.to_string()),
                ("FilterPolicyScope", *scope),
            ];
            client.subscribe(scope, store, &attributes).await?;
        }
    }
    Ok(())
}

fn order() -> String {
    let line = json!({"sku": "article-0123456789", "quantity": 2, "price": 19.9});
    json!({"event": "placed", "store": "store-north", "lines": vec![line; 18]}).to_string()
}

/// Returns the requests of each load. All have the same body and attributes.
fn requests(client: &SqsClient) -> Vec<Vec<String>> {
    let (order, text) = (
        order(),
        |value| json!({"DataType": "String", "StringValue": value}),
    );
    let send = |queue| {
        let attributes = json!({"event": text("placed"), "store": text("store-north")});
        let message = json!({"QueueUrl": url(queue), "MessageBody": order, "MessageAttributes": attributes});
        client.request_text("SendMessage", &message)
    };
    let publish = |topic| {
        let form = [
            ("TopicArn", &*topic_arn(topic)),
            ("Message", &order),
            ("MessageAttributes.entry.1.Name", "event"),
            ("MessageAttributes.entry.1.Value.DataType", "String"),
            ("MessageAttributes.entry.1.Value.StringValue", "placed"),
            ("MessageAttributes.entry.2.Name", "store"),
            ("MessageAttributes.entry.2.Value.DataType", "String"),
            ("MessageAttributes.entry.2.Value.StringValue", "store-north"),
        ];
        vec![client.form_text("sns", "Publish", &form)]
    };
    [QUEUES.map(send).into()]
        .into_iter()
        .chain(TOPICS.map(publish))
        .collect()
}

/// A connection that is kept, as SDKs keep theirs.
struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(address: &str) -> Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(READY))?;
        Ok(Self(BufReader::new(socket)))
    }

    /// Returns the time until the whole response is read, in milliseconds.
    fn time(&mut self, request: &str) -> Result<f64> {
        let (request, mut head) = (request.replacen("HTTP/1.0", "HTTP/1.1", 1), String::new());
        let began = Instant::now();
        self.0.get_mut().write_all(request.as_bytes())?;
        while !head.ends_with("\r\n\r\n") {
            ensure!(
                self.0.read_line(&mut head)? > 0,
                "a broker has closed its connection"
            );
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.unwrap_or_default().parse()?];
        self.0.read_exact(&mut body)?;
        ensure!(
            head.starts_with("HTTP/1.1 200"),
            "{head}{}",
            String::from_utf8_lossy(&body)
        );
        Ok(began.elapsed().as_secs_f64() * 1000.0)
    }
}
