//! Users from RabbitMQ keep their passwords, and their vhost `/`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::{self, Flag};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::steps::queues::TIMEOUT;
use tidelog_tests::steps::schemas::words;
use tidelog_tests::{amqp, secure, wait};

const PASSWORD: &str = "short";
/// Users with that password and the salt `salt`, by MD5, SHA-256 and SHA-512.
const USERS: [(&str, &str); 3] = [
    ("ada", "c2FsdKnPRlVwgU50Wv1TX9fy0yU="),
    ("bob", "c2FsdC+z4xcHOEW9759n/yBHX2DGzdvhbibHXa1cut5XKqwJ"),
    (
        "eve",
        "c2FsdLj/PW7Xfit4l2WmCATeX3mluKbLvyWNXo/l1l58DBN0/rXj4eCEUlMNypayNPpSbdQkvTm9ysl9oKNOSc27YOo=",
    ),
];

fn export() -> String {
    let permission =
        |user, vhost| json!({"user": user, "vhost": vhost, "configure": ".*", "write": ".*", "read": ".*"});
    let export = json!({
        "users": USERS.map(|(name, hash)| json!({"name": name, "password_hash": hash})),
        "permissions": [permission("ada", "/"), permission("bob", "mail")],
        "queues": [{"vhost": "/", "name": "mail.send"}, {"vhost": "mail", "name": "send"}],
    });
    export.to_string()
}

fn import(admin: &Program, export: &str) -> Result<std::process::Output> {
    admin.run_with_input(&words("exchange import - --yes"), export)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_logins_outlast_the_replacement_of_their_hash() -> Result<()> {
    let cluster = secure::start(1, &amqp::LISTEN).await?;
    let (admin, broker) = (secure::admin(&cluster), &cluster.brokers()[0]);
    let imported = import(&admin, &export())?;
    ensure!(imported.status.success(), "{imported:?}");
    let address = amqp::address(broker)?;
    let open = async |user, password| AmqpClient::open(&address, None, Login::Password(user, password)).await;
    let users =
        || -> Result<Vec<Value>> { Ok(serde_json::from_value(admin.json(&words("user list -o json"))?)?) };
    assert!(open("ada", "wrong").await.is_err());
    assert!(
        users()?
            .iter()
            .all(|user| user["has_imported_password"] == true && user["mechanisms"] == json!([]))
    );

    let mut ada = open("ada", PASSWORD).await?;
    open("bob", PASSWORD).await?;
    // This is `eve:short`.
    let console = Api::of(broker)
        .with("authorization", "Basic ZXZlOnNob3J0")
        .post("login", &json!({}))?;
    let console = Api::of(broker).with_token(console["token"].as_str().context("a token")?);
    wait::until("the verifiers", TIMEOUT, async || {
        let users = users()?;
        ensure!(
            users
                .iter()
                .all(|user| user["mechanisms"][1].is_string() && user["has_imported_password"] == false),
            "{users:?}"
        );
        Ok(())
    })
    .await?;
    ada.declare("later", Flag::Durable).await?;
    console.get("session")?;
    open("eve", PASSWORD).await?;

    admin.ok(&words("user password ada"))?;
    assert!(ada.closure().await?.ends_connection);
    admin.ok(&words("user password eve"))?;
    assert!(console.get("session").is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_rights_in_the_root_vhost_reach_nothing_else() -> Result<()> {
    let cluster = secure::start(1, &amqp::LISTEN).await?;
    let (admin, address) = (secure::admin(&cluster), amqp::address(&cluster.brokers()[0])?);
    admin.ok(&words("topic create salaries"))?;
    for _ in 0..2 {
        let imported = import(&admin, &export())?;
        ensure!(imported.status.success(), "{imported:?}");
    }
    let open =
        async |user, vhost| AmqpClient::open_in(vhost, &address, None, Login::Password(user, PASSWORD)).await;
    let (mut ada, mut bob) = (open("ada", "/").await?, open("bob", "mail").await?);
    ada.put("", "mail.send", "for ada").await?;
    bob.put("", "send", "for bob").await?;
    assert_eq!(bob.take("send").await?.text(), "for bob");
    assert_eq!(ada.take("mail.send").await?.text(), "for ada");
    ada.declare("salaries", Flag::Durable).await?;
    admin.ok(&words("topic describe root.salaries"))?;
    for (user, vhost, queue) in [
        ("ada", "mail", "send"),
        ("bob", "/", "mail.send"),
        ("bob", "root", "mail.send"),
    ] {
        assert_eq!(
            open(user, vhost).await?.refusal(methods::get(queue)).await?.code,
            403
        );
    }

    admin.ok(&words("user root-vhost ada /"))?;
    assert_eq!(
        open("ada", "/")
            .await?
            .refusal(methods::get("mail.send"))
            .await?
            .code,
        403
    );
    let clash = json!({"queues": [{"vhost": "/", "name": "mail.send"}]}).to_string();
    // Other users still have the moved vhost, so a file without users must name its place.
    refused(&import(&admin, &clash)?, 1, &["--root-vhost with root or /"])?;
    let clash = admin.run_with_input(&words("exchange import - --yes --root-vhost /"), &clash)?;
    assert!(
        stderr(&clash).contains("that of a queue in vhost 'mail'"),
        "{clash:?}"
    );
    refused(&clash, 1, &["1 left out"])?;
    admin.ok(&words("acl add ada all topic:mail.* group:mail.*"))?;
    let declare = methods::declare("mail.send", Flag::Durable);
    assert_eq!(open("ada", "/").await?.refusal(declare).await?.code, 406);
    Ok(())
}
