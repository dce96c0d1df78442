//! Compiles new Protobuf schemas in a child process (S7). The compiler is a library's, and a
//! hostile schema can crash it. A client that retries would then end one broker after another.

use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tidelog_schema::{Schema, Source, StoredForm, prepare};
use tidelog_types::{ErrorCode, Refusal, SchemaFormat};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

const MAX_CPU_SECONDS: u64 = 5;
const MAX_MEMORY_BYTES: u64 = 1024 * 1024 * 1024;
/// Time after which a child that gets no CPU is given up.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Half of what a broker's threads have, so that a schema which loads here loads there too.
const STACK_BYTES: usize = 1024 * 1024;
const MAX_OUTPUT_BYTES: u64 = 16 * 1024 * 1024;

/// The place where new Protobuf schemas are compiled.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Compiler {
    /// In the broker's own process. Only for schemas that are trusted.
    #[default]
    InProcess,
    /// In a program that calls [`compile_as_child`] when it gets this argument.
    Child {
        program: PathBuf,
        argument: &'static str,
    },
}

/// The child's input. Descriptors are in base64.
#[derive(Serialize, Deserialize)]
struct Job {
    text: String,
    normalize: bool,
    /// Names and descriptors.
    references: Vec<(String, String)>,
}

/// The child's output: text, descriptor and digest, or the reason for a refusal.
type Output = Result<(String, String, [u8; 32]), String>;

/// Runs the child. The inner error is the schema's fault, and the outer one is not.
pub(crate) async fn compile(
    mut command: Command,
    (text, normalize): (&str, bool),
    references: &[Source<'_>],
) -> Result<Result<StoredForm, String>, Refusal> {
    let references = references
        .iter()
        .map(|one| (one.name.to_owned(), BASE64.encode(one.descriptor)));
    let job = Job {
        text: text.to_owned(),
        normalize,
        references: references.collect(),
    };
    // The child needs none of the broker's secrets.
    let libraries = std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH");
    command.env_clear().envs(libraries).kill_on_drop(true);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let running = async {
        let mut child = command.spawn()?;
        let mut output = Vec::new();
        if let (Some(mut input), Some(stdout)) = (child.stdin.take(), child.stdout.take()) {
            input.write_all(&serde_json::to_vec(&job)?).await?;
            drop(input);
            stdout.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await?;
        }
        child.wait().await?;
        Ok::<_, std::io::Error>(output)
    };
    let finished = tokio::time::timeout(TIMEOUT, running).await;
    let output = finished
        .unwrap_or_else(|late| Err(late.into()))
        .map_err(|error| {
            tracing::warn!(%error, "this broker cannot run its Protobuf compiler as a child process");
            let text = format!("this broker cannot run its Protobuf compiler ({error})");
            Refusal::new(ErrorCode::ThrottlingQuotaExceeded, text).with_advice("retry at another broker")
        })?;
    let crashed =
        || format!("compiling it failed within {MAX_CPU_SECONDS} CPU seconds and 1 GiB; simplify it");
    let output: Output = serde_json::from_slice(&output).unwrap_or_else(|_| Err(crashed()));
    Ok(output.and_then(|(text, descriptor, digest)| {
        let descriptor = BASE64.decode(descriptor).map_err(|_| crashed())?;
        Ok(StoredForm {
            text,
            descriptor,
            digest,
        })
    }))
}

/// The child's whole work: limits itself, reads one job, and writes its result.
pub fn compile_as_child() -> std::io::Result<()> {
    for (resource, limit) in [
        (Resource::Cpu, MAX_CPU_SECONDS),
        (Resource::Data, MAX_MEMORY_BYTES),
        (Resource::Core, 0),
    ] {
        // This fails only if the limit is lower already.
        _ = setrlimit(
            resource,
            Rlimit {
                current: Some(limit),
                maximum: Some(limit),
            },
        );
    }
    let mut input = Vec::new();
    std::io::stdin().read_to_end(&mut input)?;
    let job: Job = serde_json::from_slice(&input)?;
    let compiling = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || run(&job))?;
    let output = compiling
        .join()
        .map_err(|_| std::io::Error::other("the compiler panicked"))?;
    std::io::stdout().write_all(&serde_json::to_vec(&output)?)?;
    std::io::stdout().flush()
}

fn run(job: &Job) -> Output {
    let descriptors = job
        .references
        .iter()
        .map(|(_, descriptor)| BASE64.decode(descriptor));
    let descriptors: Vec<_> = descriptors
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    let references = job.references.iter().zip(&descriptors);
    let references: Vec<_> = references
        .map(|((name, _), descriptor)| Source {
            name,
            text: "",
            descriptor,
        })
        .collect();
    let stored = prepare(SchemaFormat::Protobuf, &job.text, &references, job.normalize)
        .map_err(|error| error.to_string())?;
    let own = Source {
        descriptor: &stored.descriptor,
        ..Source::default()
    };
    Schema::load(SchemaFormat::Protobuf, own, &references).map_err(|error| error.to_string())?;
    Ok((stored.text, BASE64.encode(stored.descriptor), stored.digest))
}
