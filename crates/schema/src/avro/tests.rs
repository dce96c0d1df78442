use tidelog_types::{CompatibilityPolicy, SchemaFormat::Avro};

use crate::testing::{
    backward, check, digest, encode, findings, load_with, refusal, round_trip, show, source,
};
use crate::{Direction, Schema, needed_names, prepare};

const ORDER: &str = include_str!("../../fixtures/everything.avsc");
const RECORD: &str = include_str!("../../fixtures/everything.avsc.record.json");

fn load(text: &str) -> Schema {
    load_with(Avro, text, &[])
}

fn record(fields: &str) -> Schema {
    load(&format!(
        r#"{{"type":"record","name":"Order","fields":[{fields}]}}"#
    ))
}

#[test]
fn every_type_survives_encoding_and_showing() {
    assert_eq!(round_trip(&load(ORDER), RECORD).unwrap(), RECORD.trim());
}

/// The bytes are those of the examples in the specification's section on binary encoding.
#[test]
fn encoding_has_the_bytes_of_the_specification() {
    let both = record(r#"{"name":"a","type":"long"},{"name":"b","type":"string"}"#);
    assert_eq!(encode(&both, r#"{"a":27,"b":"foo"}"#).unwrap(), b"\x36\x06foo");
    let longs = load(r#"{"type":"array","items":"long"}"#);
    assert_eq!(encode(&longs, "[3,27]").unwrap(), [4, 6, 0x36, 0]);
    assert_eq!(show(&longs, &[3, 4, 6, 0x36, 2, 0x7f, 0]).unwrap(), "[3,27,-64]");
    assert_eq!(
        check(&longs, &[3, 6, 6, 0x36, 0]).unwrap_err(),
        "it has a block with a wrong size"
    );
}

#[test]
fn mismatch_names_its_place() {
    let order = record(
        r#"{"name":"lines","type":{"type":"array","items":{"type":"record","name":"Line",
        "fields":[{"name":"sku","type":"string"},{"name":"qty","type":"int"}]}}}"#,
    );
    for (body, error) in [
        (&b"\x02\x02a"[..], "lines[0].qty ends early"),
        (b"\x02\x02\xff\x02\0", "lines[0].sku is not UTF-8"),
        (
            b"\x02\0\xff\xff\xff\xff\x7f\0",
            "lines[0].qty is too large for an int",
        ),
        (b"\0\0\0", "it has 2 bytes after its end"),
    ] {
        assert_eq!(check(&order, body).unwrap_err(), error);
    }
    for (json, error) in [
        (
            r#"{"lines":[{"sku":"a"}]}"#,
            "lines[0].qty is missing, and has no default",
        ),
        (r#"{"lines":[],"colour":1}"#, "colour is not a field of Order"),
        (
            r#"{"lines":[{"sku":"a","qty":1.5}]}"#,
            "lines[0].qty must be a whole number of 32 bits, but it is 1.5",
        ),
    ] {
        assert_eq!(encode(&order, json).unwrap_err(), error);
    }
}

#[test]
fn missing_fields_take_their_defaults() {
    let order = record(
        r#"{"name":"a","type":["null","int"],"default":null},{"name":"b","type":"bytes","default":"\u00ff"},
           {"name":"c","type":{"type":"int","logicalType":"date"},"default":1}"#,
    );
    assert_eq!(
        round_trip(&order, "{}").unwrap(),
        r#"{"a":null,"b":"/w==","c":"1970-01-02"}"#
    );
    let endless = record(r#"{"name":"a","type":"Order","default":{}}"#);
    assert_eq!(
        encode(&endless, "{}").unwrap_err(),
        "it is nested more than 100 levels deep"
    );
}

#[test]
fn union_is_wrapped_only_where_ambiguous() {
    let pet =
        |name| format!(r#"{{"type":"record","name":"a.{name}","fields":[{{"name":"age","type":"int"}}]}}"#);
    let pets = load(&format!(r#"["null","double",{},{}]"#, pet("Cat"), pet("Dog")));
    for same in ["null", "1.5", r#"{"a.Dog":{"age":3}}"#, r#"{"double":"NaN"}"#] {
        assert_eq!(round_trip(&pets, same).as_deref(), Ok(same));
    }
    assert_eq!(
        round_trip(&pets, r#"{"Cat":{"age":3}}"#).unwrap(),
        r#"{"a.Cat":{"age":3}}"#
    );
    assert!(
        encode(&pets, r#"{"age":3}"#)
            .unwrap_err()
            .contains("fits both a.Cat and a.Dog")
    );
    let optional = load(r#"["null","string"]"#);
    assert_eq!(round_trip(&optional, r#"{"string":"a"}"#).unwrap(), r#""a""#);
    assert_eq!(
        encode(&optional, "3").unwrap_err(),
        "it must be a string, but it is 3"
    );
}

#[test]
fn decimals_and_times_keep_their_values() {
    let decimal = load(r#"{"type":"bytes","logicalType":"decimal","precision":45,"scale":2}"#);
    for (text, bytes) in [
        ("1.27", &[2, 127][..]),
        ("1.28", &[4, 0, 128]),
        ("-1.28", &[2, 128]),
        ("0.00", &[2, 0]),
    ] {
        assert_eq!(encode(&decimal, &format!("\"{text}\"")).unwrap(), bytes);
        assert_eq!(show(&decimal, bytes).unwrap(), format!("\"{text}\""));
    }
    let large = format!("\"-{}.05\"", "9".repeat(43));
    assert_eq!(round_trip(&decimal, &large).unwrap(), large);
    assert!(encode(&decimal, "0.001").is_err(), "it would be rounded");
    let time = load(r#"{"type":"long","logicalType":"timestamp-micros"}"#);
    assert_eq!(
        encode(&time, r#""1970-01-01T01:00:00.000001+01:00""#).unwrap(),
        [2]
    );
    assert_eq!(
        round_trip(&time, &i64::MAX.to_string()).unwrap(),
        i64::MAX.to_string()
    );
}

#[test]
fn numbers_lose_no_digits_silently() {
    let decimal = load(r#"["null",{"type":"bytes","logicalType":"decimal","precision":20,"scale":8}]"#);
    assert_eq!(round_trip(&decimal, "0.00000001").unwrap(), r#""0.00000001""#);
    assert!(
        encode(&decimal, "123456789012.12345678")
            .unwrap_err()
            .contains("write it as a string")
    );
    let numbers = load(r#"["float","double","long"]"#);
    for (number, branch) in [("0.1", 0), ("0.123456789012345", 2), ("9007199254740993", 4)] {
        assert_eq!(encode(&numbers, number).unwrap()[0], branch, "{number}");
    }
}

#[test]
fn last_day_of_the_calendar_is_a_date_and_no_offset_is_dropped() {
    let of = |kind, name| load(&format!(r#"{{"type":"{kind}","logicalType":"{name}"}}"#));
    for (schema, text) in [
        (of("int", "date"), r#""9999-12-31""#),
        (of("long", "timestamp-millis"), r#""9999-12-31T23:59:59.999Z""#),
        (of("long", "timestamp-millis"), r#""1969-12-31T23:59:59.999Z""#),
    ] {
        assert_eq!(round_trip(&schema, text).as_deref(), Ok(text));
    }
    assert!(
        encode(
            &of("long", "local-timestamp-millis"),
            r#""2026-01-31T13:30:00+05:00""#
        )
        .is_err()
    );
}

#[test]
fn work_is_bounded_by_the_size_of_a_record() {
    let too_much = Err("it takes too much work for its size".to_owned());
    let nulls = load(r#"{"type":"array","items":"null"}"#);
    assert_eq!(check(&nulls, &[0xfe, 0xff, 0xff, 0xff, 0x0f, 0]), too_much);
    let mut doubling = r#"{"type":"record","name":"R0","fields":[]}"#.to_owned();
    for level in 1..=30 {
        let fields = format!(
            r#"{{"name":"a","type":{doubling}}},{{"name":"b","type":"R{}"}}"#,
            level - 1
        );
        doubling = format!(r#"{{"type":"record","name":"R{level}","fields":[{fields}]}}"#);
    }
    let doubling = load(&doubling);
    assert_eq!(check(&doubling, b""), too_much);
    assert_eq!(backward(&doubling, &doubling), "");
    let list = record(r#"{"name":"next","type":["null","Order"]}"#);
    assert_eq!(
        check(&list, &vec![2; 100_000]).unwrap_err(),
        "it is nested more than 100 levels deep"
    );
}

#[test]
fn identity_ignores_spelling_but_not_docs() {
    let plain = r#"{"type":"record","name":"a.B","fields":[{"name":"c","type":["null","a.B"]},{"name":"d","type":"int"}]}"#;
    let saved = "\u{feff}// B\r\n{\"namespace\": \"a\", /* it's\r\n short */ \"name\": \"B\", \"fields\": [\r\n\
        {\"type\": [\"null\", \"B\"], \"name\": \"c\"}, {\"name\": \"d\", \"type\": {\"type\": \"int\"}}],\
        \"type\": \"record\"}\r\n";
    assert_eq!(digest(Avro, plain), digest(Avro, saved));
    let served = prepare(Avro, saved, &[], false).unwrap().text;
    serde_json::from_str::<serde_json::Value>(&served).unwrap();
    assert_ne!(
        digest(Avro, plain),
        digest(Avro, &plain.replacen('{', r#"{"doc":"//","#, 1))
    );
    assert_eq!(digest(Avro, &load(ORDER).inlined().unwrap()), digest(Avro, ORDER));
}

#[test]
fn references_count_like_inlined_types() {
    let money = r#"{"type":"fixed","name":"a.Money","size":8}"#;
    let order = |money: &str| {
        format!(r#"{{"type":"record","name":"a.Order","fields":[{{"name":"sum","type":{money}}}]}}"#)
    };
    let (stored, referring) = (prepare(Avro, money, &[], false).unwrap(), order(r#""Money""#));
    assert_eq!(needed_names(Avro, &referring), ["a.Money"]);
    let prepared = prepare(Avro, &referring, &[source("a.Money", &stored)], false).unwrap();
    assert_eq!(prepared.digest, digest(Avro, &order(money)));
}

#[test]
fn broken_schema_is_refused_with_line_and_cause() {
    for (broken, error) in [
        (
            ORDER.replace(r#""double""#, r#""dubble""#),
            "line 23: the type dubble is unknown",
        ),
        (
            ORDER.replace(r#""paid""#, r#""id""#),
            "line 8: the field id occurs twice",
        ),
        (
            ORDER.replace(r#""bytes", "Line""#, r#""string""#),
            "line 27: the union has the type string twice",
        ),
        (
            ORDER.replace(r#""shop","#, r#""shop""#).replace('\n', "\r\n"),
            "line 5: the text is not JSON",
        ),
        (
            "/* a\n b */\n{\"type\":\"fixed\",\"name\":\"F\"}".to_owned(),
            "line 3: a fixed needs \"size\"",
        ),
        (
            "[".repeat(200),
            "line 1: the text is not JSON: more than 100 levels",
        ),
    ] {
        let refusal = refusal(Avro, &broken);
        assert!(refusal.starts_with(error), "{refusal}");
    }
}

#[test]
fn finding_says_what_changed_and_what_to_do() {
    let id = r#"{"name":"id","type":"int"}"#;
    let (old, new) = (
        record(id),
        record(&format!(r#"{id},{{"name":"currency","type":"string"}}"#)),
    );
    assert_eq!(
        backward(&old, &new),
        "the field Order.currency is new and has no default. Give it a default."
    );
    assert_eq!(backward(&new, &old), "");
    let forward = findings(&new, &old, Direction::Forward, CompatibilityPolicy::Strict);
    assert!(
        forward.starts_with("the field Order.currency is removed and had no default"),
        "{forward}"
    );
}

#[test]
fn repeated_alias_counts_once() {
    let (old, new) = (
        record(r#"{"name":"a","type":"int"}"#),
        record(r#"{"name":"b","type":"int","aliases":["a","a"]}"#),
    );
    assert_eq!(backward(&old, &new), "");
}

#[test]
fn resolution_follows_the_specification() {
    let state = |symbols, more| format!(r#"{{"type":"enum","name":"State","symbols":[{symbols}]{more}}}"#);
    let (both, one) = (state(r#""A","B""#, ""), state(r#""A""#, ""));
    let time = |unit| format!(r#"{{"type":"long","logicalType":"timestamp-{unit}"}}"#);
    let decimal = |precision, scale| {
        format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
    };
    for (old, new, finding) in [
        (r#""int""#, r#""double""#, ""),
        (r#""long""#, &time("millis"), ""),
        (
            &time("millis"),
            &time("micros"),
            "the field Order.a changes from timestamp-millis to timestamp-micros",
        ),
        (&decimal(9, 2), &decimal(12, 2), ""),
        (
            &decimal(9, 2),
            &decimal(9, 4),
            "the field Order.a changes from a decimal of scale 2 to a decimal of scale 4",
        ),
        (r#""string""#, r#"["null","bytes"]"#, ""),
        (
            r#""long""#,
            r#""int""#,
            "the type of the field Order.a changes from long to int",
        ),
        (
            r#"["null","int"]"#,
            r#"["string","int"]"#,
            "the field Order.a no longer allows null",
        ),
        (&both, &one, "the enum State loses the symbol B"),
        (&both, &state(r#""A""#, r#","default":"A""#), ""),
        (
            &one,
            &one.replace("State", "Phase"),
            "the name of the enum changes from State to Phase",
        ),
        (
            &one,
            &state(r#""A""#, r#","aliases":["State"]"#).replacen("State", "Phase", 1),
            "",
        ),
    ] {
        let [old, new] = [old, new].map(|own| record(&format!(r#"{{"name":"a","type":{own}}}"#)));
        assert_eq!(backward(&old, &new).split(". ").next(), Some(finding));
    }
}

fn with_fields(fields: &str) -> Schema {
    load_with(
        Avro,
        &format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#),
        &[],
    )
}

#[test]
fn default_of_a_new_field_must_suit_its_type() {
    for (own, good, bad) in [
        (r#"["null","int"]"#, "1", r#""null""#),
        (r#""string""#, r#""""#, "null"),
        (r#"{"type":"int","logicalType":"date"}"#, "0", r#""2020-01-01""#),
        (r#"{"type":"array","items":"int"}"#, "[1]", "[4294967296]"),
        (
            r#"{"type":"enum","name":"E","symbols":["A"]}"#,
            r#""A""#,
            r#""B""#,
        ),
        (r#"["null","R"]"#, r#"{"a":null}"#, "{}"),
    ] {
        let [good, bad] = [good, bad]
            .map(|default| with_fields(&format!(r#"{{"name":"a","type":{own},"default":{default}}}"#)));
        assert_eq!(backward(&with_fields(""), &good), "");
        assert!(
            backward(&with_fields(""), &bad).contains("does not suit"),
            "{own}"
        );
        assert_eq!(backward(&bad, &bad), "", "no reader needs the default");
    }
}

#[test]
fn essence_ignores_only_members_without_effect() {
    let essence = |rest, as_file| with_fields(&format!(r#"{{"name":"a","type":{rest}}}"#)).essence(as_file);
    let hinted = r#"{"type":"string","avro.java.string":"String"}"#;
    for (rest, as_file, is_equal) in [
        (
            r#""string","order":"ascending","aliases":[],"doc":null"#,
            false,
            true,
        ),
        (r#"{"type":"string","doc":"a"}"#, false, true),
        (r#""string","order":"descending""#, true, false),
        (r#""string","doc":"a""#, true, false),
        (hinted, false, false),
        (hinted, true, true),
    ] {
        assert_eq!(
            essence(rest, as_file) == essence(r#""string""#, false),
            is_equal,
            "{rest}"
        );
    }
}
