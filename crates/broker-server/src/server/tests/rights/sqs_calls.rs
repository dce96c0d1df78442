//! The rights of each SQS action (SEC1). A queue and its topic have one name here, and an action
//! may name two queues, so this table has its own walk.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use tidelog_broker_sqs::{Action, Service};
use tidelog_cluster::security::Operation::{
    self, All, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use tidelog_cluster::security::Resource::{self, Group, Topic};

use super::audit::Trail;
use super::rig::{ADMIN, Rig, TOPIC, USER, allow, deny};
use super::sqs_client::{Sqs, url};

/// Two queues, each with its dead-letter queue.
const JOBS: &str = "jobs";
const DEAD: &str = "failures";
const MAIL: &str = "letters";
const LOST: &str = "bounces";
/// A name that only the table's CreateQueue makes.
const NEW: &str = "fresh";
const ABSENT: &str = "absent";

type Need = (Operation, Resource<'static>);

struct Row {
    action: Action,
    body: Value,
    needs: Vec<Need>,
    /// A queue that the response lists only if the caller may describe it.
    listed: Option<&'static str>,
}

fn row(action: Action, body: Value, needs: &[Need]) -> Row {
    Row {
        action,
        body,
        needs: needs.to_vec(),
        listed: None,
    }
}

/// Returns a row for an action on [`JOBS`].
fn on_queue(action: Action, mut body: Value, needs: &[Need]) -> Row {
    body["QueueUrl"] = url(JOBS).into();
    row(action, body, needs)
}

fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:local:000000000000:{queue}")
}

fn redrive_to(queue: &str) -> Value {
    let policy = json!({"deadLetterTargetArn": arn(queue), "maxReceiveCount": 9});
    json!({"RedrivePolicy": policy.to_string()})
}

fn message_rows(receipt: &Value) -> Vec<Row> {
    let send = [(Describe, Group(JOBS)), (Write, Topic(JOBS))];
    let work = [(Read, Group(JOBS)), (Read, Topic(JOBS))];
    let with_batch = |one, batch, body: Value, needs: &[Need]| {
        let mut entry = body.clone();
        entry["Id"] = "1".into();
        [
            on_queue(one, body, needs),
            on_queue(batch, json!({"Entries": [entry]}), needs),
        ]
    };
    let pairs = [
        with_batch(
            Action::SendMessage,
            Action::SendMessageBatch,
            json!({"MessageBody": "m"}),
            &send,
        ),
        with_batch(
            Action::ChangeMessageVisibility,
            Action::ChangeMessageVisibilityBatch,
            json!({"ReceiptHandle": receipt, "VisibilityTimeout": 0}),
            &work,
        ),
        with_batch(
            Action::DeleteMessage,
            Action::DeleteMessageBatch,
            json!({"ReceiptHandle": receipt}),
            &work,
        ),
    ];
    let receive = on_queue(Action::ReceiveMessage, json!({}), &work);
    pairs.into_iter().flatten().chain([receive]).collect()
}

fn reading_rows() -> Vec<Row> {
    let look = (Describe, Group(JOBS));
    let attribute = |name: &str| json!({"AttributeNames": [name]});
    let (sources, letters) = (json!({"QueueUrl": url(DEAD)}), [(Describe, Group(DEAD))]);
    vec![
        row(Action::GetQueueUrl, json!({"QueueName": JOBS}), &[look]),
        on_queue(Action::GetQueueAttributes, attribute("QueueArn"), &[look]),
        on_queue(
            Action::GetQueueAttributes,
            attribute("ApproximateNumberOfMessages"),
            &[look, (Describe, Topic(JOBS))],
        ),
        on_queue(
            Action::ListQueueTags,
            json!({}),
            &[(DescribeConfigs, Group(JOBS))],
        ),
        row(
            Action::ListMessageMoveTasks,
            json!({"SourceArn": arn(DEAD)}),
            &letters,
        ),
        Row {
            listed: Some(JOBS),
            ..row(Action::ListQueues, json!({}), &[])
        },
        Row {
            listed: Some(JOBS),
            ..row(Action::ListDeadLetterSourceQueues, sources, &letters)
        },
    ]
}

fn changing_rows(task: &Value) -> Vec<Row> {
    let manage = |name| vec![(AlterConfigs, Group(name)), (Read, Topic(name))];
    let create = |name: &str, needs: &[Need]| row(Action::CreateQueue, json!({"QueueName": name}), needs);
    let set = |attributes: Value, more: &[Need]| {
        let (body, needs) = (json!({"Attributes": attributes}), [&manage(JOBS), more].concat());
        on_queue(Action::SetQueueAttributes, body, &needs)
    };
    let moving = json!({"SourceArn": arn(DEAD), "DestinationArn": arn(JOBS)});
    let source = [(Read, Group(DEAD)), (Read, Topic(DEAD))];
    let destination = [(Describe, Group(JOBS)), (Write, Topic(JOBS))];
    let remove = |on_topic| [(Delete, Group(JOBS)), (on_topic, Topic(JOBS))];
    vec![
        row(
            Action::CancelMessageMoveTask,
            json!({"TaskHandle": task}),
            &[(Read, Group(LOST))],
        ),
        create(JOBS, &[(Describe, Group(JOBS))]),
        create(TOPIC, &manage(TOPIC)),
        create(NEW, &[manage(NEW), vec![(Create, Topic(NEW))]].concat()),
        set(json!({"VisibilityTimeout": "7"}), &[]),
        set(
            json!({"MessageRetentionPeriod": "700"}),
            &[(AlterConfigs, Topic(JOBS))],
        ),
        on_queue(Action::TagQueue, json!({"Tags": {"new": "1"}}), &manage(JOBS)),
        on_queue(Action::UntagQueue, json!({"TagKeys": ["old"]}), &manage(JOBS)),
        row(
            Action::StartMessageMoveTask,
            moving,
            &[source, destination].concat(),
        ),
        set(redrive_to(LOST), &[(Describe, Group(LOST)), (Write, Topic(LOST))]),
        on_queue(Action::PurgeQueue, json!({}), &remove(Describe)),
        on_queue(Action::DeleteQueue, json!({}), &remove(Delete)),
    ]
}

fn rows(receipt: &Value, task: &Value) -> Vec<Row> {
    let all = [reading_rows(), message_rows(receipt), changing_rows(task)];
    all.into_iter().flatten().collect()
}

struct Site {
    rig: Arc<Rig>,
    admin: Sqs,
    user: Sqs,
    /// The receipt handle of a message of [`JOBS`].
    receipt: Value,
}

impl Site {
    async fn start() -> Self {
        let rig = Rig::start().await;
        let (admin, user) = (Sqs::of(&rig, ADMIN).await, Sqs::of(&rig, USER).await);
        for (queue, letters) in [(JOBS, DEAD), (MAIL, LOST)] {
            admin.ok("CreateQueue", json!({"QueueName": letters})).await;
            let queue = json!({"QueueName": queue, "Attributes": redrive_to(letters), "tags": {"old": "1"}});
            admin.ok("CreateQueue", queue).await;
        }
        admin.send(JOBS, "acquired").await;
        admin.send(JOBS, "available").await;
        let receipt = admin.receive(JOBS).await["ReceiptHandle"].take();
        Self {
            rig,
            admin,
            user,
            receipt,
        }
    }

    /// Starts a move task that takes a minute, and returns its handle.
    async fn start_task(&self) -> Value {
        let entries = (0..10).map(|id| json!({"Id": id.to_string(), "MessageBody": "m"}));
        let batch = json!({"QueueUrl": url(LOST), "Entries": entries.collect::<Value>()});
        for _ in 0..6 {
            self.admin.ok("SendMessageBatch", batch.clone()).await;
        }
        let task =
            json!({"SourceArn": arn(LOST), "DestinationArn": arn(MAIL), "MaxNumberOfMessagesPerSecond": 1});
        self.admin.ok("StartMessageMoveTask", task).await["TaskHandle"].take()
    }

    /// Describes everything that an action could change.
    async fn state(&self) -> String {
        let all = json!({"QueueUrl": url(JOBS), "AttributeNames": ["All"]});
        let (attributes, image) = (self.admin.ok("GetQueueAttributes", all).await, self.rig.image());
        let topics: Vec<_> = image.topics_by_name(None).map(|topic| &topic.name).collect();
        format!("{attributes} {topics:?} {:?}", image.queues)
    }

    /// Calls an action with every right on topics and groups but these.
    async fn call_without(&self, denied: &[Need], action: Action, body: &Value) -> (u16, String) {
        let allowed = [Topic("*"), Group("*")].map(|resource| allow(All, resource));
        let denied = denied
            .iter()
            .map(|(operation, resource)| deny(*operation, *resource));
        self.rig.set_rules(allowed.into_iter().chain(denied)).await;
        self.user.call(action.name(), body).await
    }
}

/// Returns a well-formed handle of a task that does not exist.
fn no_task() -> Value {
    format!("{:016x}-{LOST}", 1).into()
}

fn is_denied((status, body): &(u16, String)) -> bool {
    *status == 403 && body.contains("AccessDenied")
}

#[test]
fn sec1_every_sqs_action_has_a_row() {
    let rows = rows(&Value::Null, &Value::Null);
    let unsupported = [Action::AddPermission, Action::RemovePermission];
    let in_table = rows.iter().map(|row| row.action).chain(unsupported);
    assert_eq!(
        in_table.map(Action::name).collect::<BTreeSet<_>>(),
        Action::ALL
            .iter()
            .filter(|action| action.service() == Service::Sqs)
            .map(|action| action.name())
            .collect()
    );
}

#[tokio::test]
async fn sec1_sqs_actions_are_refused_without_any_one_right() {
    let site = Site::start().await;
    let (before, mut faults) = (site.state().await, Vec::new());
    for Row {
        action,
        body,
        needs,
        listed,
    } in rows(&site.receipt, &no_task())
    {
        for need in needs {
            let response = site.call_without(&[need], action, &body).await;
            if !is_denied(&response) {
                faults.push(format!("{action:?} {body} without {need:?}: {response:?}"));
            }
        }
        if let Some(name) = listed {
            let response = site.call_without(&[(Describe, Group(name))], action, &body).await;
            if response.0 != 200 || response.1.contains(name) {
                faults.push(format!("{action:?} without describe on {name}: {response:?}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(site.state().await, before);
}

#[tokio::test]
async fn sec1_sqs_refusals_are_equal_for_absent_queues() {
    let site = Site::start().await;
    for Row {
        action, body, needs, ..
    } in rows(&site.receipt, &no_task())
    {
        for (_, resource) in needs {
            let Group(name) = resource else { continue };
            let hidden = [(All, Group(name)), (All, Group(ABSENT))];
            let response = site.call_without(&hidden, action, &body).await;
            assert!(is_denied(&response), "{action:?} {body}: {response:?}");
            let other = serde_json::from_str(&body.to_string().replace(name, ABSENT)).unwrap();
            let (status, text) = site.user.call(action.name(), &other).await;
            assert_eq!(
                (status, text.replace(ABSENT, name)),
                response,
                "{action:?} {body}"
            );
        }
    }
}

#[tokio::test]
async fn sec1_sqs_actions_succeed_with_exactly_their_rights() {
    let mut trail = Trail::default();
    let (site, mut faults) = (Site::start().await, Vec::new());
    for Row {
        action,
        body,
        needs,
        listed,
    } in rows(&site.receipt, &site.start_task().await)
    {
        let needs = needs
            .into_iter()
            .chain(listed.map(|name| (Describe, Group(name))));
        let rules = needs.map(|(operation, resource)| allow(operation, resource));
        site.rig.set_rules(rules).await;
        let (status, text) = trail
            .watch(
                &site.rig,
                action.name().to_owned(),
                site.user.call(action.name(), &body),
            )
            .await;
        let has_failed_entry = text.contains("SenderFault");
        if status != 200 || has_failed_entry || listed.is_some_and(|name| !text.contains(name)) {
            faults.push(format!("{action:?} {body}: {status} {text}"));
        }
    }
    faults.extend(trail.faults());
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
