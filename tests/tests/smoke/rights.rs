//! The command line on a secure cluster: the least rights that suffice, and the refusals without
//! them.

use anyhow::{Result, ensure};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::secure;

/// Exit code of a command that lacks a right.
const NOT_ALLOWED: i32 = 6;

#[tokio::test]
async fn commands_name_each_missing_right_and_need_no_other() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    admin.ok(&["topic", "create", "orders"])?;
    let user = |name: &str| {
        secure::cert(&cluster, &["--user", name])?;
        secure::create_user(&cluster, name, &[])?;
        anyhow::Ok(Program::of(&cluster).with_env("TIDELOG_CERTS", secure::certs(&cluster).join(name)))
    };
    let (writer, reader) = (user("writer")?, user("reader")?);
    let produce = |program: &Program| program.run_with_input(&["produce", "orders"], "one\n");
    let consume = [
        "consume", "orders", "--group", "shipping", "--from", "earliest", "-n", "1",
    ];

    refused(
        &produce(&writer)?,
        NOT_ALLOWED,
        &["acl add writer describe topic:orders"],
    )?;
    admin.ok(&["acl", "add", "writer", "write", "topic:orders"])?;
    let produced = produce(&writer)?;
    ensure!(produced.status.success(), "{}", stderr(&produced));
    let alone = ["consume", "orders", "--from", "earliest", "-n", "1"];
    refused(
        &writer.run(&alone)?,
        NOT_ALLOWED,
        &["acl add writer read topic:orders"],
    )?;

    admin.ok(&["acl", "add", "reader", "read", "topic:orders"])?;
    refused(&produce(&reader)?, NOT_ALLOWED, &["acl add reader write topic:"])?;
    refused(
        &reader.run(&consume)?,
        NOT_ALLOWED,
        &["acl add reader", "group:shipping"],
    )?;
    admin.ok(&["acl", "add", "reader", "read", "group:shipping"])?;
    assert_eq!(reader.ok(&consume)?.trim(), "one");
    admin.ok(&["acl", "add", "writer", "describe", "cluster"])?;
    ensure!(writer.ok(&["group", "list"])?.contains("shipping"));
    let lag = writer.run(&["group", "lag"])?;
    ensure!(
        lag.status.success() && stderr(&lag).contains("describe group:shipping"),
        "{lag:?}"
    );
    let everything = ["consume", "--topic-regex", ".*", "--group", "shipping"];
    refused(&reader.run(&everything)?, NOT_ALLOWED, &["describe 'topic:*'"])?;
    refused(
        &reader.run(&["cluster", "health"])?,
        NOT_ALLOWED,
        &["describe cluster"],
    )
}
