//! Other makers' serializers exchange records with the command line: at a secure broker, and at an
//! open cluster whose brokers are killed in turn. The programs are in `tests/clients/schemas`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{node, sources};
use tidelog_tests::program::Program;
use tidelog_tests::{python, schemas, secure};

type Launcher = Box<dyn Fn() -> Command>;

async fn launcher(folder: &Path, name: &str) -> Result<Launcher> {
    let folder = folder.join(format!("serializers-{name}"));
    Ok(match name {
        "python" => Box::new(schemas::python_program(&python::scratch()?)?),
        "node" => {
            let script = node::install("clients/schemas", folder)
                .await?
                .join("serializers.js");
            Box::new(move || {
                let mut command = Command::new("node");
                command.arg(&script);
                command
            })
        }
        _ => {
            std::fs::create_dir_all(&folder)?;
            for file in ["go.mod", "main.go"] {
                std::fs::copy(schemas::programs().join("go").join(file), folder.join(file))?;
            }
            sources::shell(&folder, "go build -mod=mod -o serializers").await?;
            Box::new(move || Command::new(folder.join("serializers")))
        }
    })
}

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let mut open = Cluster::prepare(3, false, &schemas::LISTEN)?;
    open.start_all()?;
    open.wait_ready(READY).await?;
    let closed = secure::start(1, &schemas::LISTEN).await?;
    let password = secure::create_user(&closed, "service", &[("write", "topic:*")])?;
    let ca = secure::certs(&closed).join("ca.crt");
    let is_chosen = |name: &&str| only.is_empty() || only.iter().any(|start| name.starts_with(start));
    for name in ["python", "node", "go"].into_iter().filter(is_chosen) {
        let program = launcher(folder, name).await?;
        let trusting = || {
            let mut command = program();
            command.env("SSL_CERT_FILE", &ca).env("NODE_EXTRA_CA_CERTS", &ca);
            command
        };
        let urls = schemas::urls(&closed, &format!("https://service:{password}@"))?;
        schemas::create_topics(&secure::admin(&closed), name)?;
        schemas::exchange(&secure::admin(&closed), &trusting, &urls, name)
            .with_context(|| format!("{name}, secure"))?;
        for id in 1..=3 {
            let (urls, prefix) = (schemas::urls(&open, "http://")?, format!("{name}{id}"));
            schemas::create_topics(&Program::of(&open), &prefix)?;
            open.broker(id).kill()?;
            schemas::exchange(&Program::of(&open), &program, &urls, &prefix)
                .with_context(|| format!("{name}, without broker {id}"))?;
            open.broker(id).start()?;
            open.wait_ready(READY).await?;
        }
        println!("serializers: {name} passed");
    }
    Ok(())
}
