//! The records of one message: raw or in an envelope, and with the id that a FIFO queue checks.

use tidelog_broker::service::publishing::CopyFormat;
use tidelog_broker::service::queues::QueueRecord;
use tidelog_cluster::queue::QueueImage;
use tidelog_sqs::limits::MAX_MESSAGE_BYTES;
use tidelog_sqs::request::NewMessage;
use tidelog_sqs::{Error, names};
use tidelog_types::MESSAGE_ID_HEADER;

use crate::attributes::deduplicates_by_group;
use crate::records::{record_of, scoped_id};

/// Maximum size of an envelope, in bytes. The topic of a queue from CreateQueue takes that much.
pub(super) const MAX_ENVELOPE_BYTES: usize = 2 * MAX_MESSAGE_BYTES as usize - 64 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Form {
    is_raw: bool,
    /// Set for a FIFO queue.
    is_id_by_group: Option<bool>,
}

pub(super) struct Copies {
    raw: QueueRecord,
    /// Empty if no subscriber wants one.
    envelope: QueueRecord,
    /// The group and the deduplication id of a FIFO topic's message.
    ids: Option<(String, String)>,
}

impl Copies {
    pub(super) fn new(message: NewMessage, envelope: Option<String>, now_ms: i64) -> Result<Self, Error> {
        let body = envelope.unwrap_or_default();
        if body.len() > MAX_ENVELOPE_BYTES {
            return Err(Error::invalid(format!(
                "the message has {} bytes in its JSON envelope, but at most {MAX_ENVELOPE_BYTES} are allowed; \
                 send a smaller one",
                body.len()
            )));
        }
        let ids = message.group_id.clone().zip(message.deduplication_id.clone());
        if ids.is_some() && message.attributes.contains_key(MESSAGE_ID_HEADER) {
            let text =
                format!("message attribute {MESSAGE_ID_HEADER} can only be set by the broker; leave it out");
            return Err(Error::invalid(text));
        }
        let envelope = NewMessage {
            body,
            group_id: message.group_id.clone(),
            request_trace: message.request_trace.clone(),
            ..NewMessage::default()
        };
        let stamped = |message| {
            record_of(message, Vec::new()).map(|record| QueueRecord {
                timestamp_ms: Some(now_ms),
                ..record
            })
        };
        Ok(Self {
            raw: stamped(message)?,
            envelope: stamped(envelope)?,
            ids,
        })
    }

    pub(super) fn group(&self) -> Option<&str> {
        self.ids.as_ref().map(|(group, _)| group.as_str())
    }
}

impl CopyFormat for Copies {
    type Form = Form;

    fn form(&self, queue: &QueueImage, is_raw: bool) -> Form {
        Form {
            is_raw,
            is_id_by_group: names::is_fifo(queue.name.as_str()).then(|| deduplicates_by_group(queue)),
        }
    }

    fn record(&self, form: Form) -> QueueRecord {
        let mut record = if form.is_raw { &self.raw } else { &self.envelope }.clone();
        if let Some((is_by_group, (group, id))) = form.is_id_by_group.zip(self.ids.as_ref()) {
            let id = scoped_id(is_by_group.then_some(group), id.clone());
            record
                .headers
                .push((MESSAGE_ID_HEADER.to_owned(), Some(id.into())));
        }
        record
    }
}
