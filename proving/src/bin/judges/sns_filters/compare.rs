//! Compares the two matchers, and finds the cause of each difference.

use std::collections::BTreeMap;

use anyhow::Result;
use tidelog_filter::{Attribute, Matcher, Policy, PolicyError, Scope};

use super::causes;
use super::generate::Case;
use super::ruler::Ruler;
use super::tree::Tree;

const MAX_STEPS: usize = 1_000_000;

/// A message as it is published.
pub(super) struct Message {
    pub(super) body: String,
    /// The name, type and value of each.
    pub(super) attributes: Vec<(String, &'static str, String)>,
    /// The object that the ruler reads.
    event: Tree,
}

impl Message {
    /// Values that no attribute can have become binary attributes, which the ruler does not get.
    pub(super) fn of(scope: Scope, tree: &Tree) -> Self {
        let (body, mut attributes, mut seen) = (tree.to_string(), Vec::new(), Vec::new());
        if scope == Scope::Body {
            return Self {
                body,
                attributes,
                event: tree.clone(),
            };
        }
        for (name, value) in tree.members() {
            let text = value.to_string();
            let (data_type, text) = match serde_json::from_str::<String>(&text) {
                Ok(string) if !string.is_empty() => ("String", string),
                _ if text.starts_with('[') => ("String.Array", text),
                _ if text.parse::<f64>().is_ok_and(|number| number < 1e100) => ("Number", text),
                _ => ("Binary", "true".to_owned()),
            };
            attributes.push((name.clone(), data_type, text));
            seen.extend((data_type != "Binary").then(|| (name.clone(), value.clone())));
        }
        Self {
            body,
            attributes,
            event: Tree::Object(seen),
        }
    }

    pub(super) fn matches(&self, policy: Option<&Policy>) -> Result<bool> {
        let attributes = self.attributes.iter().map(|(name, data_type, value)| Attribute {
            name,
            data_type,
            value: value.as_bytes(),
        });
        let mut matcher = Matcher::new(&self.body, attributes.collect(), MAX_STEPS);
        Ok(policy.map_or(Ok(true), |policy| matcher.matches(policy))?)
    }
}

pub(super) fn parse(case: &Case) -> Result<Option<Policy>, PolicyError> {
    Policy::parse(&case.policy.to_string(), case.scope)
}

#[derive(Default)]
pub(super) struct Tally {
    pub(super) pairs: usize,
    /// Pairs that both matchers take.
    pub(super) matches: usize,
    /// Policies that both refuse.
    pub(super) refusals: usize,
    pub(super) differences: BTreeMap<&'static str, usize>,
    pub(super) unexplained: Vec<String>,
}

impl Tally {
    pub(super) fn compare(&mut self, ruler: &mut Ruler, case: &Case) -> Result<()> {
        let messages: Vec<_> = case
            .messages
            .iter()
            .map(|tree| Message::of(case.scope, tree))
            .collect();
        let events: Vec<_> = messages.iter().map(|message| message.event.clone()).collect();
        let (policy, verdicts) = match (parse(case), ruler.verdicts(&case.policy, &events)?) {
            (Ok(Some(policy)), Some(verdicts)) => (policy, verdicts),
            (Err(_), None) => {
                self.refusals += 1;
                return Ok(());
            }
            (ours, _) => {
                let error = ours.err().map(|error| error.to_string());
                let cause = causes::of_acceptance(ruler, case, error.as_deref())?;
                self.note(
                    cause,
                    format!("only one takes {}; our error is {error:?}", case.policy),
                );
                return Ok(());
            }
        };
        for (message, theirs) in messages.iter().zip(verdicts) {
            let ours = message.matches(Some(&policy))?;
            self.pairs += 1;
            self.matches += usize::from(ours && theirs);
            if ours != theirs {
                let (scope, event) = (case.scope, &message.event);
                let cause = match (scope, &message.attributes[..]) {
                    (Scope::Attributes, []) if theirs => Some(causes::NO_ATTRIBUTES),
                    _ => causes::of_verdict(ruler, &case.policy, event, ours)?,
                };
                self.note(
                    cause,
                    format!("ours is {ours} for {} and {event} in {scope:?}", case.policy),
                );
            }
        }
        Ok(())
    }

    fn note(&mut self, cause: Option<&'static str>, example: String) {
        match cause {
            Some(cause) => *self.differences.entry(cause).or_default() += 1,
            None => self.unexplained.push(example),
        }
    }
}
