//! The attributes of topics and subscriptions. One for a feature that is not served may only be
//! set to the value that switches it off, as Terraform does.

use std::collections::BTreeMap;

use serde_json::json;
use tidelog_filter::{Policy, Scope};

use crate::attributes::{NOT_ENCRYPTED, Value, flag, number, object, queue_of, word};
use crate::error::Error;
use crate::iam;
use crate::limits::{MAX_MESSAGE_BYTES, QUOTED};
use crate::message::is_text;
use crate::names::{ACCOUNT, in_arn};

pub const CONTENT_BASED_DEDUPLICATION: &str = "ContentBasedDeduplication";
pub const DISPLAY_NAME: &str = "DisplayName";
pub const FIFO_TOPIC: &str = "FifoTopic";
pub const FIFO_THROUGHPUT_SCOPE: &str = "FifoThroughputScope";
pub const MAXIMUM_MESSAGE_SIZE: &str = "MaximumMessageSize";
pub const POLICY: &str = "Policy";
/// Maximum size of a message or a batch without [`MAXIMUM_MESSAGE_SIZE`], in bytes.
pub const DEFAULT_MESSAGE_BYTES: usize = 256 * 1024;
/// Maximum length of a display name and of a subject, in characters.
const MAX_LINE_LENGTH: usize = 100;
const NOT_SERVED: &str = "leave it out, because this server delivers only to queues, and keeps no archive";

/// A topic's attributes by name. `None` stands for the default.
pub type TopicAttributes = BTreeMap<String, Option<String>>;

/// The attributes of a subscription that a request names. An empty text removes a policy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SubscriptionChanges {
    pub is_raw: Option<bool>,
    /// It is not checked yet, because its scope may be stored. See [`checked_filter`].
    pub filter: Option<String>,
    pub scope: Option<Scope>,
    /// The name of the queue in the RedrivePolicy.
    pub redrive: Option<String>,
}

impl SubscriptionChanges {
    pub(super) fn set(&mut self, name: &str, text: String) -> Result<(), Error> {
        let wrong = |advice: &str| refuse(name, &text, advice);
        match name {
            "RawMessageDelivery" => {
                self.is_raw = Some(flag(&text).map_err(|advice| wrong(&advice))? == Value::Flag(true));
            }
            "FilterPolicy" if is_text(&text) => self.filter = Some(text),
            "FilterPolicy" => return Err(wrong("escape its control characters")),
            "FilterPolicyScope" => {
                self.scope =
                    Some(Scope::named(&text).ok_or_else(|| wrong("use MessageAttributes or MessageBody"))?);
            }
            "RedrivePolicy" if is_off(&text) => self.redrive = Some(String::new()),
            "RedrivePolicy" => {
                let policy = object(&text).filter(|policy| policy.len() == 1);
                let queue = policy.and_then(|policy| queue_of(policy.get("deadLetterTargetArn")?));
                self.redrive =
                    Some(queue.ok_or_else(|| {
                        wrong("use a JSON object with a queue's ARN as deadLetterTargetArn")
                    })?);
            }
            "DeliveryPolicy" | "ReplayPolicy" | "SubscriptionRoleArn" if is_off(&text) => {}
            "DeliveryPolicy" | "ReplayPolicy" | "SubscriptionRoleArn" => return Err(wrong(NOT_SERVED)),
            _ => return Err(unknown(name, "subscription")),
        }
        Ok(())
    }
}

/// Returns a filter policy, or `None` if it filters nothing.
pub fn checked_filter(text: String, scope: Scope) -> Result<Option<String>, Error> {
    match Policy::parse(&text, scope) {
        Ok(policy) => Ok(policy.map(|_| text)),
        Err(error) => Err(Error::invalid(format!(
            "the FilterPolicy is refused, because {error}"
        ))),
    }
}

/// Returns the name of the queue that a subscription's endpoint names.
pub fn queue_at(endpoint: &str) -> Result<&str, Error> {
    in_arn(endpoint).ok_or_else(|| Error::bad_value("Endpoint", endpoint, "a queue's ARN"))
}

pub fn redrive_policy(queue_arn: &str) -> String {
    json!({ "deadLetterTargetArn": queue_arn }).to_string()
}

/// Returns the access policy of a topic that has none. Terraform cannot read a topic without one.
pub fn default_policy(topic_arn: &str) -> String {
    let actions = [
        "GetTopicAttributes",
        "SetTopicAttributes",
        "AddPermission",
        "RemovePermission",
        "DeleteTopic",
        "Subscribe",
        "ListSubscriptionsByTopic",
        "Publish",
    ];
    let statement = json!({
        "Sid": "__default_statement_ID",
        "Effect": "Allow",
        "Principal": { "AWS": "*" },
        "Action": actions.map(|action| format!("SNS:{action}")),
        "Resource": topic_arn,
        "Condition": { "StringEquals": { "AWS:SourceOwner": ACCOUNT } },
    });
    json!({ "Version": "2008-10-17", "Id": "__default_policy_ID", "Statement": [statement] }).to_string()
}

/// Returns the text to store for an attribute of a topic.
pub(super) fn of_topic(name: &str, text: &str) -> Result<Option<String>, Error> {
    let unless = |default: &str, value: Value| Some(value.text("")).filter(|text| text != default);
    let off = |advice: &str| is_off(text).then_some(None).ok_or_else(|| advice.to_owned());
    let parsed = match name {
        CONTENT_BASED_DEDUPLICATION | FIFO_TOPIC => flag(text).map(|value| unless("false", value)),
        DISPLAY_NAME | FIFO_THROUGHPUT_SCOPE | POLICY | "TracingConfig" if text.is_empty() => Ok(None),
        DISPLAY_NAME if is_line(text) => Ok(Some(text.to_owned())),
        DISPLAY_NAME => Err("use one line of up to 100 characters".to_owned()),
        FIFO_THROUGHPUT_SCOPE => word(text, ["Topic", "MessageGroup"]).map(|value| unless("", value)),
        MAXIMUM_MESSAGE_SIZE => number(text, 1024..=MAX_MESSAGE_BYTES).map(|value| unless("", value)),
        POLICY => iam::canonical(text).map(Some),
        "SignatureVersion" if matches!(text, "" | "0") => Ok(None),
        "SignatureVersion" => word(text, ["1", "2"]).map(|value| unless("", value)),
        "TracingConfig" if text == "PassThrough" => Ok(Some(text.to_owned())),
        "TracingConfig" => Err("use PassThrough, because this server sends nothing to X-Ray".to_owned()),
        "KmsMasterKeyId" => off(NOT_ENCRYPTED),
        "ArchivePolicy" | "DeliveryPolicy" => off(NOT_SERVED),
        _ if name.ends_with("FeedbackRoleArn") || name.ends_with("FeedbackSampleRate") => {
            off("leave it out, and watch the metric tidelog_sns_copies_total instead")
        }
        _ => return Err(unknown(name, "topic")),
    };
    parsed.map_err(|advice| refuse(name, text, &advice))
}

/// True for a valid subject.
pub(super) fn is_line(text: &str) -> bool {
    (1..=MAX_LINE_LENGTH).contains(&text.chars().count()) && is_text(text) && !text.contains(char::is_control)
}

fn is_off(text: &str) -> bool {
    matches!(text.trim(), "" | "{}" | "0")
}

fn refuse(name: &str, text: &str, advice: &str) -> Error {
    Error::invalid(format!(
        "attribute {name:.QUOTED$} cannot be \"{text:.QUOTED$}\": {advice}"
    ))
}

fn unknown(name: &str, owner: &str) -> Error {
    Error::invalid(format!(
        "\"{name:.QUOTED$}\" is not an attribute that a {owner} can be given; check its spelling"
    ))
}
