//! Shows how a program can handle each kind of error.
//!
//! ```text
//! cargo run -p tidelog-client --example errors -- 127.0.0.1:7171
//! ```

use tidelog_client::{Client, Error, ErrorCode, ErrorKind, NewTopic, Record, Result};

const TOPIC: &str = "small-records";

/// The action to take after an error.
#[derive(Debug)]
enum Remedy {
    /// The client retried until the call timed out. Try again later.
    Later,
    /// Try again later, but the record may have been stored: sending it again may store it twice.
    LaterWithPossibleDuplicate,
    /// The caller made a mistake: fix the program or its configuration.
    FixCaller,
    /// No action needed: the cluster is already in the requested state.
    Nothing,
    /// Create a new producer or consumer.
    StartOver,
    /// Alert the cluster's operator.
    AlertOperator,
}

fn remedy(error: &Error) -> Remedy {
    match error.kind() {
        ErrorKind::Refused(ErrorCode::TopicAlreadyExists) => Remedy::Nothing,
        // Another process is using this static member's instance id. (Other kinds of fencing need
        // no handling, because the member rejoins automatically.)
        ErrorKind::Refused(ErrorCode::FencedInstanceId | ErrorCode::UnreleasedInstanceId) => {
            Remedy::FixCaller
        }
        _ if error.is_retriable() && error.maybe_written() => Remedy::LaterWithPossibleDuplicate,
        _ if error.is_retriable() => Remedy::Later,
        ErrorKind::Closed => Remedy::StartOver,
        ErrorKind::Corrupt | ErrorKind::Denied | ErrorKind::Unsupported => Remedy::AlertOperator,
        // Other non-retriable errors are the caller's mistake: MESSAGE_TOO_LARGE, INVALID_CONFIG, …
        ErrorKind::InvalidArgument | ErrorKind::Decode | ErrorKind::Refused(_) => Remedy::FixCaller,
        // Later versions of the client may add error kinds. Any other non-retriable error needs an
        // operator's attention.
        _ => Remedy::AlertOperator,
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    // The client refuses this address without trying to connect.
    show(Client::builder(["localhost"]).connect().await.map(|_| ()));

    let client = Client::builder([bootstrap]).client_id("errors").connect().await?;
    let admin = client.admin();
    let topic = NewTopic::new(TOPIC)
        .partitions(1)
        .config("max.message.bytes", "1024");
    admin.create_topic(topic.clone()).await?;
    show(admin.create_topic(topic).await.map(|_| ()));

    let producer = client.producer().build().await?;
    show(
        producer
            .send(Record::to(TOPIC).value(vec![b'x'; 4096]))
            .await
            .map(|_| ()),
    );
    show(
        producer
            .send(Record::to("no such topic").value("x"))
            .await
            .map(|_| ()),
    );
    producer.close(std::time::Duration::from_secs(5)).await?;
    show(producer.send(Record::to(TOPIC).value("x")).await.map(|_| ()));
    admin.delete_topic(TOPIC).await?;
    Ok(())
}

fn show(outcome: Result<()>) {
    match outcome {
        Ok(()) => println!("done"),
        Err(error) => println!("{:?}: {error}", remedy(&error)),
    }
}
