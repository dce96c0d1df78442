//! Retries and a dead-letter topic, so that one failing record does not block the others.
//!
//! If a dependency is down, a record may succeed later, so it is retried. If the record itself is
//! bad, its failure is permanent. Either ends in the dead-letter topic, with its origin and the
//! reason in headers.
//!
//! ```text
//! cargo run -p tidelog-client --example dead_letter -- 127.0.0.1:7171
//! ```

use tidelog_client::{Client, Delivery, Failure, NewTopic, OffsetAt, Record, Result};

const TOPIC: &str = "payments";
const DEAD_LETTERS: &str = "payments.dead-letters";

async fn charge(payment: Delivery) -> Result<(), Failure> {
    let text = String::from_utf8_lossy(payment.value.as_deref().unwrap_or_default());
    let amount: f64 = text.parse().map_err(Failure::permanent)?;
    // This stands for a bank that is busy at first, and never takes a large amount.
    if payment.attempt() == 1 || amount > 1000.0 {
        return Err("the bank does not answer".into());
    }
    println!("charged {amount:.2}");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    let client = Client::builder([bootstrap]).connect().await?;
    let admin = client.admin();
    for topic in [TOPIC, DEAD_LETTERS] {
        admin.create_topic(NewTopic::new(topic).partitions(1)).await?;
    }
    let producer = client.producer().build().await?;
    for amount in ["12.50", "a lot", "7.00", "5000"] {
        producer.send(Record::to(TOPIC).value(amount)).await?;
    }

    // A real service runs until `handler::stop_signal()`, and this one until two dead letters.
    let mut letters = client
        .consumer()
        .topic(DEAD_LETTERS, OffsetAt::Earliest)
        .build()
        .await?;
    let stop = async {
        for _ in 0..2 {
            let Ok(letter) = letters.recv().await else { return };
            let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
            let [offset, attempts, reason] = ["offset", "delivery.count", "message"]
                .map(|name| text(letter.header(&format!("__dlq.errors.{name}"))));
            let value = text(letter.value.as_deref());
            println!("dead letter {value:?} from offset {offset}, in attempt {attempts}: {reason}");
        }
    };
    let billing = client.group("payments-billing").topics([TOPIC]);
    billing
        .dead_letters(DEAD_LETTERS)
        .max_attempts(3)
        .run(stop, charge)
        .await?;

    admin.delete_group("payments-billing").await?;
    for topic in [TOPIC, DEAD_LETTERS] {
        admin.delete_topic(topic).await?;
    }
    Ok(())
}
