//! Finds a queue's record by its message id.

use anyhow::Result;
use tidelog_client::admin::{PartitionIndex, TopicDescription, TopicName};
use tidelog_client::queue::RecordPosition;
use tidelog_client::{Admin, OffsetAt, TopicPartition};
use tidelog_toolkit::amqp::AmqpMessage;
use tidelog_toolkit::position::Position;
use tidelog_types::{MESSAGE_ID_HEADER, ORIGINAL_MESSAGE_ID_HEADER, plural};
use tokio::time::Instant;

use crate::exit::{Exit, Failure};
use crate::{report, waiting};

/// The headers with the id of a record and of a dead letter.
const ID_HEADERS: [&[u8]; 2] = [
    MESSAGE_ID_HEADER.as_bytes(),
    ORIGINAL_MESSAGE_ID_HEADER.as_bytes(),
];
/// Size of one read, in bytes.
const READ_BYTES: u32 = 1024 * 1024;

/// A search through the topics of one queue.
struct Search<'a> {
    admin: &'a Admin,
    id: &'a str,
    records: u64,
    matches: u64,
    /// The newest match, with its timestamp.
    newest: Option<(i64, RecordPosition)>,
    reported: Instant,
}

/// Returns the newest record from `from` on that has this message id.
pub(super) async fn by_id(
    admin: &Admin,
    topics: &[String],
    id: &str,
    from: Position,
) -> Result<RecordPosition> {
    let mut search = Search {
        admin,
        id,
        records: 0,
        matches: 0,
        newest: None,
        reported: Instant::now(),
    };
    for topic in topics {
        search.topic(&admin.describe_topic(topic).await?, from).await?;
    }
    if search.matches > 1 {
        report!(
            "tidelog: {} records have this id; showing the newest",
            search.matches
        );
    }
    let missing = || {
        let text = format!(
            "no record has the header {MESSAGE_ID_HEADER}={id:?}, or that message-id of AMQP, among the {} \
             searched; use --from to search further back",
            plural(search.records, "record")
        );
        Failure::new(Exit::NotFound, text)
    };
    Ok(search.newest.ok_or_else(missing)?.1)
}

impl Search<'_> {
    async fn topic(&mut self, topic: &TopicDescription, from: Position) -> Result<()> {
        let name: TopicName = topic.name.parse()?;
        let partitions = topic.partitions.iter().map(|one| TopicPartition {
            topic: name.clone(),
            partition: PartitionIndex(one.partition),
        });
        let offsets = |at| {
            self.admin
                .list_committed_offsets(partitions.clone().map(move |one| (one, at)))
        };
        let (start, lowest) = match from {
            Position::Beginning => (OffsetAt::Earliest, 0),
            Position::Offset(offset) => (OffsetAt::Earliest, offset),
            Position::Time(ms) => (OffsetAt::Timestamp(ms), 0),
            Position::End => (OffsetAt::Latest, 0),
        };
        let (starts, ends) = tokio::try_join!(offsets(start), offsets(OffsetAt::Latest))?;
        for ((partition, start), end) in starts.into_iter().zip(ends.into_values()) {
            let mut next = start.offset.max(lowest);
            while next < end.offset {
                next = self.read(topic, &partition, next).await?.unwrap_or(end.offset);
            }
        }
        Ok(())
    }

    /// Searches one read's records. Returns the offset after them, unless the partition has ended.
    async fn read(
        &mut self,
        topic: &TopicDescription,
        partition: &TopicPartition,
        from: u64,
    ) -> Result<Option<u64>> {
        let mut excerpt = self
            .admin
            .read(partition, topic.topic_id, from, READ_BYTES)
            .await?;
        let mut next = None;
        while let Some(stored) = excerpt.next_stored() {
            let batch = stored.open()?;
            next = Some(batch.offsets.end);
            for record in batch {
                let record = record?;
                if record.offset < from {
                    continue;
                }
                self.records += 1;
                let id = record
                    .headers
                    .iter()
                    .filter(|header| ID_HEADERS.contains(&header.key))
                    .last();
                let property = AmqpMessage::in_record(&record).and_then(|message| message.message_id());
                if [id.and_then(|header| header.value), property].contains(&Some(self.id.as_bytes())) {
                    let position = RecordPosition {
                        topic: Some(partition.topic.clone()),
                        partition: partition.partition.0,
                        offset: record.offset,
                    };
                    self.note(record.timestamp_ms, position);
                }
            }
        }
        waiting::answered();
        if self.reported.elapsed() >= waiting::NOTICE_DELAY {
            self.reported = Instant::now();
            report!("tidelog: {} searched so far", plural(self.records, "record"));
        }
        Ok(next)
    }

    fn note(&mut self, timestamp_ms: i64, position: RecordPosition) {
        self.matches += 1;
        if self
            .newest
            .as_ref()
            .is_none_or(|(newest, _)| timestamp_ms >= *newest)
        {
            self.newest = Some((timestamp_ms, position));
        }
    }
}
