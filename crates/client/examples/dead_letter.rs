//! Retries and a dead-letter topic, so that one failing record does not block the others.
//!
//! A handler fails for one of two reasons. If a dependency is down, the record may succeed later,
//! so it is retried a few times with exponential backoff. If the record itself is bad, a retry
//! never helps. The record then goes to a dead-letter topic for manual inspection, with its origin
//! and the reason in headers. In both cases the record is marked afterwards, so that the partition
//! makes progress.
//!
//! ```text
//! cargo run -p tidelog-client --example dead_letter -- 127.0.0.1:7171
//! ```

use std::time::Duration;

use tidelog_client::{Client, ConsumedRecord, NewTopic, Producer, Record, Result};

const TOPIC: &str = "payments";
const DEAD_LETTERS: &str = "payments.dead-letters";
/// Maximum number of attempts per record, and the initial backoff, which doubles after each
/// failure.
const TRIES: u32 = 4;
const PAUSE: Duration = Duration::from_millis(50);

/// The reason why a record was not processed.
enum Failure {
    /// A dependency is down, so the record may succeed later.
    Transient(String),
    /// The record can never be processed.
    Permanent(String),
}

#[tokio::main]
async fn main() -> Result<()> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    let client = Client::builder([bootstrap])
        .client_id("payments")
        .connect()
        .await?;
    let admin = client.admin();
    for topic in [TOPIC, DEAD_LETTERS] {
        admin.create_topic(NewTopic::new(topic).partitions(1)).await?;
    }
    let outcome = run(&client).await;
    for topic in [TOPIC, DEAD_LETTERS] {
        admin.delete_topic(topic).await?;
    }
    outcome
}

async fn run(client: &Client) -> Result<()> {
    let producer = client.producer().build().await?;
    let payments = ["12.50", "a lot", "7.00", "bank is down"];
    for amount in payments {
        producer.send(Record::to(TOPIC).value(amount)).await?;
    }
    let mut consumer = client.group("payments").topics([TOPIC]).build().await?;
    for _ in payments {
        let record = consumer.recv().await?;
        if let Err((tries, reason)) = with_retries(&record).await {
            send_to_dead_letters(&producer, &record, tries, &reason).await?;
        }
        // Mark the record only after it has been handled. If the process crashes before this line,
        // the record is delivered again.
        consumer.mark(&record);
    }
    consumer.close(Duration::from_secs(10)).await?;

    let mut letters = client
        .consumer()
        .topic(DEAD_LETTERS, tidelog_client::OffsetAt::Earliest)
        .build()
        .await?;
    let ends = letters.end_offsets().await?;
    while let Some(letter) = letters.recv_until(&ends).await? {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        let header = |key| text(letter.headers.last(key).flatten());
        println!(
            "dead letter {:?} from {}, tried {} time(s): {}",
            text(letter.value.as_deref()),
            header("origin"),
            header("tries"),
            header("reason"),
        );
    }
    client.admin().delete_group("payments").await
}

/// Processes a record, with retries for transient failures. If it still fails, returns the number
/// of attempts and the reason.
async fn with_retries(record: &ConsumedRecord) -> std::result::Result<(), (u32, String)> {
    let mut pause = PAUSE;
    for attempt in 1.. {
        match charge(record) {
            Ok(()) => return Ok(()),
            Err(Failure::Permanent(reason)) => return Err((attempt, reason)),
            Err(Failure::Transient(reason)) if attempt >= TRIES => return Err((attempt, reason)),
            Err(Failure::Transient(_)) => tokio::time::sleep(pause).await,
        }
        pause *= 2;
    }
    Ok(())
}

/// Processes one payment record.
fn charge(record: &ConsumedRecord) -> std::result::Result<(), Failure> {
    let value = record.value.as_deref().unwrap_or_default();
    match String::from_utf8_lossy(value).as_ref() {
        "bank is down" => Err(Failure::Transient("the bank does not answer".to_owned())),
        text => match text.parse::<f64>() {
            Ok(amount) => {
                println!("charged {amount:.2}");
                Ok(())
            }
            Err(error) => Err(Failure::Permanent(error.to_string())),
        },
    }
}

/// Sends the record to the dead-letter topic, with its origin and the reason in headers.
async fn send_to_dead_letters(
    producer: &Producer,
    record: &ConsumedRecord,
    tries: u32,
    reason: &str,
) -> Result<()> {
    let origin = format!("{}-{}@{}", record.topic, record.partition, record.offset);
    let mut letter = Record::to(DEAD_LETTERS)
        .header("origin", origin)
        .header("reason", reason.to_owned())
        .header("tries", tries.to_string());
    letter.key.clone_from(&record.key);
    letter.value.clone_from(&record.value);
    letter.timestamp_ms = Some(record.timestamp_ms);
    producer.send(letter).await?;
    Ok(())
}
