//! Creating and describing topics and their configs, as Kafka's admin clients do.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DescribeClusterRequest, DescribeConfigsRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::ports;
use tidelog_tests::steps::kafka::{TIMEOUT, serve, topic};

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn new(name: &str) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(topic(name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w21_w23_created_topic_reports_its_defaults() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let config = CreatableTopicConfig::default()
        .with_name(text("retention.ms"))
        .with_value(Some(text("60000")));
    let placed = |name, broker| {
        let assigned = CreatableReplicaAssignment::default().with_broker_ids(vec![BrokerId(broker)]);
        let topic = new(name).with_num_partitions(-1).with_replication_factor(-1);
        topic.with_assignments(vec![assigned])
    };
    let topics = vec![
        new("orders").with_configs(vec![config]),
        new("wide").with_replication_factor(3),
        new("none").with_num_partitions(0),
        placed("placed", 1),
        placed("misplaced", 9),
        new("twice"),
        new("twice"),
    ];
    let request = CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(10_000);
    let answer = client.call(7, &request).await?;
    let codes: Vec<_> = answer.topics.iter().map(|topic| topic.error_code).collect();
    ensure!(codes == [0, 38, 37, 0, 39, 42, 42], "{answer:?}");
    let made = &answer.topics[0];
    ensure!(made.num_partitions == 3 && made.replication_factor == 1 && !made.topic_id.is_nil());
    let configs = made.configs.as_ref().context("its configs")?;
    let own: Vec<_> = configs
        .iter()
        .filter(|config| config.config_source == 1)
        .collect();
    ensure!(
        own.len() == 1 && own[0].value.as_deref() == Some("60000"),
        "{configs:?}"
    );
    ensure!(configs.len() > 10, "and every default: {configs:?}");
    Ok(())
}

async fn describe(
    client: &mut KafkaClient,
    keys: Option<&[&str]>,
) -> Result<BTreeMap<String, DescribeConfigsResourceResult>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"))
        .with_configuration_keys(keys.map(|keys| keys.iter().map(|key| text(key)).collect()));
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);
    let mut answer = client.call(4, &request).await?;
    let configs = answer.results.remove(0).configs.into_iter();
    Ok(configs.map(|config| (config.name.to_string(), config)).collect())
}

/// Changes configs of `t`, and returns the response's error code.
async fn alter(client: &mut KafkaClient, configs: Vec<AlterableConfig>) -> Result<i16> {
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"))
        .with_configs(configs);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = client.call(1, &request).await?;
    Ok(answer.responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w22_configs_are_described_and_altered_individually() -> Result<()> {
    const LONG: i8 = 5;
    const LIST: i8 = 7;
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let described = describe(&mut client, Some(&["retention.ms", "nosuch"])).await?;
    ensure!(described.len() == 1, "{described:?}");
    let retention = &described["retention.ms"];
    ensure!(
        retention.config_type == LONG && retention.synonyms.len() == 1,
        "{retention:?}"
    );
    let of_all_brokers = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![of_all_brokers]);
    let changed = &client.call(4, &request).await?.results[0];
    ensure!(
        changed.error_code == 0 && changed.configs.is_empty(),
        "{changed:?}"
    );
    let all = describe(&mut client, None).await?;
    ensure!(all["cleanup.policy"].config_type == LIST);
    ensure!(all["max.message.bytes"].config_source == 5);

    let change = |name: &str, operation: i8, value: Option<&str>| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(operation)
            .with_value(value.map(text))
    };
    for (operation, value, source) in [(0, Some("604800000"), 1), (1, None, 5)] {
        ensure!(alter(&mut client, vec![change("retention.ms", operation, value)]).await? == 0);
        let week = &describe(&mut client, None).await?["retention.ms"];
        ensure!(
            (week.value.as_deref(), week.config_source) == (Some("604800000"), source),
            "{week:?}"
        );
    }
    let policy = "cleanup.policy";
    ensure!(alter(&mut client, vec![change(policy, 2, Some("compact"))]).await? == 0);
    let both = &describe(&mut client, None).await?[policy];
    ensure!(both.value.as_deref() == Some("delete,compact"), "{both:?}");
    ensure!(
        alter(
            &mut client,
            vec![change(policy, 3, Some("delete")), change("retention.ms", 1, None)]
        )
        .await?
            == 0
    );
    ensure!(
        alter(&mut client, vec![change("retention.ms", 2, Some("1"))]).await? == 40,
        "it is no list"
    );
    ensure!(alter(&mut client, vec![change("nosuch", 0, Some("1"))]).await? == 40);
    // MirrorMaker deletes every config that has its default in the source cluster, in the same
    // request that changes the others.
    let with_unknown = vec![
        change("nosuch", 1, None),
        change("max.message.bytes", 0, Some("2000000")),
    ];
    ensure!(alter(&mut client, with_unknown).await? == 0);
    let bytes = &describe(&mut client, None).await?["max.message.bytes"];
    ensure!(bytes.value.as_deref() == Some("2000000"), "{bytes:?}");
    // Some programs check that a config is listed before they set it.
    for (name, value) in [
        ("segment.bytes", "1073741824"),
        ("remote.storage.enable", "false"),
    ] {
        let shown = all.get(name).context(name)?;
        ensure!(
            (shown.value.as_deref(), shown.config_source) == (Some(value), 5),
            "{shown:?}"
        );
        ensure!(
            alter(&mut client, vec![change(name, 0, Some(value))]).await? == 0,
            "{name}"
        );
    }
    ensure!(
        alter(
            &mut client,
            vec![change("message.timestamp.type", 0, Some("Now"))]
        )
        .await?
            == 40
    );
    let left = describe(&mut client, Some(&[policy])).await?;
    ensure!(left[policy].value.as_deref() == Some("compact"), "{left:?}");

    // A deleted config returns to a new topic's default, not to unlimited.
    ensure!(
        alter(
            &mut client,
            vec![change(policy, 1, None), change("retention.ms", 0, Some("5"))]
        )
        .await?
            == 0
    );
    ensure!(alter(&mut client, vec![change("retention.ms", 1, None)]).await? == 0);
    let retention = &describe(&mut client, Some(&[])).await?["retention.ms"];
    ensure!(
        (retention.value.as_deref(), retention.config_source) == (Some("604800000"), 5),
        "{retention:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w15_w35_topic_is_auto_created_if_enabled() -> Result<()> {
    let named = |name: &str| {
        let named = MetadataRequestTopic::default().with_name(Some(topic(name)));
        MetadataRequest::default().with_topics(Some(vec![named]))
    };
    let (mut cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let auto_create = named("new").with_allow_auto_topic_creation(true);
    ensure!(client.call(12, &auto_create).await?.topics[0].error_code == 3);

    cluster.broker(1).stop().await?;
    cluster
        .broker(1)
        .set_env("TIDELOG__KAFKA__AUTO_CREATE_TOPICS", "true");
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let mut client = KafkaClient::connect(&kafka::address(cluster.broker(1))?).await?;
    let unwished = named("new").with_allow_auto_topic_creation(false);
    ensure!(client.call(12, &unwished).await?.topics[0].error_code == 3);
    let made = client.call(12, &auto_create).await?;
    let partitions = &made.topics[0].partitions;
    ensure!(partitions.len() == 3, "{made:?}");
    ensure!(
        partitions
            .iter()
            .all(|partition| partition.error_code == 0 && partition.leader_id.0 == 1),
        "a leader is there at once: {made:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w39_metadata_advertises_clients_own_listener() -> Result<()> {
    let port = ports::reserve()?;
    let outside = format!("out=127.0.0.1:{}@outside.example:19092", port.get());
    let (_cluster, address) = serve(&["--kafka-listen", &outside]).await?;
    let inside = address.clone();
    for (connect_to, advertised) in [
        (address, inside),
        (
            format!("127.0.0.1:{}", port.get()),
            "outside.example:19092".to_owned(),
        ),
    ] {
        let mut client = KafkaClient::connect(&connect_to).await?;
        let metadata = client.call(12, &MetadataRequest::default()).await?;
        let [broker] = &metadata.brokers[..] else {
            bail!("one broker: {metadata:?}");
        };
        ensure!(
            format!("{}:{}", &*broker.host, broker.port) == advertised,
            "{metadata:?}"
        );
        let request = FindCoordinatorRequest::default().with_key(text("group"));
        let found = client.call(2, &request).await?;
        ensure!(
            format!("{}:{}", &*found.host, found.port) == advertised,
            "{found:?}"
        );
    }
    Ok(())
}

/// `bootstrap.controllers` may name a broker by mistake. Java's client treats this code as fatal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_cluster_refuses_controller_endpoint_type() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    for (kind, code) in [(1, 0), (2, 114), (3, 115)] {
        let request = DescribeClusterRequest::default().with_endpoint_type(kind);
        let answer = client.call(1, &request).await?;
        ensure!(answer.error_code == code, "{answer:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_reports_its_log_level() -> Result<()> {
    let (_cluster, address) = serve(&["--log", "warn,tidelog=debug"]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let loggers = DescribeConfigsResource::default()
        .with_resource_type(8)
        .with_resource_name(text("1"));
    let request = DescribeConfigsRequest::default().with_resources(vec![loggers]);
    let answer = client.call(4, &request).await?;
    let root = answer.results[0].configs.first().context("no logger")?;
    ensure!(
        (root.name.as_str(), root.value.as_deref(), root.config_source) == ("root", Some("WARN"), 6),
        "{root:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_throttle_can_be_set_and_cleared() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    for (operation, value, code) in [(0, Some("1000"), 0), (1, None, 0)] {
        let change = AlterableConfig::default()
            .with_name(text("leader.replication.throttled.rate"))
            .with_config_operation(operation)
            .with_value(value.map(text));
        let broker = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(text("1"))
            .with_configs(vec![change]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![broker]);
        let answer = client.call(1, &request).await?;
        ensure!(answer.responses[0].error_code == code, "{answer:?}");
    }
    Ok(())
}
