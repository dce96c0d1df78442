//! `tidelog queue receive`

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use tidelog_client::Admin;
use tidelog_client::queue::{QueueMessage, ReceiveOptions, ReceivedMessages};
use tidelog_toolkit::queue::json::ShownMessage;
use tidelog_toolkit::schemas::JsonParts;
use tidelog_toolkit::units::duration;
use tokio::time::Instant;

use super::cells::content;
use super::name::QueueName;
use crate::args::ConnectFlags;
use crate::commands::with_cluster;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag, OutputFormat};
use crate::suggest::for_queue;
use crate::{interrupt, report, waiting};

/// The most that brokers return for one poll.
const MAX_BYTES: u32 = 3 * 1024 * 1024;

/// Flags of `tidelog queue receive`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    /// Receive at most this many messages, up to 1000; there may be fewer although more wait
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_messages: u32,
    /// Time to wait for a first message, e.g. 20s
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = duration)]
    wait: Duration,
    /// Time until the messages are delivered again, up to 12h; by default the queue's lock
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lock: Option<Duration>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) fn run(flags: &Flags) -> Result<()> {
    with_cluster(|signalled| async move {
        let admin = flags.connect.admin().await?;
        let what = || format!("waiting for a message of queue {}", flags.queue);
        let received = signalled
            .run_until_cancelled(waiting::on(what, poll(&admin, flags)))
            .await;
        let received = received.ok_or_else(|| interrupt::ended("no message was received"))??;
        let (decoder, mut parts) = (crate::commands::decoder(admin), Vec::new());
        for message in &received.messages {
            match decoder.decode(message).await {
                Ok(decoded) => parts.push(decoded),
                Err(error) => {
                    crate::report!("tidelog: warning: messages are shown as bytes, without schemas: {error}");
                    break;
                }
            }
        }
        // The messages are locked by now, so they are shown in any case.
        parts.resize_with(received.messages.len(), Default::default);
        show(flags, received, &parts)
    })
}

/// Polls until there is a message, or the wait is over.
async fn poll(admin: &Admin, flags: &Flags) -> Result<ReceivedMessages> {
    let began = Instant::now();
    loop {
        let left = flags.wait.saturating_sub(began.elapsed());
        let options = ReceiveOptions {
            max_messages: flags.max_messages,
            wait: left.min(ReceiveOptions::MAX_WAIT),
            lock: flags.lock,
            max_bytes: MAX_BYTES,
            worker: String::new(),
        };
        let received = for_queue(admin, &flags.queue, admin.receive(&flags.queue, &options).await).await?;
        if !received.messages.is_empty() || left <= ReceiveOptions::MAX_WAIT {
            return Ok(received);
        }
        if let Some(hindrance) = received.hindrance {
            report!(
                "tidelog: warning: queue \"{}\" is held up: {hindrance}",
                flags.queue
            );
            // A queue that is held up may answer at once.
            tokio::time::sleep(waiting::NOTICE_DELAY).await;
        }
    }
}

fn show(flags: &Flags, received: ReceivedMessages, parts: &[JsonParts]) -> Result<()> {
    let (queue, messages) = (&*flags.queue, received.messages);
    if messages.is_empty() {
        if let Some(hindrance) = received.hindrance {
            return Err(
                Failure::new(Exit::Failed, format!("queue \"{queue}\" is held up: {hindrance}")).into(),
            );
        }
        report!("queue \"{queue}\" has no message available");
        return Ok(());
    }
    if flags.output.output != OutputFormat::Json {
        return columns(&messages, parts).print();
    }
    let now_ms = Timestamp::now().as_millisecond();
    (messages.iter().zip(parts))
        .try_for_each(|(message, json)| output::json_line(&ShownMessage::new(message, json, now_ms)))
}

fn columns(messages: &[QueueMessage], parts: &[JsonParts]) -> Columns {
    let mut columns = Columns::new(&["RECEIPT", "RECORD", "DELIVERY", "KEY", "VALUE"]);
    for (message, json) in messages.iter().zip(parts) {
        columns.row([
            message.receipt.clone(),
            message.record.position().to_string(),
            message.delivery.to_string(),
            content(json.key_text().or(message.record.key.as_deref()), true),
            content(json.value_text().or(message.record.value.as_deref()), true),
        ]);
    }
    columns
}
