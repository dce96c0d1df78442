//! `tidelog exchange`, and the import of RabbitMQ's definitions.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidelog_client::QueueDeclaration;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::secure;
use tidelog_tests::steps::queues::connect;
use tidelog_tests::steps::schemas::words;

const NOT_FOUND: i32 = 4;
const NOT_ALLOWED: i32 = 6;
const PASSWORD: &str = "correct:horse battery";

const EXPORT: &str = r##"{
  "rabbit_version": "3.8.34",
  "users": [
    {"name": "ada", "password_hash": "AAAA", "tags": "administrator"},
    {"name": "bob", "password_hash": "AAAA", "tags": ""}
  ],
  "vhosts": [{"name": "/"}, {"name": "shop"}],
  "permissions": [
    {"user": "ada", "vhost": "shop", "configure": ".*", "write": ".*", "read": ".*"},
    {"user": "bob", "vhost": "/", "configure": "", "write": "", "read": ".*"}
  ],
  "global_parameters": [{"name": "cluster_name", "value": "rabbit@old"}],
  "policies": [{"vhost": "shop", "name": "short", "pattern": "^mail", "apply-to": "queues", "priority": 0,
    "definition": {"queue-version": 2, "max-length": 50, "dead-letter-exchange": "amq.fanout"}}],
  "queues": [{"vhost": "shop", "name": "mail", "durable": true, "arguments": {"x-queue-type": "quorum"}}],
  "exchanges": [{"vhost": "shop", "name": "events", "type": "topic", "durable": true, "arguments": {}}],
  "bindings": [{"vhost": "shop", "source": "events", "destination": "mail", "destination_type": "queue",
    "routing_key": "#", "arguments": {}}]
}"##;

#[tokio::test]
async fn route_follows_bindings_and_a_misspelt_removal_fails() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let tidelog = Program::of(&cluster);
    let shop = |line: &str| tidelog.json(&words(&format!("exchange {line} --vhost shop -o json")));
    let fails = |line: &str, code: i32, text: &str| {
        refused(
            &tidelog.run(&words(&format!("exchange {line} --vhost shop")))?,
            code,
            &[text],
        )
    };
    for line in [
        "queue create shop.mail",
        "exchange create audit",
        "exchange create tax",
    ] {
        tidelog.ok(&words(line))?;
    }
    shop("create events --type topic --alternate rest")?;
    shop("create rest --type headers --internal")?;
    shop("bind events mail --key order.*")?;
    shop("bind rest mail -H version:=2")?;
    fails("create events --type fanout", 1, "inequivalent arg 'type'")?;
    fails("bind events male", NOT_FOUND, "no queue 'male'")?;
    assert_eq!(shop("list")?.as_array().map(Vec::len), Some(2));
    assert_eq!(
        shop("describe rest")?["bindings"][0]["arguments"],
        json!({"version": 2})
    );
    assert!(
        tidelog
            .ok(&words("queue describe shop.mail"))?
            .contains("order.*")
    );

    let mail = json!([{"type": "queue", "name": "shop.mail"}]);
    for default in ["", "amq.default"] {
        assert_eq!(shop(&format!("route {default} mail"))?["queues"], mail);
        assert_eq!(shop(&format!("route {default} male"))?["queues"], json!([]));
    }
    assert_eq!(shop("route events order.placed")?["queues"], mail);
    assert_eq!(shop("route events refund -H version:=2")?["queues"], mail);
    assert_eq!(shop("route events refund -H version=2")?["queues"], json!([]));

    fails("unbind events mail --key order", NOT_FOUND, "no binding")?;
    fails("delete evnts", NOT_FOUND, "did you mean \"events\"")?;
    fails("delete events --if-unused", 1, "in use")?;
    shop("unbind events mail --key order.*")?;
    assert_eq!(shop("route events order.placed")?["queues"], json!([]));
    shop("delete events rest")?;
    assert_eq!(shop("list")?, json!([]));
    Ok(())
}

#[tokio::test]
async fn queues_are_shown_as_amqp_clients_know_them() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (tidelog, admin) = (Program::of(&cluster), connect(&cluster).await?.admin());
    for (vhost, name) in [("shop", "mail"), ("shpo", "mail"), ("/", "tax.eu")] {
        admin
            .exchanges(vhost)
            .declare_queue(&QueueDeclaration::new(name))
            .await?;
    }
    tidelog.ok(&words("queue create shop.audit"))?;
    let vhosts = json!([
        {"name": "/", "prefix": "", "queue_count": 1},
        {"name": "shop", "prefix": "shop.", "queue_count": 2},
        {"name": "shpo", "prefix": "shpo.", "queue_count": 1},
    ]);
    assert_eq!(tidelog.json(&words("queue vhosts -o json"))?, vhosts);

    let names = |vhost: &str| -> Result<Vec<String>> {
        let table = tidelog.ok(&["queue", "list", "--vhost", vhost])?;
        Ok(table
            .lines()
            .skip(1)
            .map(|row| words(row)[0].to_owned())
            .collect())
    };
    assert_eq!(names("shop")?, ["audit", "mail"]);
    assert_eq!(names("/")?, ["tax.eu"]);
    let listed = tidelog.json(&words("queue list --vhost shpo -o json"))?;
    assert_eq!(listed[0]["name"], "shpo.mail");
    assert_eq!(listed[0]["amqp_name"], "mail");
    assert!(stderr(&tidelog.run(&words("queue list --vhost sho"))?).contains("queue vhosts"));

    for (queue, is_declared) in [("shop.mail", true), ("shop.audit", false)] {
        let text = tidelog.ok(&["queue", "describe", queue])?;
        assert_eq!(
            text.contains("no limit over AMQP, otherwise 30s"),
            is_declared,
            "{text}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_can_be_repeated_and_widens_no_right_unasked() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    let from_windows = |text: &str| format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    let passwords = cluster.folder().join("passwords").display().to_string();
    std::fs::write(&passwords, from_windows(&format!("ada:{PASSWORD}")))?;
    let import = |flag: &str| {
        let line = [
            "exchange",
            "import",
            "-",
            "-o",
            "json",
            "--passwords",
            &passwords,
            "--root-vhost=/",
        ];
        admin.run_with_input(&[&line[..], &words(flag)].concat(), &from_windows(EXPORT))
    };
    let login = |user: &str, password: &str| {
        Program::of(&cluster)
            .with_env("TIDELOG_USER", user)
            .with_env("TIDELOG_PASSWORD", password)
    };

    refused(
        &import("--dry-run")?,
        1,
        &["dry run", "would be imported", "and 1 left out"],
    )?;
    assert_eq!(admin.json(&words("exchange list -o json"))?, json!([]));

    let first = import("--yes")?;
    refused(&first, 1, &["was applied", ", 0 already present, and 1 left out"])?;
    assert!(stderr(&first).contains("read-permission 'bob'"), "{first:?}");
    let printed = String::from_utf8(first.stdout)?;
    assert!(!printed.contains(PASSWORD));
    let steps: Vec<Value> = printed
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    let issued = steps.iter().find_map(|step| step["password"].as_str());
    let (ada, bob) = (
        login("ada", PASSWORD),
        login("bob", issued.context("bob's password")?),
    );
    ada.ok(&words("exchange bind amq.direct mail --vhost shop"))?;
    refused(&ada.run(&words("exchange create other"))?, NOT_ALLOWED, &[])?;
    let route = words("exchange route shop.events a.b");
    refused(&bob.run(&route)?, NOT_ALLOWED, &[])?;
    for queue in ["shop.mail", "shop.missing"] {
        refused(&bob.run(&["exchange", "route", "", queue])?, NOT_ALLOWED, &[])?;
    }

    let queue = admin.json(&words("queue describe shop.mail -o json"))?;
    assert_eq!(queue["configs"]["share.max.length"], "50");
    assert_eq!(queue["declaration"]["vhost"], "shop");
    // A client declares its queue without the policy.
    let client = secure::client(&cluster, secure::ADMIN).connect().await?;
    client
        .admin()
        .exchanges("shop")
        .declare_queue(&QueueDeclaration::new("mail"))
        .await?;

    refused(&import("--yes")?, 1, &["nothing was changed"])?;
    // No rule shows that this bob is the file's.
    refused(&import("--widen-rights")?, 1, &["1 left out"])?;
    let second = import("--widen-rights --same-users")?;
    assert!(second.status.success(), "{second:?}");
    assert!(stderr(&second).contains("applied: 1 item imported"), "{second:?}");
    assert!(bob.ok(&route)?.contains("shop.mail"));
    Ok(())
}
