//! The rights of each action of SNS and STS (SEC1).

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use tidelog_broker_sqs::{Action, Service};
use tidelog_cluster::security::Operation::{
    self, All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use tidelog_cluster::security::Resource::{Group, Topic};

use super::audit::Trail;
use super::rig::{ADMIN, Rig, USER, allow, deny};
use super::sqs_client::Sqs;

const PLACED: &str = "placed";
const PLACED_ARN: &str = "arn:aws:sns:local:0:placed";
/// A subscribed queue, and another one.
const JOBS: &str = "jobs";
const MAIL: &str = "letters";

/// A right on the topic of this name.
type Need = (Operation, &'static str);

struct Row<'a> {
    action: Action,
    form: Vec<(&'a str, &'a str)>,
    needs: Vec<Need>,
}

fn subscribing(queue_arn: &str) -> Vec<(&str, &str)> {
    vec![
        ("TopicArn", PLACED_ARN),
        ("Protocol", "sqs"),
        ("Endpoint", queue_arn),
    ]
}

#[rustfmt::skip]
fn rows(subscription: &str) -> Vec<Row<'_>> {
    let row = |action, form: &[_], needs: &[Need]| Row { action, form: form.to_vec(), needs: needs.to_vec() };
    let (topic, resource, own) = (("TopicArn", PLACED_ARN), ("ResourceArn", PLACED_ARN), ("SubscriptionArn", subscription));
    let set = |target, name, value| [target, ("AttributeName", name), ("AttributeValue", value)];
    let entry = [topic, ("PublishBatchRequestEntries.member.1.Id", "1"), ("PublishBatchRequestEntries.member.1.Message", "m")];
    let redrive = r#"{"deadLetterTargetArn":"arn:aws:sqs:local:0:letters"}"#;
    let (look, manage, read) = ((Describe, PLACED), (AlterConfigs, PLACED), (Read, PLACED));
    vec![
        row(Action::GetCallerIdentity, &[], &[]),
        row(Action::ListTopics, &[], &[]),
        row(Action::ListSubscriptions, &[], &[]),
        row(Action::ListSubscriptionsByTopic, &[topic], &[look]),
        row(Action::GetTopicAttributes, &[topic], &[look]),
        row(Action::ListTagsForResource, &[resource], &[(DescribeConfigs, PLACED)]),
        row(Action::CreateTopic, &[("Name", "fresh")], &[(Create, "fresh")]),
        row(Action::Publish, &[topic, ("Message", "m")], &[(Write, PLACED)]),
        row(Action::PublishBatch, &entry, &[(Write, PLACED)]),
        row(Action::SetTopicAttributes, &set(topic, "DisplayName", "new"), &[manage]),
        row(Action::TagResource, &[resource, ("Tags.member.1.Key", "a"), ("Tags.member.1.Value", "b")], &[manage]),
        row(Action::UntagResource, &[resource, ("TagKeys.member.1", "a")], &[manage]),
        row(Action::Subscribe, &subscribing("arn:aws:sqs:local:0:letters"), &[read, (Write, MAIL)]),
        row(Action::GetSubscriptionAttributes, &[own], &[look]),
        row(Action::SetSubscriptionAttributes, &set(own, "RawMessageDelivery", "true"), &[read, (Write, JOBS)]),
        row(Action::SetSubscriptionAttributes, &set(own, "RedrivePolicy", redrive), &[read, (Write, JOBS), (Write, MAIL)]),
        row(Action::Unsubscribe, &[own], &[read, (Write, JOBS)]),
        row(Action::DeleteTopic, &[topic], &[(Delete, PLACED)]),
    ]
}

struct Site {
    rig: Arc<Rig>,
    admin: Sqs,
    user: Sqs,
    subscription: String,
}

impl Site {
    async fn start() -> Self {
        let rig = Rig::start().await;
        let (admin, user) = (Sqs::of(&rig, ADMIN).await, Sqs::of(&rig, USER).await);
        for queue in [JOBS, MAIL] {
            admin.ok("CreateQueue", json!({"QueueName": queue})).await;
        }
        admin.post("sns", "CreateTopic", &[("Name", PLACED)]).await;
        let (_, xml) = admin
            .post("sns", "Subscribe", &subscribing("arn:aws:sqs:local:0:jobs"))
            .await;
        let subscription = xml
            .split(['<', '>'])
            .find(|part| part.starts_with("arn:"))
            .unwrap()
            .to_owned();
        Self {
            rig,
            admin,
            user,
            subscription,
        }
    }

    async fn call(&self, action: Action, form: &[(&str, &str)]) -> (u16, String) {
        self.user.post(action.service().name(), action.name(), form).await
    }

    /// Gives every right on topics and groups but these. Alter would make the user the owner.
    async fn allow_all_but(&self, denied: &[Need]) {
        let denied = denied.iter().chain(&[(Alter, PLACED)]);
        let denied = denied.map(|(operation, topic)| deny(*operation, Topic(topic)));
        let allowed = [Topic("*"), Group("*")].map(|resource| allow(All, resource));
        self.rig.set_rules(allowed.into_iter().chain(denied)).await;
    }
}

#[test]
fn sec1_every_sns_action_has_a_row() {
    let served = Action::ALL
        .iter()
        .filter(|action| action.service() != Service::Sqs);
    assert_eq!(
        rows("")
            .iter()
            .map(|row| row.action.name())
            .collect::<BTreeSet<_>>(),
        served.map(|action| action.name()).collect()
    );
}

#[tokio::test]
async fn sec1_sns_actions_are_refused_without_any_one_right() {
    let site = Site::start().await;
    let before = site.rig.image().routing.clone();
    for Row { action, form, needs } in rows(&site.subscription) {
        for need in needs {
            site.allow_all_but(&[need]).await;
            let (status, text) = site.call(action, &form).await;
            assert!(
                status == 403 && text.contains("AuthorizationError"),
                "{action:?} without {need:?}: {text}"
            );
        }
    }
    assert_eq!(site.rig.image().routing, before);
}

#[tokio::test]
async fn sec1_sns_actions_succeed_with_exactly_their_rights() {
    let (site, mut trail) = (Site::start().await, Trail::default());
    for Row { action, form, needs } in rows(&site.subscription) {
        let rules = needs
            .into_iter()
            .map(|(operation, topic)| allow(operation, Topic(topic)));
        let sight = (action == Action::GetSubscriptionAttributes).then(|| allow(Describe, Group(JOBS)));
        site.rig.set_rules(rules.chain(sight)).await;
        let (status, text) = trail
            .watch(&site.rig, action.name().to_owned(), site.call(action, &form))
            .await;
        assert!(
            status == 200 && !text.contains("SenderFault"),
            "{action:?}: {text}"
        );
    }
    assert_eq!(trail.faults().collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test]
async fn sec1_sns_shows_only_what_the_caller_may_describe() {
    let site = Site::start().await;
    let shown = async || {
        let (topics, all) = (
            site.call(Action::ListTopics, &[]).await,
            site.call(Action::ListSubscriptions, &[]).await,
        );
        let own = site
            .call(
                Action::GetSubscriptionAttributes,
                &[("SubscriptionArn", &site.subscription)],
            )
            .await;
        let again = site.call(Action::CreateTopic, &[("Name", PLACED)]).await;
        [
            topics.1.contains(PLACED),
            again.0 == 200,
            all.1.contains(JOBS),
            own.0 == 200,
        ]
    };
    site.rig.set_rules([allow(Describe, Group(JOBS))]).await;
    assert_eq!(shown().await, [false; 4]);
    site.rig.set_rules([allow(Describe, Topic(PLACED))]).await;
    assert_eq!(shown().await, [true, true, false, false]);
    site.rig
        .set_rules([allow(Describe, Topic(PLACED)), allow(Write, Topic(JOBS))])
        .await;
    assert_eq!(shown().await, [true; 4]);
    let (status, text) = site.user.post("sqs", "ListTopics", &[]).await;
    assert!(status == 400 && text.contains("must be sns"), "{text}");
}

#[tokio::test]
async fn subscription_goes_on_while_its_creator_is_denied() {
    let site = Site::start().await;
    let form = subscribing("arn:aws:sqs:local:0:letters");
    let publish = async |text| {
        site.admin
            .post("sns", "Publish", &[("TopicArn", PLACED_ARN), ("Message", text)])
            .await
    };
    site.allow_all_but(&[]).await;
    assert_eq!(site.call(Action::Subscribe, &form).await.0, 200);
    site.allow_all_but(&[(Read, PLACED)]).await;
    assert_eq!(publish("denied").await.0, 200);
    let first = site.admin.receive(MAIL).await;
    assert!(first["Body"].as_str().unwrap().contains("denied"), "{first}");
}
