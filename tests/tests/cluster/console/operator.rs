//! The calls for brokers, moves, users and quotas: their rights, and their answers to mistakes.

use anyhow::Result;
use serde_json::{Value, json};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::Program;
use tidelog_tests::secure;

use super::calls::conforms;

fn run(program: &Program, words: &str) -> Result<String> {
    program.ok(&words.split(' ').collect::<Vec<_>>())
}

fn patch(api: &Api, path: &str, body: &Value) -> Result<Value> {
    api.call("PATCH", path, body.to_string())?.ok()
}

#[tokio::test]
async fn operator_calls_need_the_rights_of_their_grpc_calls() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    run(&admin, "user create ada --no-password")?;
    let ada = Api::of(&cluster.brokers()[0]).with_token(&run(&admin, "token create ada")?);

    // Asking for rights, or for a broker without its details, is no refusal.
    let none = json!({"cluster": [], "topic": [], "group": []});
    assert_eq!(ada.get("rights?topic=t&group=g")?, none);
    assert_eq!(ada.get("brokers/1")?["broker"]["disk_free_bytes"], Value::Null);
    assert_eq!(admin.json(&["acl", "refused", "-o", "json"])?, json!([]));

    let questions = ["moves", "brokers/1/replicas", "users", "users/ada", "rules"];
    let changes = [
        ("PATCH", "moves", r#"{"bytes_per_second":"1MiB"}"#),
        ("PATCH", "quotas/ada", r#"{"fetch_bytes_per_second":1024}"#),
    ];
    for (right, calls) in [
        ("describe", questions.map(|path| ("GET", path, "")).to_vec()),
        (
            "describe-configs",
            vec![("GET", "quotas", ""), ("GET", "quotas/ada", "")],
        ),
        ("alter", vec![changes[0]]),
        ("alter-configs", vec![changes[1]]),
    ] {
        let grant = format!("acl add ada {right} cluster");
        for (method, path, body) in &calls {
            ada.call(method, path, body)?.is_refusal(403, &grant)?;
        }
        run(&admin, &grant)?;
        for (method, path, body) in &calls {
            ada.call(method, path, body)?.ok()?;
        }
    }
    for path in ["users", "users/ada", "rules"] {
        ada.call("POST", path, "{}")?.is_refusal(405, "POST")?;
        ada.call("DELETE", path, "")?.is_refusal(405, "DELETE")?;
    }
    Ok(())
}

#[tokio::test]
async fn shared_limits_name_their_holders_only_to_operators() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    run(&admin, "user create ada --no-password")?;
    let ada = Api::of(&cluster.brokers()[0]).with_token(&run(&admin, "token create ada")?);
    assert_eq!(ada.get("brokers/1")?["shared_limits"], Value::Null);

    run(&admin, "acl add ada all cluster topic:orders")?;
    ada.post("topics", &json!({"name": "orders", "partitions": 99}))?;
    for limits in [
        ada.get("brokers/1")?["shared_limits"].take(),
        admin.json(&["cluster", "limits", "-o", "json"])?,
    ] {
        let mut all = limits.as_array().into_iter().flatten();
        let largest = all
            .find(|one| one["name"] == "partitions")
            .map(|one| &one["holders"][0]);
        assert_eq!(
            largest,
            Some(&json!({"name": "user:ada", "held": 99})),
            "{limits}"
        );
    }
    let table = run(&admin, "cluster limits")?;
    assert!(
        table.contains("user:ada (99)") && !table.contains("polls"),
        "{table}"
    );
    assert!(run(&admin, "cluster limits -o wide")?.contains("polls"));
    Ok(())
}

#[tokio::test]
async fn rights_follow_prefixes_denies_and_the_cluster() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    run(&admin, "user create ada --no-password")?;
    let ada = Api::of(&cluster.brokers()[0]).with_token(&run(&admin, "token create ada")?);
    run(&admin, "acl add ada read topic:eu-* group:mailer")?;
    let rights = ada.get("rights?topic=eu-orders&group=mailer")?;
    let reading = json!(["read", "describe"]);
    assert_eq!(rights, json!({"cluster": [], "topic": reading, "group": reading}));

    run(&admin, "acl add ada all cluster")?;
    run(&admin, "acl add ada delete topic:kept --deny")?;
    assert_eq!(
        ada.get("rights?topic=other")?["topic"],
        json!(["create", "delete"])
    );
    assert_eq!(ada.get("rights?topic=kept")?["topic"], json!(["create"]));
    assert_eq!(ada.get("rights?topic=no%20name")?["topic"], json!([]));
    Ok(())
}

#[tokio::test]
async fn rates_take_units_and_mistakes_change_nothing() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster.brokers()[0]);
    let both = json!({"produce_bytes_per_second": "2MiB/s", "fetch_bytes_per_second": "300"});
    assert_eq!(patch(&api, "quotas/eve", &both)?["unknown_users"], json!(["eve"]));
    patch(&api, "quotas/eve", &json!({"fetch_bytes_per_second": null}))?;
    patch(&api, "moves", &json!({"bytes_per_second": "3 KiB"}))?;
    for rate in [
        json!(0),
        json!(-1),
        json!(1.5),
        json!("fast"),
        json!(""),
        json!("99999999TiB"),
        json!([]),
    ] {
        for (path, field) in [
            ("moves", "bytes_per_second"),
            ("quotas/eve", "produce_bytes_per_second"),
        ] {
            api.call("PATCH", path, json!({ field: rate }).to_string())?
                .is_refusal(400, field)?;
        }
    }
    for (method, path, body, status, words) in [
        ("PATCH", "moves", "{}", 400, "bytes_per_second"),
        ("PATCH", "quotas/eve", "{}", 400, "changes nothing"),
        (
            "PATCH",
            "quotas/a%20b",
            r#"{"fetch_bytes_per_second":1}"#,
            400,
            "name",
        ),
        (
            "POST",
            "moves/cancel",
            r#"{"partition":0}"#,
            400,
            "needs a `topic`",
        ),
        ("POST", "moves/cancel", r#"{"topc":"t"}"#, 400, "topc"),
        ("POST", "moves/cancel", r#"{"topic":"t"}"#, 404, "does not exist"),
        ("GET", "moves?limit=1001", "", 400, "1 to 1000"),
        ("GET", "brokers/9", "", 404, "broker 9"),
        ("GET", "brokers/9/replicas", "", 404, "broker 9"),
        ("GET", "history/brokers/9", "", 404, "broker 9"),
        ("GET", "brokers/one", "", 400, "one"),
        ("GET", "users/eve", "", 404, "user eve does not exist"),
    ] {
        api.call(method, path, body)?.is_refusal(status, words)?;
    }
    let own = json!({"user": "eve", "produce_bytes_per_second": 2 << 20, "fetch_bytes_per_second": null, "stored_bytes": null});
    assert_eq!(api.get("quotas/eve")?, json!({"own": own, "default": null}));
    assert_eq!(api.get("moves")?["bytes_per_second"], 3072);
    patch(&api, "moves", &json!({"bytes_per_second": null}))?;
    assert_eq!(api.get("moves")?["bytes_per_second"], 64 << 20);
    Ok(())
}

#[tokio::test]
async fn move_is_listed_as_described_and_cancelled_only_by_right() -> Result<()> {
    let cluster = secure::start(3, &[]).await?;
    let admin = secure::admin(&cluster);
    run(&admin, "user create ada --no-password")?;
    run(&admin, "acl add ada describe cluster")?;
    let ada = Api::of(&cluster.brokers()[0]).with_token(&run(&admin, "token create ada")?);
    run(&admin, "topic create t --partitions 1 --replication-factor 1")?;
    run(&admin, "topic move t --partition 0 --to 1")?;
    run(&admin, "cluster moves --wait")?;
    run(&admin, "cluster moves --rate 1KiB")?;
    // This is more than a copy gets before the rate holds it back.
    let lines = format!("{}\n", "x".repeat(256 * 1024)).repeat(16);
    let produced = admin.run_with_input(&["produce", "t", "--compression", "none"], &lines)?;
    assert!(produced.status.success(), "{produced:?}");
    run(&admin, "topic move t --partition 0 --to 2")?;

    let (moves, file) = (ada.get("moves")?, ada.get("openapi.json")?);
    let schema = &file["paths"]["/moves"]["get"]["responses"]["200"]["content"]["application/json"]["schema"];
    conforms(&moves, schema, &file)?;
    assert_eq!(
        (&moves["moving"], &moves["transfers"][0]["to"]),
        (&json!(1), &json!(2))
    );
    ada.call("POST", "moves/cancel", "{}")?
        .is_refusal(403, "acl add ada alter cluster")?;
    run(&admin, "acl add ada alter cluster")?;
    assert_eq!(ada.post("moves/cancel", &json!({}))?["cancelled"], 1);
    assert_eq!(ada.post("moves/cancel", &json!({}))?["cancelled"], 0);
    Ok(())
}
