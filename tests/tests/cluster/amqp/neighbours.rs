//! An operator can get in and act, whatever one user of a secure cluster does.

use anyhow::{Context, Result, ensure};
use tidelog_amqp::method::QueueDeclare;
use tidelog_amqp::{Method, Value};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::Flag::{Durable, Exclusive};
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, bind, consume, declare, declare_with, delete, delete_exchange, exchange,
    exchange_with, get, prefetch, purge, unbind,
};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::{amqp, secure, wait};

const MAX_CONNECTIONS: usize = 20;

/// The users ada and eve may use the names that begin with theirs, and read all topics.
struct Site {
    cluster: Cluster,
    passwords: Vec<String>,
}

impl Site {
    async fn start(brokers: u32) -> Result<Self> {
        Self::with_replicas(brokers, brokers).await
    }

    /// The topics that are declared at broker 1 get so many replicas.
    async fn with_replicas(brokers: u32, replicas: u32) -> Result<Self> {
        let mut cluster = Cluster::prepare(brokers, false, &amqp::LISTEN)?;
        secure::configure(&mut cluster)?;
        cluster.broker(1).set_env(
            "TIDELOG__LISTENERS__MAX_CONNECTIONS_PER_ADDRESS",
            MAX_CONNECTIONS.to_string(),
        );
        cluster
            .broker(1)
            .set_env("TIDELOG__DEFAULTS__REPLICATION_FACTOR", replicas.to_string());
        let cluster = cluster.started().await?;
        let passwords = ["ada", "eve"].map(|user| {
            let [topics, groups] = ["topic", "group"].map(|kind| format!("{kind}:{user}*"));
            secure::create_user(
                &cluster,
                user,
                &[("all", &topics), ("all", &groups), ("read", "topic:*")],
            )
        });
        Ok(Self {
            cluster,
            passwords: passwords.into_iter().collect::<Result<_>>()?,
        })
    }

    async fn connect(&self, user: &str) -> Result<AmqpClient> {
        let login = Login::Password(user, &self.passwords[usize::from(user == "eve")]);
        AmqpClient::open(&amqp::address(&self.cluster.brokers()[0])?, None, login).await
    }

    fn as_eve(&self) -> Program {
        Program::of(&self.cluster)
            .with_env("TIDELOG_USER", "eve")
            .with_env("TIDELOG_PASSWORD", &self.passwords[1])
    }

    /// Runs a command as the administrator, and returns all that it prints.
    fn run(&self, line: &str) -> Result<String> {
        let output = secure::admin(&self.cluster).run(&line.split(' ').collect::<Vec<_>>())?;
        ensure!(output.status.success(), "{line}: {}", stderr(&output));
        Ok(stderr(&output) + &String::from_utf8(output.stdout)?)
    }

    async fn log_start(&self, topic: &str) -> Result<u64> {
        let client = secure::client(&self.cluster, "admin").connect().await?;
        let all = client.partitions(topic).await?.into_iter();
        let starts = client
            .admin()
            .list_offsets(all.map(|id| (id, tidelog_client::OffsetAt::Earliest)))
            .await?;
        Ok(starts.values().map(|start| start.offset).sum())
    }
}

#[tokio::test]
async fn user_with_all_connections_keeps_out_only_itself() -> Result<()> {
    let (site, mut held) = (Site::start(1).await?, Vec::new());
    let refusal = loop {
        ensure!(held.len() <= MAX_CONNECTIONS, "no connection is refused");
        match site.connect("eve").await {
            Ok(client) => held.push(client),
            Err(error) => break error,
        }
    };
    ensure!(
        format!("{refusal:#}").contains("user eve has its share"),
        "{refusal:#}"
    );
    let mut ada = site.connect("ada").await?;
    site.run("connection close --of eve")?;
    let closure = held[0].closure().await?;
    ensure!(
        closure.code == 320 && closure.text.contains("operator"),
        "{closure:?}"
    );
    ada.declare("ada-jobs", Durable).await.map(drop)
}

#[tokio::test]
async fn user_who_loses_an_exchange_reads_no_queue_behind_it() -> Result<()> {
    let site = Site::start(1).await?;
    let (mut ada, mut eve) = (site.connect("ada").await?, site.connect("eve").await?);
    ada.call(exchange("ada-events", "fanout")).await?;
    let queues = ["eve-own", "eve-given", "eve-far"];
    eve.call_all(queues.map(|name| declare(name, Durable))).await?;
    eve.call_all([
        bind("ada-events", "eve-own", ""),
        exchange("eve-inner", "fanout"),
        bind("eve-inner", "eve-far", ""),
    ])
    .await?;
    site.run("exchange bind ada-events eve-given")?;
    site.run("exchange bind ada-events eve-inner --to-exchange")?;
    let is_barred = async |method: Method| {
        let refusal = site.connect("eve").await?.call(method).await.err();
        anyhow::Ok(refusal.is_some_and(|error| format!("{error:#}").contains("exchange \"ada-events\"")))
    };
    for (line, barred) in [
        ("acl remove eve read topic:*", [true, false, false]),
        ("acl add eve read topic:ada* --deny", [true; 3]),
    ] {
        site.run(line)?;
        for (name, expected) in queues.into_iter().zip(barred) {
            assert_eq!(is_barred(get(name)).await?, expected, "{line}: {name}");
        }
    }
    ada.put("ada-events", "", "secret").await?;
    for escape in [
        unbind("eve-inner", "eve-far", ""),
        delete_exchange("eve-inner", false),
        delete("eve-far"),
    ] {
        assert!(is_barred(escape.clone()).await?, "{escape:?}");
    }
    let eve = site.as_eve();
    let shown = stderr(&eve.run(&["consume", "eve-far", "--from", "earliest", "-n", "1"])?);
    ensure!(shown.contains("may not read that exchange"), "{shown}");
    site.run("acl remove eve read topic:ada* --deny")?;
    assert_eq!(site.connect("eve").await?.take("eve-far").await?.text(), "secret");
    Ok(())
}

#[tokio::test]
async fn denied_exchange_is_read_by_no_side_way() -> Result<()> {
    let site = Site::start(1).await?;
    let (mut ada, mut eve) = (site.connect("ada").await?, site.connect("eve").await?);
    let delayed = [("x-delayed-type", "fanout".into())];
    ada.call_all([
        exchange("ada-events", "fanout"),
        exchange_with("ada-later", "x-delayed-message", &delayed),
    ])
    .await?;
    eve.call_all([exchange("eve-in", "fanout"), declare("eve-short", Durable)])
        .await?;
    for line in [
        "exchange bind ada-events eve-in --to-exchange",
        "exchange bind ada-events eve-short",
        "queue create eve-side --topic eve-short",
        "acl add eve alter-configs group:*",
        "policy set limit ^none$ max-length:=5",
        "acl add eve read topic:ada* --deny",
    ] {
        site.run(line)?;
    }
    ada.put("ada-events", "", "secret").await?;
    let refuses = |line: &str, exchange: &str| {
        let shown = stderr(&site.as_eve().run(&line.split(' ').collect::<Vec<_>>())?);
        ensure!(
            shown.contains(&format!("exchange \"{exchange}")),
            "{line}: {shown}"
        );
        Ok(())
    };
    refuses("policy delete limit --yes", "ada-")?;
    refuses("consume __delayed-ada-later --from earliest -n 1", "ada-later")?;
    site.run("queue delete eve-short --yes")?;
    refuses("consume eve-short --from earliest -n 1", "ada-events")?;
    refuses("queue peek eve-side", "ada-events")?;

    let mut eve = site.connect("eve").await?;
    let own = eve.declare("", Exclusive).await?.queue;
    eve.call_all([consume(&own), bind("eve-in", &own, "")]).await?;
    ada.put("ada-events", "", "secret").await?;
    assert_eq!(eve.closure().await?.code, 403);
    Ok(())
}

#[tokio::test]
async fn publisher_cannot_lock_a_team_out_of_its_queue() -> Result<()> {
    let site = Site::start(1).await?;
    for line in [
        "acl remove ada read topic:*",
        "acl add ada write topic:eve-jobs",
        "acl add eve read topic:ada* --deny",
    ] {
        site.run(line)?;
    }
    let (mut ada, mut eve) = (site.connect("ada").await?, site.connect("eve").await?);
    eve.declare("eve-jobs", Durable).await?;
    let letters = [
        (DEAD_LETTER_EXCHANGE, "".into()),
        ("x-dead-letter-routing-key", "eve-jobs".into()),
    ];
    ada.call_all([
        exchange("ada-events", "fanout"),
        declare_with("ada-work", Durable, &letters),
    ])
    .await?;
    for queue in ["eve-jobs", "ada-work"] {
        let closure = ada.refusal(bind("ada-events", queue, "")).await?;
        ensure!(closure.text.contains("would lock a reader out"), "{closure}");
    }
    ada.put("", "eve-jobs", "job").await?;
    assert_eq!(eve.take("eve-jobs").await?.text(), "job");
    Ok(())
}

#[tokio::test]
async fn retry_queue_goes_on_after_its_owner_has_left() -> Result<()> {
    let site = Site::start(1).await?;
    site.run("acl add eve all topic:ada* group:ada*")?;
    let timer = [
        ("x-message-ttl", Value::Integer(1)),
        (DEAD_LETTER_EXCHANGE, "".into()),
        ("x-dead-letter-routing-key", "ada-work".into()),
    ];
    let topology = [
        declare("ada-work", Durable),
        declare_with("ada-retry", Durable, &timer),
    ];
    site.connect("eve").await?.call_all(topology).await?;
    let mut ada = site.connect("ada").await?;
    for line in ["acl add eve all topic:* --deny", "user delete eve --yes"] {
        site.run(line)?;
        ada.put("", "ada-retry", line).await?;
        assert_eq!(ada.take("ada-work").await?.text(), line);
    }
    Ok(())
}

#[tokio::test]
async fn queue_gets_its_messages_while_the_user_who_bound_it_is_locked_out() -> Result<()> {
    let site = Site::start(1).await?;
    site.run("acl add eve write topic:ada-jobs")?;
    let mut ada = site.connect("ada").await?;
    ada.call_all([exchange("ada-events", "fanout"), declare("ada-jobs", Durable)])
        .await?;
    site.connect("eve")
        .await?
        .call(bind("ada-events", "ada-jobs", ""))
        .await?;
    let output = site.run("acl add eve all topic:* --deny")?;
    ensure!(
        output.contains("goes on") && output.contains("ada-jobs"),
        "{output}"
    );
    ada.put("ada-events", "", "a").await?;
    assert_eq!(ada.take("ada-jobs").await?.text(), "a");
    Ok(())
}

#[tokio::test]
async fn right_to_describe_a_queue_suffices_for_its_count() -> Result<()> {
    let site = Site::start(1).await?;
    site.run("acl remove eve read topic:*")?;
    site.run("acl add eve describe group:ada-jobs")?;
    let mut ada = site.connect("ada").await?;
    ada.declare("ada-jobs", Durable).await?;
    ada.put("", "ada-jobs", "a").await?;
    let status = site.connect("eve").await?.declare("ada-jobs", Durable).await?;
    assert_eq!(status.message_count, 1);
    Ok(())
}

#[tokio::test]
async fn denied_single_active_consumer_hands_over_its_message() -> Result<()> {
    let site = Site::start(1).await?;
    site.run("acl add eve read group:ada-jobs")?;
    let (mut ada, mut eve) = (site.connect("ada").await?, site.connect("eve").await?);
    let single = [("x-single-active-consumer", Value::Bool(true))];
    ada.call(declare_with("ada-jobs", Durable, &single)).await?;
    eve.call_all([prefetch(1), consume("ada-jobs")]).await?;
    ada.call(consume("ada-jobs")).await?;
    ada.put("", "ada-jobs", "job").await?;
    eve.delivery().await?;
    site.run("acl add eve read group:ada-jobs --deny")?;
    assert_eq!(eve.closure().await?.code, 403);
    assert!(ada.delivery().await?.redelivered);
    Ok(())
}

#[tokio::test]
async fn durable_auto_delete_queue_outlasts_a_new_password() -> Result<()> {
    let mut site = Site::start(1).await?;
    let mut eve = site.connect("eve").await?;
    let queue = QueueDeclare {
        queue: "eve-jobs".to_owned(),
        durable: true,
        auto_delete: true,
        ..QueueDeclare::default()
    };
    eve.call_all([Method::QueueDeclare(queue), consume("eve-jobs")])
        .await?;
    eve.put("", "eve-jobs", "job").await?;
    site.passwords[1] = secure::admin(&site.cluster)
        .ok(&["user", "password", "eve"])?
        .trim()
        .into();
    eve.closure().await?;
    let mut eve = site.connect("eve").await?;
    wait::until("the consumer's end", READY, async || {
        ensure!(eve.counts("eve-jobs").await? == (1, 0));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn quota_stops_one_user_and_frees_only_what_all_have_finished() -> Result<()> {
    let site = Site::start(3).await?;
    let (mut ada, mut eve) = (site.connect("ada").await?, site.connect("eve").await?);
    let (kept, body) = (
        ["eve-waiting", "eve-group", "eve-shared", "eve-chosen"],
        "a".repeat(500_000),
    );
    for queue in kept.into_iter().chain(["eve-jobs"]) {
        eve.declare(queue, Durable).await?;
        eve.put("", queue, &body).await?;
    }
    site.run("group reset-offsets reader --topic eve-group --to-earliest --execute")?;
    site.run("queue create second --topic eve-shared --config share.auto.offset.reset=earliest --config share.retention.hold=false")?;
    site.run("topic alter eve-chosen --config retention.ms=3600000")?;
    eve.call_all(kept[1..].iter().map(|queue| purge(queue))).await?;
    site.run("quota set eve --stored 2300000")?;
    wait::until("the quota", READY, async || {
        eve.put("", "eve-jobs", "a")
            .await
            .err()
            .context("eve can publish")
    })
    .await?;
    assert_eq!(eve.inbox.nacks, 1);
    ada.declare("ada-jobs", Durable).await?;
    ada.put("", "ada-jobs", &body).await?;
    eve.call(purge("eve-jobs")).await?;
    wait::until("the freed space", READY, async || {
        site.connect("eve").await?.put("", "eve-jobs", "a").await
    })
    .await?;
    for topic in kept {
        assert_eq!(site.log_start(topic).await?, 0, "{topic}");
    }
    Ok(())
}

#[tokio::test]
async fn quota_holds_without_a_replica_and_behind_an_exclusive_queue() -> Result<()> {
    let site = Site::with_replicas(2, 1).await?;
    let client = secure::client(&site.cluster, "admin").connect().await?;
    let mut eve = site.connect("eve").await?;
    let mut far = None;
    for number in 0..50 {
        let queue = format!("eve-{number}");
        eve.declare(&queue, Durable).await?;
        if client.admin().describe_topic(&queue).await?.partitions[0].replicas == [2] {
            far = Some(queue);
            break;
        }
    }
    let far = far.context("broker 1 has every topic")?;
    let letters = [
        (DEAD_LETTER_EXCHANGE, "".into()),
        ("x-dead-letter-routing-key", far.as_str().into()),
    ];
    eve.call(declare_with("eve-delay", Exclusive, &letters)).await?;
    eve.declare("eve-replies", Exclusive).await?;
    site.run("quota set eve --stored 1500000")?;
    for _ in 0..3 {
        eve.put("", &far, &"a".repeat(500_000)).await?;
    }
    wait::until("the quota", READY, async || {
        eve.put("", &far, "a").await.err().context("eve can publish")
    })
    .await?;
    ensure!(eve.put("", "eve-delay", "a").await.is_err());
    assert_eq!(eve.inbox.nacks, 2);
    eve.inbox.nacks = 0;
    eve.put("", "eve-replies", "a").await?;
    let health = site.run("cluster health --wait 1m")?;
    ensure!(health.contains("the topics of user eve take"), "{health}");
    Ok(())
}

#[tokio::test]
async fn audit_trail_has_every_change_with_its_values() -> Result<()> {
    let site = Site::start(1).await?;
    let mut eve = site.connect("eve").await?;
    eve.declare("eve-jobs", Durable).await?;
    for _ in 0..30 {
        eve.call_all([
            bind("amq.topic", "eve-jobs", "k"),
            unbind("amq.topic", "eve-jobs", "k"),
        ])
        .await?;
    }
    site.run("topic alter eve-jobs --config retention.ms=5000")?;
    let lines = |message: &'static str| {
        let all = site.cluster.brokers()[0].log_lines()?.into_iter();
        anyhow::Ok(
            all.filter(move |line| line["target"] == "tidelog_broker::audit" && line["message"] == message),
        )
    };
    let last = wait::until("the last line", READY, async || {
        lines("topic configs altered")?.next().context("none")
    })
    .await?;
    assert_eq!(
        [&last["old"], &last["new"]],
        ["retention.ms=86400000", "retention.ms=5000"]
    );
    let callers = lines("binding removed")?.map(|line| line["caller"].to_string());
    assert_eq!(
        callers
            .filter(|text| text.contains("eve") && text.contains("127."))
            .count(),
        30
    );
    Ok(())
}

#[tokio::test]
async fn health_names_a_queue_that_stands() -> Result<()> {
    let site = Site::start(1).await?;
    let producer = secure::client(&site.cluster, "admin")
        .connect()
        .await?
        .producer()
        .build()
        .await?;
    for (queue, age_ms) in [("forgotten", 3_600_000), ("fresh", 0)] {
        site.run(&format!("queue create {queue}"))?;
        let sent_ms = jiff::Timestamp::now().as_millisecond() - age_ms;
        producer
            .send(tidelog_client::Record::to(queue).timestamp_ms(sent_ms))
            .await?;
    }
    wait::until("the warning", READY, async || {
        let health = site.run("cluster health")?;
        ensure!(
            health.contains("\"forgotten\" stands") && !health.contains("fresh"),
            "{health}"
        );
        Ok(())
    })
    .await
}
