//! A producer sleeps past its transaction's timeout, and tries to go on.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;

use super::programs::{Process, Programs};
use super::site::Site;

/// The calls after the timeout, by the name of the case.
const CASES: [(&str, &[&str]); 3] = [
    ("send", &["send late", "abort"]),
    ("commit", &["commit", "abort"]),
    ("abort", &["abort"]),
];
/// The one intended difference, as Java and franz-go name it. In the new dialect, Kafka refuses the
/// commit with the first error, and Tidelog with the second. Both end the producer, but Kafka
/// Streams recovers only from the second.
const REFUSED_COMMIT: [(&str, &str); 2] = [
    ("InvalidTxnStateException", "ProducerFencedException"),
    ("INVALID_TXN_STATE", "PRODUCER_FENCED"),
];
/// The stable offset once a first record and its abort marker are written.
const ABORTED: i64 = 2;

/// Requires the same answers at both sites.
pub(super) async fn judge(programs: &Programs, sites: &[Site; 2], library: &str) -> Result<()> {
    let at = async |site| try_join_all(CASES.map(|case| oversleep(programs, site, library, case))).await;
    let (ours, mut theirs) = (
        at(&sites[0]).await.context("at Tidelog")?,
        at(&sites[1]).await.context("at Kafka")?,
    );
    for answers in theirs.iter_mut().filter(|answers| answers.starts_with("commit")) {
        for (of_kafka, of_tidelog) in REFUSED_COMMIT {
            *answers = answers.replace(of_kafka, of_tidelog);
        }
    }
    ensure!(ours == theirs, "at Tidelog {ours:#?}, but at Kafka {theirs:#?}");
    for answers in ours {
        println!("  {answers}");
    }
    Ok(())
}

/// Returns the answers to the calls, and to the same producer's next transaction. A new producer
/// must work in any case.
async fn oversleep(
    programs: &Programs,
    site: &Site,
    library: &str,
    (case, calls): (&str, &[&str]),
) -> Result<String> {
    let topic = format!("{library}-{case}");
    site.create(&topic).await?;
    let mut writer = programs.start((library, "write"), site, &topic)?;
    perform(&mut writer, &["begin", "send early"]).await?;
    site.until_stable(&topic, ABORTED).await?;
    let mut answers = Vec::new();
    for call in calls {
        answers.push(format!("{call}: {}", writer.ask(call).await?));
    }
    let failure = first_failure(&mut writer, &["begin", "send next", "commit"]).await?;
    drop(writer);

    let mut successor = programs.start((library, "write"), site, &topic)?;
    perform(&mut successor, &["begin", "send end", "commit"]).await?;
    let keys = programs.read("kcat", site, &topic).await?;
    ensure!(
        keys == failure.is_none().then_some("next").as_slice(),
        "{topic} has {keys:?}"
    );
    answers.push(failure.unwrap_or_else(|| "the next transaction commits".to_owned()));
    Ok(answers.join("; "))
}

async fn first_failure(writer: &mut Process, calls: &[&str]) -> Result<Option<String>> {
    for call in calls {
        let answer = writer.ask(call).await?;
        if answer != "ok" {
            return Ok(Some(format!("{call}: {answer}")));
        }
    }
    Ok(None)
}

async fn perform(writer: &mut Process, calls: &[&str]) -> Result<()> {
    let failure = first_failure(writer, calls).await?;
    ensure!(failure.is_none(), "a new producer fails: {failure:?}");
    Ok(())
}

/// Kafka Streams stalls after its first output, and must copy each record once all the same. Its
/// first request after the timeout carries either offsets or a record.
pub(super) async fn judge_streams(programs: &Programs, sites: &[Site; 2]) -> Result<()> {
    for site in sites {
        for (role, wanted) in [
            ("stall", &["first"][..]),
            ("stall-and-send", &["first", "second"]),
        ] {
            let (input, output) = (
                format!("{}-{role}", site.name),
                format!("{}-{role}-out", site.name),
            );
            site.create(&input).await?;
            site.create(&output).await?;
            let mut writer = programs.start(("franz-go", "write"), site, &input)?;
            perform(&mut writer, &["begin", "send first", "commit"]).await?;
            let mut streams = programs.start(("java", role), site, &input)?;
            site.until_stable(&output, ABORTED).await?;
            streams.ask("go on").await?;
            site.until_stable(&output, ABORTED + 1).await?;
            perform(&mut writer, &["begin", "send end", "commit"]).await?;
            let keys = programs.read("kcat", site, &output).await?;
            ensure!(keys == wanted, "{output} has {keys:?}");
        }
    }
    Ok(())
}
