//! Runs common commands of Kafka's own tools, and checks their output. The header of the command
//! list explains its marks.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidelog_proving::suites::brokers;
use tidelog_tests::kafka;

use crate::jvm::{self, CommandOutput, Tools};

/// Time for which a read-only command is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of commands that Tidelog may refuse by design.
const MAX_REFUSED: usize = 8;

/// A line of the list, with the indented lines below it.
pub(crate) struct Step<'a> {
    mark: &'a str,
    text: &'a str,
    details: Vec<(&'a str, &'a str)>,
}

/// A cluster that the commands run against.
pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) servers: String,
    /// The addresses for commands of the super user.
    pub(crate) admin_servers: String,
    /// The name and text of each file that the commands find in their folder.
    pub(crate) files: Vec<(&'static str, String)>,
    /// The list mark for commands that only this cluster refuses.
    pub(crate) refusal: &'static str,
}

pub(crate) async fn judge(folder: &Path) -> Result<()> {
    let list = jvm::read("judges/kafka-tools.txt")?;
    let steps = steps(&list)?;
    let refused = steps.iter().flat_map(|step| step.marked("-")).count();
    ensure!(
        refused <= MAX_REFUSED,
        "the list lets Tidelog refuse {refused} commands"
    );
    let cluster = brokers::serve_for_java(3).await?;
    let target = Target::tidelog(kafka::addresses(&cluster)?);
    let on_tidelog = target.run("kafka-tools", &steps, folder).await;
    drop(cluster);
    let kafka = jvm::kafka(&[]).await?;
    let target = Target::kafka(kafka.bootstrap());
    on_tidelog.and(target.run("kafka-tools", &steps, folder).await)
}

pub(crate) fn steps(list: &str) -> Result<Vec<Step<'_>>> {
    let mut steps = Vec::new();
    for line in list
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match line.trim_start().split_once(' ') {
            Some((mark @ ("$" | "?" | "+" | ">"), text)) => steps.push(Step {
                mark,
                text,
                details: Vec::new(),
            }),
            Some(detail @ ("<" | "=" | "!" | "-" | "~" | "x", _)) => {
                steps
                    .last_mut()
                    .context("a check before any command")?
                    .details
                    .push(detail);
            }
            _ => bail!("{line:?} has no mark"),
        }
    }
    Ok(steps)
}

impl Target {
    pub(crate) fn tidelog(servers: String) -> Self {
        Self {
            name: "Tidelog",
            servers,
            admin_servers: String::new(),
            files: Vec::new(),
            refusal: "-",
        }
    }

    pub(crate) fn kafka(servers: String) -> Self {
        Self {
            name: "Kafka",
            refusal: "~",
            ..Self::tidelog(servers)
        }
    }

    /// Runs the steps of the list with this name, and writes their output to a file in `folder`.
    pub(crate) async fn run(&self, list: &str, steps: &[Step<'_>], folder: &Path) -> Result<()> {
        let path = folder.join(format!("{list}-{}.log", self.name));
        let mut log = File::create(&path)?;
        let files = tempfile::tempdir()?;
        for (name, text) in &self.files {
            std::fs::write(files.path().join(name), text)?;
        }
        let admin = format!(
            "--bootstrap-server {} --command-config admin.properties",
            self.admin_servers
        );
        let mut tools = Tools::start(files.path())?;
        let (mut passed, mut refused, mut failed) = (0, 0, 0);
        for step in steps {
            let command = step.text.replace(" @", " --bootstrap-server SERVERS");
            let command = command.replace("SERVERS", &self.servers).replace("ADMIN", &admin);
            match step.mark {
                ">" => {
                    let (name, text) = step.text.split_once(' ').context("a file without text")?;
                    std::fs::write(files.path().join(name), text)?;
                }
                "+" => drop(tools.ok(&command).await?),
                _ => {
                    let refusal = step.marked(self.refusal).chain(step.marked("x")).next();
                    let ended = step.run(&mut tools, &command, refusal).await?;
                    writeln!(log, "$ {}\n{}", step.text, ended.output)?;
                    match step.check(&ended, refusal) {
                        Ok(()) if refusal.is_some() => refused += 1,
                        Ok(()) => passed += 1,
                        Err(error) => {
                            println!("{}: {error}", step.text);
                            failed += 1;
                        }
                    }
                }
            }
        }
        let (name, path) = (self.name, path.display());
        println!("{list} on {name}: {passed} work, {refused} are refused as listed, see {path}");
        ensure!(failed == 0, "{failed} commands of Kafka's tools failed on {name}");
        Ok(())
    }
}

impl Step<'_> {
    fn marked(&self, wanted: &str) -> impl Iterator<Item = &str> {
        let details = self.details.iter();
        details.filter_map(move |(mark, text)| (*mark == wanted).then_some(*text))
    }

    async fn run(&self, tools: &mut Tools, command: &str, refusal: Option<&str>) -> Result<CommandOutput> {
        let input = self.marked("<").collect::<Vec<_>>().join("\n");
        let mut ended = tools.run(command, &input).await?;
        if self.mark == "?" && self.check(&ended, refusal).is_err() {
            // The caller checks the last attempt.
            let _ = jvm::until("the output", RETRY_TIMEOUT, async || {
                ended = tools.run(command, &input).await?;
                self.check(&ended, refusal)
            })
            .await;
        }
        Ok(ended)
    }

    fn check(&self, ended: &CommandOutput, refusal: Option<&str>) -> Result<()> {
        if let Some(words) = refusal {
            ensure!(
                !ended.is_success() && ended.has(words),
                "it was not refused with {words:?}"
            );
            return Ok(());
        }
        ensure!(ended.is_success(), "it failed, with exit code {}", ended.code);
        for text in self.marked("=") {
            ensure!(ended.has(text), "its output lacks {text:?}");
        }
        for text in self.marked("!") {
            ensure!(!ended.has(text), "its output has {text:?}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_check_can_fail() {
        let steps = steps("$ tool\n  = a * c\n  ! d\n").unwrap();
        let holds = |code, output: &str, refusal| {
            let output = output.to_owned();
            steps[0].check(&CommandOutput { code, output }, refusal).is_ok()
        };
        assert!(holds(0, "a\tb   c", None));
        assert!(!holds(1, "a b c", None));
        for output in ["c b a", "a b\n c", "a b c\nd", "a b c\nException"] {
            assert!(!holds(0, output, None), "{output}");
        }
        assert!(holds(1, "no quotas", Some("quotas")));
        assert!(!holds(1, "timeout", Some("quotas")));
        assert!(!holds(0, "no quotas", Some("quotas")));
    }
}
