//! Follows the README from `docker compose up` to a group of two members.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use tidelog_tests::program::examples;
use tidelog_toolkit::admin::{AdminExt as _, each_partition};
use tokio::process::{Child, Command};

use super::*;

/// Lets `docker compose` act on the test's project, with whichever program is installed.
const DOCKER: &str = "docker() { shift; docker-compose \"$@\"; }\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_instance_takes_half_the_partitions() -> Result<()> {
    let (root, folder) = (checkout::root(), tempfile::tempdir()?);
    let compose = Compose::of("docker-compose.yml", &image()?)?;
    let block = |mark| Document::read_marked(&root, "README.md", mark).map(|page| page.script());
    let shell = |text: &str| tokio::task::block_in_place(|| compose.shell(&root, &format!("{DOCKER}{text}")));
    let start = block("sh compose")?;
    let printed = shell(&start)?;
    ensure!(printed.ends_with("order placed"), "{printed}");

    let client = Client::builder(BOOTSTRAP).connect().await?;
    let outputs = ["first", "second"].map(|name| folder.path().join(name));
    let mut first = instance(&outputs[0])?;
    members_own(&client, &[6]).await?;
    let _second = instance(&outputs[1])?;
    members_own(&client, &[3, 3]).await?;

    let function = start.lines().find(|line| line.starts_with("cli()"));
    let function = function.context("README.md does not define `cli`")?;
    shell(&format!("{function}\n{}", block("sh members")?))?;
    let [one, two] = wait::until("the instances to print the orders", TIMEOUT, async || {
        let shares = [
            partitions_of_orders(&outputs[0])?,
            partitions_of_orders(&outputs[1])?,
        ];
        ensure!(shares.concat().len() == 30, "{shares:?}");
        Ok(shares.map(BTreeSet::from_iter))
    })
    .await?;
    ensure!(
        one.len() == 3 && two.len() == 3 && one.is_disjoint(&two),
        "{one:?} and {two:?}"
    );

    first.kill().await?;
    members_own(&client, &[6]).await
}

fn instance(output: &Path) -> Result<Child> {
    let mut program = Command::new(examples()?.join("shipping"));
    Ok(program.stdout(File::create(output)?).kill_on_drop(true).spawn()?)
}

/// Waits until the group's members own these numbers of partitions.
async fn members_own(client: &Client, expected: &[usize]) -> Result<()> {
    wait::until("the members to own their partitions", TIMEOUT, async || {
        let group = client.admin().tools().describe_group("shipping").await?;
        let counts: Vec<_> = group
            .members
            .iter()
            .map(|member| each_partition(&member.assigned).count())
            .collect();
        ensure!(counts == expected, "{group:?}");
        Ok(())
    })
    .await
}

/// Returns the partition of each numbered order that an instance has printed.
fn partitions_of_orders(output: &Path) -> Result<Vec<u32>> {
    let partition = |line: &str| {
        let (partition, value) = line.strip_prefix("partition ")?.split_once(':')?;
        partition
            .parse()
            .ok()
            .filter(|_| value.contains(char::is_numeric))
    };
    Ok(fs::read_to_string(output)?
        .lines()
        .filter_map(partition)
        .collect())
}
