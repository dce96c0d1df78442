//! Our tests of two Node clients, kafkajs and @platformatic/kafka. The scripts are in
//! `tests/clients/node`.

use std::path::Path;

use anyhow::Result;
use tidelog_proving::suites::brokers::{self, UnknownTopics};
use tidelog_proving::suites::list;
use tidelog_tests::kafka;
use tokio::process::Command;

use crate::by_name::Suite;

const LIST: &str = include_str!("../../../../tests/judges/node.txt");

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let listed = list::read(LIST, only)?;
    let scripts = kafka::node::scripts().await?;
    let cluster = brokers::serve(UnknownTopics::Refused).await?;
    let addresses = kafka::addresses(&cluster)?;
    let run = |library: &str, tests: &[&str]| {
        let mut command = Command::new("node");
        command
            .arg(scripts.join(format!("{library}.js")))
            .arg(&addresses)
            .args(tests);
        command
    };
    let suite = Suite {
        name: "node",
        listed,
        run: &run,
        parse_result,
    };
    suite.judge(folder).await
}

/// Parses `PASSED NAME` or `FAILED NAME`.
fn parse_result(line: &str) -> Option<(&str, bool)> {
    match line.split_once(' ')? {
        ("PASSED", test) => Some((test, true)),
        ("FAILED", test) => Some((test, false)),
        _ => None,
    }
}
