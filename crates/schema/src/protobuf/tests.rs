use prost::Message;
use prost_types::FileDescriptorProto;
use tidelog_types::SchemaFormat::Protobuf;

use super::{built_in, with_base64_descriptor};
use crate::testing::{backward, check, digest, encode, load_with, refusal, round_trip, show, source};
use crate::{Schema, StoredForm, needed_names, prepare};

const ORDER: &str = include_str!("../../fixtures/everything.proto");
const RECORD: &str = include_str!("../../fixtures/everything.proto.record.json");
const OLD_SYNTAX: &str = r#"syntax = "proto2";
    message Old {
      required string name = 1 [default = "a\"\303\251"];
      optional bytes mark = 2 [default = "\0\377"];
      repeated group Part = 3 { optional float size = 4 [default = -inf]; }
      extensions 100 to max;
    }
    extend Old { repeated int32 more = 100 [packed = true]; }"#;

fn load(text: &str) -> Schema {
    load_with(Protobuf, text, &[])
}

fn stored(text: &str) -> StoredForm {
    prepare(Protobuf, text, &[], false).unwrap()
}

fn proto3(declarations: &str) -> String {
    format!("syntax = \"proto3\";\n{declarations}")
}

#[test]
fn every_type_survives_encoding_and_showing() {
    assert_eq!(round_trip(&load(ORDER), RECORD).unwrap(), RECORD.trim());
    let old = r#"{"name":"a","part":[{"size":1.5}],"[more]":[1,2]}"#;
    assert_eq!(round_trip(&load(OLD_SYNTAX), old).unwrap(), old);
}

#[test]
fn equal_maps_have_equal_bytes() {
    let schema = load(
        r#"syntax = "proto3"; package p; import "google/protobuf/any.proto";
        message K { map<string, K> m = 1; map<int32, int32> n = 2; google.protobuf.Any any = 3; }"#,
    );
    let inner = r#""n":{"1":1,"2":2,"3":3,"4":4}"#;
    let json =
        format!(r#"{{"m":{{"a":{{{inner}}},"b":{{}},"c":{{}}}},{inner},"any":{{"@type":"x/p.K",{inner}}}}}"#);
    let first = encode(&schema, &json).unwrap();
    assert_eq!(check(&schema, &first), Ok(()));
    assert!((0..20).all(|_| encode(&schema, &json).unwrap() == first));
}

#[test]
fn descriptor_and_text_are_one_schema() {
    for text in [ORDER, OLD_SYNTAX] {
        let from_text = stored(text);
        let from_descriptor = stored(&with_base64_descriptor(&from_text.descriptor));
        assert_eq!(from_descriptor.digest, from_text.digest);
        assert_eq!(
            digest(Protobuf, &from_descriptor.text),
            from_text.digest,
            "{}",
            from_descriptor.text
        );
    }
    let saved = format!(
        "\u{feff}{}",
        ORDER
            .replace("State state", "/* a */ .shop.State state")
            .replace('\n', "\r\n")
    );
    assert_eq!(digest(Protobuf, &saved), digest(Protobuf, ORDER));
    assert_ne!(
        digest(Protobuf, &ORDER.replace(r#""v""#, r#""w""#)),
        digest(Protobuf, ORDER)
    );
}

#[test]
fn indexes_count_the_messages_of_the_stored_text() {
    let text = proto3("message Order { map<string, int32> tags = 1; message Inner {} }");
    assert_eq!(load(&text).message_indexes(Some("Inner")).unwrap(), [0, 0]);
    // protoc, and so Python, has the entry in its place.
    let mut descriptor = FileDescriptorProto::decode(&*stored(&text).descriptor).unwrap();
    descriptor.message_type[0].nested_type.reverse();
    let in_place = with_base64_descriptor(&descriptor.encode_to_vec());
    assert_eq!(
        load(&in_place).message_indexes(Some("Order.Inner")).unwrap(),
        [0, 1]
    );
    assert_eq!(
        load(&stored(&in_place).text)
            .message_indexes(Some("Inner"))
            .unwrap(),
        [0, 1]
    );
    assert!(load(&in_place).message_indexes(Some("TagsEntry")).is_err());
    assert!(check(&load(&in_place), b"\x04\0\0").is_err(), "this is the entry");
    assert_eq!(check(&load(&in_place), b"\x04\0\x02"), Ok(()));
    assert_ne!(digest(Protobuf, &in_place), digest(Protobuf, &text));
    let normalized = prepare(Protobuf, &in_place, &[], true).unwrap();
    assert_eq!(
        [normalized.digest, digest(Protobuf, &normalized.text)],
        [digest(Protobuf, &text); 2]
    );
}

#[test]
fn imports_come_from_references_or_are_built_in() {
    let imports: Vec<_> = built_in::names()
        .map(|name| format!("import \"{name}\";"))
        .collect();
    load(&proto3(&imports.concat()));
    let text = proto3(
        "// import \"old.proto\";\nimport public 'types/money.proto';\nimport \"google/type/date.proto\";
        message Order { types.Money sum = 1; }",
    );
    assert_eq!(needed_names(Protobuf, &text), ["types/money.proto"]);
    assert!(refusal(Protobuf, &text).starts_with("line 3: import 'types/money.proto' not found"));
    let [cents, words] = ["int64", "string"].map(|own| {
        stored(&proto3(&format!(
            "package types; message Money {{ {own} amount = 1; }}"
        )))
    });
    let [old, new] =
        [&cents, &words].map(|money| load_with(Protobuf, &text, &[source("types/money.proto", money)]));
    assert!(backward(&old, &new).starts_with("the field Money.amount changes from int64 to string"));
    assert!(refusal(Protobuf, &proto3("import \"/etc/hostname\";")).starts_with("line 2: "));
}

#[test]
fn broken_or_hostile_schema_is_refused_with_its_cause() {
    let entry = "message M { message E { option map_entry = true; int32 key = 1; } repeated E e = 1; }";
    for (text, error) in [
        (
            ORDER.replace("State state", "Stat state"),
            "line 22: name 'Stat' is not defined",
        ),
        (ORDER.replace("id = 1;", "id = 1"), "line 15: expected"),
        (
            proto3(&format!("option (a) = {};", "{ a: ".repeat(50_000))),
            "line 2: the text is nested more than 100",
        ),
        (proto3(entry), "the map entry E must have"),
        ("edition = \"2023\";".to_owned(), "editions are not supported"),
        ("\u{feff}// to do\n".to_owned(), "the text is empty"),
    ] {
        assert!(
            refusal(Protobuf, &text).contains(error),
            "{}",
            refusal(Protobuf, &text)
        );
    }
}

#[test]
fn check_refuses_what_the_message_does_not_declare() {
    let (order, old) = (load(ORDER), load(OLD_SYNTAX));
    for (schema, body, error) in [
        (
            &order,
            &b"\0\x78\x01"[..],
            "it has a field 15, which the schema lacks",
        ),
        (&order, b"\0\x12\x01\xff", "customer is not UTF-8"),
        (&order, b"\0\x0a\0", "id is encoded as another type"),
        (
            &order,
            b"\0\x1a\x04\x12\x02\x1d\0",
            "lines.value.shelf ends early",
        ),
        (
            &order,
            b"\x02\x02",
            "it has message indexes that name no message of the schema",
        ),
        (&old, b"\0", "name is required, but missing"),
    ] {
        assert_eq!(check(schema, body).unwrap_err(), error);
    }
    assert!(encode(&order, r#"{"colour":1}"#).unwrap_err().contains("colour"));
    assert!(check(&order, b"\x08\x07").is_err(), "kafkajs writes no indexes");
    assert_eq!(show(&order, b"\x08\x07").unwrap(), r#"{"id":"7"}"#);
}

#[test]
fn json_that_does_not_fit_is_refused_with_its_field() {
    let schema = load(&proto3("message M { repeated M parts = 1; int32 qty = 2; }"));
    let error = encode(&schema, r#"{"parts":[{},{"qty":true}]}"#).unwrap_err();
    assert!(error.starts_with("parts[1].qty does not fit"), "{error}");
}

#[test]
fn nesting_is_limited_also_inside_any() {
    let order = load(ORDER);
    let nested = |levels| {
        let mut bytes = Vec::new();
        for _ in 0..levels {
            let type_url = "a/shop.Order".to_owned();
            let any = prost_types::Any {
                type_url,
                value: std::mem::take(&mut bytes),
            };
            prost::encoding::message::encode(9, &any, &mut bytes);
        }
        [&[0], &bytes[..]].concat()
    };
    assert_eq!(show(&order, &nested(50)).unwrap().matches("@type").count(), 50);
    assert_eq!(
        show(&order, &nested(5_000)).unwrap_err(),
        "it is nested more than 100 levels deep"
    );
}

#[test]
fn fields_match_by_number_and_encoding() {
    for (old, new, finding) in [
        (
            "int32 a = 1; string b = 2;",
            "uint64 c = 1; repeated bytes b = 2; M d = 3;",
            "",
        ),
        (
            "int32 a = 1;",
            "sint32 a = 1;",
            "the field M.a changes from int32 to sint32",
        ),
        (
            "optional int32 a = 1;",
            "repeated int32 a = 1;",
            "the field M.a changes from optional to repeated",
        ),
        (
            "repeated AEntry a = 1; message AEntry { string key = 1; int32 value = 2; }",
            "map<string, int32> a = 1;",
            "",
        ),
        ("map<string, int32> a = 1;", "map<string, int64> b = 1;", ""),
        (
            "map<string, int32> a = 1;",
            "map<string, M> a = 1;",
            "the field M.AEntry.value changes from int32 to M",
        ),
        ("message N {}", "", "the message M.N is removed"),
        (
            "oneof o { int32 a = 1; int32 b = 2; }",
            "oneof o { int32 a = 1; }",
            "the field M.b is removed from the oneof o",
        ),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", ""),
        (
            "int32 a = 1; int32 b = 2;",
            "oneof o { int32 a = 1; int32 b = 2; }",
            "the oneof M.o gains fields that could be set together",
        ),
    ] {
        let [old, new] = [old, new].map(|fields| load(&proto3(&format!("message M {{ {fields} }}"))));
        assert_eq!(backward(&old, &new).split(". ").next(), Some(finding));
    }
}

#[test]
fn confluent_options_need_no_import() {
    let sale = r#"message Sale {
        int32 items = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }];
    } // the end"#;
    assert!(round_trip(&load(&proto3(sale)), r#"{"items":1}"#).is_ok());
    let importing = proto3(&format!(r#"import "confluent/meta.proto"; {sale}"#));
    assert_eq!(digest(Protobuf, &proto3(sale)), digest(Protobuf, &importing));
}

#[test]
fn essence_ignores_the_order_of_enum_values_and_maps() {
    let essence = |body| load(&proto3(&format!("message M {{ {body} }}"))).essence(false);
    assert_eq!(
        essence("map<bool, E> a = 1; map<bool, E> b = 2; enum E { N = 0; A = 1; B = 2; }"),
        essence("map<bool, E> b = 2; map<bool, E> a = 1; enum E { N = 0; B = 2; A = 1; }")
    );
    assert_ne!(
        essence("message A {} message B {}"),
        essence("message B {} message A {}")
    );
}

#[test]
fn wrapped_float_that_is_not_finite_is_text() {
    let schema = load(&proto3(
        r#"import "google/protobuf/wrappers.proto";
        message M { repeated google.protobuf.DoubleValue a = 1; google.protobuf.FloatValue b = 2; }"#,
    ));
    let json = r#"{"a":["Infinity","NaN",0.1],"b":"-Infinity"}"#;
    assert_eq!(round_trip(&schema, json).as_deref(), Ok(json));
}
