//! Shows keys and values that name a schema as JSON.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::value::RawValue;
use tidelog_client::admin::v1::get_schema_request::Key;
use tidelog_client::admin::{RecordPart, SchemaFrame, SchemaId, SchemaKey};
use tidelog_client::producer::EncodedRecord;
use tidelog_client::{Admin, Result};
use tidelog_schema::Schema;
use tokio::runtime::Handle;

use super::models::{ModelKey, Models, key_of};
use crate::admin::AdminExt as _;

/// Time for which a broker's answer about a schema is believed.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);
/// Maximum number of answers that are remembered.
const MAX_ANSWERS: usize = 2_000;
/// Any bytes that begin with a zero seem to name a schema. Ids that lie this far beyond the
/// registry's last are not looked up.
const ID_MARGIN: u32 = 1_000;

/// A key or value as JSON.
#[derive(Debug)]
pub struct JsonPart {
    pub json: Box<RawValue>,
    pub schema_id: SchemaId,
}

/// The parts of a record that name a schema and decode completely.
#[derive(Debug, Default)]
pub struct JsonParts {
    pub key: Option<JsonPart>,
    pub value: Option<JsonPart>,
}

impl JsonParts {
    /// The parts of a record that is shown as bytes.
    pub const NONE: &'static Self = &Self {
        key: None,
        value: None,
    };

    pub fn key_text(&self) -> Option<&[u8]> {
        self.key.as_ref().map(|key| key.json.get().as_bytes())
    }

    pub fn value_text(&self) -> Option<&[u8]> {
        self.value.as_ref().map(|value| value.json.get().as_bytes())
    }

    pub fn size_bytes(&self) -> usize {
        [self.key_text(), self.value_text()]
            .into_iter()
            .flatten()
            .map(<[u8]>::len)
            .sum()
    }
}

/// Decodes records by the schemas that one login may read. Cheap to clone.
#[derive(Clone)]
pub struct Decoder {
    admin: Admin,
    runtime: Handle,
    models: Arc<Models>,
    answers: Arc<Mutex<Answers>>,
    max_json_bytes: usize,
}

#[derive(Default)]
struct Answers {
    /// `None` for a schema that is unknown, hidden or unusable.
    by_name: HashMap<Key, (Instant, Option<ModelKey>)>,
    last_id: Option<(Instant, SchemaId)>,
}

struct Sleeper(Thread);

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

type Model = Option<(SchemaId, Arc<Schema>)>;

impl Decoder {
    /// Must be called in a runtime. A part whose JSON would exceed `max_json_bytes` stays bytes.
    pub fn new(admin: Admin, models: Arc<Models>, max_json_bytes: usize) -> Self {
        Self {
            admin,
            runtime: Handle::current(),
            models,
            answers: Arc::default(),
            max_json_bytes,
        }
    }

    /// Fails only if no broker answers whether a schema exists.
    pub async fn decode(&self, record: &impl EncodedRecord) -> Result<JsonParts> {
        let decode = async |part| -> Result<Option<JsonPart>> {
            let Some(frame) = record.frame(part) else {
                return Ok(None);
            };
            let mut model = None;
            for name in needed(record, part, &frame) {
                model = match self.remembered(&name) {
                    Some(model) => model,
                    None => self.look_up(name).await?,
                };
                if model.is_none() {
                    break;
                }
            }
            Ok(self.json(model, &frame))
        };
        Ok(JsonParts {
            key: decode(RecordPart::Key).await?,
            value: decode(RecordPart::Value).await?,
        })
    }

    /// Like [`Self::decode`], for a thread outside the runtime.
    pub fn decode_blocking(&self, record: &impl EncodedRecord) -> Result<JsonParts> {
        // Lookups are tasks of their own, so this thread needs no runtime.
        let waker = Waker::from(Arc::new(Sleeper(thread::current())));
        let mut decoding = std::pin::pin!(self.decode(record));
        loop {
            match decoding.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(decoded) => return decoded,
                Poll::Pending => thread::park(),
            }
        }
    }

    async fn look_up(&self, name: Key) -> Result<Model> {
        let decoder = self.clone();
        self.runtime
            .spawn(async move { decoder.ask(name).await })
            .await
            .unwrap_or(Ok(None))
    }

    fn json(&self, model: Model, frame: &SchemaFrame<'_>) -> Option<JsonPart> {
        let (schema_id, model) = model?;
        let json = model.to_json(frame, self.max_json_bytes).ok()?;
        let json = RawValue::from_string(json).ok()?;
        Some(JsonPart { json, schema_id })
    }

    /// Returns `None` if a broker must be asked.
    fn remembered(&self, name: &Key) -> Option<Model> {
        let answers = self.answers.lock();
        let last_id = answers.last_id.filter(|(at, _)| at.elapsed() < ANSWER_LIFETIME);
        if let Key::Id(id) = *name
            && (id == 0 || last_id.is_some_and(|(_, last)| id > last.0.saturating_add(ID_MARGIN)))
        {
            return Some(None);
        }
        match answers
            .by_name
            .get(name)
            .filter(|(at, _)| at.elapsed() < ANSWER_LIFETIME)?
            .1
        {
            Some(found) => self.models.get(found).map(|model| Some((found.0, model))),
            None => Some(None),
        }
    }

    async fn ask(&self, name: Key) -> Result<Model> {
        let found = match self.admin.tools().known_schema(name.clone().into()).await {
            Ok(Ok(resolved)) => key_of(resolved.schema()).zip(self.models.load(resolved).await.ok()),
            Ok(Err(last_id)) => {
                if !matches!(name, Key::Subject(_)) {
                    self.answers.lock().last_id = Some((Instant::now(), last_id));
                }
                None
            }
            Err(error) if error.is_denied() => None,
            Err(error) => return Err(error),
        };
        let by_name = &mut self.answers.lock().by_name;
        if by_name.len() == MAX_ANSWERS {
            by_name.clear();
        }
        by_name.insert(name, (Instant::now(), found.as_ref().map(|(name, _)| *name)));
        Ok(found.map(|((id, _), model)| (id, model)))
    }
}

/// Returns the schemas that must exist for a part to be decoded. The last is its own.
fn needed(
    record: &impl EncodedRecord,
    part: RecordPart,
    frame: &SchemaFrame<'_>,
) -> impl Iterator<Item = Key> {
    // Many a 64-bit number would pass for a frame, so those need a topic with a schema.
    let topic = record
        .topic()
        .filter(|_| record.part(part).is_some_and(|bytes| bytes.len() == 8) && frame.payload().len() < 8);
    let subject = topic.map(|topic| Key::Subject(format!("{topic}-{}", part.name())));
    let own = match frame.schema {
        SchemaKey::Id(id) => Key::Id(id.0),
        SchemaKey::Guid(guid) => Key::Guid(guid.as_bytes().to_vec().into()),
    };
    subject.into_iter().chain([own])
}
