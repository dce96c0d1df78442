//! The two forms of a record in a response.

use std::io::{self, Write};

use serde::Serialize;
use tidelog_client::ConsumedRecord;
use tidelog_toolkit::record_output::{ShownRecord, WholeRecord};
use tidelog_toolkit::schemas::{JsonPart, JsonParts};

/// Number of bytes of a key or value in a preview.
const PREVIEW_BYTES: usize = 300;

pub(in crate::api) fn whole(
    record: &ConsumedRecord,
    json: &JsonParts,
    out: &mut dyn Write,
) -> io::Result<()> {
    Ok(serde_json::to_writer(out, &WholeRecord(record, json))?)
}

/// Writes the beginnings of a record's key and value, without its headers.
pub(super) fn preview(record: &ConsumedRecord, json: &JsonParts, out: &mut dyn Write) -> io::Result<()> {
    #[derive(Serialize)]
    struct Excerpt<'a> {
        #[serde(flatten)]
        record: ShownRecord<'a>,
        value_bytes: Option<usize>,
        #[serde(skip_serializing_if = "Option::is_none")]
        key_preview: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        value_preview: Option<&'a str>,
    }
    let shown = ShownRecord::without_headers(record);
    let preview = Excerpt {
        value_bytes: shown.value.map(<[u8]>::len),
        key_preview: json.key.as_ref().map(beginning_of_json),
        value_preview: json.value.as_ref().map(beginning_of_json),
        record: ShownRecord {
            key: shown.key.map(beginning),
            value: shown.value.map(beginning),
            ..shown
        },
    };
    Ok(serde_json::to_writer(out, &preview)?)
}

fn beginning_of_json(part: &JsonPart) -> &str {
    let text = part.json.get();
    &text[..text.floor_char_boundary(PREVIEW_BYTES)]
}

fn beginning(bytes: &[u8]) -> &[u8] {
    let cut = &bytes[..bytes.len().min(PREVIEW_BYTES)];
    match std::str::from_utf8(cut) {
        // A character that the cut has split must not turn a text into bytes.
        Err(error) if error.error_len().is_none() && cut.len() < bytes.len() => &cut[..error.valid_up_to()],
        _ => cut,
    }
}
