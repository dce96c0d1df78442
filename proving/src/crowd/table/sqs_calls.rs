//! The rows of SQS.

use serde_json::{Value, json};
use tidelog_tests::sqs::client::{arn, url};

use crate::crowd::fixture::{Fixture, Recipe, absent};
use crate::crowd::row::{Row, signed};

#[rustfmt::skip]
pub(super) const ROWS: &[Recipe] = &[
    |f| on(f, "jobs", "AddPermission", json!({})).status(400).shows("UnsupportedOperation"),
    |f| on(f, "jobs", "RemovePermission", json!({})).status(400).shows("UnsupportedOperation"),
    |f| create(f, &f.fresh(), json!({})),
    |f| {
        let name = f.fresh();
        on(f, &name, "DeleteQueue", json!({})).after(create(f, &name, json!({})))
    },
    |f| sqs(f, "GetQueueUrl", json!({"QueueName": "jobs"})),
    |f| sqs(f, "ListQueues", json!({})).shows("queue-"),
    |f| on(f, "failures", "ListDeadLetterSourceQueues", json!({})).shows("jobs"),
    |f| on(f, "wide", "GetQueueAttributes", json!({"AttributeNames": ["All"]})),
    |f| on(f, "jobs", "SetQueueAttributes", json!({"Attributes": {"MessageRetentionPeriod": "7000"}})),
    |f| on(f, "jobs", "ListQueueTags", json!({})).shows("absent-"),
    tag,
    |f| on(f, "jobs", "UntagQueue", json!({"TagKeys": f.each(50, absent)})).after(tag(f)),
    |f| on(f, "wide", "PurgeQueue", json!({})),

    |f| on(f, "jobs", "SendMessage", json!({"MessageBody": f.text(1_000_000)})).changing(),
    |f| send_batch(f, "jobs").changing(),
    |f| on(f, "bombs", "ReceiveMessage", json!({"MaxNumberOfMessages": 10, "WaitTimeSeconds": 10}))
        .case("bombs").returns(f.large()),
    |f| on(f, "empty", "ReceiveMessage", json!({"WaitTimeSeconds": f.n(20)})).case("long poll"),
    |f| on(f, "held", "ChangeMessageVisibility", json!({
        "ReceiptHandle": f.handles.receipts[0], "VisibilityTimeout": 3600,
    })),
    |f| on_receipts(f, "ChangeMessageVisibilityBatch", &json!({"VisibilityTimeout": 3600})),
    |f| on(f, "held", "DeleteMessage", json!({"ReceiptHandle": f.handles.receipts[0]})),
    |f| on_receipts(f, "DeleteMessageBatch", &json!({})),

    |f| sqs(f, "StartMessageMoveTask", json!({"SourceArn": arn("failures"), "DestinationArn": arn("jobs")}))
        .after(send_batch(f, "failures")).changing(),
    |f| sqs(f, "ListMessageMoveTasks", json!({"SourceArn": arn("failures"), "MaxResults": 10})),
    |f| sqs(f, "CancelMessageMoveTask", json!({"TaskHandle": "0000000000000001-failures"}))
        .status(404).shows("no such running move task"),
];

fn sqs(f: &Fixture, action: &str, body: Value) -> Row {
    signed(action, &f.sqs.request_text(action, &body))
}

fn on(f: &Fixture, queue: &str, action: &str, mut body: Value) -> Row {
    body["QueueUrl"] = url(queue).into();
    sqs(f, action, body)
}

fn tags(f: &Fixture) -> Value {
    (0..f.n(50)).map(|at| (absent(at), f.text(100))).collect()
}

fn tag(f: &Fixture) -> Row {
    on(f, "jobs", "TagQueue", json!({"Tags": tags(f)}))
}

pub(super) fn create(f: &Fixture, name: &str, attributes: Value) -> Row {
    sqs(
        f,
        "CreateQueue",
        json!({"QueueName": name, "Attributes": attributes, "tags": tags(f)}),
    )
}

fn send_batch(f: &Fixture, queue: &str) -> Row {
    let entries = f.each(
        10,
        |at| json!({"Id": at.to_string(), "MessageBody": f.text(100_000)}),
    );
    on(f, queue, "SendMessageBatch", json!({"Entries": entries})).shows("MessageId")
}

fn on_receipts(f: &Fixture, action: &str, fields: &Value) -> Row {
    let entries = f
        .handles
        .receipts
        .iter()
        .take(10)
        .enumerate()
        .map(|(at, receipt)| {
            let mut entry = fields.clone();
            entry["Id"] = at.to_string().into();
            entry["ReceiptHandle"] = receipt.as_str().into();
            entry
        });
    let entries: Value = entries.collect();
    on(f, "held", action, json!({"Entries": entries})).shows(r#"{"Id":"0"}"#)
}
