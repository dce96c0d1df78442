//! The two forms of a record in a response.

use std::io::{self, Write};

use serde::Serialize;
use tidelog_client::ConsumedRecord;
use tidelog_toolkit::record_output::{ShownRecord, WholeRecord};

/// Number of bytes of a key or value in a preview.
const PREVIEW_BYTES: usize = 300;

pub(in crate::api) fn whole(record: &ConsumedRecord, out: &mut dyn Write) -> io::Result<()> {
    Ok(serde_json::to_writer(out, &WholeRecord(record))?)
}

/// Writes the beginnings of a record's key and value, without its headers.
pub(super) fn preview(record: &ConsumedRecord, out: &mut dyn Write) -> io::Result<()> {
    #[derive(Serialize)]
    struct Preview<'a> {
        #[serde(flatten)]
        record: ShownRecord<'a>,
        value_bytes: Option<usize>,
    }
    let shown = ShownRecord::without_headers(record);
    let preview = Preview {
        value_bytes: shown.value.map(<[u8]>::len),
        record: ShownRecord {
            key: shown.key.map(beginning),
            value: shown.value.map(beginning),
            ..shown
        },
    };
    Ok(serde_json::to_writer(out, &preview)?)
}

fn beginning(bytes: &[u8]) -> &[u8] {
    let cut = &bytes[..bytes.len().min(PREVIEW_BYTES)];
    match std::str::from_utf8(cut) {
        // A character that the cut has split must not turn a text into bytes.
        Err(error) if error.error_len().is_none() && cut.len() < bytes.len() => &cut[..error.valid_up_to()],
        _ => cut,
    }
}
