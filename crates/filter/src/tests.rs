use super::*;

fn policy(text: &str, scope: Scope) -> Policy {
    Policy::parse(text, scope).unwrap().unwrap()
}

fn takes(text: &str, body: &str) -> bool {
    Matcher::new(body, Vec::new(), 10_000)
        .matches(&policy(text, Scope::Body))
        .unwrap()
}

#[test]
fn each_operator_takes_and_refuses_values() {
    for (condition, taken, refused) in [
        (r#""north""#, r#""north""#, r#""North""#),
        ("100", "1e2", r#""100""#),
        (
            "1234567890123456789",
            "1234567890123456789",
            "1234567890123456788",
        ),
        ("1e18", "1000000000000000000", "1000000000000000001"),
        (r#"{"exactly":"a"}"#, r#""a""#, r#""ab""#),
        (r#"{"equals-ignore-case":"ßς😀"}"#, r#""SSΣ😀""#, r#""ssς😀""#),
        (r#"{"prefix":{"equals-ignore-case":"nö"}}"#, r#""NÖrd""#, r#""N""#),
        ("null", "null", "false"),
        ("true", "true", r#""true""#),
        (r#"{"prefix":"no"}"#, r#""north""#, r#""snow""#),
        (
            r#"{"suffix":{"equals-ignore-case":".PNG"}}"#,
            r#""a.Png""#,
            r#""a.png2""#,
        ),
        (r#"{"equals-ignore-case":"Ärger"}"#, r#""äRGER""#, r#""arger""#),
        (r#"{"wildcard":"ab*b\\**ba"}"#, r#""abb*ba""#, r#""abb*a""#),
        (r#"{"anything-but":["a","b"]}"#, r#"["a",7]"#, r#"["a","b"]"#),
        (r#"{"anything-but":{"prefix":["a","b"]}}"#, r#""ca""#, r#""ba""#),
        (r#"{"numeric":[">",0,"<=",5]}"#, "5", "0"),
        (r#"{"cidr":"10.0.0.0/24"}"#, r#""10.0.0.255""#, r#""10.0.1.0""#),
        (
            r#"{"cidr":"2001:db8::/32"}"#,
            r#""2001:0db8::1""#,
            r#""32.1.13.184""#,
        ),
        (r#"{"exists":true}"#, "null", r#"{"b":1}"#),
        (r#"{"exists":false}"#, "[]", "[[0]]"),
    ] {
        let text = format!(r#"{{"a":[{condition}]}}"#);
        let verdicts = [taken, refused].map(|value| takes(&text, &format!(r#"{{"a":{value}}}"#)));
        assert_eq!(verdicts, [true, false], "{condition}");
    }
}

#[test]
fn keys_below_an_array_match_in_one_element() {
    let both = r#"{"lines":{"sku":["x"],"count":[2]}}"#;
    assert!(takes(both, r#"{"lines":[{"sku":"y"},[{"sku":"x","count":2}]]}"#));
    assert!(!takes(both, r#"{"lines":[{"sku":"x"},{"count":2}]}"#));
    let lines = r#"{"lines":[{"sku":"x"},{"sku":"y","tax":1}]}"#;
    assert!(takes(
        r#"{"lines":{"sku":["x"],"tax":[{"exists":false}]}}"#,
        lines
    ));
    assert!(!takes(r#"{"lines":{"tax":[{"exists":false}]}}"#, lines));
}

#[test]
fn array_keeps_its_elements_apart_beside_a_dotted_name() {
    let body = r#"{"a":[{"b":1},{"c":1},{"b":2,"c":2},7],"a.d":1}"#;
    assert!(takes(r#"{"a":{"b":[2],"c":[2],"d":[1]}}"#, body));
    assert!(!takes(r#"{"a":{"b":[1],"c":[1],"d":[1]}}"#, body));
    assert!(takes(r#"{"a":[7],"a.b":[1]}"#, body));
    assert!(!takes(r#"{"a":[{"exists":false}],"a.b":[1]}"#, body));
}

#[test]
fn or_with_values_is_an_ordinary_key() {
    let text = r#"{"$or":[{"prefix":"a"},{"suffix":"b"}]}"#;
    assert!(takes(text, r#"{"$or":"ax"}"#) && !takes(text, r#"{"prefix":"a"}"#));
}

#[test]
fn dots_nest_in_policies_and_in_bodies() {
    for text in [r#"{"a.b":{"c":[1]},"a":{"d":[2]}}"#, r#"{"a.b.c":[1],"a.d":[2]}"#] {
        for body in [
            r#"{"a":{"b":{"c":1},"d":2}}"#,
            r#"{"a.b.c":1,"a-":0,"a/":0,"a.d":2}"#,
            r#"{"a.d":2,"a":{"b.c":1}}"#,
        ] {
            assert!(
                takes(text, body) && !takes(text, &body.replace('2', "3")),
                "{text} {body}"
            );
        }
    }
}

#[test]
fn or_joins_each_choice_with_the_other_keys() {
    let text = r#"{"a":[1],"$or":[{"b":[1]},{"$or":[{"c":[1]},{"a":[2]}]}]}"#;
    let bodies = [
        r#"{"a":1,"b":1}"#,
        r#"{"a":1,"c":1}"#,
        r#"{"a":2}"#,
        r#"{"a":1}"#,
        r#"{"b":1}"#,
    ];
    assert_eq!(
        bodies.map(|body| takes(text, body)),
        [true, true, true, false, false]
    );
}

#[test]
fn huge_number_hides_no_other_member() {
    let body = r#"{"a":"\\\"1e999 ","b":[-1e999, 1E+999]}"#;
    assert!(takes(r#"{"a":["\\\"1e999 "],"b":[{"numeric":["<",0]}]}"#, body));
}

#[test]
fn only_an_object_matches_even_with_half_an_emoji() {
    let text = r#"{"a":[{"exists":false}]}"#;
    let bodies = ["{}", r#"{"b":"\\ud83d \ud83d\ude00 \ud83d"}"#, "[{}]", "{", "7"];
    assert_eq!(
        bodies.map(|body| takes(text, body)),
        [true, true, false, false, false]
    );
}

#[test]
fn attributes_match_by_their_types() {
    let takes = |text: &str, given: &[(&str, &str)]| {
        let attributes = given.iter().map(|(data_type, value)| Attribute {
            name: "a.b",
            data_type,
            value: value.as_bytes(),
        });
        let mut matcher = Matcher::new(r#"{"a.b":7}"#, attributes.collect(), 100);
        matcher.matches(&policy(text, Scope::Attributes)).unwrap()
    };
    let (seven, absent) = (r#"{"a.b":[7]}"#, r#"{"a.b":[{"exists":false}]}"#);
    assert!(takes(seven, &[("Number.java.lang.Long", "7")]) && takes(seven, &[("String.Array", "[1,7]")]));
    assert!(!takes(seven, &[("String", "7")]) && !takes(seven, &[]));
    assert!(takes(absent, &[("Binary", "7")]) && !takes(absent, &[]));
}

#[test]
fn wrong_policy_is_refused_with_advice() {
    let many = |count: usize| format!("[{}0]", "0,".repeat(count - 1));
    for (text, words) in [
        ("[]".to_owned(), "not an object"),
        (r#"{"a":"x"}"#.to_owned(), "into an array"),
        (r#"{"a":[]}"#.to_owned(), "at least one value"),
        (r#"{"a":{}}"#.to_owned(), "empty object"),
        (r#"{"a":[{"regex":"x"}]}"#.to_owned(), "use the operators"),
        (r#"{"a":[{"numeric":[">",3,"<",1]}]}"#.to_owned(), "rising range"),
        (r#"{"a":[{"wildcard":"a**"}]}"#.to_owned(), "no two in a row"),
        (
            r#"{"a":[{"anything-but":[1,"a"]}]}"#.to_owned(),
            "give anything-but",
        ),
        (r#"{"$or":[{"a":[1]}]}"#.to_owned(), "two objects"),
        (
            r#"{"$or":[{"a":[1]},{"cidr":[1]}]}"#.to_owned(),
            "no operator's name",
        ),
        (r#"{"a":[{"cidr":"10.0.0.1/32"}]}"#.to_owned(), "single address"),
        (
            r#"{"a":[{"numeric":[">",9007199254740993]}]}"#.to_owned(),
            "15 digits",
        ),
        (
            format!(
                r#"{{"$or":[{}{{"a":[1]}}]{}}}"#,
                r#"{"a":[1]},"#.repeat(99),
                r#","b":[1]"#.repeat(20)
            ),
            "too complex",
        ),
        (
            r#"{"a":[1],"b":[1],"c":[1],"d":[1],"e":[1],"f":[1]}"#.to_owned(),
            "5 keys",
        ),
        (format!(r#"{{"a":{}}}"#, many(151)), "too complex"),
        (format!(r#"{{"a":{{"b":{}}}}}"#, many(76)), "too complex"),
        (
            format!(r#"{{"a":[{{"anything-but":{}}}]}}"#, many(1001)),
            "too complex",
        ),
    ] {
        let error = Policy::parse(&text, Scope::Body).unwrap_err().to_string();
        assert!(error.contains(words), "{text}: {error}");
    }
    assert!(Policy::parse(&format!(r#"{{"a":{}}}"#, many(150)), Scope::Body).is_ok());
    assert!(Policy::parse(r#"{"a":{"b":[1]}}"#, Scope::Attributes).is_err());
    assert_eq!(Policy::parse(" {} ", Scope::Body), Ok(None));
}

#[test]
fn long_array_uses_up_the_steps() {
    let body = format!(r#"{{"a":[{}1]}}"#, "0,".repeat(1000));
    let one = policy(r#"{"a":[1,2,3]}"#, Scope::Body);
    let mut matcher = Matcher::new(&body, Vec::new(), 6000);
    assert_eq!(
        [matcher.matches(&one), matcher.matches(&one)],
        [Ok(true), Err(OutOfSteps)]
    );
}

#[test]
fn exact_texts_are_looked_up() {
    let texts: Vec<_> = (0..100).map(|number| format!(r#""sku-{number}""#)).collect();
    let one = policy(&format!(r#"{{"a":[7,{}]}}"#, texts.join(",")), Scope::Body);
    for (last, is_match) in texts
        .iter()
        .map(|text| (&**text, true))
        .chain([("7", true), ("8", false)])
    {
        let body = format!(r#"{{"a":[{}{last}]}}"#, r#""other","#.repeat(100));
        assert_eq!(
            Matcher::new(&body, Vec::new(), 2000).matches(&one),
            Ok(is_match),
            "{last}"
        );
    }
}
