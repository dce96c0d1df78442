//! The crate's fuzz target: decodes arbitrary bytes as a form, and as the JSON of every action.

use crate::action::Action;
use crate::protocol::{Envelope, Protocol};

/// Returns true if the bytes are a valid request.
pub fn target(data: &[u8]) -> bool {
    let targets = Action::ALL
        .iter()
        .map(|action| Some(format!("AmazonSQS.{}", action.name())));
    let mut is_valid = false;
    for target in targets.chain([None]) {
        match Envelope::open(target.as_deref(), data).and_then(|envelope| envelope.decode("/")) {
            Ok(_) => is_valid = true,
            Err(error) => {
                // An error must not grow with its request.
                assert!(error.message.len() < 2048, "{error}");
                let xml = String::from_utf8(Protocol::Query.encode_error(&error, "id"));
                assert!(xml.is_ok_and(|xml| crate::message::is_text(&xml)));
            }
        }
    }
    is_valid
}
