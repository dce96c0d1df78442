//! A provider's token logs in on every protocol, with the rights of its teams.

use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeAclsRequest, MetadataRequest, TopicName};
use serde_json::{Value, json};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::{self, Flag};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::issuer::Issuer;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::steps::queues::HOUR;
use tidelog_tests::{amqp, secure, wait};

const NOT_ALLOWED: i32 = 6;

/// Returns for each protocol whether the token's holder may use a topic.
async fn verdicts(cluster: &Cluster, token: &str, topic: &'static str) -> Result<[bool; 5]> {
    let broker = &cluster.brokers()[0];
    let program = Program::of(cluster).with_env("TIDELOG_TOKEN", token);
    let grpc = program.run_with_input(&["produce", topic], "one\n")?;
    ensure!(
        matches!(grpc.status.code(), Some(0 | NOT_ALLOWED)),
        "{}",
        stderr(&grpc)
    );

    let http = Api::of(broker).with_token(token);
    let http = http.call("POST", &format!("topics/{topic}/records"), r#"{"value":"two"}"#)?;
    let registry = Api::of_registry(broker)?.with_token(token);
    let path = format!("subjects/{topic}-value/versions");
    let registry = registry.call("POST", &path, r#"{"schema":"\"string\""}"#)?;
    ensure!(
        [&http, &registry]
            .iter()
            .all(|one| matches!(one.status, 200 | 403)),
        "{} {}",
        http.text(),
        registry.text()
    );

    let mut client = KafkaClient::connect(&kafka::address(broker)?).await?;
    client.log_in_by_token(token).await?;
    let wanted = MetadataRequestTopic::default().with_name(Some(TopicName(topic.into())));
    let metadata = client
        .call(9, &MetadataRequest::default().with_topics(Some(vec![wanted])))
        .await?;

    let mut client = AmqpClient::open(&amqp::address(broker)?, None, Login::Password("", token)).await?;
    let declared = client.call(methods::exchange(topic, "fanout")).await;
    ensure!(
        declared
            .as_ref()
            .err()
            .is_none_or(|error| format!("{error:#}").contains("lacks")),
        "{declared:?}"
    );
    Ok([
        grpc.status.success(),
        http.status == 200,
        registry.status == 200,
        metadata.topics[0].error_code == 0,
        declared.is_ok(),
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deny_of_a_team_wins_on_every_protocol() -> Result<()> {
    let issuer = Issuer::start().await?;
    let mut cluster = issuer.cluster(1).await?;
    let admin = secure::admin(&cluster);
    for words in [
        "topic create payments -p 1",
        "topic create payroll -p 1",
        "acl add team:payments all topic:pay* group:pay* cluster",
        "acl add sso:ada all topic:payroll",
        "acl add team:interns all topic:payroll --deny",
    ] {
        admin.ok(&words.split(' ').collect::<Vec<_>>())?;
    }
    // As many groups as Entra ID sends.
    let many: Vec<_> = (0..198).map(|number| format!("{number:036}")).collect();
    let groups: Vec<_> = many
        .iter()
        .map(String::as_str)
        .chain(["/payments", "/interns"])
        .collect();
    let (intern, member) = (
        issuer.token("ada", &groups, HOUR),
        issuer.token("bob", &["payments"], HOUR),
    );
    assert_eq!(verdicts(&cluster, &intern, "payments").await?, [true; 5]);
    assert_eq!(verdicts(&cluster, &intern, "payroll").await?, [false; 5]);
    assert_eq!(verdicts(&cluster, &member, "payroll").await?, [true; 5]);
    let namesake = issuer.token("admin", &[], HOUR);
    assert_eq!(verdicts(&cluster, &namesake, "payments").await?, [false; 5]);
    let advice = admin.ok(&["acl", "refused"])?;
    ensure!(
        advice.contains("acl add sso:admin") && !advice.contains("user create"),
        "{advice}"
    );

    let broker = &cluster.brokers()[0];
    let mut client = KafkaClient::connect(&kafka::address(broker)?).await?;
    client.log_in_by_token(&member).await?;
    let filter = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(Some("Group:interns".into()))
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let found = client.call(2, &filter).await?.resources;
    assert_eq!(found[0].acls[0].principal.as_str(), "Group:interns");

    // The names are stored with what their users have created.
    let mut client = AmqpClient::open(&amqp::address(broker)?, None, Login::Password("x", &member)).await?;
    client.declare("pay-jobs", Flag::Durable).await?;
    let bob = Program::of(&cluster).with_env("TIDELOG_TOKEN", &member);
    let consume = [
        "consume", "payments", "--group", "payers", "--from", "earliest", "-n", "1",
    ];
    assert_eq!(bob.ok(&consume)?.trim(), "one");
    cluster.broker(1).kill()?;
    cluster.broker(1).start()?;
    cluster.wait_ready(READY).await?;
    assert_eq!(bob.ok(&consume)?.trim(), "two");
    assert_eq!(
        bob.json(&["user", "whoami", "-o", "json"])?,
        json!({"user": "sso:bob", "teams": ["team:payments"]})
    );

    let of_console = issuer.sign(json!({"sub": "bob", "groups": ["payments"], "aud": "console"}));
    let in_console = Program::of(&cluster).with_env("TIDELOG_TOKEN", of_console);
    refused(
        &in_console.run(&["user", "create", "spare"])?,
        NOT_ALLOWED,
        &["console login"],
    )?;
    let api = Api::of(&cluster.brokers()[0]).with_token(&member);
    api.call("POST", "login", "{}")?
        .is_refusal(400, "from another token")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_token_gets_its_cause_on_every_protocol() -> Result<()> {
    const CAUSE: &str = "audience mapper";
    let issuer = Issuer::start().await?;
    let cluster = issuer.cluster(1).await?;
    let (broker, token) = (
        &cluster.brokers()[0],
        issuer.sign(json!({"sub": "ada", "aud": "account"})),
    );
    wait::until("the provider's keys", READY, async || {
        Api::of(broker)
            .with_token(&token)
            .call("GET", "topics", "")?
            .is_refusal(401, CAUSE)
    })
    .await?;
    let registry = Api::of_registry(broker)?.with_token(&token);
    registry.call("GET", "subjects", "")?.is_refusal(401, CAUSE)?;
    let program = Program::of(&cluster).with_env("TIDELOG_TOKEN", &token);
    refused(&program.run(&["topic", "list"])?, NOT_ALLOWED, &[CAUSE])?;
    let (mut client, address) = (
        KafkaClient::connect(&kafka::address(broker)?).await?,
        amqp::address(broker)?,
    );
    let (kafka, amqp) = tokio::join!(
        client.log_in_by_token(&token),
        AmqpClient::open(&address, None, Login::Password("", &token))
    );
    for error in [kafka.err(), amqp.err()] {
        let error = error.context("the token was accepted")?;
        ensure!(format!("{error:#}").contains(CAUSE), "{error:#}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_login_renews_once_for_all_commands_until_logout() -> Result<()> {
    let issuer = Issuer::start().await?;
    let cluster = issuer.cluster(1).await?;
    let state = cluster.folder().join("state");
    let person = |program: Program| {
        program
            .with_env("TIDELOG_CERTS", secure::certs(&cluster))
            .with_env("XDG_STATE_HOME", &state)
    };
    let (ada, whoami) = (person(Program::of(&cluster)), ["user", "whoami", "-o", "json"]);
    refused(&ada.run(&["login"])?, 2, &["needs --issuer"])?;
    refused(
        &secure::admin(&cluster).run(&["login"])?,
        2,
        &["has a certificate"],
    )?;

    // The cluster takes only the access token.
    let foreign = issuer.sign(json!({"sub": "ada", "aud": "cli"}));
    let grant = |team: &str| {
        let access = issuer.token("ada", &[team], HOUR);
        issuer.grant(json!({"id_token": foreign, "access_token": access, "refresh_token": team}));
    };
    grant("first");
    let shown = stderr(&ada.run(&["login", "--issuer", issuer.url(), "--client", "cli"])?);
    ensure!(
        shown.contains("WXYZ") && shown.contains("logged in as sso:ada"),
        "{shown}"
    );
    assert_eq!(ada.json(&whoami)?["teams"], json!(["team:first"]));
    let by_another_name = cluster.bootstrap()[0].replace("127.0.0.1", "localhost");
    refused(
        &person(Program::at(&by_another_name)).run(&whoami)?,
        NOT_ALLOWED,
        &[],
    )?;

    let file = std::fs::read_dir(state.join("tidelog"))?
        .next()
        .context("a saved login")??;
    let file = file.path().with_extension("json");
    assert_eq!(file.metadata()?.permissions().mode() & 0o077, 0);
    let make_due = |field: &str| -> Result<()> {
        let mut saved: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        saved["session"][field] = json!(0);
        Ok(std::fs::write(&file, saved.to_string())?)
    };
    grant("second");
    make_due("renew_s")?;
    let all = std::thread::scope(|scope| {
        [(); 3]
            .map(|()| scope.spawn(|| ada.json(&whoami)))
            .map(|one| one.join().unwrap())
    });
    for one in all {
        assert_eq!(one?["teams"], json!(["team:second"]));
    }
    assert_eq!(
        issuer
            .forms()
            .iter()
            .filter(|form| form.contains("=refresh_token"))
            .count(),
        1
    );

    // A refused renewal leaves the token until its end.
    make_due("renew_s")?;
    ada.ok(&whoami)?;
    ["renew_s", "end_s"].into_iter().try_for_each(make_due)?;
    refused(
        &ada.run(&whoami)?,
        NOT_ALLOWED,
        &["invalid_grant", "run `tidelog login`"],
    )?;

    ada.ok(&["logout"])?;
    assert!(
        issuer
            .forms()
            .last()
            .is_some_and(|form| form.starts_with("token=second&"))
    );
    assert!(!std::fs::read_to_string(&file)?.contains("second"));
    refused(&ada.run(&whoami)?, NOT_ALLOWED, &[])?;
    grant("third");
    ada.ok(&["login"])?;
    assert_eq!(ada.json(&whoami)?["teams"], json!(["team:third"]));

    let saved = std::fs::read_to_string(&file)?;
    std::fs::write(&file, saved.replace(r#""authority":""#, r#""authority":"other"#))?;
    let output = ada.run(&whoami)?;
    assert!(stderr(&output).contains("another ca.crt"), "{output:?}");
    refused(&output, NOT_ALLOWED, &[])?;
    Ok(())
}
