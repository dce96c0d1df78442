//! The crate's fuzz target: takes arbitrary bytes as a schema, and as records of fixed schemas.

use std::sync::LazyLock;

use tidelog_record::SchemaFrame;
use tidelog_types::{CompatibilityPolicy, RecordPart, SchemaFormat, SchemaId};

use crate::{Direction, Schema, SchemaError, Source, Steps, needed_names, prepare};

/// A schema of each format that uses most of the format.
pub const SCHEMAS: [(SchemaFormat, &str); 3] = [
    (SchemaFormat::Avro, include_str!("../fixtures/everything.avsc")),
    (
        SchemaFormat::Protobuf,
        include_str!("../fixtures/everything.proto"),
    ),
    (SchemaFormat::Json, include_str!("../fixtures/everything.json")),
];

static LOADED: LazyLock<Vec<Schema>> = LazyLock::new(|| {
    let schemas = SCHEMAS.iter().map(|(format, text)| load(*format, text));
    schemas
        .map(|schema| schema.expect("the fixtures are valid"))
        .collect()
});

/// Returns true if the bytes are a valid schema or record. Protobuf's compiler is left out, because
/// brokers run it in a child process.
pub fn target(data: &[u8]) -> bool {
    let mut is_valid = false;
    for schema in LOADED.iter() {
        is_valid |= as_record(schema, data);
    }
    let Ok(text) = str::from_utf8(data) else {
        return is_valid;
    };
    for known in LOADED.iter() {
        needed_names(known.format(), text);
        if let Ok(encoding) = known.encode(text, None) {
            let framed = [
                SchemaFrame::prefix(SchemaId(1), &encoding.indexes),
                encoding.payload,
            ]
            .concat();
            assert!(
                as_record(known, &framed[5..]),
                "an encoded record must pass the check"
            );
            is_valid = true;
        }
        if known.format() == SchemaFormat::Protobuf {
            continue;
        }
        match load(known.format(), text) {
            Ok(schema) => {
                schema.reads(known, Direction::Backward, CompatibilityPolicy::Strict);
                known.reads(&schema, Direction::Forward, CompatibilityPolicy::Lenient);
                as_record(&schema, data);
                is_valid = true;
            }
            // An error must not grow with its input.
            Err(error) => assert!(error.to_string().len() < 4096, "{error}"),
        }
    }
    is_valid
}

pub(crate) fn load(format: SchemaFormat, text: &str) -> Result<Schema, SchemaError> {
    let stored = prepare(format, text, &[], false)?;
    let own = Source {
        name: "",
        text: &stored.text,
        descriptor: &stored.descriptor,
    };
    Schema::load(format, own, &[])
}

fn as_record(schema: &Schema, body: &[u8]) -> bool {
    let bytes = [&SchemaFrame::prefix(SchemaId(1), &[]), body].concat();
    let frame = SchemaFrame::read(RecordPart::Value, &bytes, []).expect("the bytes have a prefix");
    if let Ok(json) = schema.to_json(&frame, 1024 * 1024) {
        assert!(
            serde_json::from_str::<serde::de::IgnoredAny>(&json).is_ok(),
            "{json}"
        );
    }
    schema.check(&frame, &mut Steps::for_record(body.len())).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDS: [&str; 3] = [
        include_str!("../fixtures/everything.avsc.record.json"),
        include_str!("../fixtures/everything.proto.record.json"),
        include_str!("../fixtures/everything.json.record.json"),
    ];

    #[test]
    fn fuzz_target_survives_damaged_schemas_and_records() {
        let encoded = LOADED.iter().zip(RECORDS).map(|(schema, json)| {
            let encoding = schema.encode(json, None).unwrap();
            [
                &SchemaFrame::prefix(SchemaId(1), &encoding.indexes)[5..],
                &encoding.payload,
            ]
            .concat()
        });
        let texts = [SCHEMAS[0].1, SCHEMAS[2].1].into_iter().chain(RECORDS);
        for (sample, stride) in encoded
            .map(|bytes| (bytes, 1))
            .chain(texts.map(|text| (text.into(), 23)))
        {
            assert!(target(&sample), "{}", String::from_utf8_lossy(&sample));
            for index in (0..sample.len()).step_by(stride) {
                target(&sample[..index]);
                for byte in [sample[index] ^ 1, 0x7f, 0xff] {
                    let mut damaged = sample.clone();
                    damaged[index] = byte;
                    target(&damaged);
                }
            }
        }
    }
}
