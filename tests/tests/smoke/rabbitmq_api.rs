//! RabbitMQ's management API, and the export of definitions.

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::{consume, prefetch};
use tidelog_tests::cluster::READY;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::{amqp, secure, wait};

fn change(api: &Api, line: &str, body: &Value, status: u16) -> Result<()> {
    let (method, path) = line.split_once(' ').unwrap_or_default();
    let response = api.call(method, &format!("api/{path}"), body.to_string())?;
    ensure!(
        response.status == status,
        "{line}: {} {}",
        response.status,
        response.text()
    );
    Ok(())
}

fn declare_shop(api: &Api) -> Result<()> {
    let quorum = json!({"durable": true, "arguments": {"x-queue-type": "quorum", "x-max-length": 9}});
    let binding = json!({"routing_key": "order.#"});
    change(api, "PUT queues/shop/mail", &quorum, 201)?;
    change(api, "PUT queues/shop/mail", &quorum, 204)?;
    change(api, "PUT exchanges/shop/events", &json!({"type": "topic"}), 201)?;
    change(api, "POST bindings/shop/e/events/q/mail", &binding, 201)?;
    let policy = json!({"pattern": "^mail$", "definition": {"delivery-limit": 100_000}});
    change(api, "PUT policies/shop/patient", &policy, 201)
}

#[tokio::test]
async fn api_counts_changes_and_exports_a_vhost() -> Result<()> {
    let cluster = amqp::start(1, &amqp::API_LISTEN).await?;
    let broker = &cluster.brokers()[0];
    let (api, none) = (Api::of_listener(broker, "rabbitmq_api")?, json!({}));
    declare_shop(&api)?;
    change(&api, "PUT queues/%2F/mail", &none, 201)?;
    change(&api, "PUT queues/shop/mail", &none, 400)?;

    let mut client = AmqpClient::open_in("shop", &amqp::address(broker)?, None, Login::GUEST).await?;
    for body in ["a", "b", "c"] {
        client.put("events", "order.eu", body).await?;
    }
    client.call_all([prefetch(1), consume("mail")]).await?;
    client.delivery().await?;
    let counts = "columns=vhost,messages,messages_ready,consumers";
    wait::until("the counts", READY, async || {
        let page = api.get(&format!(
            "api/queues/shop/?page=1&use_regex=true&name=%5Em.*&{counts}"
        ))?;
        let expected = json!([{"vhost": "shop", "messages": 3, "messages_ready": 2, "consumers": 1}]);
        ensure!(page["items"] == expected, "{page}");
        Ok(())
    })
    .await?;
    assert_eq!(api.get("api/queues/%2F?columns=name")?, json!([{"name": "mail"}]));
    assert_eq!(api.get("api/overview")?["object_totals"]["queues"], 2);
    let governed = api.get("api/queues/shop/mail?columns=policy,delivery_limit")?;
    assert_eq!(governed, json!({"policy": "patient", "delivery_limit": 100_000}));
    assert_eq!(api.get("api/connections")?[0]["vhost"], "shop");
    assert_eq!(api.get("api/health/checks/is-in-service")?["status"], "ok");

    change(&api, "DELETE queues/shop/mail?if-unused=true", &none, 400)?;
    change(&api, "DELETE queues/shop/mail/contents", &none, 204)?;
    assert_eq!(api.get("api/queues/shop/mail")?["messages"], 1);
    api.call("PUT", "api/users/ada", "{}")?
        .is_refusal(400, "tidelog user")?;
    let foreign = api.with("Origin", "https://other.example");
    change(&foreign, "POST bindings/shop/e/events/q/mail", &none, 401)?;

    let (tidelog, export) = (Program::of(&cluster), api.get("api/definitions")?);
    assert_eq!(tidelog.json(&["exchange", "export"])?, export);
    assert_eq!(export["policies"], api.get("api/policies")?);
    change(
        &api,
        "DELETE bindings/shop/e/events/q/mail/order.%2523",
        &none,
        204,
    )?;
    assert_eq!(api.get("api/exchanges/shop/events/bindings/source")?, json!([]));
    for path in [
        "queues/shop/mail",
        "queues/%2F/mail",
        "exchanges/shop/events",
        "policies/shop/patient",
    ] {
        change(&api, &format!("DELETE {path}"), &none, 204)?;
        change(&api, &format!("DELETE {path}"), &none, 404)?;
    }
    let file = cluster.folder().join("definitions.json");
    std::fs::write(&file, export.to_string())?;
    tidelog.ok(&["exchange", "import", &file.to_string_lossy(), "--yes"])?;
    assert_eq!(api.get("api/definitions")?, export);
    Ok(())
}

#[tokio::test]
async fn api_acts_with_the_rights_of_its_caller() -> Result<()> {
    let cluster = secure::start(1, &amqp::API_LISTEN).await?;
    let (anonymous, none) = (
        Api::of_listener(&cluster.brokers()[0], "rabbitmq_api")?,
        json!({}),
    );
    let as_user = |name: &str, password: &str| {
        let proof = STANDARD.encode(format!("{name}:{password}"));
        anonymous.with("Authorization", &format!("Basic {proof}"))
    };
    let team = secure::create_user(
        &cluster,
        "team",
        &[("all", "topic:shop.*"), ("all", "group:shop.*")],
    )?;
    let viewer = secure::create_user(&cluster, "viewer", &[("describe", "cluster")])?;
    let (team_api, viewer_api) = (as_user("team", &team), as_user("viewer", &viewer));
    let stranger = as_user("other", &secure::create_user(&cluster, "other", &[])?);
    for api in [&anonymous, &as_user("team", "wrong")] {
        let response = api.call("GET", "api/health/checks/is-in-service", "")?;
        ensure!(response.status == 401 && response.head.contains("www-authenticate: basic"));
    }
    declare_shop(&team_api)?;
    change(&team_api, "PUT queues/bank/mail", &none, 401)?;
    assert_eq!(
        team_api.get("api/whoami")?,
        json!({"name": "team", "tags": ["management"]})
    );

    for list in [
        "queues",
        "bindings",
        "definitions",
        "exchanges",
        "policies",
        "vhosts",
    ] {
        let text = stranger.get(&format!("api/{list}"))?.to_string();
        ensure!(!text.contains("shop"), "{list}: {text}");
    }
    change(&stranger, "GET queues/shop/mail", &none, 401)?;
    let half = as_user(
        "half",
        &secure::create_user(&cluster, "half", &[("describe", "group:shop.*")])?,
    );
    for path in [
        "GET queues/shop/mail",
        "GET queues/shop?page=1&name=m&use_regex=true",
    ] {
        change(&half, path, &none, 401)?;
    }
    let seen = viewer_api.get("api/queues/shop/mail?columns=messages,arguments")?;
    assert_eq!(
        seen,
        json!({"messages": 0, "arguments": {"x-queue-type": "quorum"}})
    );
    for path in [
        "queues/shop/mail",
        "queues/shop/mail/contents",
        "exchanges/shop/events",
        "policies/shop/patient",
    ] {
        change(&viewer_api, &format!("DELETE {path}"), &none, 401)?;
    }
    secure::admin(&cluster).ok(&["user", "root-vhost", "team", "shop"])?;
    let own = json!([{"name": "mail", "vhost": "/"}]);
    for path in ["queues", "queues/%2F"] {
        assert_eq!(team_api.get(&format!("api/{path}?columns=name,vhost"))?, own);
    }
    assert_eq!(team_api.get("api/vhosts?columns=name")?, json!([{"name": "/"}]));
    change(&team_api, "DELETE queues/%2F/mail/contents", &none, 204)?;

    let as_viewer = Program::of(&cluster)
        .with_env("TIDELOG_CA", secure::certs(&cluster))
        .with_env("TIDELOG_USER", "viewer")
        .with_env("TIDELOG_PASSWORD", viewer);
    let export = as_viewer.run(&["exchange", "export"])?;
    ensure!(stderr(&export).contains("need the right describe-configs"));
    refused(&export, 1, &["the export lacks 2 items"])
}

#[tokio::test]
async fn ttl_of_a_new_policy_spares_the_backlog() -> Result<()> {
    let cluster = amqp::start(1, &amqp::API_LISTEN).await?;
    let broker = &cluster.brokers()[0];
    let api = Api::of_listener(broker, "rabbitmq_api")?;
    let mut client = AmqpClient::open(&amqp::address(broker)?, None, Login::GUEST).await?;
    change(&api, "PUT queues/%2F/mail", &json!({"durable": "True"}), 201)?;
    for (ttl_ms, status, body) in [(3_600_000, 201, "first"), (100, 204, "second")] {
        client.put("", "mail", body).await?;
        let policy = json!({"pattern": "^mail$", "definition": {"message-ttl": ttl_ms}});
        change(&api, "PUT policies/%2F/short", &policy, status)?;
    }
    let (tidelog, mut sent) = (Program::of(&cluster), 0);
    wait::until("a new message to expire", READY, async || {
        client.put("", "mail", "late").await?;
        sent += 1;
        let described = tidelog.ok(&["queue", "describe", "mail"])?;
        ensure!(described.contains("expired"), "after {sent}: {described}");
        Ok(())
    })
    .await?;
    for body in ["first", "second"] {
        assert_eq!(client.take("mail").await?.content.body, body);
    }
    Ok(())
}
