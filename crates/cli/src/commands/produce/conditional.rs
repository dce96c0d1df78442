//! `--expect-offset`: sends the whole input as one batch, which must begin at an offset.

use anyhow::Result;
use tidelog_client::Record;
use tidelog_client::producer::RecordMetadata;
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::plural;
use tokio_util::sync::CancellationToken;

use super::run::{RunSettings, record_of};
use crate::exit::{Exit, Failure};
use crate::{interrupt, report};

/// A generous estimate of a record's framing, so that empty lines count too.
const RECORD_BYTES: usize = 64;

pub(super) async fn run(
    mut settings: RunSettings<'_>,
    offset: u64,
    signalled: &CancellationToken,
) -> Result<()> {
    let read = signalled.run_until_cancelled(read_all(&mut settings)).await;
    let mut records = read.ok_or_else(|| interrupt::ended("nothing was sent"))??;
    let now = jiff::Timestamp::now().as_millisecond();
    let timestamps: Vec<_> = records
        .iter_mut()
        .map(|record| *record.timestamp_ms.get_or_insert(now))
        .collect();
    let sent = signalled
        .run_until_cancelled(settings.producer.send_all_at(records, offset))
        .await;
    let first = sent.ok_or_else(|| interrupt::ended("the records may have been stored"))??;
    if let Some(acks) = &mut settings.acks {
        for (index, timestamp_ms) in (0..).zip(&timestamps) {
            let stored = RecordMetadata {
                offset: offset + index,
                timestamp_ms: *timestamp_ms,
                ..first.clone()
            };
            acks.note(index + 1, &stored, None)?;
        }
        acks.flush().await?;
    }
    report!(
        "stored {} in {}-{} from offset {offset}",
        plural(timestamps.len(), "record"),
        first.topic,
        first.partition
    );
    Ok(())
}

async fn read_all(settings: &mut RunSettings<'_>) -> Result<Vec<Record>> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for source in &mut settings.sources {
        while let Some(lines) = source.lines.recv().await {
            for line in lines? {
                bytes += line.bytes.len() + RECORD_BYTES;
                if bytes > MAX_MAX_MESSAGE_BYTES as usize {
                    let text = "the input is too large for the one batch of --expect-offset, so nothing was sent; send it in parts";
                    return Err(Failure::new(Exit::Failed, text).into());
                }
                records.extend(record_of(
                    line,
                    (settings.input, settings.topic.as_str(), &settings.encoder),
                    &source.name,
                )?);
            }
        }
    }
    Ok(records)
}
