//! Converts records to and from Protobuf's standard JSON form.

use std::io;

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_path_to_error::{Path, Segment, Track};
use tidelog_types::Printable;

use super::floats::Floats;
use super::model::{MessageId, Model};
use super::walk::check;
use crate::error::Mismatch;
use crate::steps::Steps;
use crate::value::Json;

/// Maximum number of values in a converted record. The library takes up to 200 bytes for each.
const MAX_VALUES: u64 = 250_000;

pub(crate) fn to_json(
    model: &Model,
    id: MessageId,
    payload: &[u8],
    max_bytes: usize,
) -> Result<String, Mismatch> {
    let steps = &mut Steps::for_record(payload.len()).at_most(MAX_VALUES + payload.len() as u64 / 32);
    check(model, id, payload, steps)?;
    let message = DynamicMessage::decode(model.messages[id].descriptor.clone(), payload).map_err(cause)?;
    let mut json = BoundedBuffer(Vec::new(), max_bytes);
    serde_json::to_writer(&mut json, &Floats(&message)).map_err(|error| {
        if error.is_io() {
            Mismatch::too_large()
        } else {
            cause(error)
        }
    })?;
    String::from_utf8(json.0).map_err(cause)
}

/// `parsed` is `json`, which shows that its depth and size are within the limits.
pub(crate) fn encode(
    model: &Model,
    id: MessageId,
    json: &str,
    parsed: &Json<'_>,
) -> Result<Vec<u8>, Mismatch> {
    // The library buffers the content of an `Any` at each level.
    if parsed.weight() as u64 * (1 + any_depth(parsed)) > 2 * MAX_VALUES {
        return Err(Mismatch::too_large());
    }
    let mut parser = serde_json::Deserializer::from_str(json);
    let mut track = Track::new();
    let tracked = serde_path_to_error::Deserializer::new(&mut parser, &mut track);
    let message = DynamicMessage::deserialize(model.messages[id].descriptor.clone(), tracked)
        .map_err(|error| placed(cause(error), &track.path()))?;
    let mut payload = message.encode_to_vec();
    check(model, id, &payload, &mut Steps::for_record(payload.len()))?;
    sort_maps(&model.messages[id].descriptor, &mut payload);
    Ok(payload)
}

/// Sorts the entries of all maps in a checked message, so that equal keys have equal bytes. The
/// library writes them in a random order. Gives up at a group.
fn sort_maps(message: &MessageDescriptor, bytes: &mut [u8]) -> Option<()> {
    let (mut at, mut entries, mut packed) = (0, Vec::new(), None);
    while at < bytes.len() {
        let mut rest = &bytes[at..];
        let (number, wire) = decode_key(&mut rest).ok()?;
        let length = match wire {
            WireType::Varint => decode_varint(&mut rest).map(|_| 0).ok()?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => decode_varint(&mut rest).ok()? as usize,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let (start, end) = (bytes.len() - rest.len(), bytes.len() - rest.len() + length);
        let (content, field) = (bytes.get_mut(start..end)?, message.get_field(number)?);
        let inner = match (message.full_name(), number) {
            ("google.protobuf.Any", 1) => {
                let name = str::from_utf8(content).ok()?.rsplit('/').next()?;
                packed = message.parent_pool().get_message_by_name(name);
                None
            }
            ("google.protobuf.Any", _) => packed.take(),
            _ => field.kind().as_message().cloned(),
        };
        if let Some(inner) = inner {
            sort_maps(&inner, content);
        }
        entries.extend(field.is_map().then_some((number, at..end)));
        at = end;
    }
    // The entries of one map lie side by side.
    for map in entries.chunk_by(|(one, _), (other, _)| one == other) {
        let mut parts: Vec<&[u8]> = map.iter().map(|(_, range)| &bytes[range.clone()]).collect();
        parts.sort_unstable();
        let sorted = parts.concat();
        bytes[map[0].1.start..][..sorted.len()].copy_from_slice(&sorted);
    }
    Some(())
}

fn any_depth(json: &Json<'_>) -> u64 {
    let inner = json
        .as_array()
        .unwrap_or_default()
        .iter()
        .chain(json.members().iter().map(|(_, value)| value));
    u64::from(json.get("@type").is_some()) + inner.map(any_depth).max().unwrap_or(0)
}

fn placed(error: Mismatch, path: &Path) -> Mismatch {
    path.iter().rev().fold(error, |error, segment| match segment {
        Segment::Seq { index } => error.in_item(*index),
        Segment::Map { key } => error.in_field(key),
        Segment::Enum { .. } | Segment::Unknown => error,
    })
}

fn cause(error: impl ToString) -> Mismatch {
    let text: String = error.to_string().chars().take(300).collect();
    Mismatch::new(format!("does not fit the schema: {}", Printable(&text)))
}

/// A buffer, and its maximum size.
struct BoundedBuffer(Vec<u8>, usize);

impl io::Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > self.1 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
