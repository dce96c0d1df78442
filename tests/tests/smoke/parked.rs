//! The tools publish and show AMQP's messages, and send letters back from behind an exchange.

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_amqp::Value;
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, Flag, ack, bind, declare, declare_with, exchange, exchange_with, reject,
};
use tidelog_tests::amqp::parked::park;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::steps::queues::TIMEOUT;
use tidelog_tests::steps::schemas::words;
use tidelog_tests::{amqp, secure, wait};

const NOT_FOUND: i32 = 4;
const NOT_ALLOWED: i32 = 6;

/// Declares `payment` and `mail`, whose letters go to `parking`. The exchange `events` feeds both.
async fn declare_shop(client: &mut AmqpClient, parking: &[(&str, Value<'_>)]) -> Result<()> {
    let to_dead = [(DEAD_LETTER_EXCHANGE, Value::from("dead"))];
    let methods = [
        exchange("events", "topic"),
        exchange("dead", "fanout"),
        declare_with("payment", Flag::Durable, &to_dead),
        declare_with("mail", Flag::Durable, &to_dead),
        declare_with("parking", Flag::Durable, parking),
        bind("events", "payment", "order.*"),
        bind("events", "mail", "#"),
        bind("dead", "parking", ""),
    ];
    client.call_all(methods).await
}

async fn until_count(client: &mut AmqpClient, queue: &str, count: u32) -> Result<()> {
    wait::until("a queue's count", TIMEOUT, async || {
        let (found, _) = client.counts(queue).await?;
        ensure!(found == count, "{queue} has {found}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn published_message_is_shown_found_and_sent_back() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, api) = (Program::of(&cluster), Api::of(&cluster.brokers()[0]));
    let address = amqp::address(&cluster.brokers()[0])?;
    let mut client = AmqpClient::open_in("shop", &address, None, Login::GUEST).await?;
    declare_shop(&mut client, &[]).await?;
    let shop = |line: &str| tidelog.run(&words(&format!("{line} --vhost shop")));
    let ok = |line: &str| tidelog.ok(&words(&format!("{line} --vhost shop")));

    ok("exchange publish events 12.50 -k order.eu -P message_id=order-7 -P priority=3 -H tries:=2")?;
    refused(&shop("exchange publish amq.direct x")?, 1, &["no route"])?;
    refused(&shop("exchange publish evnts x")?, NOT_FOUND, &["did you mean"])?;
    let lost = json!({"vhost": "shop", "key": "male", "value": ""});
    assert_eq!(api.post("exchanges/amq.default/publish", &lost)?["routed"], false);
    for queue in ["mail", "payment"] {
        let message = client.take(queue).await?;
        client.send(reject(message.tag)).await?;
        until_count(&mut client, "parking", if queue == "mail" { 1 } else { 2 }).await?;
    }

    let shown = ok("queue inspect parking --id order-7")?;
    for part in [
        " priority=3",
        "tries=2",
        "rejected in queue payment, once",
        "exchange events",
    ] {
        assert_eq!(shown.matches(part).count(), 1, "{part} in {shown}");
    }
    let line = "consume shop.parking --from beginning --until-end -o json --filter-header amqp.priority=3";
    let copies = tidelog.ok(&words(line))?;
    let letter: serde_json::Value = serde_json::from_str(copies.lines().last().unwrap_or_default())?;
    assert_eq!(
        letter["amqp"]["headers"]["x-death"][0]["routing-keys"],
        json!(["order.eu"])
    );
    tidelog.ok(&words("topic create copy"))?;
    assert!(
        tidelog
            .run_with_input(&words("produce copy -i json"), &copies)?
            .status
            .success()
    );
    let record = api.get("topics/shop.parking/records/0/1")?;
    assert_eq!(record["amqp"], letter["amqp"]);

    let parking = json!({"name": "shop.parking", "messages": 2, "worker_count": 0});
    let route = json!({"exchange": "shop.dead", "queues": [parking], "others": 0});
    assert_eq!(api.get("queues/shop.payment")?["dead_letter_route"], route);
    assert!(ok("queue describe payment")?.contains("shop.parking"));
    let listed = ok("queue dead-letters payment")?;
    assert!(
        listed.contains("shop.parking:0:1") && !listed.contains(":0:0"),
        "{listed}"
    );
    refused(
        &shop("queue redrive parking")?,
        1,
        &["\"shop.mail\"", "\"shop.payment\""],
    )?;
    refused(
        &shop("queue redrive payment --discard")?,
        1,
        &["shop.parking", "--from"],
    )?;
    refused(
        &shop("queue redrive payment --from parkin")?,
        NOT_FOUND,
        &["shop.parkin"],
    )?;
    (api.call("POST", "queues/shop.payment/redrive", "{}")?).is_refusal(400, "shop.parking")?;

    let done = stderr(&shop("queue redrive payment")?);
    assert!(
        done.contains("1 dead letter of queue shop.payment redriven from"),
        "{done}"
    );
    let back = client.take("payment").await?;
    assert_eq!(
        (back.exchange.as_str(), back.routing_key.as_str()),
        ("events", "order.eu")
    );
    assert_eq!(back.content.properties().message_id, Some(&b"order-7"[..]));
    assert_eq!(client.counts("mail").await?.0, 0);
    client.send(reject(back.tag)).await?;
    until_count(&mut client, "parking", 2).await?;
    assert!(ok("queue inspect parking 0:2")?.contains("rejected in queue payment, 2 times"));

    // With two queues behind the exchange, each has a copy of every letter.
    client
        .call_all([declare("audit", Flag::Durable), bind("dead", "audit", "")])
        .await?;
    refused(&shop("queue redrive payment")?, 1, &["--from"])?;
    tidelog.ok(&words("queue create reader --topic shop.payment --from latest"))?;
    refused(
        &shop("queue redrive payment --from parking")?,
        1,
        &["other readers"],
    )?;
    ok("queue redrive payment --from parking --republish")?;
    ok("queue redrive mail --from parking --discard")?;
    for (queue, count) in [("payment", 1), ("mail", 0), ("parking", 0)] {
        assert_eq!(client.counts(queue).await?.0, count, "{queue}");
    }

    assert_eq!(
        api.get("vhosts")?["vhosts"][1],
        json!({"name": "shop", "prefix": "shop."})
    );
    assert_eq!(api.get("queues?vhost=/")?["queues"][0]["name"], "reader");
    assert_eq!(api.get("queues?vhost=shop")?["total"], 4);
    assert_eq!(api.get("exchanges?vhost=/")?["total"], 0);
    ok("queue alter audit --config errors.deadletterqueue.exchange=dead")?;
    assert_eq!(
        api.get("queues/shop.audit")?["dead_letter_route"]["exchange"],
        "shop.dead"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_letters_stay_untouched_however_many_come_first() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, mut client) = (Program::of(&cluster), amqp::connect(&cluster, 1).await?);
    // A queue with a time to live looks only a little ahead by itself.
    declare_shop(&mut client, &[("x-message-ttl", Value::Integer(3_600_000))]).await?;
    let owner = |at: usize| {
        if at >= 11_000 && at % 2 == 1 {
            "payment"
        } else {
            "mail"
        }
    };
    park(
        &mut client,
        "parking",
        (0..11_006).map(|at| (owner(at), at.to_string())),
        0,
    )
    .await?;
    // Previews lack the headers of the first, and the end of the second.
    park(&mut client, "parking", [("payment", "wide".to_owned())], 20_000).await?;
    park(&mut client, "parking", [("payment", "l".repeat(70_000))], 0).await?;

    let result = tidelog.json(&words("queue redrive payment -o json"))?;
    assert_eq!(
        (&result["changed"], &result["from"]),
        (&json!(5), &json!("parking"))
    );
    for body in ["11001", "11003", "11005", "wide", &"l".repeat(70_000)] {
        let message = client.take("payment").await?;
        assert!(message.text() == body, "{body:.9}");
        client.send(ack(message.tag)).await?;
    }
    let described = tidelog.json(&words("queue describe parking -o json"))?;
    assert_eq!(described["available"], 11_003);
    assert_eq!(described["totals"]["deliveries"], 5);
    assert_eq!(client.take("parking").await?.text(), "0");
    client.call(declare("plain", Flag::Durable)).await?;
    assert!(stderr(&tidelog.run(&words("queue redrive plain"))?).contains("drops dead records"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letters_go_back_only_with_each_of_the_callers_rights() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    let death = r#"x-death:=[{"queue":"payment","reason":"rejected"}]"#;
    for line in [
        "exchange create dead --type fanout",
        "queue create parking",
        "queue create payment --config errors.deadletterqueue.exchange=dead",
        "exchange bind dead parking",
        &format!("exchange publish dead secret -H {death}"),
    ] {
        admin.ok(&words(line))?;
    }
    let password = secure::create_user(
        &cluster,
        "ada",
        &[("read", "group:payment"), ("read", "topic:payment")],
    )?;
    let ada = Program::of(&cluster)
        .with_env("TIDELOG_USER", "ada")
        .with_env("TIDELOG_PASSWORD", password);
    let hidden = json!({"exchange": null, "queues": [], "others": 1});
    assert_eq!(
        ada.json(&words("queue describe payment -o json"))?["dead_letter_route"],
        hidden
    );
    refused(
        &ada.run(&words("queue redrive payment"))?,
        1,
        &["1 unlisted queue"],
    )?;

    let redrive = words("queue redrive payment --from parking");
    for (operation, resource) in [
        ("read", "group:parking"),
        ("read", "topic:parking"),
        ("write", "topic:payment"),
    ] {
        refused(&ada.run(&redrive)?, NOT_ALLOWED, &[])?;
        let listed = ada.run(&words("queue dead-letters payment --from parking"))?;
        assert_eq!(listed.status.success(), operation == "write", "{listed:?}");
        admin.ok(&["acl", "add", "ada", operation, resource])?;
    }
    assert_eq!(ada.json(&[&redrive[..], &["-o", "json"]].concat())?["changed"], 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overview_advises_deleting_neither_timer_nor_parking_queue() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (api, mut client) = (Api::of(&cluster.brokers()[0]), amqp::connect(&cluster, 1).await?);
    declare_shop(&mut client, &[]).await?;
    let timer = [
        ("x-message-ttl", Value::Integer(30 * 86_400_000)),
        (DEAD_LETTER_EXCHANGE, Value::from("events")),
    ];
    client.call(declare_with("delay", Flag::Durable, &timer)).await?;
    for (queue, age) in [("delay", "-10d"), ("parking", "-1h"), ("mail", "-1h")] {
        api.post(
            &format!("queues/{queue}/messages"),
            &json!({"value": "", "timestamp": age}),
        )?;
    }
    wait::until("the findings", TIMEOUT, async || {
        let overview = api.get("overview")?;
        let all = overview["findings"].as_array().into_iter().flatten();
        let advised =
            all.filter_map(|one| Some((one["queue"].as_str()?, one.to_string().contains("Delete"))));
        let advised: Vec<_> = advised.collect();
        ensure!(
            advised == [("mail", true), ("parking", false)],
            "{}",
            overview["findings"]
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn published_message_is_hashed_and_delayed_as_an_amqp_clients_is() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, mut client) = (Program::of(&cluster), amqp::connect(&cluster, 1).await?);
    let methods = [
        exchange_with(
            "spread",
            "x-consistent-hash",
            &[("hash-property", "message_id".into())],
        ),
        exchange_with(
            "later",
            "x-delayed-message",
            &[("x-delayed-type", "fanout".into())],
        ),
        declare("a", Flag::Durable),
        declare("b", Flag::Durable),
        declare("due", Flag::Durable),
        bind("spread", "a", "1"),
        bind("spread", "b", "1"),
        bind("later", "due", ""),
    ];
    client.call_all(methods).await?;
    let compacting = tidelog.run(&words("topic alter __delayed-later -c cleanup.policy=compact"))?;
    ensure!(
        stderr(&compacting).contains("cannot be compacted"),
        "{}",
        stderr(&compacting)
    );
    for id in 0..12 {
        tidelog.ok(&words(&format!("exchange publish spread x -P message_id=m{id}")))?;
    }
    for queue in ["a", "b"] {
        client.take(queue).await?;
    }

    tidelog.ok(&words("exchange publish later last -H x-delay:=3600000"))?;
    tidelog.ok(&words("exchange publish later first -H x-delay:=50"))?;
    until_count(&mut client, "due", 1).await?;
    assert!(
        tidelog
            .ok(&words("queue receive due --wait 30s"))?
            .contains("first")
    );
    let describe = |queue: &str| tidelog.json(&["queue", "describe", queue, "-o", "json"]);
    assert_eq!(describe("__delayed-later")?["delayed"], 1);
    refused(
        &tidelog.run(&words("queue redrive __delayed-later --yes"))?,
        1,
        &["retries its due messages"],
    )?;
    assert_eq!(describe("due")?["source_queues"], json!([]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letters_follow_policies_and_stay_in_a_stream() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, mut client) = (Program::of(&cluster), amqp::connect(&cluster, 1).await?);
    let methods = [
        exchange("dead", "direct"),
        exchange("rest", "fanout"),
        declare("payment", Flag::Durable),
        declare("parking", Flag::Durable),
        declare_with("log", Flag::Durable, &[("x-queue-type", "stream".into())]),
        bind("rest", "parking", ""),
    ];
    client.call_all(methods).await?;
    tidelog.ok(&words("policy set letters ^payment dead-letter-exchange=dead"))?;
    tidelog.ok(&words("policy set others ^dead alternate-exchange=rest"))?;
    tidelog.ok(&words("queue send payment x"))?;
    let message = client.take("payment").await?;
    client.send(reject(message.tag)).await?;
    until_count(&mut client, "parking", 1).await?;

    let parking = tidelog.json(&words("queue describe parking -o json"))?;
    assert_eq!(parking["source_queues"], json!(["payment"]));
    refused(
        &tidelog.run(&words("queue redrive payment --from log"))?,
        1,
        &["is a stream"],
    )?;
    assert_eq!(
        tidelog.json(&words("queue redrive payment -o json"))?["changed"],
        1
    );
    let listed = Api::of(&cluster.brokers()[0]).get("policies?find=oth")?;
    assert_eq!(listed["total"], 1);
    assert_eq!(
        listed["policies"][0]["definition"],
        json!({"alternate-exchange": "rest"})
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letters_push_no_message_out_of_a_limited_queue() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, mut client) = (Program::of(&cluster), amqp::connect(&cluster, 1).await?);
    let short = declare_with("short", Flag::Durable, &[("x-max-length", Value::Integer(2))]);
    client
        .call_all([short, declare_with("parking", Flag::Durable, &[])])
        .await?;
    tidelog.ok(&words(
        "policy set park ^short dead-letter-exchange= dead-letter-routing-key=parking",
    ))?;
    for body in ["a", "b", "c", "d"] {
        client.put("", "short", body).await?;
    }
    until_count(&mut client, "parking", 2).await?;
    tidelog.ok(&words("policy set park ^short dead-letter-exchange=missing"))?;
    let tag = client.take("short").await?.tag;
    client.send(reject(tag)).await?;
    refused(
        &tidelog.run(&words("queue redrive short --from parking --yes"))?,
        1,
        &["no room"],
    )?;
    until_count(&mut client, "parking", 1).await?;
    for body in ["d", "a"] {
        assert_eq!(client.take("short").await?.text(), body);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_record_pushes_no_message_out_of_its_own_queue() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, mut client) = (Program::of(&cluster), amqp::connect(&cluster, 1).await?);
    tidelog.ok(&words("queue create short --config share.max.length=1"))?;
    client.put("", "short", "dead").await?;
    let tag = client.take("short").await?.tag;
    client.send(reject(tag)).await?;
    client.put("", "short", "alive").await?;
    until_count(&mut client, "short", 1).await?;
    refused(
        &tidelog.run(&words("queue redrive short --yes"))?,
        1,
        &["no room"],
    )?;
    assert_eq!(client.take("short").await?.text(), "alive");
    Ok(())
}
