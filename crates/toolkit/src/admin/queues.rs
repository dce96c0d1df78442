//! Describes and changes queues. A call for a missing queue fails with `GROUP_ID_NOT_FOUND`.

use std::ops::Deref;
use std::time::Duration;

use tidelog_client::admin::{RecordPart, Route, SchemaFrame, TopicName, v1};
use tidelog_client::producer::EncodedRecord;
use tidelog_client::queue::QueueRecord;
use tidelog_client::{Error, ErrorCode, ErrorKind, Result};
use tidelog_types::setting::queue::DEAD_LETTER_TOPIC;

use super::{QUEUE_ATTEMPT_TIMEOUT, Tools, malformed, non_empty, page};

/// A record's status, with its place and its content taken out and checked.
#[derive(Debug, Clone)]
pub struct QueueEntry {
    pub position: v1::RecordPosition,
    /// `None` if the record is deleted or unreadable, or if the caller may not read it.
    pub record: Option<QueueRecord>,
    status: v1::RecordStatus,
}

/// Some entries, perhaps none, and the token of the next page.
pub type EntryPage = (Vec<QueueEntry>, Option<String>);

impl QueueEntry {
    pub(super) fn new(mut status: v1::RecordStatus) -> Result<Self> {
        let position = status
            .position
            .take()
            .ok_or_else(|| malformed("record position"))?;
        let content = position.topic.parse().ok().zip(status.record.take());
        let record = content.map(|(topic, mut content)| {
            // The content of a dead letter comes from its copy, which has another offset.
            content.offset = position.offset;
            QueueRecord::from_message(topic, position.partition, content)
        });
        Ok(Self {
            position,
            record,
            status,
        })
    }
}

impl Deref for QueueEntry {
    type Target = v1::RecordStatus;

    fn deref(&self) -> &Self::Target {
        &self.status
    }
}

/// A value that was cut counts as absent. In Protobuf, its beginning could pass for a whole one.
impl EncodedRecord for QueueEntry {
    fn topic(&self) -> Option<&TopicName> {
        self.record.as_ref()?.topic()
    }

    fn part(&self, part: RecordPart) -> Option<&[u8]> {
        self.record.as_ref().filter(|_| !self.is_value_cut)?.part(part)
    }

    fn frame(&self, part: RecordPart) -> Option<SchemaFrame<'_>> {
        self.record.as_ref().filter(|_| !self.is_value_cut)?.frame(part)
    }
}

/// Returns the change that sets one config.
pub fn queue_setting(name: impl Into<String>, value: impl Into<String>) -> v1::AlterQueueRequest {
    v1::AlterQueueRequest {
        set: [(name.into(), value.into())].into(),
        ..Default::default()
    }
}

/// Returns the change that copies dead records to `topic`. That topic and a queue of its name are
/// created if they are missing.
pub fn dead_letters_to(topic: impl Into<String>) -> v1::AlterQueueRequest {
    v1::AlterQueueRequest {
        create_dead_letters: true,
        ..queue_setting(DEAD_LETTER_TOPIC, topic)
    }
}

impl Tools<'_> {
    /// Applies `change` to the queue of this name.
    pub async fn alter_queue(self, queue: &str, change: v1::AlterQueueRequest) -> Result<()> {
        let queue = queue.to_owned();
        self.call(v1::AlterQueueRequest { queue, ..change })
            .await
            .map(drop)
    }

    pub async fn describe_queue(self, queue: &str) -> Result<v1::DescribeQueueResponse> {
        let request = v1::DescribeQueueRequest {
            queue: queue.to_owned(),
        };
        self.call_within(QUEUE_ATTEMPT_TIMEOUT, request).await
    }

    pub async fn queue_summary(self, queue: &str) -> Result<v1::QueueSummary> {
        self.describe_queue(queue)
            .await?
            .queue
            .ok_or_else(|| malformed("queue"))
    }

    /// Lists the queues by name, or only those of a topic.
    pub async fn list_queues(self, topic: Option<&str>) -> Result<Vec<v1::QueueSummary>> {
        self.list_queue_pages(topic, false).await
    }

    /// Like [`list_queues`](Self::list_queues), but waits for no coordinator.
    pub async fn list_queue_names(self, topic: Option<&str>) -> Result<Vec<String>> {
        let queues = self.list_queue_pages(topic, true).await?;
        Ok(queues.into_iter().map(|queue| queue.name).collect())
    }

    async fn list_queue_pages(self, topic: Option<&str>, names_only: bool) -> Result<Vec<v1::QueueSummary>> {
        let request = v1::ListQueuesRequest {
            page: None,
            topic: topic.unwrap_or_default().to_owned(),
            names_only,
        };
        let admin = self.patient(QUEUE_ATTEMPT_TIMEOUT);
        Ok(admin.call_pages(Route::Any, request).await?.queues)
    }

    pub async fn inspect_record(self, queue: &str, position: &v1::RecordPosition) -> Result<QueueEntry> {
        self.inspect(queue, position.clone(), "").await
    }

    /// Finds a record by the MessageId that SQS's SendMessage returned. An id of another queue
    /// fails with `UNKNOWN_TOPIC_OR_PARTITION`. Older brokers refuse with `INVALID_REQUEST`.
    pub async fn inspect_sqs_message(self, queue: &str, message_id: &str) -> Result<QueueEntry> {
        // Older brokers ignore the id, and refuse this offset.
        let nowhere = v1::RecordPosition {
            offset: u64::MAX,
            ..Default::default()
        };
        let error = match self.inspect(queue, nowhere, message_id).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidRequest) && !message_id.is_empty() => error,
            outcome => return outcome,
        };
        // Such a broker cannot locate a queue either.
        let probe = v1::LocateQueueRequest {
            queue: queue.to_owned(),
            sample: None,
        };
        let located = self.call_within(QUEUE_ATTEMPT_TIMEOUT, probe).await;
        if located.is_err_and(|error| error.kind() == ErrorKind::Unsupported) {
            let text = "the broker is too old to find a message by its MessageId";
            return Err(Error::new(error.kind(), text)
                .with_advice("upgrade the broker, or name the record by its position"));
        }
        Err(error)
    }

    async fn inspect(
        self,
        queue: &str,
        position: v1::RecordPosition,
        message_id: &str,
    ) -> Result<QueueEntry> {
        let request = v1::InspectRequest {
            queue: queue.to_owned(),
            position: Some(position),
            sqs_message_id: message_id.to_owned(),
        };
        let found = self.call_within(QUEUE_ATTEMPT_TIMEOUT, request).await?;
        QueueEntry::new(found.status.ok_or_else(|| malformed("record status"))?)
    }

    /// Returns a page of unfinished messages. Empty `states` select all.
    pub async fn peek(
        self,
        queue: &str,
        states: &[v1::RecordState],
        token: Option<&str>,
    ) -> Result<EntryPage> {
        let request = v1::PeekRequest {
            queue: queue.to_owned(),
            page: Some(page(0, token)),
            states: states.iter().copied().map(Into::into).collect(),
        };
        // A fetch quota may hold the response back.
        let found = self.call_within(Duration::MAX, request).await?;
        let entries = found.messages.into_iter().map(QueueEntry::new);
        Ok((entries.collect::<Result<_>>()?, non_empty(found.next_token)))
    }

    /// Releases the messages that the workers of this name hold, and returns their number. That
    /// leaves out the messages of an attempt whose response was lost.
    pub async fn free_locks(self, queue: &str, worker: &str) -> Result<u64> {
        let (queue, worker) = (queue.to_owned(), worker.to_owned());
        Ok(self.insist(v1::FreeLocksRequest { queue, worker }).await?.freed)
    }

    /// Finishes every record that the queue's topics have now, and returns how many were
    /// unfinished.
    pub async fn purge_queue(self, queue: &str) -> Result<u64> {
        let request = v1::PurgeQueueRequest {
            queue: queue.to_owned(),
            preview: false,
        };
        Ok(self.insist(request).await?.purged)
    }

    pub async fn preview_purge(self, queue: &str) -> Result<u64> {
        let request = v1::PurgeQueueRequest {
            queue: queue.to_owned(),
            preview: true,
        };
        Ok(Tools(&self.patient(QUEUE_ATTEMPT_TIMEOUT))
            .insist(request)
            .await?
            .purged)
    }

    /// Deletes a queue with the topic and the dead-letter queue that were created for it. The
    /// result leaves out the deletions of an attempt whose response was lost.
    pub async fn delete_queue_with_own(self, queue: &str) -> Result<v1::DeleteQueueResponse> {
        let request = v1::DeleteQueueRequest {
            queue: queue.to_owned(),
            with_own: true,
        };
        let mut is_unclear = false;
        let review = |_: &mut _, outcome: Result<_>| match outcome {
            Err(error) if is_unclear && error.code() == Some(ErrorCode::GroupIdNotFound) => {
                Ok(v1::DeleteQueueResponse::default())
            }
            outcome => outcome.inspect_err(|error| is_unclear |= error.is_outcome_unknown()),
        };
        self.0.call_with(Route::Any, request, review).await
    }
}
