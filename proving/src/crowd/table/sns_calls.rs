//! The rows of SNS. The topic `filtered` has the most filters, each of which reads a long array.

use serde_json::json;
use tidelog_tests::sqs::client::{arn, topic_arn};

use crate::crowd::fixture::{Fixture, Recipe, absent};
use crate::crowd::row::{Row, signed};

type Form = Vec<(String, String)>;

/// The id of no queue.
const NO_ID: &str = "00000000-0000-4000-8000-000000000000";

#[rustfmt::skip]
pub(super) const ROWS: &[Recipe] = &[
    |f| signed("GetCallerIdentity", &f.sqs.form_text("sts", "GetCallerIdentity", &[])).shows("UserId"),
    |f| create(f, &f.fresh()),
    |f| {
        let name = f.fresh();
        on(f, &name, "DeleteTopic", Form::new()).after(create(f, &name))
    },
    |f| sns(f, "ListTopics", &[]).shows("filtered"),
    |f| on(f, "filtered", "GetTopicAttributes", Form::new()).shows("Policy"),
    |f| on(f, "filtered", "SetTopicAttributes", attribute("DisplayName", f.fresh())),
    |f| tagged(f, "ListTagsForResource", Form::new()).shows("absent-"),
    |f| tagged(f, "TagResource", tags(f)),
    |f| tagged(f, "UntagResource", f.each(50, |at| (format!("TagKeys.member.{}", at + 1), absent(at))))
        .after(tagged(f, "TagResource", tags(f))),

    |f| subscribe(f, "filtered", 0, Some(&filter(f))),
    |f| sns(f, "ListSubscriptions", &[]).shows("queue-"),
    |f| on(f, "filtered", "ListSubscriptionsByTopic", Form::new()).shows("queue-"),
    |f| on_subscription(f, "GetSubscriptionAttributes", Form::new()).status(404).shows("no such subscription"),
    |f| on_subscription(f, "SetSubscriptionAttributes", attribute("FilterPolicy", filter(f))).status(404),
    |f| on_subscription(f, "Unsubscribe", Form::new()),

    |f| on(f, "filtered", "Publish", message("", long_array(f, 300))).case("filters").shows("MessageId"),
    |f| on(f, "filtered", "Publish", message("", long_array(f, 400_000))).case("largest body").changing(),
    |f| on(f, "fanned", "Publish", message("", "\"".repeat(f.n(250_000)))).case("copies").changing(),
    |f| {
        let entry = |at: usize| {
            let prefix = format!("PublishBatchRequestEntries.member.{}.", at + 1);
            [message(&prefix, long_array(f, 300)), vec![(format!("{prefix}Id"), at.to_string())]].concat()
        };
        on(f, "filtered", "PublishBatch", (0..10_usize).flat_map(entry).collect()).shows("MessageId")
    },
];

/// Returns the stages that make the topics, and subscribe the fixture's queues.
pub(super) fn contents(f: &Fixture) -> [Vec<Row>; 3] {
    [
        vec![create(f, "filtered"), create(f, "fanned")],
        f.each(200, |at| subscribe(f, "filtered", at, Some(&filter(f)))),
        f.each(100, |at| subscribe(f, "fanned", at, None)),
    ]
}

fn sns(f: &Fixture, action: &str, form: &[(String, String)]) -> Row {
    let form: Vec<_> = form
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    signed(action, &f.sqs.form_text("sns", action, &form))
}

fn with(mut form: Form, name: &str, value: String) -> Form {
    form.push((name.to_owned(), value));
    form
}

fn on(f: &Fixture, topic: &str, action: &str, form: Form) -> Row {
    sns(f, action, &with(form, "TopicArn", topic_arn(topic)))
}

fn tagged(f: &Fixture, action: &str, form: Form) -> Row {
    sns(f, action, &with(form, "ResourceArn", topic_arn("filtered")))
}

fn on_subscription(f: &Fixture, action: &str, form: Form) -> Row {
    sns(
        f,
        action,
        &with(
            form,
            "SubscriptionArn",
            format!("{}:{NO_ID}", topic_arn("filtered")),
        ),
    )
}

fn attribute(name: &str, value: String) -> Form {
    with(
        with(Form::new(), "AttributeName", name.to_owned()),
        "AttributeValue",
        value,
    )
}

fn map(prefix: &str, parts: [&str; 2], entries: Vec<[String; 2]>) -> Form {
    let entry = |(at, entry): (usize, [String; 2])| {
        parts
            .map(|part| format!("{prefix}.{at}.{part}"))
            .into_iter()
            .zip(entry)
    };
    (1..).zip(entries).flat_map(entry).collect()
}

fn attributes(entries: &[[&str; 2]]) -> Form {
    map(
        "Attributes.entry",
        ["key", "value"],
        entries.iter().map(|entry| entry.map(str::to_owned)).collect(),
    )
}

fn tags(f: &Fixture) -> Form {
    map(
        "Tags.member",
        ["Key", "Value"],
        f.each(50, |at| [absent(at), f.text(100)]),
    )
}

fn create(f: &Fixture, name: &str) -> Row {
    let policy = json!({"Statement": {"Effect": "Allow", "Sid": f.text(8000)}}).to_string();
    let given = attributes(&[["Policy", &policy], ["MaximumMessageSize", "1048576"]]);
    sns(
        f,
        "CreateTopic",
        &with([given, tags(f)].concat(), "Name", name.to_owned()),
    )
}

fn filter(f: &Fixture) -> String {
    json!({"a": f.each(150, |_| f.text(100))}).to_string()
}

fn subscribe(f: &Fixture, topic: &str, number: usize, filter: Option<&str>) -> Row {
    let given = attributes(&[
        ["FilterPolicy", filter.unwrap_or_default()],
        ["FilterPolicyScope", "MessageBody"],
    ]);
    let given = with(
        with(given, "Protocol", "sqs".to_owned()),
        "Endpoint",
        arn(&format!("queue-{number}")),
    );
    on(f, topic, "Subscribe", given)
}

/// Returns a body that no filter takes. A filter reads only its first 300 numbers, which take all
/// the steps of one message.
fn long_array(f: &Fixture, length: usize) -> String {
    json!({"a": f.times(300, 0), "b": f.times(length, 0)}).to_string()
}

fn message(prefix: &str, body: String) -> Form {
    vec![(format!("{prefix}Message"), body)]
}
