//! Asks AWS's matcher.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::tree::Tree;

/// The Java program. It ends with its input.
pub(super) struct Ruler(Child, BufReader<ChildStdout>);

impl Ruler {
    pub(super) fn start(mut java: Command) -> Result<Self> {
        // The ruler would look up a text that only resembles an address.
        java.args(["-Djdk.net.hosts.file=/dev/null", "ruler.Verdicts"]);
        let mut child = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().context("Java has no output")?;
        Ok(Self(child, BufReader::new(output)))
    }

    /// Returns `None` if the ruler refuses the policy.
    pub(super) fn verdicts(&mut self, policy: &Tree, messages: &[Tree]) -> Result<Option<Vec<bool>>> {
        self.ask("default", policy, messages)
    }

    /// Like [`Self::verdicts`], by the `default` or the `older` of the ruler's two algorithms.
    pub(super) fn ask(
        &mut self,
        algorithm: &str,
        policy: &Tree,
        messages: &[Tree],
    ) -> Result<Option<Vec<bool>>> {
        let fields: Vec<_> = [policy]
            .into_iter()
            .chain(messages)
            .map(Tree::to_string)
            .collect();
        let (input, mut answer) = (self.0.stdin.as_mut().context("Java has no input")?, String::new());
        input.write_all(format!("{algorithm}\t{}\n", fields.join("\t")).as_bytes())?;
        ensure!(
            self.1.read_line(&mut answer)? > 0,
            "the ruler fails at {fields:?}"
        );
        let answer = Some(answer.trim()).filter(|answer| *answer != "refused");
        Ok(answer.map(|digits| digits.bytes().map(|digit| digit == b'1').collect()))
    }
}
