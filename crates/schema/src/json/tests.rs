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
    for pattern in ["(?<!a)b", r"(a)\1", r"\p{L}{1000}"] {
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

#[test]
fn look_ahead_is_checked() {
    let decimal = r"^(?!^[-+.]*$)[+-]?0*(?:\d{0,3}|(?=[\d.]{1,6}0*$)\d{0,3}\.\d{0,2}0*)$";
    for (pattern, good, bad) in [
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "12.50", "-."),
        (decimal, "0.5", "1.234"),
        (r"^((?!a(?=b)).)*$", "aca", "cab"),
        (r"(?!é|$)", "a", "é"),
        (r"^\S(?!\s)", "\u{85}\u{85}", "\u{feff}a"),
    ] {
        let schema = load(&json!({"items": {"anyOf": [{"type": "number"}, {"pattern": pattern}]}}));
        let checked = |text| check(&schema, json!(vec![text; 1000]).to_string().as_bytes());
        assert_eq!(checked(good), Ok(()), "{pattern}");
        assert!(checked(bad).unwrap_err().contains("does not match"), "{pattern}");
    }
    let stored_earlier = load(&json!({"pattern": "(?!a)", "items": {"pattern": "[a-"}}));
    assert!(stored_earlier.unchecked().is_some());
}

#[test]
fn long_choice_of_constants_or_tags_is_cheap() {
    let code = |n| json!({"const": n, "title": "a country"});
    let event = |n| json!({"type": "object", "required": ["k"], "properties": {"k": code(n)}});
    for (alternative, good, bad) in [
        (&code as &dyn Fn(u32) -> Value, json!(249), json!(250)),
        (&event, json!({"k": 249}), json!({"k": 250})),
    ] {
        let list = |first| {
            let all: Vec<_> = (first..250)
                .map(alternative)
                .chain([json!({"type": "null"})])
                .collect();
            load(&json!({"items": {"oneOf": all}}))
        };
        let checked = |value: &Value| check(&list(0), json!(vec![value; 500]).to_string().as_bytes());
        assert_eq!([checked(&good), checked(&Value::Null)], [Ok(()), Ok(())]);
        assert!(checked(&bad).unwrap_err().contains("matches none"));
        assert_eq!(backward(&list(1), &list(0)), "");
        assert_ne!(backward(&list(0), &list(1)), "");
    }
    let twice: Vec<_> = (0..10).chain([3]).map(code).collect();
    assert!(
        check(&load(&json!({"oneOf": twice})), b"3")
            .unwrap_err()
            .contains("more than one")
    );
}

#[test]
fn change_that_takes_all_old_records_is_accepted() {
    let (text, codes) = (json!({"type": "string"}), json!({"enum": ["a", "b"]}));
    let closed = |names: Value| json!({"type": "object", "properties": names, "additionalProperties": false});
    let tagged = |tags: &[u8]| {
        let all: Vec<_> = tags
            .iter()
            .map(|tag| json!({"properties": {"k": {"const": tag}}}))
            .collect();
        json!({"type": "object", "required": ["k"], "oneOf": all})
    };
    for (old, new) in [
        (codes.clone(), json!({"type": "string", "enum": ["a", "b"]})),
        (codes.clone(), json!({"type": "string", "maxLength": 1})),
        (codes, json!({"oneOf": [{"const": "a"}, {"const": "b"}]})),
        (text.clone(), json!({"oneOf": [{"type": "null"}, text]})),
        (
            json!({"oneOf": [text, closed(json!({}))]}),
            json!({"oneOf": [closed(json!({"a": text})), text]}),
        ),
        (tagged(&[1, 2]), tagged(&[1, 2, 3])),
    ] {
        assert_eq!(backward(&load(&old), &load(&new)), "", "{new}");
    }
}

/// The validator judges the comparison, for each pair of some hundred schemas.
#[test]
fn compatible_schema_takes_every_old_record() {
    let object = |a: Value, required: &[&str]| json!({"type": "object", "properties": {"a": a}, "required": required, "additionalProperties": false});
    let mut patterned = object(json!({}), &[]);
    patterned["patternProperties"] = json!({"^a": {"type": "string"}});
    let parts = [
        json!({"type": "integer"}),
        json!({"type": "number"}),
        json!({"type": "number", "minimum": 2}),
        json!({"type": "number", "maximum": 2}),
        json!({"type": ["string", "null"]}),
        json!({"enum": [1, "a"]}),
        object(json!({"default": 1}), &["a"]),
        object(json!({"const": 1}), &[]),
        object(json!({"const": 2}), &["a"]),
        patterned,
    ];
    let mut schemas = parts.to_vec();
    for (index, one) in parts.iter().enumerate() {
        for other in parts[index..].iter().take(3) {
            schemas.extend([
                json!({"oneOf": [one, other]}),
                json!({"anyOf": [one, other]}),
                json!({"oneOf": [one, parts[0], other]}),
                json!({"oneOf": [parts[4], {"oneOf": [one, other]}]}),
            ]);
        }
    }
    let records = [
        "1",
        "2",
        "3",
        "1.5",
        "2.5",
        "null",
        r#""a""#,
        "{}",
        r#"{"a":1}"#,
        r#"{"a":2}"#,
    ];
    let loaded: Vec<_> = schemas.iter().map(|text| (text, load(text))).collect();
    for (old_text, old) in &loaded {
        assert_eq!(backward(old, old), "", "{old_text}");
        for (new_text, new) in loaded.iter().filter(|(_, new)| backward(old, new).is_empty()) {
            for record in records {
                let [was_valid, is_valid] = [old, new].map(|one| check(one, record.as_bytes()).is_ok());
                assert!(is_valid || !was_valid, "{old_text} to {new_text} loses {record}");
            }
        }
    }
}

#[test]
fn reference_to_the_own_file_becomes_local() {
    let text = r#"{"title": "n.json", "type": "array", "items": {"$ref" : "n.json"}}"#;
    let local = crate::with_local_references(text, "n.json").unwrap();
    assert_eq!(local, text.replace(r#""n.json"}"#, r##""#"}"##));
    let with_id = text.replacen('{', r#"{"$id": "https://shop.example/n.json","#, 1);
    for text in [local, with_id] {
        assert!(needed_names(Json, &text).is_empty());
        let schema = load_with(Json, &text, &[]);
        assert!(check(&schema, b"[[]]").is_ok() && check(&schema, b"[[1]]").is_err());
    }
}

#[test]
fn finding_names_the_alternative_that_has_changed() {
    let event = |kind: &str, required: &[&str]| {
        let properties = json!({"kind": {"const": kind}, "note": {"type": "string"}});
        json!({"type": "object", "properties": properties, "required": required})
    };
    for choice in ["oneOf", "anyOf"] {
        let [old, new] = [&["kind"][..], &["kind", "note"]].map(|required| {
            let definitions = json!({"a": event("placed", &["kind"]), "b": event("paid", required)});
            let inline = json!({choice: [event("placed", &["kind"]), event("paid", required)]});
            let named = json!({choice: [{"$ref": "#/$defs/a"}, {"$ref": "#/$defs/b"}], "$defs": definitions});
            [load(&inline), load(&named)]
        });
        for (old, new) in old.iter().zip(&new) {
            let finding = backward(old, new);
            assert!(finding.contains("note") && !finding.contains("kind"), "{finding}");
        }
    }
}
