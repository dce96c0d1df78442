//! Generated filter policies and messages get the same verdict from Tidelog as from AWS's own
//! matcher, Event Ruler. The first of them also go through a broker.

mod causes;
mod compare;
mod generate;
mod ruler;
mod tree;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::java::{ClassPath, QUICK};
use tidelog_tests::sqs::LISTEN;
use tidelog_tests::sqs::client::{SqsClient, topic_arn, url};
use tidelog_tests::{checkout, python, wait};

use compare::{Message, Tally};
use generate::Case;
use ruler::Ruler;

/// Each policy has its own seed, and ten messages.
const POLICIES: u64 = 40_000;
const POLICIES_AT_BROKER: u64 = 80;
/// The name of the topic, and that of its queue.
const NAME: &str = "filtered";

pub(crate) async fn judge() -> Result<()> {
    let (ours, scratch) = (checkout::path("tests/judges/ruler"), python::scratch()?);
    let jars = ClassPath::of_project(&ours.join("pom.xml"), &scratch.join("jars-ruler"))?;
    let classes = jars.with_compiled(&ours, &scratch.join("judges-ruler"))?;
    let (mut ruler, mut tally) = (Ruler::start(classes.java(QUICK))?, Tally::default());
    for seed in 0..POLICIES {
        tally.compare(&mut ruler, &Case::generate(seed))?;
    }
    let Tally {
        pairs,
        matches,
        refusals,
        differences,
        mut unexplained,
    } = tally;
    println!("{pairs} pairs, of which both match {matches}; both refuse {refusals} of {POLICIES} policies");
    for (cause, count) in differences {
        println!("{count:6} differ: {cause}");
    }
    unexplained.sort_by_key(String::len);
    let (count, shortest) = (unexplained.len(), &unexplained[..unexplained.len().min(10)]);
    ensure!(
        count == 0,
        "{count} differences have no known cause:\n{}",
        shortest.join("\n")
    );
    ensure!(
        (pairs / 4..pairs * 3 / 4).contains(&matches),
        "the generator's verdicts are one-sided"
    );
    at_broker().await
}

/// Checks that a broker agrees with the matcher that was compared. Subjects name the pairs.
async fn at_broker() -> Result<()> {
    let cluster = Cluster::prepare(1, false, &LISTEN)?.started().await?;
    let client = SqsClient::of(&cluster)?;
    client.call("CreateQueue", &json!({"QueueName": NAME})).await?;
    client.sns("CreateTopic", &[("Name", NAME)]).await?;
    let (mut pairs, mut due) = (0, BTreeSet::new());
    for seed in 0..POLICIES_AT_BROKER {
        let case = Case::generate(seed);
        let text = case.policy.to_string();
        let attributes = [("FilterPolicy", &*text), ("FilterPolicyScope", case.scope.name())];
        let (policy, arn) = match (
            compare::parse(&case),
            client.subscribe(NAME, NAME, &attributes).await,
        ) {
            (Ok(policy), Ok(arn)) => (policy, arn),
            (Err(_), Err(error)) if error.to_string().contains("<Code>InvalidParameter<") => continue,
            both => anyhow::bail!("the matcher and the broker differ on {text}: {both:?}"),
        };
        for (at, tree) in case.messages.iter().enumerate() {
            let (subject, message) = (
                format!("seed {seed}, message {at}"),
                Message::of(case.scope, tree),
            );
            publish(&client, &subject, &message)
                .await
                .with_context(|| format!("publishing {tree}"))?;
            due.extend(message.matches(policy.as_ref())?.then_some(subject));
            pairs += 1;
        }
        client.sns("Unsubscribe", &[("SubscriptionArn", &arn)]).await?;
    }
    let (mut received, count) = (BTreeSet::new(), due.len());
    let poll = json!({"QueueUrl": url(NAME), "MaxNumberOfMessages": 10, "VisibilityTimeout": 600, "WaitTimeSeconds": 1});
    wait::until("the queue to deliver the matches", READY, async || {
        while let Value::Array(messages) = client.call("ReceiveMessage", &poll).await?["Messages"].take()
            && !messages.is_empty()
        {
            for message in messages {
                let envelope: Value = serde_json::from_str(message["Body"].as_str().unwrap_or_default())?;
                received.extend(envelope["Subject"].as_str().map(str::to_owned));
            }
        }
        let wrong: Vec<_> = received.symmetric_difference(&due).collect();
        ensure!(wrong.is_empty(), "the broker differs on {wrong:?}");
        Ok(())
    })
    .await?;
    println!("a broker agrees on {pairs} pairs, of which {count} match");
    Ok(())
}

async fn publish(client: &SqsClient, subject: &str, message: &Message) -> Result<String> {
    let mut fields = Vec::new();
    for (at, (name, data_type, value)) in (1..).zip(&message.attributes) {
        let field = if *data_type == "Binary" {
            "Value.BinaryValue"
        } else {
            "Value.StringValue"
        };
        let parts = [("Name", &**name), ("Value.DataType", data_type), (field, value)];
        fields.extend(parts.map(|(part, text)| (format!("MessageAttributes.entry.{at}.{part}"), text)));
    }
    let arn = topic_arn(NAME);
    let mut form = vec![
        ("TopicArn", &*arn),
        ("Subject", subject),
        ("Message", &message.body),
    ];
    form.extend(fields.iter().map(|(name, text)| (&**name, *text)));
    client.sns("Publish", &form).await
}
