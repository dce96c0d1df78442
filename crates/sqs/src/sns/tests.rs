use serde_json::{Value, json};

use super::*;
use crate::{Action, AnyRequest, AnyResponse, Envelope, Error, ErrorKind, Protocol, fuzz};

const TOPIC: &str = "TopicArn=arn:aws:sns:local:1:orders";

fn decoded(form: &str) -> Result<Request, Error> {
    let envelope = Envelope::open(None, format!("Version=2010-03-31&Action={form}").as_bytes())?;
    let action = envelope.action;
    match envelope.decode("/") {
        Ok(AnyRequest::Sns(request)) => Ok(request),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(Error::new(error.kind.at(action), error.message)),
    }
}

fn published(parameters: &str) -> Publication {
    match decoded(&format!("Publish&{TOPIC}&{parameters}")).unwrap() {
        Request::OnTopic(_, TopicAction::Publish(publication)) => *publication,
        other => panic!("{other:?}"),
    }
}

fn attribute(prefix: &str, number: usize, data_type: &str, value: &str) -> String {
    let entry = format!("{prefix}MessageAttributes.entry.{number}");
    format!("{entry}.Name=a{number}&{entry}.Value.DataType={data_type}&{entry}.Value.{value}")
}

#[test]
fn largest_batch_keeps_the_order_of_its_entries() {
    let entries = (1..=10).map(|index| {
        let prefix = format!("PublishBatchRequestEntries.member.{index}.");
        let attributes: Vec<_> = (1..=100)
            .map(|number| attribute(&prefix, number, "String", "StringValue=x"))
            .collect();
        let own = [
            "Id",
            "Message",
            "Subject",
            "MessageGroupId",
            "MessageDeduplicationId",
        ];
        format!(
            "{}&{}",
            own.map(|name| format!("{prefix}{name}={index}")).join("&"),
            attributes.join("&")
        )
    });
    let form = format!("PublishBatch&{TOPIC}&{}", entries.collect::<Vec<_>>().join("&"));
    let Request::OnTopic(_, TopicAction::PublishBatch(entries)) = decoded(&form).unwrap() else {
        panic!("the request is not a batch");
    };
    let ids: Vec<usize> = entries.iter().map(|(id, _)| id.parse().unwrap()).collect();
    assert_eq!(
        (ids, entries[9].1.message.attributes.len()),
        ((1..=10).collect(), 100)
    );
}

#[test]
fn structure_chooses_the_message_for_queues() {
    let chosen = |text: &str| published(&format!("MessageStructure=json&Message={text}"));
    let own = chosen(r#"{"default":"a","sqs":"b"}"#);
    assert_eq!((own.message.body.as_str(), own.size_bytes()), ("b", 25));
    assert_eq!(chosen(r#"{"default":"a","sqs":{}}"#).message.body, "a");
}

#[test]
fn envelope_keeps_types_and_any_characters() {
    let attributes = [
        attribute("", 1, "Number.long", "StringValue=7"),
        attribute("", 2, "Binary", "BinaryValue=AgM%3D"),
    ];
    let publication = published(&format!(
        "Message=%22%00%EF%BF%BF&Subject=s&{}",
        attributes.join("&")
    ));
    let receipt = Receipt {
        message_id: "id".to_owned(),
        sequence_number: Some(5),
    };
    let text = Notification {
        publication: &publication,
        receipt: &receipt,
        at_ms: 1000,
    }
    .to_json();
    assert!(crate::message::is_text(&text) && text.starts_with(r#"{"Type" : "Notification""#));
    let expected = json!({
        "Type": "Notification", "MessageId": "id", "SequenceNumber": "5", "Subject": "s",
        "TopicArn": TOPIC.strip_prefix("TopicArn="), "UnsubscribeURL": "https://sns.invalid/",
        "SignatureVersion": "1", "Signature": "unsigned", "SigningCertURL": "https://sns.invalid/",
        "Message": "\"\0\u{ffff}", "Timestamp": "1970-01-01T00:00:01.000Z",
        "MessageAttributes": {"a1": {"Type": "Number.long", "Value": "7"}, "a2": {"Type": "Binary", "Value": "AgM="}},
    });
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
}

#[test]
fn wrong_request_gets_the_code_of_aws() {
    let set = |name: &str, value: &str| {
        format!("SetTopicAttributes&{TOPIC}&AttributeName={name}&AttributeValue={value}")
    };
    let empty_value = attribute("", 1, "String", "StringValue=");
    for (form, code) in [
        ("CreateTopic&Name=a.b".to_owned(), "InvalidParameter"),
        (
            "CreateTopic&Name=a&Attributes.entry.1.key=FifoTopic&Attributes.entry.1.value=true".to_owned(),
            "InvalidParameter",
        ),
        ("Publish&TopicArn=orders&Message=a".to_owned(), "InvalidParameter"),
        (format!("Publish&{TOPIC}&Message="), "InvalidParameter"),
        (format!("Publish&{TOPIC}&Message=a&Subject="), "InvalidParameter"),
        (
            format!("Publish&{TOPIC}&Message=a&MessageStructure=json"),
            "InvalidParameter",
        ),
        (
            format!("Publish&{TOPIC}&Message=a&{empty_value}"),
            "ParameterValueInvalid",
        ),
        (
            format!("PublishBatch&{TOPIC}&PublishBatchRequestEntries="),
            "EmptyBatchRequest",
        ),
        (
            format!("Subscribe&{TOPIC}&Protocol=https&Endpoint=x"),
            "InvalidParameter",
        ),
        (set("KmsMasterKeyId", "key"), "InvalidParameter"),
        (set("SQSSuccessFeedbackSampleRate", "5"), "InvalidParameter"),
        (
            set(
                "Policy",
                r#"{"Statement":[{"Effect":"Allow"},{"Effect":"Deny"}]}"#,
            ),
            "InvalidParameter",
        ),
        (format!("AddPermission&{TOPIC}"), ErrorKind::InvalidAction.code()),
    ] {
        assert_eq!(decoded(&form).unwrap_err().kind.code(), code, "{form}");
    }
    for form in [
        set("SQSSuccessFeedbackSampleRate", "0"),
        "ListTopics&NextToken=".to_owned(),
    ] {
        assert!(decoded(&form).is_ok(), "{form}");
    }
    assert!(Envelope::open(Some("AmazonSQS.ListTopics"), b"{}").is_err());
}

#[test]
fn list_has_an_element_around_it() {
    let response = AnyResponse::Sns(Response::Topics(vec!["a".to_owned()], None));
    let xml = String::from_utf8(Protocol::Query.encode(Action::ListTopics, &response, "id")).unwrap();
    let expected =
        "2010-03-31/\"><ListTopicsResult><Topics><member><TopicArn>a</TopicArn></member></Topics></List";
    assert!(xml.contains(expected), "{xml}");
}

#[test]
fn fuzz_target_survives_damaged_filters_and_publishes() {
    let filter = r#"{"a.b":[{"wildcard":"é*\\*"},{"anything-but":[1]}],"$or":[{"a":{"c":[{"numeric":[">",0]}]}},{"d":[{"cidr":"::1/9"}]}]}
{"a":[{"b":"é\ud83d*","c":1}],"a.b":2,"d":"::2"}"#;
    let publish = format!(
        "Action=Publish&{TOPIC}&Message=a&{}",
        attribute("", 1, "Number", "StringValue=7")
    );
    for body in [filter.as_bytes(), publish.as_bytes()] {
        assert!(fuzz::target(body));
        for (at, byte) in (0..body.len()).flat_map(|at| b"\"\\.*[{1".map(|byte| (at, byte))) {
            fuzz::target(&[&body[..at], &[byte], &body[at + 1..]].concat());
        }
    }
}
