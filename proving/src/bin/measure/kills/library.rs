//! The client libraries, and the probe program of each in `tests/clients`.

use std::path::PathBuf;

use anyhow::Result;
use tidelog_tests::kafka::java::{self, ClassPath};
use tidelog_tests::kafka::{node, sources};
use tidelog_tests::{checkout, python};
use tokio::process::Command;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Library {
    Tidelog,
    Librdkafka,
    KafkaPython,
    Aiokafka,
    Java,
    FranzGo,
    Sarama,
    KafkaGo,
    Kafkajs,
    Platformatic,
}

impl Library {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Tidelog => "tidelog",
            Self::Librdkafka => "librdkafka",
            Self::KafkaPython => "kafka-python",
            Self::Aiokafka => "aiokafka",
            Self::Java => "java",
            Self::FranzGo => "franz-go",
            Self::Sarama => "sarama",
            Self::KafkaGo => "kafka-go",
            Self::Kafkajs => "kafkajs",
            Self::Platformatic => "platformatic",
        }
    }

    /// Installs the library and builds its probe. Tidelog's own client needs no program.
    pub(super) async fn program(self) -> Result<Option<Command>> {
        let scratch = python::scratch()?;
        let (mut command, program) = match self {
            Self::Tidelog => return Ok(None),
            Self::FranzGo | Self::Sarama | Self::KafkaGo => return Ok(Some(Command::new(go_probe().await?))),
            Self::Librdkafka | Self::KafkaPython | Self::Aiokafka => {
                let python = python::with_kafka_libraries(&scratch, "requirements.txt")?;
                (Command::new(python), python::kafka_programs().join("probe.py"))
            }
            Self::Kafkajs | Self::Platformatic => {
                (Command::new("node"), node::scripts().await?.join("probe.js"))
            }
            Self::Java => {
                let (sources, classes) = (java::programs().join("probe"), scratch.join("java-probe"));
                let class_path = ClassPath::kafka(&scratch)?.with_compiled(&sources, &classes)?;
                (class_path.java(java::QUICK).into(), "Probe".into())
            }
        };
        command.arg(program);
        Ok(Some(command))
    }
}

/// Builds the Go probe in a copy of its module, because Go adds the indirect dependencies to the
/// module's files.
async fn go_probe() -> Result<PathBuf> {
    let module = checkout::path("tests/clients/go");
    let folder = sources::folder()?.join("go-probe");
    std::fs::create_dir_all(&folder)?;
    for file in ["go.mod", "probe.go"] {
        std::fs::copy(module.join(file), folder.join(file))?;
    }
    sources::shell(&folder, "go build -mod=mod -o probe").await?;
    Ok(folder.join("probe"))
}
