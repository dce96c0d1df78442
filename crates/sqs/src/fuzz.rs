//! The crate's fuzz target: decodes arbitrary bytes as a form, as the JSON of every action, and as
//! a filter policy with a message.

use tidelog_filter::{Attribute, Matcher, Policy, Scope};

use crate::action::{Action, Service};
use crate::protocol::{Envelope, Protocol};

/// Returns true if the bytes are a valid request or filter policy.
pub fn target(data: &[u8]) -> bool {
    let targets = Action::ALL
        .iter()
        .filter(|action| action.service() == Service::Sqs)
        .map(|action| Some(format!("AmazonSQS.{}", action.name())));
    let mut is_valid = str::from_utf8(data).is_ok_and(filter);
    for target in targets.chain([None]) {
        match Envelope::open(target.as_deref(), data).and_then(|envelope| envelope.decode("/")) {
            Ok(_) => is_valid = true,
            Err(error) => {
                // An error must not grow with its request.
                assert!(error.message.len() < 2048, "{error}");
                let xml = String::from_utf8(Protocol::Query.encode_error(Service::Sqs, &error, "id"));
                assert!(xml.is_ok_and(|xml| crate::message::is_text(&xml)));
            }
        }
    }
    is_valid
}

/// The first line is the policy, and the rest is the message's body and its attribute `a`.
fn filter(text: &str) -> bool {
    let (policy, body) = text.split_once('\n').unwrap_or((text, text));
    let attribute = Attribute {
        name: "a",
        data_type: "String.Array",
        value: body.as_bytes(),
    };
    let mut matcher = Matcher::new(body, vec![attribute], 1_000_000);
    let verdicts = [Scope::Attributes, Scope::Body].map(|scope| match Policy::parse(policy, scope) {
        Ok(policy) => policy.is_some_and(|policy| matcher.matches(&policy).is_ok()),
        Err(error) => {
            assert!(error.to_string().len() < 1024, "{error}");
            false
        }
    });
    verdicts.contains(&true)
}
