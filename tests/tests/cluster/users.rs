//! The commands and client calls for users, tokens, rules and quotas, at an open cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::json;
use tidelog_client::{Client, ErrorCode};
use tidelog_proto::v1::security_change::Change;
use tidelog_proto::v1::security_client::SecurityClient;
use tidelog_proto::v1::{AlterSecurityRequest, SecurityChange};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::secure;
use tidelog_toolkit::admin::{AclRule, AdminExt as _, Password, secret_of};
use tidelog_types::AclOperation;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_printed_once_and_never_logged() -> Result<()> {
    const CHOSEN: &str = "correct horse battery";
    let mut cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    let password = program.ok(&words("user create billing"))?;
    ensure!(password.trim().len() == 32, "{password:?}");
    let again = program.run(&words("user create billing"))?;
    refused(&again, 1, &["already exists", "change the user's password"])?;
    ensure!(again.stdout.is_empty());
    refused(&program.run(&words("user password ada"))?, 4, &["does not exist"])?;
    let from_stdin = words("user create ada --password-stdin");
    refused(
        &program.run_with_input(&from_stdin, "short\n")?,
        1,
        &["12 to 255"],
    )?;
    let chosen = program.run_with_input(&from_stdin, &format!("{CHOSEN}\n"))?;
    ensure!(chosen.status.success() && chosen.stdout.is_empty(), "{chosen:?}");
    program.ok(&words("user password ada --no-password"))?;
    let both = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    program.ok(&words("user root-vhost billing old"))?;
    let users = json!([
        {"user": "ada", "mechanisms": [], "has_imported_password": false, "root_vhost": null},
        {"user": "billing", "mechanisms": both, "has_imported_password": false, "root_vhost": "old"},
    ]);
    assert_eq!(program.json(&words("user list -o json"))?, users);

    let created = program.json(&words("token create billing --note export -o json"))?;
    let (token, id) = created["token"]
        .as_str()
        .zip(created["id"].as_str())
        .context("a token")?;
    program.ok(&words("token create ada"))?;
    let listed = program.ok(&words("token list billing"))?;
    ensure!(listed.lines().count() == 2 && listed.contains(id), "{listed}");
    let mistaken = program.run(&["token", "revoke", token])?;
    refused(&mistaken, 2, &["16 hex digits"])?;
    program.ok(&["token", "revoke", id])?;
    refused(
        &program.run(&["token", "revoke", id])?,
        4,
        &["no token has the id"],
    )?;
    program.ok(&words("user delete ada"))?;
    assert_eq!(program.json(&words("token list -o json"))?, json!([]));
    refused(&program.run(&words("user delete ada"))?, 4, &["does not exist"])?;

    cluster.broker(1).stop().await?;
    let log = json!(cluster.broker(1).log_lines()?).to_string();
    assert_eq!(log.matches("security changed").count(), 8, "{log}");
    assert_eq!(
        log.matches(r#""target":"tidelog_broker::audit""#).count(),
        8,
        "{log}"
    );
    let printed = [log, listed, stderr(&mistaken), stderr(&chosen)].concat();
    for secret in [password.trim(), token, CHOSEN] {
        ensure!(!printed.contains(secret), "{secret} was printed");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_keys_are_printed_once_and_go_with_their_user() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    let run = |line| program.run(&words(line));
    refused(&run("access-key create ada")?, 4, &["does not exist"])?;
    program.ok(&words("user create ada --no-password"))?;
    refused(
        &run("access-key create ada --expires-in 4000d")?,
        1,
        &["ten years"],
    )?;
    let variables = program.ok(&words("access-key create ada"))?;
    let (first_id, first_secret) = variables
        .trim_end()
        .strip_prefix("AWS_ACCESS_KEY_ID=")
        .and_then(|rest| rest.split_once("\nAWS_SECRET_ACCESS_KEY="))
        .context("two variables")?;
    let mut created = program.json(&words("access-key create ada --note celery -o json"))?;
    let fields = created.as_object_mut().context("an object")?;
    let secret = fields.remove("secret").context("a secret")?;
    fields.remove("lagging_brokers");
    let secrets = [first_secret, secret.as_str().context("a text")?];
    let mistaken = program.run(&["access-key", "revoke", first_secret])?;
    refused(&mistaken, 2, &["16 hex digits"])?;
    let revoke = ["access-key", "revoke", first_id];
    program.ok(&revoke)?;
    refused(&program.run(&revoke)?, 4, &["no access key has the id"])?;

    cluster.broker(1).stop().await?;
    cluster.start_all()?;
    cluster.wait_ready(Duration::from_mins(1)).await?;
    assert_eq!(program.json(&words("access-key list -o json"))?, json!([created]));
    assert_eq!(program.json(&words("access-key list bob -o json"))?, json!([]));
    assert_eq!(program.json(&words("token list -o json"))?, json!([]));
    program.ok(&words("user delete ada"))?;
    assert_eq!(program.json(&words("access-key list -o json"))?, json!([]));

    cluster.broker(1).stop().await?;
    let printed = json!(cluster.broker(1).log_lines()?).to_string() + &stderr(&mistaken);
    for change in ["create", "revoke"] {
        ensure!(
            printed.contains(&format!("{change} access key {first_id}")),
            "{printed}"
        );
    }
    for secret in secrets {
        ensure!(secret.len() == 40 && secret.bytes().all(|byte| byte.is_ascii_alphanumeric()));
        ensure!(!printed.contains(secret), "{secret} was printed");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_and_quotas_are_listed_as_they_were_written() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    let table = |line| {
        let text = program.ok(&words(line))?;
        let rows = text
            .lines()
            .skip(1)
            .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "));
        anyhow::Ok(rows.collect::<Vec<_>>())
    };
    let added = program.run(&words("acl add ada read,describe topic:eu-* cluster"))?;
    ensure!(
        added.status.success() && stderr(&added).contains("user ada does not exist"),
        "{added:?}"
    );
    program.ok(&words("acl add * all group:* --deny --host 192.0.2.1"))?;
    program.ok(&words("acl remove ada read cluster"))?;
    let partly_missing = program.run(&words("acl remove ada read,write topic:eu-*"))?;
    refused(
        &partly_missing,
        4,
        &["does not exist", "allow ada write topic:eu-*"],
    )?;
    refused(
        &program.run(&words("acl add ada read topic:*-eu"))?,
        2,
        &["is not a valid topic pattern"],
    )?;
    let rules = [
        "* deny all group:* 192.0.2.1",
        "ada allow read topic:eu-* *",
        "ada allow describe topic:eu-* *",
        "ada allow describe cluster *",
    ];
    assert_eq!(table("acl list")?, rules);
    assert_eq!(table("acl list *")?, rules[..1]);
    assert_eq!(program.json(&words("acl refused -o json"))?, json!([]));

    program.ok(&words("quota set * --fetch 1MiB"))?;
    program.ok(&words("quota set ada --produce 2KiB --fetch 3KiB"))?;
    program.ok(&words("quota remove ada --fetch"))?;
    refused(
        &program.run(&words("quota set ada --produce 0"))?,
        2,
        &["rate of 0"],
    )?;
    assert_eq!(table("quota list")?, ["* - 1.00 MiB/s", "ada 2.00 KiB/s -"]);
    program.ok(&words("quota remove *"))?;
    assert_eq!(table("quota list")?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_list_is_paged_and_every_change_is_logged() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    let rule = |number| {
        Ok(AclRule::allow(
            "ada",
            AclOperation::Read,
            format!("topic:t{number:04}").parse()?,
        ))
    };
    let rules = (0..1100).map(rule).collect::<Result<Vec<_>>>()?;
    let too_many = admin
        .tools()
        .add_acls(rules.clone())
        .await
        .err()
        .context("over 500 rules")?;
    assert_eq!(too_many.code(), Some(ErrorCode::InvalidRequest));
    for part in rules.chunks(500) {
        admin.tools().add_acls(part.to_vec()).await?;
    }
    assert_eq!(admin.tools().list_acls(None).await?, rules);
    admin.tools().revoke_certificate([7; 32], i64::MAX).await?;
    assert_eq!(
        admin.tools().list_revoked_certificates().await?[0].digest[..],
        [7; 32]
    );
    cluster.broker(1).stop().await?;
    let log = json!(cluster.broker(1).log_lines()?).to_string();
    assert_eq!(log.matches("add rule: allow ada read").count(), rules.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_returns_when_applied_or_names_lagging_broker() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    let created = admin.tools().create_user("ada", Password::Random).await?;
    let password = secret_of(&created).context("a password")?;
    ensure!(!format!("{created:?}").contains(password));
    assert_eq!(created.lagging_brokers, [0; 0]);
    // Successive calls go to different brokers.
    for _ in 0..6 {
        assert_eq!(admin.tools().list_users().await?.len(), 1);
    }

    let leader = admin
        .tools()
        .describe_cluster()
        .await?
        .leader()
        .context("a leader")?;
    let (paused, address) = (leader % 3 + 1, cluster.broker(leader).client_address());
    let channel = tonic::transport::Channel::from_shared(format!("http://{address}"))?;
    let channel = channel.timeout(Duration::from_secs(30)).connect().await?;
    let deletion = Change::DeleteUser("ada".to_owned());
    let request = AlterSecurityRequest {
        changes: vec![SecurityChange {
            change: Some(deletion),
        }],
        ignore_missing: false,
    };
    cluster.broker(paused).signal(Signal::STOP)?;
    let response = SecurityClient::new(channel).alter(request).await;
    cluster.broker(paused).signal(Signal::CONT)?;
    let response = response?.into_inner();
    assert_eq!((response.error, response.lagging_brokers), (None, vec![paused]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_from_a_file_works_or_its_fault_is_named() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    let file = admin.ok(&words("user create ada"))?;
    for password in [file.clone(), file.replace('\n', "\r\n")] {
        let ada = Program::of(&cluster).with_env("TIDELOG_USER", "ada");
        ada.with_env("TIDELOG_PASSWORD", password)
            .ok(&words("topic list"))?;
    }
    let marked = admin.run_with_input(
        &words("user create bob --password-stdin"),
        "\u{feff}correct-horse-7\r\n",
    )?;
    refused(&marked, 2, &["byte order mark"])
}
