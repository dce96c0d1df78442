//! Stores JSON by the latest schemas of a topic.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_client::admin::{RecordPart, SchemaFrame, SchemaId, SchemaValidation, v1};
use tidelog_client::{Admin, Result};
use tidelog_schema::Schema;

use super::models::Models;
use crate::admin::AdminExt as _;

/// Encodes the keys and values of one topic. The default knows no schema, and so changes nothing.
#[derive(Debug, Default)]
pub struct Encoder {
    key: Option<Writer>,
    value: Option<Writer>,
}

#[derive(Debug)]
struct Writer {
    /// Such as `orders-value version 2`.
    name: String,
    id: SchemaId,
    model: Result<Arc<Schema>, String>,
    message: Option<String>,
    /// True if the topic's check wants JSON without a frame.
    is_bare: bool,
}

impl Encoder {
    /// Looks up the subjects `TOPIC-key` and `TOPIC-value`. `message` names the Protobuf message of
    /// the values.
    pub async fn of_topic(
        admin: &Admin,
        models: &Models,
        topic: &str,
        message: Option<&str>,
    ) -> Result<Self> {
        let (key, value) = futures::try_join!(
            Writer::latest(admin, models, format!("{topic}-key"), None),
            Writer::latest(admin, models, format!("{topic}-value"), message),
        )?;
        Ok(Self { key, value })
    }

    fn writer(&self, part: RecordPart) -> Option<&Writer> {
        if part == RecordPart::Key {
            self.key.as_ref()
        } else {
            self.value.as_ref()
        }
    }

    /// Returns the subject and version by which a part is encoded, if it has a schema.
    pub fn schema_name(&self, part: RecordPart) -> Option<&str> {
        self.writer(part).map(|writer| writer.name.as_str())
    }

    /// Encodes JSON. Without a schema, the JSON is stored as it is written.
    pub fn encode_json(&self, part: RecordPart, json: &str) -> Result<Bytes, String> {
        match self.writer(part) {
            Some(writer) => writer.encode(part, json),
            None => Ok(json.to_owned().into()),
        }
    }

    /// Encodes a person's text: as JSON, or else as a string, so that `ada` needs no quotes. A text
    /// that begins like an object or an array is never taken for a string.
    pub fn encode_text(&self, part: RecordPart, text: Bytes) -> Result<Bytes, String> {
        let Some(writer) = self.writer(part) else {
            return Ok(text);
        };
        let text = str::from_utf8(&text).map_err(|_| writer.refusal(part, "it is not UTF-8"))?;
        writer.encode(part, text).or_else(|refusal| {
            if text.trim_start().starts_with(['{', '[']) {
                return Err(refusal);
            }
            let quoted = serde_json::Value::from(text).to_string();
            writer.encode(part, &quoted).map_err(|_| refusal)
        })
    }
}

impl Writer {
    async fn latest(
        admin: &Admin,
        models: &Models,
        subject: String,
        message: Option<&str>,
    ) -> Result<Option<Self>> {
        // A producer may describe its topic, so a denial is about a reference, and a schema exists.
        let Ok(resolved) = admin
            .tools()
            .known_schema(v1::GetSchemaRequest::of_subject(&subject, None))
            .await?
        else {
            return Ok(None);
        };
        Ok(Some(Self {
            name: format!(
                "{subject} version {}",
                resolved.version.as_ref().map_or(0, |one| one.version)
            ),
            id: SchemaId(resolved.schema().id),
            message: message.map(str::to_owned),
            is_bare: matches!(resolved.validation.parse(), Ok(SchemaValidation::Json)),
            model: models.load(resolved).await,
        }))
    }

    fn encode(&self, part: RecordPart, json: &str) -> Result<Bytes, String> {
        let model = self
            .model
            .as_ref()
            .map_err(|flaw| format!("{} cannot be used: {flaw}", self.name))?;
        let encoding = model
            .encode(json, self.message.as_deref())
            .map_err(|cause| self.refusal(part, cause))?;
        let prefix = if self.is_bare {
            Vec::new()
        } else {
            SchemaFrame::prefix(self.id, &encoding.indexes)
        };
        Ok([prefix, encoding.payload].concat().into())
    }

    fn refusal(&self, part: RecordPart, cause: impl fmt::Display) -> String {
        format!("the {} does not match {}: {cause}", part.name(), self.name)
    }
}
