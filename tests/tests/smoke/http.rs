//! A name in a path means what has that name now, however a proxy spells it.

use anyhow::Result;
use serde_json::json;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::Program;

#[tokio::test]
async fn first_call_reaches_a_recreated_topic_and_queue() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (api, program) = (Api::of(&cluster.brokers()[0]), Program::of(&cluster));
    let run = |line: &str| program.ok(&line.split(' ').collect::<Vec<_>>());
    let (plain, once) = (
        json!({"value": "v"}),
        json!({"value": "v", "headers": {"tidelog.message-id": "a"}}),
    );
    let large = vec![json!({"value": "v".repeat(100_000)}); 8];
    for (query, records) in [
        ("", vec![plain.clone()]),
        ("", vec![plain.clone()]),
        ("?expected_offset=0", vec![plain.clone()]),
        ("", vec![once.clone()]),
        ("", vec![plain.clone(), once, plain.clone()]),
        ("", large),
    ] {
        run("topic create t --partitions 1 --config message.id.window.ms=60000")?;
        run("queue create q --topic t --from beginning")?;
        let receipts = api.post(&format!("topics/t/records{query}"), &json!(records))?;
        for index in 0..records.len() {
            assert_eq!(receipts[index]["offset"], index, "{receipts}");
        }
        let received = api.post("queues/q/receive", &json!({"wait": "20s"}))?;
        assert_eq!(received["messages"][0]["offset"], 0);
        run("queue delete q")?;
        run("topic delete t")?;
    }
    run("topic create t --partitions 1")?;
    api.post("groups/g/offsets", &json!({"topic": "t", "to": "beginning"}))?;
    run("topic delete t")?;
    api.call("POST", "topics/t/records", plain.to_string())?
        .is_refusal(404, "topic t does not exist")
}

#[tokio::test]
async fn names_with_slashes_work_behind_a_proxy_that_decodes_them() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster.brokers()[0]);
    api.post("topics", &json!({"name": "t", "partitions": 1}))?;
    api.post("groups/a/b/offsets", &json!({"topic": "t", "to": "beginning"}))?;
    for path in ["groups/a%2Fb", "groups/a/b"] {
        assert!(api.get(path)?.to_string().contains(r#""a/b""#), "{path}");
    }
    api.call("GET", "queues/c/d/messages?state=dead", "")?
        .is_refusal(404, "c/d")
}
