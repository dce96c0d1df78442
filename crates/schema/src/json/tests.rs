use serde_json::{Value, json};
use tidelog_types::{CompatibilityPolicy, SchemaFormat::Json};

use crate::testing::{backward, check, digest, encode, findings, load_with, refusal, round_trip, source};
use crate::{Direction, Schema, needed_names, prepare};

const ORDER: &str = include_str!("../../fixtures/everything.json");
const RECORD: &str = include_str!("../../fixtures/everything.json.record.json");

fn load(schema: &Value) -> Schema {
    load_with(Json, &schema.to_string(), &[])
}

#[test]
fn record_is_stored_on_one_line() {
    let pretty = RECORD.replace(',', ",\r\n  ");
    assert_eq!(
        round_trip(&load_with(Json, ORDER, &[]), &pretty).unwrap(),
        RECORD.trim()
    );
}

#[test]
fn mismatch_names_its_place() {
    let order = load_with(Json, ORDER, &[]);
    for (json, error) in [
        (r#"{"id":0}"#, "id must be at least 1, but it is 0"),
        (
            r#"{"id":"1"}"#,
            "id must have the type integer, but it is a string",
        ),
        (r#"{"id":1,"state":"SENT"}"#, "lines is missing"),
        (r#"{"id":1,"state":"OPEN","colour":1}"#, "colour is not allowed"),
        (
            r#"{"id":1,"customer":"é"}"#,
            r"customer does not match the pattern ^\w+$",
        ),
        (
            r#"{"id":1,"lines":[{"price":0.001}]}"#,
            "lines[0].price must be a multiple of 0.01, but it is 0.001",
        ),
        (
            r#"{"id":1,"lines":[{"price":1},{"price":1.0}]}"#,
            "lines has an item twice",
        ),
        (
            r#"{"id":1,"note":""}"#,
            "note matches a schema that it must not match",
        ),
        (
            r#"{"id":0,"id":1}"#,
            "it is not JSON: the key id occurs twice at line 1 column 15",
        ),
    ] {
        assert_eq!(check(&order, json.as_bytes()).unwrap_err(), error);
    }
}

#[test]
fn ref_resolves_only_among_references() {
    let money = prepare(
        Json,
        r#"{"definitions":{"cents":{"type":"integer"}}}"#,
        &[],
        false,
    )
    .unwrap();
    let text =
        r#"{"$id":"https://shop.example/order.json","items":{"$ref":"types/money.json#/definitions/cents"}}"#;
    assert_eq!(needed_names(Json, text), ["types/money.json"]);
    let order = load_with(Json, text, &[source("types/money.json", &money)]);
    assert!(check(&order, b"[1]").is_ok() && check(&order, b"[1.5]").is_err());
    for target in ["file:///etc/hostname", "http://localhost:1/a.json", "#/nowhere"] {
        let refusal = refusal(Json, &format!("{{\n\"$ref\":\"{target}\"}}"));
        assert!(
            refusal.starts_with(&format!("line 2: the $ref {target} leads nowhere")),
            "{refusal}"
        );
    }
}

#[test]
fn work_is_bounded_by_the_size_of_a_record() {
    let chain = |length: usize, link: fn(Value) -> Value| {
        let links = (0..length).map(|index| {
            (
                index.to_string(),
                link(json!({"$ref": format!("#/$defs/{}", index + 1)})),
            )
        });
        let end = (length.to_string(), json!({"type": "string"}));
        load(&json!({"$ref": "#/$defs/0", "$defs": links.chain([end]).collect::<serde_json::Map<_, _>>()}))
    };
    let doubling = chain(40, |next| json!({"anyOf": [next, next]}));
    assert_eq!(
        check(&doubling, b"1").unwrap_err(),
        "it takes too much work for its size"
    );
    for endless in [chain(20_000, |next| next), load(&json!({"not": {"$ref": "#"}}))] {
        assert_eq!(
            check(&endless, b"1").unwrap_err(),
            "it leads through too many nested subschemas"
        );
    }
    let long = chain(20_000, |next| json!({"items": next}));
    assert!(backward(&long, &long).contains("too complex to compare"));
}

#[test]
fn pattern_that_cannot_be_run_leaves_records_unchecked() {
    for pattern in ["^(?!a)", r"(a)\1", r"\p{L}{1000}"] {
        let schema = load(&json!({"pattern": pattern}));
        assert!(
            check(&schema, b"1").unwrap_err().contains("cannot be checked"),
            "{pattern}"
        );
        assert_eq!(encode(&schema, "1").unwrap(), b"1");
    }
    let usual = load(&json!({"pattern": r"^[\w-.]+@\p{L}.{1,64}\b$"}));
    assert!(check(&usual, r#""a-b@éa""#.as_bytes()).is_ok() && check(&usual, br#""a b@ca""#).is_err());
    assert!(refusal(Json, r#"{"pattern":"[a-"}"#).contains("unclosed character class"));
}

#[test]
fn large_and_loosely_written_patterns_run_within_the_budget() {
    for (pattern, good, bad) in [
        (
            r"^[a-z0-9._%+-]{1,64}@[a-zA-Z0-9.-]{1,255}\.[a-z]{2,63}$",
            "ada@mail.example.org",
            "ada@org",
        ),
        (r"^\p{L}{1,50}$", "Zoë", "Zo3"),
        ("^{[a-z]+}$", "{id}", "id"),
        ("^a[^]$", "a\n", "a"),
    ] {
        let schema = load(&json!({"pattern": pattern}));
        assert_eq!(
            check(&schema, json!(good).to_string().as_bytes()),
            Ok(()),
            "{pattern}"
        );
        assert!(
            check(&schema, json!(bad).to_string().as_bytes())
                .unwrap_err()
                .contains("does not match"),
            "{pattern}"
        );
    }
    let (costly, text) = (
        load(&json!({"pattern": "a[ab]{300}$"})),
        json!("a".repeat(10_000)).to_string(),
    );
    assert_eq!(
        check(&costly, text.as_bytes()).unwrap_err(),
        "it takes too much work for its size"
    );
}

#[test]
fn identity_ignores_spelling_but_not_titles() {
    let plain = r#"{"maximum":1,"type":"number"}"#;
    assert_eq!(
        digest(Json, plain),
        digest(Json, "\u{feff}{\"type\": \"number\", // one\r\n\"maximum\": 1.0}")
    );
    assert_ne!(
        digest(Json, plain),
        digest(Json, &plain.replace('{', r#"{"title":"a","#))
    );
}

#[test]
fn new_property_in_open_object_names_both_remedies() {
    let object = |properties: Value, is_open| {
        load(&json!({"properties": properties, "additionalProperties": is_open}))
    };
    let new = json!({"currency": {"type": "string"}});
    let finding = backward(&object(json!({}), true), &object(new.clone(), true));
    for words in [
        "the property currency is new",
        "additionalProperties to false",
        "LENIENT",
    ] {
        assert!(finding.contains(words), "{finding}");
    }
    assert_eq!(
        backward(&object(json!({}), false), &object(new.clone(), false)),
        ""
    );
    let (old, new) = (object(json!({}), true), object(new, true));
    assert_eq!(
        findings(&old, &new, Direction::Backward, CompatibilityPolicy::Lenient),
        ""
    );
}

#[test]
fn constraints_may_only_loosen() {
    let text = json!({"type": "string"});
    for (strict, loose, finding) in [
        (
            json!({"type": "integer"}),
            json!({"type": "number"}),
            "changes from number to integer",
        ),
        (
            text.clone(),
            json!({"type": ["null", "string"]}),
            "changes from null to string",
        ),
        (
            json!({"type": "string", "enum": ["a"]}),
            json!({"type": "string", "enum": ["a", "b"]}),
            "no longer allows \"b\"",
        ),
        (
            json!({"items": {"maxLength": 1}}),
            json!({"items": {"maxLength": 2}}),
            "[] gets a stricter maxLength",
        ),
        (
            json!({"multipleOf": 0.3}),
            json!({"multipleOf": 0.1}),
            "gets a stricter multipleOf",
        ),
        (
            json!({"type": "object", "required": ["a"]}),
            json!({"type": "object"}),
            "a becomes required",
        ),
        (
            json!({"not": {"type": "number"}}),
            json!({"not": {"type": "integer"}}),
            "gets a stricter not",
        ),
        (
            json!({"if": text, "then": {"minLength": 2}}),
            json!({"if": text, "then": {"minLength": 1}}),
            "stricter minLength",
        ),
        (
            json!({"type": "array", "contains": text}),
            json!({"type": "array"}),
            "gets a stricter contains",
        ),
    ] {
        let (strict, loose) = (load(&strict), load(&loose));
        assert_eq!(backward(&strict, &loose), "", "{finding}");
        assert!(
            backward(&loose, &strict).contains(finding),
            "{}",
            backward(&loose, &strict)
        );
    }
    let order = load_with(Json, ORDER, &[]);
    assert_eq!(backward(&order, &order), "");
}
