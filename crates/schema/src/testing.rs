//! Shorthands for the tests of all formats.

use tidelog_record::SchemaFrame;
use tidelog_types::{CompatibilityPolicy, RecordPart, SchemaFormat, SchemaId};

use crate::{Direction, Schema, Source, Steps, StoredForm, prepare};

pub(crate) fn source<'a>(name: &'a str, stored: &'a StoredForm) -> Source<'a> {
    Source {
        name,
        text: &stored.text,
        descriptor: &stored.descriptor,
    }
}

pub(crate) fn load_with(format: SchemaFormat, text: &str, references: &[Source<'_>]) -> Schema {
    let stored = prepare(format, text, references, false).unwrap_or_else(|error| panic!("{error}"));
    Schema::load(format, source("", &stored), references).unwrap()
}

pub(crate) fn refusal(format: SchemaFormat, text: &str) -> String {
    prepare(format, text, &[], false).unwrap_err().to_string()
}

pub(crate) fn digest(format: SchemaFormat, text: &str) -> [u8; 32] {
    prepare(format, text, &[], false).unwrap().digest
}

/// Returns the findings about `new` as the successor of `old`, as one text.
pub(crate) fn findings(
    old: &Schema,
    new: &Schema,
    direction: Direction,
    policy: CompatibilityPolicy,
) -> String {
    let (reader, writer) = direction.pick((new, old), (old, new));
    let findings = reader.reads(writer, direction, policy);
    findings
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}

pub(crate) fn backward(old: &Schema, new: &Schema) -> String {
    findings(old, new, Direction::Backward, CompatibilityPolicy::Strict)
}

fn with_frame<T>(body: &[u8], read: impl FnOnce(&SchemaFrame<'_>) -> T) -> T {
    let bytes = [&SchemaFrame::prefix(SchemaId(1), &[]), body].concat();
    read(&SchemaFrame::read(RecordPart::Value, &bytes, []).unwrap())
}

/// Checks the bytes after a schema id.
pub(crate) fn check(schema: &Schema, body: &[u8]) -> Result<(), String> {
    let steps = &mut Steps::for_record(body.len());
    with_frame(body, |frame| schema.check(frame, steps)).map_err(|error| error.to_string())
}

pub(crate) fn show(schema: &Schema, body: &[u8]) -> Result<String, String> {
    with_frame(body, |frame| schema.to_json(frame, 1024 * 1024)).map_err(|error| error.to_string())
}

/// Returns the bytes after a schema id.
pub(crate) fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let encoding = schema.encode(json, None).map_err(|error| error.to_string())?;
    Ok([
        &SchemaFrame::prefix(SchemaId(1), &encoding.indexes)[5..],
        &encoding.payload,
    ]
    .concat())
}

pub(crate) fn round_trip(schema: &Schema, json: &str) -> Result<String, String> {
    let body = encode(schema, json)?;
    check(schema, &body)?;
    show(schema, &body)
}
