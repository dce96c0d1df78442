use std::sync::atomic::Ordering::Relaxed;

use tidelog_cluster::{TopicConfigs, TopicImage};
use tidelog_fair::Party;
use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_types::{ErrorCode, Refusal, SchemaFormat, TopicId};
use tokio::time::{Duration, Instant, timeout};

use super::rig::{Node, cluster, record, subject};
use crate::{Draft, TopicRules};

/// A record of the schema with the id 1, and one that ends early.
const GOOD: Option<&[u8]> = Some(b"\0\0\0\0\x01\x02a");
const BAD: Option<&[u8]> = Some(b"\0\0\0\0\x01\x04a");

fn rules(config: &str, validation: &str) -> Option<TopicRules> {
    TopicRules::of(&TopicImage {
        id: TopicId::from_slice(&[1; 16]).unwrap(),
        name: "orders".parse().unwrap(),
        partitions: Vec::new(),
        configs: TopicConfigs::trusted(
            [(format!("{config}.schema.validation"), validation.to_owned())].into(),
        ),
        deletion: None,
        is_internal: false,
        creator: None,
    })
}

async fn produce_as(
    node: &Node,
    rules: TopicRules,
    codec: Compression,
    values: &[Option<&[u8]>],
) -> Result<(), Refusal> {
    let mut builder = BatchBuilder::new(codec);
    for value in values {
        builder.append(NewRecord::new(1, Some(b"key"), *value)).unwrap();
    }
    let batch = builder.build(None).unwrap();
    let stored = node
        .registry
        .check(&Party::Brokers, rules, batch.clone(), Instant::now())
        .await?;
    assert_eq!(stored.bytes(), batch.bytes());
    Ok(())
}

async fn produce(node: &Node, validation: &str, values: &[Option<&[u8]>]) -> Result<(), Refusal> {
    produce_as(
        node,
        rules("value", validation).unwrap(),
        Compression::None,
        values,
    )
    .await
}

async fn with_orders<const N: usize>() -> [Node; N] {
    let nodes = cluster();
    nodes[0]
        .register("orders-value", &record(&["name:string"]))
        .await
        .unwrap();
    nodes
}

#[tokio::test(start_paused = true)]
async fn bad_record_is_named_in_any_codec_and_size() {
    let [one] = with_orders().await;
    for codec in [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        for count in [3, 6_000] {
            let (rules, mut values) = (rules("value", "record").unwrap(), vec![GOOD; count]);
            produce_as(&one, rules.clone(), codec, &values).await.unwrap();
            values.extend([BAD, None]);
            let refusal = produce_as(&one, rules, codec, &values).await.unwrap_err();
            assert_eq!(
                (refusal.code, refusal.records),
                (ErrorCode::InvalidRecord, vec![count as u32])
            );
            assert_eq!(
                refusal.message,
                format!("record {count} does not match orders-value version 1: name ends early")
            );
        }
    }
}

#[cfg(feature = "mutants")]
#[tokio::test(start_paused = true)]
async fn mutant_lets_a_later_bad_record_pass() {
    use tidelog_types::mutant::{Mutant, switch_here};

    let [one] = with_orders().await;
    // This also loads the schema, so that the second check stays on this thread.
    assert!(produce(&one, "record", &[GOOD, BAD]).await.is_err());
    switch_here(Some(Mutant::CheckFirstRecordOnly));
    assert!(produce(&one, "record", &[GOOD, BAD]).await.is_ok());
    switch_here(None);
}

#[tokio::test(start_paused = true)]
async fn id_must_be_a_live_version_of_the_topics_subject() {
    assert!(rules("value", "none").is_none());
    let [one] = with_orders().await;
    one.register("other-value", &record(&[])).await.unwrap();
    let refusal = produce(&one, "id", &[BAD, Some(b"\0\0\0\0\x02"), Some(b"text")])
        .await
        .unwrap_err();
    assert_eq!(refusal.records, [1, 2]);
    assert!(
        refusal.message.contains("not a live version of orders-value"),
        "{refusal}"
    );
    let keys = produce_as(&one, rules("key", "id").unwrap(), Compression::None, &[GOOD]).await;
    assert!(keys.unwrap_err().message.contains("has no schema id in its key"));
    one.calls()
        .delete(&subject("orders-value"), None, false)
        .await
        .unwrap();
    assert_eq!(
        produce(&one, "id", &[GOOD]).await.unwrap_err().code,
        ErrorCode::InvalidRecord
    );
}

#[tokio::test(start_paused = true)]
async fn unknown_id_is_refused_only_after_catching_up() {
    let [_, lagging] = with_orders().await;
    lagging.broker.is_cut_off.store(true, Relaxed);
    assert_eq!(
        produce(&lagging, "record", &[GOOD]).await.unwrap_err().code,
        ErrorCode::NotEnoughReplicas
    );
    lagging.broker.is_cut_off.store(false, Relaxed);
    assert_eq!(produce(&lagging, "record", &[GOOD]).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn bare_json_is_checked_by_the_latest_version() {
    let [one] = cluster();
    let schema = |text: &str| Draft {
        format: SchemaFormat::Json,
        text: text.to_owned(),
        ..Draft::default()
    };
    assert!(
        produce(&one, "json", &[Some(b"1")])
            .await
            .unwrap_err()
            .message
            .contains("has no schema")
    );
    one.register("orders-value", &schema(r#"{"type":"integer"}"#))
        .await
        .unwrap();
    assert_eq!(
        produce(&one, "json", &[Some(b"1"), Some(b"1.5"), Some(b"{")])
            .await
            .unwrap_err()
            .records,
        [1, 2]
    );
    let framed = produce(&one, "json", &[Some(b"\0\0\0\0\x011")]).await;
    assert!(framed.unwrap_err().message.contains("validation=record"));
    one.register("orders-value", &schema(r#"{"type":"number"}"#))
        .await
        .unwrap();
    assert_eq!(produce(&one, "json", &[Some(b"1.5")]).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn only_costly_batches_wait_for_a_crowd() {
    let [one] = with_orders().await;
    let hog = |port: u16| Party::Connection(([127, 0, 0, 1], port).into());
    let slots = &one.registry.costly_checks;
    let all: Vec<_> = (0..64).map(|port| slots.try_take(&hog(port), 1)).collect();
    let (wait, cheap, large) = (Duration::from_secs(1), vec![GOOD; 6_000], vec![1; 5 << 20]);
    assert_eq!(timeout(wait, produce(&one, "record", &cheap)).await, Ok(Ok(())));
    let costly = [GOOD, Some(&large[..])];
    assert!(timeout(wait, produce(&one, "record", &costly)).await.is_err());
    drop(all);
    assert_eq!(produce(&one, "record", &costly).await.unwrap_err().records, [1]);
}

#[tokio::test(start_paused = true)]
async fn one_user_leaves_a_compiler_to_others_and_is_named() {
    let [one] = cluster();
    let take_all = |name: &str| {
        one.registry
            .compilers
            .take_up_to(&Party::User(name.parse().unwrap()), 100)
    };
    let _eve = take_all("eve");
    one.register("a", &record(&[])).await.unwrap();
    let _bob = take_all("bob");
    let refusal = one.register("b", &record(&["id:int"])).await.unwrap_err();
    assert!(refusal.message.contains("user eve holds 2"), "{refusal}");
}
