//! Single sign-on over time: renewals, the end of a token, and providers that fail.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::StreamExt as _;
use kafka_protocol::messages::MetadataRequest;
use serde_json::json;
use tidelog_amqp::Method;
use tidelog_amqp::method::UpdateSecret;
use tidelog_client::{Client, OffsetAt, Record};
use tidelog_proto::keys::{LOGIN_ENDED, RENEWAL};
use tidelog_proto::v1;
use tidelog_proto::v1::groups_client::GroupsClient;
use tidelog_proto::v1::log_client::LogClient;
use tidelog_proto::v1::queues_client::QueuesClient;
use tidelog_proto::v1::security_client::SecurityClient;
use tidelog_tests::amqp::client::{AmqpClient, Closure, Login};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Broker, Cluster, READY, http_get_with};
use tidelog_tests::issuer::{Condition, Issuer, VARIABLE};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::steps::queues::{HOUR, Queue, TIMEOUT, within};
use tidelog_tests::{amqp, secure, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};

const TEAMS: &[&str] = &["shop"];

async fn start(brokers: u32) -> Result<(Issuer, Cluster)> {
    let issuer = Issuer::start().await?;
    let cluster = issuer.cluster(brokers).await?;
    secure::admin(&cluster).ok(&["acl", "add", "team:shop", "all", "topic:*", "group:*", "cluster"])?;
    Ok((issuer, cluster))
}

/// Waits until every broker takes this token, which makes each fetch an unknown key.
async fn until_accepted(cluster: &Cluster, token: &str) -> Result<()> {
    wait::until("the token's key", TIMEOUT, async || {
        let mut all = cluster.brokers().iter();
        all.try_for_each(|broker| Api::of(broker).with_token(token).get("session").map(drop))
    })
    .await
}

async fn by_kafka(broker: &Broker, token: &str) -> Result<KafkaClient> {
    let mut client = KafkaClient::connect(&kafka::address(broker)?).await?;
    let lifetime_ms = client.log_in_by_token(token).await?;
    ensure!(
        lifetime_ms > 0,
        "a client would take 0 for a login without an end"
    );
    Ok(client)
}

async fn by_amqp(broker: &Broker, token: &str) -> Result<AmqpClient> {
    AmqpClient::open(&amqp::address(broker)?, None, Login::Password("", token)).await
}

fn update(token: &str) -> Method {
    Method::ConnectionUpdateSecret(UpdateSecret {
        secret: token.to_owned().into(),
        reason: String::new(),
    })
}

async fn channel(broker: &Broker) -> Result<Channel> {
    let endpoint = Channel::from_shared(format!("http://{}", broker.client_address()))?;
    Ok(endpoint.connect().await?)
}

/// Returns a stream of one request that ends when `end` is ready.
fn open_until<T>(request: T, end: impl Future) -> impl futures::Stream<Item = T> {
    let silence = futures::stream::once(end).filter_map(|_| std::future::ready(None));
    futures::stream::iter([request]).chain(silence)
}

fn with_token<T>(message: T, token: &str, client: &str) -> Result<Request<T>> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert("authorization", format!("Bearer {token}").parse()?);
    request.metadata_mut().insert(RENEWAL, client.parse()?);
    Ok(request)
}

async fn open_stream(channel: &Channel, token: &str, client: &str) -> Result<Streaming<v1::ProduceResponse>> {
    let request = with_token(futures::stream::pending(), token, client)?;
    Ok(LogClient::new(channel.clone())
        .produce_stream(request)
        .await?
        .into_inner())
}

async fn is_ended(mut stream: Streaming<v1::ProduceResponse>) -> Result<()> {
    let status = within("the stream's end", stream.message())
        .await?
        .err()
        .context("no error")?;
    ensure!(
        status.code() == Code::Unauthenticated && status.metadata().contains_key(LOGIN_ENDED),
        "{status}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewed_logins_outlast_their_first_key_and_others_end() -> Result<()> {
    let (issuer, cluster) = start(3).await?;
    let (broker, first) = (&cluster.brokers()[0], issuer.token("ada", TEAMS, HOUR));
    let file = cluster.folder().join("token");
    std::fs::write(&file, &first)?;
    let client = Client::builder(cluster.bootstrap())
        .token_file(&file)
        .connect()
        .await?;
    let queue = Queue::create(&client, "jobs", &[]).await?;
    let worker = client.queue("jobs").lock(HOUR).build().await?;
    let mut consumer = client
        .consumer()
        .topic("jobs", OffsetAt::Earliest)
        .build()
        .await?;
    queue.send(&["held"]).await?;
    let held = within("a job", worker.recv()).await??;
    let (mut kafka, mut amqp) = (by_kafka(broker, &first).await?, by_amqp(broker, &first).await?);
    let (mut old_kafka, mut old_amqp) = (by_kafka(broker, &first).await?, by_amqp(broker, &first).await?);
    let channel = channel(broker).await?;
    let of_another = open_stream(&channel, &first, "another").await?;
    let mut own = open_stream(&channel, &first, "own").await?;

    issuer.rotate(1);
    let second = issuer.token("ada", TEAMS, 2 * HOUR);
    std::fs::write(&file, &second)?;
    wait::until(
        "the client to show its new token to all brokers",
        TIMEOUT,
        async || {
            for broker in cluster.brokers() {
                let header = format!("authorization: Bearer {first}\r\n");
                let (_, metrics) = http_get_with(&broker.http_address(), "/metrics", &header)?;
                ensure!(metrics.contains("tidelog_oidc_keys{provider=\"sso\"} 2"));
            }
            Ok(())
        },
    )
    .await?;
    kafka.log_in_by_token(&second).await?;
    amqp.call(update(&second)).await?;
    for token in [&second, &first] {
        let request = with_token(v1::RightsRequest::default(), token, "own")?;
        SecurityClient::new(channel.clone()).rights(request).await?;
    }

    issuer.rotate(1);
    until_accepted(&cluster, &issuer.token("ada", TEAMS, HOUR)).await?;
    is_ended(of_another).await?;
    ensure!(old_kafka.next().await?.is_none() && old_amqp.closure().await?.ends_connection);
    Api::of(broker)
        .with_token(&first)
        .call("GET", "session", "")?
        .is_refusal(401, "get a new token")?;

    kafka.call(9, &MetadataRequest::default()).await?;
    amqp.flush().await?;
    ensure!(!held.is_lock_lost() && held.delivery() == 1);
    within("the acknowledgement", held.accept()).await??;
    queue.send(&["later"]).await?;
    assert_eq!(within("a job", worker.recv()).await??.delivery(), 1);
    for offset in 0..2 {
        assert_eq!(within("a record", consumer.recv()).await??.offset, offset);
    }
    ensure!(
        futures::FutureExt::now_or_never(own.message()).is_none(),
        "the renewed stream has ended"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_token_ends_every_connection() -> Result<()> {
    let (issuer, cluster) = start(1).await?;
    let broker = &cluster.brokers()[0];
    secure::admin(&cluster).ok(&["topic", "create", "orders"])?;
    let mut lifetime = Duration::from_secs(2);
    let (mut kafka, mut amqp, mut consumer) =
        wait::until("logins within a token's life", TIMEOUT, async || {
            lifetime *= 2;
            let token = issuer.token("ada", TEAMS, lifetime);
            let client = Client::builder(cluster.bootstrap())
                .token(&token)
                .connect()
                .await?;
            let consumer = client
                .consumer()
                .topic("orders", OffsetAt::Earliest)
                .build()
                .await?;
            Ok((
                by_kafka(broker, &token).await?,
                by_amqp(broker, &token).await?,
                consumer,
            ))
        })
        .await?;
    let error = within("the consumer's end", consumer.recv())
        .await?
        .err()
        .context("a record")?;
    ensure!(
        error.is_denied() && error.message().contains("expired"),
        "{error}"
    );
    ensure!(kafka.next().await?.is_none());
    ensure!(amqp.closure().await?.text.contains("expired"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_cannot_change_the_user_or_keep_old_teams() -> Result<()> {
    let (issuer, cluster) = start(1).await?;
    let (broker, first) = (&cluster.brokers()[0], issuer.token("ada", TEAMS, HOUR));
    for (token, code, words) in [
        (issuer.token("bob", TEAMS, HOUR), 530, "cannot change the user"),
        (
            issuer.token("ada", &["shop", "interns"], HOUR),
            320,
            "teams have changed",
        ),
        (issuer.token("ada", TEAMS, Duration::ZERO), 530, "expired"),
    ] {
        let closure = Closure::of(by_amqp(broker, &first).await?.call(update(&token)).await)?;
        ensure!(closure.code == code && closure.text.contains(words), "{closure}");
        let mut kafka = by_kafka(broker, &first).await?;
        ensure!(kafka.log_in_by_token(&token).await.is_err() && kafka.next().await?.is_none());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_provider_stops_no_other_login_and_shows_in_health() -> Result<()> {
    let (company, mut cluster) = start(1).await?;
    let token = company.token("ada", TEAMS, HOUR);
    until_accepted(&cluster, &token).await?;
    let stored = cluster.brokers()[0].data_dir().join("oidc-sso.json");
    wait::until("the stored keys", TIMEOUT, async || Ok(stored.metadata()?)).await?;

    let (kubernetes, own_token) = (Issuer::start().await?, cluster.folder().join("token"));
    kubernetes.demand("new");
    std::fs::write(&own_token, "old\n")?;
    let entries = [
        company.entry(r#"groups_claim="groups""#),
        kubernetes.entry(&format!(r#"prefix="k8s",token_file="{}""#, own_token.display())),
    ];
    company.set(Condition::Hanging);
    let broker = cluster.broker(1);
    broker.set_env(VARIABLE, format!("[{}]", entries.join(",")));
    broker.kill()?;
    broker.start()?;
    cluster.wait_ready(READY).await?;
    let (ada, admin) = (
        Program::of(&cluster).with_env("TIDELOG_TOKEN", &token),
        secure::admin(&cluster),
    );
    ada.ok(&["topic", "create", "orders"])?;
    company.rotate(1);
    let api = Api::of(&cluster.brokers()[0]).with_token(&company.token("ada", TEAMS, HOUR));
    api.call("GET", "session", "")?.is_refusal(503, "try again")?;
    wait::until("the finding", TIMEOUT, async || {
        let health = admin.run(&["cluster", "health"])?;
        let text = stderr(&health) + &String::from_utf8_lossy(&health.stdout);
        ensure!(
            text.contains("its users cannot log in") && text.contains("403"),
            "{text}"
        );
        Ok(())
    })
    .await?;

    std::fs::write(&own_token, "new\n")?;
    let name = "system:serviceaccount:shop:billing";
    let account = kubernetes.sign(json!({"sub": name, "aud": ["tidelog"], "groups": TEAMS}));
    until_accepted(&cluster, &account).await?;
    let billing = Client::builder(cluster.bootstrap())
        .token(account)
        .connect()
        .await?;
    assert_eq!(
        billing.admin().tools().own_rights(None, None).await?.teams,
        [""; 0]
    );
    admin.ok(&["acl", "add", &format!("k8s:{name}"), "write", "topic:orders"])?;
    billing
        .producer()
        .build()
        .await?
        .send(Record::to("orders").value("one"))
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_go_on_with_the_owners_teams_until_one_is_denied() -> Result<()> {
    let (issuer, mut cluster) = start(1).await?;
    let token = issuer.token("ada", &["shop", "interns"], HOUR);
    let ada = Client::builder(cluster.bootstrap())
        .token(token)
        .connect()
        .await?;
    Queue::with_letters(&ada, "jobs", &[]).await?;
    cluster.broker(1).kill()?;
    cluster.broker(1).start()?;
    cluster.wait_ready(READY).await?;
    let (admin, client) = (
        secure::admin(&cluster),
        secure::client(&cluster, secure::ADMIN).connect().await?,
    );
    let queue = Queue {
        name: "jobs",
        admin: client.admin(),
        producer: client.producer().build().await?,
    };
    queue.kill(queue.record("copied")).await?;
    admin.ok(&["acl", "add", "team:interns", "write", "topic:jobs-dead", "--deny"])?;
    queue.send(&["kept"]).await?;
    let message = queue.next(HOUR).await?;
    let reject = tidelog_client::queue::Outcome::Reject {
        reason: "no".to_owned(),
    };
    queue.acknowledge(&message.receipt, reject).await?;
    wait::until("the finding", TIMEOUT, async || {
        let warnings = stderr(&admin.run(&["cluster", "health"])?);
        ensure!(
            warnings.contains("user sso:ada, lacks the `write` right"),
            "{warnings}"
        );
        Ok(())
    })
    .await?;
    assert_eq!(queue.end_of("jobs-dead").await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_waits_for_a_late_token_and_finishes_its_job() -> Result<()> {
    let (issuer, cluster) = start(1).await?;
    let file = cluster.folder().join("token");
    std::fs::write(&file, issuer.token("ada", TEAMS, HOUR))?;
    let client = Client::builder(cluster.bootstrap())
        .token_file(&file)
        .connect()
        .await?;
    let queue = Queue::create(&client, "jobs", &[]).await?;
    let worker = client.queue("jobs").lock(HOUR).build().await?;
    queue.send(&["held"]).await?;
    let held = within("a job", worker.recv()).await??;

    issuer.rotate(0);
    let late = issuer.token("ada", TEAMS, HOUR);
    until_accepted(&cluster, &late).await?;
    let hurried = client.admin().timeout(Duration::from_secs(2));
    let error = hurried
        .tools()
        .own_rights(None, None)
        .await
        .err()
        .context("the token still works")?;
    ensure!(error.is_retriable(), "{error}");
    let accepted = held.accept();
    std::fs::write(&file, late)?;
    within("the acknowledgement", accepted).await??;
    queue.until_counts([0; 4]).await
}

/// Takes a job of a new queue for an hour, and closes the stream when `end` is ready.
async fn take_job(
    cluster: &Cluster,
    (name, token): (&'static str, &str),
    end: impl Future + Send + 'static,
) -> Result<(Queue, Streaming<v1::WorkEvent>)> {
    let client = Client::builder(cluster.bootstrap()).token(token);
    let queue = Queue::create(&client.connect().await?, name, &[]).await?;
    queue.send(&["held"]).await?;
    let request = v1::WorkRequest {
        start: Some(v1::WorkStart {
            queue: name.to_owned(),
            lock_ms: Some(HOUR.as_millis().try_into()?),
            ..Default::default()
        }),
        credit: 1,
        ..Default::default()
    };
    let mut queues = QueuesClient::new(channel(&cluster.brokers()[0]).await?);
    let requests = with_token(open_until(request, end), token, name)?;
    let mut events = queues.work(requests).await?.into_inner();
    loop {
        let event = within("a job", events.message()).await??.context("no job")?;
        if let Some(v1::work_event::Event::Messages(_)) = event.event {
            return Ok((queue, events));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_keeps_its_locks_while_its_token_is_late() -> Result<()> {
    let (issuer, cluster) = start(1).await?;
    let first = issuer.token("ada", TEAMS, HOUR);
    let (_, mut events) = take_job(&cluster, ("late", &first), std::future::pending::<()>()).await?;
    issuer.rotate(0);
    let next = issuer.token("ada", TEAMS, HOUR);
    until_accepted(&cluster, &next).await?;
    while let Ok(Some(_)) = within("the stream's end", events.message()).await? {}

    // This stream ends later, so its job's release shows that the time to resume is over.
    let (close, closed) = tokio::sync::oneshot::channel::<()>();
    let (dead, events) = take_job(&cluster, ("dead", &next), closed).await?;
    drop((events, close));
    dead.next(HOUR).await?;
    let again = Queue { name: "late", ..dead }.poll().await?;
    ensure!(again.is_empty(), "{again:?}");
    Ok(())
}

/// Joins the group `billing`, and closes the stream when `end` is ready.
async fn join(
    broker: &Broker,
    (name, token): (&str, &str),
    end: impl Future + Send + 'static,
) -> Result<Streaming<v1::SessionEvent>> {
    let join = v1::Join {
        group_id: "billing".to_owned(),
        client_id: name.to_owned(),
        uses_lease: true,
        subscription: Some(v1::Subscribe {
            topics: vec!["orders".to_owned()],
            ..Default::default()
        }),
        ..Default::default()
    };
    let request = Some(v1::session_request::Request::Join(join));
    let requests = open_until(v1::SessionRequest { request }, end);
    let mut groups = GroupsClient::new(channel(broker).await?);
    let mut events = groups
        .session(with_token(requests, token, name)?)
        .await?
        .into_inner();
    let first = events.message().await?.and_then(|first| first.event);
    ensure!(
        matches!(first, Some(v1::session_event::Event::Joined(_))),
        "{first:?}"
    );
    Ok(events)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_keeps_its_session_while_its_token_is_late() -> Result<()> {
    let (issuer, cluster) = start(1).await?;
    let (broker, first) = (&cluster.brokers()[0], issuer.token("ada", TEAMS, HOUR));
    let joining = async || join(broker, ("late", &first), std::future::pending::<()>()).await;
    let mut events = wait::until("a member", TIMEOUT, joining).await?;
    issuer.rotate(0);
    let next = issuer.token("ada", TEAMS, HOUR);
    until_accepted(&cluster, &next).await?;
    while let Ok(Some(_)) = within("the stream's end", events.message()).await? {}

    // This member's stream ends later, so its removal shows that the time to reconnect is over.
    let (close, closed) = tokio::sync::oneshot::channel::<()>();
    drop((join(broker, ("dead", &next), closed).await?, close));
    let client = Client::builder(cluster.bootstrap())
        .token(&next)
        .connect()
        .await?;
    wait::until("only the late member", TIMEOUT, async || {
        let members = client.admin().tools().describe_group("billing").await?.members;
        ensure!(
            members.iter().map(|one| &one.client_id).eq(["late"]),
            "{members:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deny_stops_a_super_user_of_a_provider() -> Result<()> {
    let issuer = Issuer::start().await?;
    let mut cluster = Cluster::prepare(1, false, &[])?;
    secure::configure(&mut cluster)?;
    issuer.configure(&mut cluster);
    cluster
        .broker(1)
        .set_env("TIDELOG__SECURITY__SUPER_USERS", "admin,team:root");
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let boss = Program::of(&cluster).with_env("TIDELOG_TOKEN", issuer.token("boss", &["root"], HOUR));
    boss.ok(&["topic", "create", "orders"])?;
    boss.ok(&["acl", "add", "sso:boss", "all", "topic:*", "cluster", "--deny"])?;
    for words in [["topic", "create", "more"], ["user", "create", "spare"]] {
        refused(&boss.run(&words)?, 6, &["lacks"])?;
    }
    Ok(())
}
