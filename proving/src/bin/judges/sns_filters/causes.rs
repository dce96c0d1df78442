//! The known differences from the ruler. Where it can, a check removes the supposed cause and asks
//! the ruler again, which must then agree.

use std::net::Ipv6Addr;

use anyhow::Result;

use super::generate::Case;
use super::ruler::Ruler;
use super::tree::Tree;

type Cause = Option<&'static str>;
type Repair = fn(&str) -> String;

pub(super) const NO_ATTRIBUTES: &str = "by SNS's guide, exists: false needs a message with some attribute";
const ROUNDED: &str = "a fraction with over 17 digits is rounded; the ruler compares its spelling";
const OR_AS_KEY: &str = "$or as an ordinary key takes all operators; the ruler then knows fewer";
const IN_ELEMENT: &str =
    "exists: false is judged in the element that the other keys match, in any order of keys";
const ALTERNATIVES: &str =
    "the ruler mixes up a policy's alternatives; it agrees when it gets them one by one";
const ALGORITHMS: &str = "the ruler's two algorithms differ on a name with two arrays; the older one agrees";
/// Each cause, with the changes of the policy's and the message's values that remove it.
const REPAIRS: [(&str, Repair, Repair); 3] = [
    (ROUNDED, rounded, rounded),
    (
        "equals-ignore-case takes an emoji as itself; the ruler takes \"??\"",
        without_emoji,
        without_emoji,
    ),
    (
        "by SNS's guide, a string is exact; the ruler takes any spelling of an IPv6 address",
        exactly,
        str::to_owned,
    ),
];

/// Explains why only one matcher takes a policy. `error` is Tidelog's.
pub(super) fn of_acceptance(ruler: &mut Ruler, case: &Case, error: Option<&str>) -> Result<Cause> {
    let (policy, text) = (&case.policy, case.policy.to_string());
    let is_nested = |tree: &Tree| {
        tree.members()
            .iter()
            .any(|(_, value)| matches!(value, Tree::Object(_)))
    };
    let values = policy.leaves("").len();
    let mut takes = |policy: &Tree| ruler.verdicts(policy, &[]).map(|verdicts| verdicts.is_some());
    let renamed = policy.map(rounded).to_string().replace("$or", "or");
    Ok(Some(match error {
        None if text == "{}" => "SNS takes an empty policy, which filters nothing",
        None if takes(&policy.map(rounded))? => ROUNDED,
        None if takes(&Tree::Raw(renamed))? => OR_AS_KEY,
        Some(error) if error.contains("more than 5 keys") && values > 5 => "SNS allows 5 keys",
        Some(error) if error.contains("too complex") && values > 3 => "SNS allows 150 combinations",
        Some(error) if error.contains("has nested keys") && policy.has(&is_nested) => {
            "SNS allows no nesting in the scope of attributes"
        }
        Some(error) if error.contains("10 asterisks") && text.contains(&"*a".repeat(10)) => {
            "a wildcard may have 10 asterisks"
        }
        _ => return Ok(None),
    }))
}

pub(super) fn of_verdict(ruler: &mut Ruler, policy: &Tree, event: &Tree, ours: bool) -> Result<Cause> {
    let (mut policy, mut event) = (policy.clone(), event.clone());
    for (cause, of_policy, of_event) in REPAIRS {
        let before = format!("{policy}{event}");
        (policy, event) = (policy.map(of_policy), event.map(of_event));
        let is_changed = format!("{policy}{event}") != before;
        if is_changed && ruler.verdicts(&policy, std::slice::from_ref(&event))? == Some(vec![ours]) {
            return Ok(Some(cause));
        }
    }
    let choices = policy.choices();
    let mut any_matches = |algorithm, events: &[Tree]| {
        let verdicts = choices
            .iter()
            .map(|one| Ok(ruler.ask(algorithm, one, events)?.unwrap_or_default()));
        anyhow::Ok(verdicts.collect::<Result<Vec<_>>>()?.concat().contains(&true))
    };
    for (cause, algorithm) in [(ALTERNATIVES, "default"), (ALGORITHMS, "older")] {
        if any_matches(algorithm, std::slice::from_ref(&event))? == ours {
            return Ok(Some(cause));
        }
    }
    // The ruler knows the element only from keys that sort before the absent one.
    let leaves = policy.leaves("");
    let mut absent = leaves.iter().filter(|(_, value)| *value == r#"{"exists":false}"#);
    let has_later_sibling = |(path, _): &(String, &str)| {
        let names = |path: &str| path.trim_end_matches('.').to_owned();
        let is_sibling = |other: &str| other.split('.').next() == path.split('.').next();
        leaves
            .iter()
            .any(|(other, _)| is_sibling(other) && names(other) > names(path))
    };
    let is_in_element = ours && absent.any(has_later_sibling) && any_matches("older", &event.slices())?;
    Ok(is_in_element.then_some(IN_ELEMENT))
}

fn rounded(value: &str) -> String {
    value.replace("0.30000000000000000001", "0.3")
}

fn without_emoji(value: &str) -> String {
    value
        .replace("\\ud83d\\ude00", "😀")
        .replace('😀', "☺")
        .replace('😁', "☻")
}

fn exactly(value: &str) -> String {
    match value.trim_matches('"').parse::<Ipv6Addr>() {
        Ok(_) => format!(r#"{{"exactly":{value}}}"#),
        Err(_) => value.to_owned(),
    }
}
