//! Requests and responses of both protocols, as SDKs write and read them.

use crate::attributes::{Attribute, Value};
use crate::limits::MAX_REQUEST_BYTES;
use crate::message::{MessageAttribute, MessageAttributes, md5_of_attributes};
use crate::request::{Entry, QueueAction, Selection};
use crate::response::Message;
use crate::{
    Action, AnyRequest, AnyResponse, Envelope, Error, ErrorKind, Protocol, Request, Response, Service, fuzz,
    names,
};

fn decoded(envelope: Envelope, path: &str) -> Result<Request, Error> {
    match envelope.decode(path)? {
        AnyRequest::Sqs(request) => Ok(request),
        other => panic!("{other:?}"),
    }
}

fn json(action: &str, body: &str) -> Result<Request, Error> {
    decoded(
        Envelope::open(Some(&format!("AmazonSQS.{action}")), body.as_bytes())?,
        "/",
    )
}

fn form(body: &str) -> Result<Request, Error> {
    decoded(Envelope::open(None, body.as_bytes())?, "/")
}

/// Each request as JSON and as a form.
const PAIRS: [(&str, &str, &str); 8] = [
    (
        "SendMessage",
        r#"{"QueueUrl":"http://h/0/q","MessageBody":"a b+\u00e9","DelaySeconds":5,"MessageGroupId":"g",
            "MessageAttributes":{"x.y":{"DataType":"Binary.png","BinaryValue":"AAE=","StringListValues":[]}}}"#,
        "QueueUrl=http%3A%2F%2Fh%2F0%2Fq&MessageBody=a+b%2B%C3%A9&DelaySeconds=5&MessageGroupId=g\
         &MessageAttribute.1.Name=x.y&MessageAttribute.1.Value.DataType=Binary.png\
         &MessageAttribute.1.Value.BinaryValue=AAE%3D",
    ),
    (
        "DeleteMessageBatch",
        r#"{"QueueUrl":"q","Entries":[{"Id":"a","ReceiptHandle":"r"},{"Id":"b"}]}"#,
        "QueueUrl=q&DeleteMessageBatchRequestEntry.10.Id=b&DeleteMessageBatchRequestEntry.9.Id=a\
         &DeleteMessageBatchRequestEntry.9.ReceiptHandle=r",
    ),
    (
        "ReceiveMessage",
        r#"{"QueueUrl":"q","AttributeNames":["All"],"MessageAttributeNames":[],"WaitTimeSeconds":20}"#,
        "QueueUrl=q&AttributeName=All&MessageAttributeNames=&WaitTimeSeconds=20",
    ),
    (
        "CreateQueue",
        r#"{"QueueName":"q","Attributes":{"DelaySeconds":"07","Policy":""},"tags":{"team":""}}"#,
        "QueueName=q&Attribute.1.Name=DelaySeconds&Attribute.1.Value=7&Attribute.2.Name=Policy\
         &Attribute.2.Value=&Tag.1.Key=team&Tag.1.Value=",
    ),
    (
        "SetQueueAttributes",
        r#"{"QueueUrl":"q","Attributes":{"RedrivePolicy":"{\"deadLetterTargetArn\":\"arn:aws:sqs:r:1:d\"}"}}"#,
        r#"QueueUrl=q&Attribute.Name=RedrivePolicy&Attribute.Value={"deadLetterTargetArn":"arn:aws:sqs:::d"}"#,
    ),
    (
        "UntagQueue",
        r#"{"QueueUrl":"q","TagKeys":["a","b"]}"#,
        "QueueUrl=q&TagKey.1=a&TagKey.2=b",
    ),
    (
        "ListQueues",
        r#"{"NextToken":"cQ==","MaxResults":2}"#,
        "NextToken=cQ%3D%3D&MaxResults=2",
    ),
    (
        "StartMessageMoveTask",
        r#"{"SourceArn":"arn:aws:sqs:r:1:d","DestinationArn":null}"#,
        "SourceArn=arn:aws:sqs:r:1:d",
    ),
];

fn form_of(action: &str, params: &str) -> String {
    format!("Action={action}&Version=2012-11-05&{params}")
}

#[test]
fn both_protocols_decode_to_the_same_request() {
    for (action, in_json, params) in PAIRS {
        assert_eq!(
            json(action, in_json).unwrap(),
            form(&form_of(action, params)).unwrap()
        );
    }
    let Ok(Request::OnQueue(queue, _, QueueAction::SendMessage(new))) = json(PAIRS[0].0, PAIRS[0].1) else {
        panic!("not a send");
    };
    assert_eq!((&*queue, &*new.body, new.delay_seconds), ("q", "a b+é", Some(5)));
    assert_eq!(
        (&*new.attributes["x.y"].value, new.size_bytes()),
        (&[0, 1][..], 21)
    );
}

#[test]
fn path_names_the_queue_without_a_url() {
    let envelope = Envelope::open(None, b"Action=PurgeQueue").unwrap();
    let url = names::url("", "a/b c");
    assert_eq!(
        decoded(envelope, &url),
        Ok(Request::OnQueue("a/b c".into(), None, QueueAction::PurgeQueue))
    );
}

#[test]
fn bad_requests_get_their_error() {
    use ErrorKind as K;
    let send = |rest: &str| {
        json(
            "SendMessage",
            &format!(r#"{{"QueueUrl":"q","MessageBody":{rest}}}"#),
        )
    };
    let with = |name: &str, kind: &str, value: &str| {
        send(&format!(
            r#""a","MessageAttributes":{{"{name}":{{"DataType":"{kind}","StringValue":"{value}"}}}}"#
        ))
    };
    let batch = |entries: &str| {
        json(
            "SendMessageBatch",
            &format!(r#"{{"QueueUrl":"q","Entries":[{entries}]}}"#),
        )
    };
    let set = |name: &str, value: &str| {
        form(&format!(
            "Action=SetQueueAttributes&QueueUrl=q&Attribute.Name={name}&Attribute.Value={value}"
        ))
    };
    let half = |id| format!(r#"{{"Id":"{id}","MessageBody":"{}"}}"#, "x".repeat(524_289));
    let cases = [
        (send(r#""\u0000""#), K::InvalidMessageContents),
        (send(r#""\uffff""#), K::InvalidMessageContents),
        (send(r#""\ud800""#), K::MalformedInput),
        (send("1"), K::MalformedInput),
        (send(r#""a"} x"#), K::MalformedInput),
        (send(r#""a","MessageBody":"b""#), K::MalformedInput),
        (send(r#""""#), K::MissingParameter),
        (send(r#""a","DelaySeconds":901"#), K::InvalidParameterValue),
        (send(r#""a","Priority":1"#), K::InvalidParameterValue),
        (send(r#""a","MessageGroupId":"a b""#), K::InvalidParameterValue),
        (with("AWS.x", "String", "v"), K::InvalidParameterValue),
        (with("a..b", "String", "v"), K::InvalidParameterValue),
        (with("a", "String", ""), K::InvalidParameterValue),
        (with("a", "Number", "NaN"), K::InvalidParameterValue),
        (with("a", "Strings", "v"), K::InvalidParameterValue),
        (batch(""), K::EmptyBatchRequest),
        (batch(&["{}"; 11].join(",")), K::TooManyEntriesInBatchRequest),
        (batch(r#"{"Id":"a.b"}"#), K::InvalidBatchEntryId),
        (batch(r#"{"Id":"a"},{"Id":"a"}"#), K::BatchEntryIdsNotDistinct),
        (batch(&[half(1), half(2)].join(",")), K::BatchRequestTooLong),
        (set("Colour", "red"), K::InvalidAttributeName),
        (set("QueueArn", "x"), K::InvalidAttributeName),
        (set("VisibilityTimeout", "43201"), K::InvalidAttributeValue),
        (set("Policy", "{}"), K::InvalidAttributeValue),
        (
            set("Policy", r#"{\"Statement\":{\"Effect\":\"Deny\"}}"#),
            K::InvalidAttributeValue,
        ),
        (set("KmsMasterKeyId", "k"), K::InvalidAttributeValue),
        (set("RedrivePolicy", "{}"), K::InvalidAttributeValue),
        (form("Action=AddPermission&Label=x"), K::UnsupportedOperation),
        (form("Action=AssumeRole"), K::InvalidAction),
        (form(""), K::MissingAction),
        (form("Action=PurgeQueue"), K::MissingParameter),
        (form("Action=ListQueues&a=%f"), K::MalformedQueryString),
        (form("Action=ListQueues&a=%ff"), K::MalformedQueryString),
        (form("Action=ListQueues&a=1&a.b=2"), K::MalformedQueryString),
    ];
    for (index, (result, kind)) in cases.into_iter().enumerate() {
        assert_eq!(result.err().map(|error| error.kind), Some(kind), "case {index}");
    }
    assert!(with("a", "Number.int", "-1.5e3").is_ok());
}

#[test]
fn policies_survive_being_written_and_parsed() {
    let redrive = Value::Redrive {
        target: "dead".into(),
        max_receive_count: 3,
    };
    assert_eq!(Attribute::RedrivePolicy.parse(&redrive.text("eu")), Ok(redrive));
    for sources in [None, Some(vec![]), Some(vec!["a".to_owned()])].map(Value::Sources) {
        assert_eq!(
            Attribute::RedriveAllowPolicy.parse(&sources.text("")),
            Ok(sources)
        );
    }
}

#[test]
fn selection_takes_names_prefixes_and_all() {
    let includes = |wanted: &str| Selection(vec![wanted.to_owned()]).includes("order.id");
    let wanted = ["All", ".*", "order.*", "order.id", "order", "other.*"];
    assert_eq!(wanted.map(includes), [true, true, true, true, false, false]);
}

#[test]
fn checksum_of_attributes_is_that_of_aws() {
    let attributes = MessageAttributes::from([("Foo".to_owned(), MessageAttribute::text("Bar"))]);
    assert_eq!(
        md5_of_attributes(&attributes).unwrap(),
        "ae7155c6026991b6d54b11589678bf9c"
    );
    assert_eq!(md5_of_attributes(&MessageAttributes::new()), None);
}

fn encoded(action: Action, response: &Response) -> [String; 2] {
    [Protocol::Json, Protocol::Query].map(|protocol| {
        String::from_utf8(protocol.encode(action, &AnyResponse::Sqs(response.clone()), "id")).unwrap()
    })
}

#[test]
fn body_stays_text_in_xml() {
    let message = Message {
        body: "</Body>&amp;]]>\r\n".to_owned(),
        ..Message::default()
    };
    let [json, xml] = encoded(Action::ReceiveMessage, &Response::Messages(vec![message]));
    assert!(
        xml.contains("<Body>&lt;/Body&gt;&amp;amp;]]&gt;&#xD;\n</Body>"),
        "{xml}"
    );
    assert!(json.contains(r#""Body":"</Body>&amp;]]>\r\n"}"#), "{json}");
    assert_eq!(
        encoded(Action::ReceiveMessage, &Response::Messages(Vec::new()))[0],
        "{}"
    );
}

#[test]
fn batch_result_has_each_protocols_names() {
    let entries = [("a", Ok(())), ("b", Err(Error::invalid("no")))].map(|(id, content)| Entry {
        id: id.to_owned(),
        content,
    });
    let [json, xml] = encoded(Action::DeleteMessageBatch, &Response::Batch(entries.into()));
    let failed = r#"[{"Id":"b","SenderFault":true,"Code":"InvalidParameterValue","Message":"no"}]"#;
    assert_eq!(
        json,
        format!(r#"{{"Successful":[{{"Id":"a"}}],"Failed":{failed}}}"#)
    );
    let expected = "<DeleteMessageBatchResult><DeleteMessageBatchResultEntry><Id>a</Id>\
                    </DeleteMessageBatchResultEntry><BatchResultErrorEntry><Id>b</Id>";
    assert!(xml.contains(expected), "{xml}");
}

#[test]
fn error_has_both_names() {
    let error = Error::new(ErrorKind::QueueDoesNotExist, "no");
    let json = Protocol::Json.encode_error(Service::Sqs, &error, "id");
    assert_eq!(
        json,
        br#"{"__type":"com.amazonaws.sqs#QueueDoesNotExist","message":"no"}"#
    );
    assert_eq!(
        error.kind.query_error(),
        "AWS.SimpleQueueService.NonExistentQueue;Sender"
    );
}

#[test]
fn fuzz_target_survives_damaged_requests() {
    for (action, json, params) in PAIRS {
        for body in [json.as_bytes(), form_of(action, params).as_bytes()] {
            assert!(fuzz::target(body));
            for (at, byte) in (0..body.len()).zip(b"\0\xff\"%.&[1".iter().cycle()) {
                fuzz::target(&[&body[..at], &[*byte], &body[at + 1..]].concat());
            }
        }
    }
}

#[test]
fn many_small_values_take_little_memory() {
    let count = MAX_REQUEST_BYTES / 16;
    let names: Vec<_> = (0..count / 8).map(|index| format!("{index}.a.b")).collect();
    let bodies = [
        (Some("AmazonSQS.ListQueues"), format!("[{}", "0,".repeat(count))),
        (Some("AmazonSQS.ListQueues"), "[".repeat(count)),
        (None, names.join("&")),
        (None, ".".repeat(count)),
    ];
    for (target, body) in bodies {
        let memory =
            allocation_counter::measure(|| assert!(Envelope::open(target, body.as_bytes()).is_err()));
        assert!(memory.bytes_max < 4 * 1024 * 1024, "{memory:?}");
    }
}
