//! Tests `deploy/bucket.yml`, from the check to a restore onto empty volumes.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tidelog_tests::bucket::Garage;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::*;

const COMPOSE: &str = "docker-compose -f docker-compose.yml -f deploy/bucket.yml";

/// Lets the containers reach the store, at the host's address in their own network.
async fn forward(gateway: IpAddr, store: SocketAddr) -> Result<AbortOnDropHandle<()>> {
    let listener = TcpListener::bind((gateway, store.port())).await?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((mut inner, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut inner, &mut TcpStream::connect(store).await?).await
            });
        }
    })))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_go_back_to_a_point_of_their_bucket() -> Result<()> {
    let garage = Garage::start(Path::new(env!("CARGO_TARGET_TMPDIR"))).await?;
    let (compose, keys) = (
        Compose::of("docker-compose.yml", &image()?)?,
        tempfile::tempdir()?,
    );
    std::fs::write(
        keys.path().join("credentials"),
        std::fs::read(garage.credentials())?,
    )?;
    std::fs::write(keys.path().join("key"), "5a".repeat(32))?;
    std::fs::set_permissions(keys.path(), std::fs::Permissions::from_mode(0o755))?;
    let shell = |script: &str| tokio::task::block_in_place(|| compose.shell(&checkout::root(), script));
    let gateway = shell(
        "docker-compose up --no-start >&2 && docker network inspect \"${COMPOSE_PROJECT_NAME}_default\" \
         -f '{{(index .IPAM.Config 0).Gateway}}'",
    )?;
    let _forwarder = forward(gateway.parse()?, garage.address()).await?;
    shell(&format!(
        "set -euo pipefail
         export TIDELOG_BUCKET_KEYS={} TIDELOG_BOOTSTRAP={} TIDELOG__BUCKET__URL=s3://logs/prod
         export TIDELOG__BUCKET__OPTIONS__ENDPOINT=http://{gateway}:{} TIDELOG__BUCKET__OPTIONS__REGION={}
         export TIDELOG__BUCKET__OPTIONS__ALLOW_HTTP=true TIDELOG__BUCKET__INTERVAL_MS=1000
         {COMPOSE} up -d
         tidelog cluster health --wait 90s
         tidelog bucket check
         tidelog topic create clicks --partitions 1
         seq 100 | tidelog produce clicks
         tidelog bucket status --wait 90s
         export TIDELOG__BUCKET__RECOVER_AT=$(date -u +%FT%T.%3NZ)
         tidelog topic trim clicks --to 50
         export TIDELOG__BUCKET__RECOVER=$(tidelog bucket status --wait 90s -o json | jq -r .cluster_id)
         {COMPOSE} rm --stop --force
         docker volume rm $(docker volume ls -q -f name=\"${{COMPOSE_PROJECT_NAME}}_\")
         {COMPOSE} up -d
         tidelog cluster health --wait 2m
         tidelog consume clicks --from beginning --until-end | diff - <(seq 100)",
        keys.path().display(),
        BOOTSTRAP.join(","),
        garage.address().port(),
        Garage::REGION,
    ))?;
    compose.down()
}

#[test]
fn file_passes_on_every_documented_option() -> Result<()> {
    let file = std::fs::read_to_string(checkout::path("deploy/bucket.yml"))?;
    let source = std::fs::read_to_string(checkout::path("docs/reference/configuration.md"))?;
    let rows = source.lines().filter(|line| {
        ["| all but a directory |", "| S3 |", "| Azure |"]
            .iter()
            .any(|start| line.starts_with(start))
    });
    let names = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let names = names.filter_map(|text| text.split('=').next());
    let names: Vec<_> = names.filter(|name| name.contains('_')).collect();
    assert!(names.len() >= 9, "{names:?}");
    for name in names {
        assert!(
            file.contains(&format!("OPTIONS__{}:", name.to_uppercase())),
            "{name}"
        );
    }
    Ok(())
}
