//! A queue's attributes, and their allowed values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::{Map, Value as Json, json};

use crate::error::{Error, ErrorKind};
use crate::limits::{MAX_DELAY_SECONDS, MAX_MESSAGE_BYTES, MAX_VISIBILITY_SECONDS, MAX_WAIT_SECONDS, QUOTED};
use crate::{iam, names};

pub(crate) const NOT_ENCRYPTED: &str =
    "this server does not encrypt stored messages; encrypt its disks instead";
/// Maximum length of a policy for redrives, in bytes.
const MAX_POLICY_BYTES: usize = 4096;
const MAX_SOURCE_QUEUES: usize = 10;
const DEFAULT_RECEIVE_COUNT: u32 = 10;

pub type Attributes = BTreeMap<Attribute, Value>;

macro_rules! attributes {
    ($($name:ident)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Attribute {
            $($name,)*
        }

        impl Attribute {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

attributes! {
    ApproximateNumberOfMessages ApproximateNumberOfMessagesDelayed ApproximateNumberOfMessagesNotVisible
    ContentBasedDeduplication CreatedTimestamp DeduplicationScope DelaySeconds FifoQueue FifoThroughputLimit
    KmsDataKeyReusePeriodSeconds KmsMasterKeyId LastModifiedTimestamp MaximumMessageSize
    MessageRetentionPeriod Policy QueueArn ReceiveMessageWaitTimeSeconds RedriveAllowPolicy RedrivePolicy
    SqsManagedSseEnabled VisibilityTimeout
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// The empty text, which removes a policy.
    Unset,
    Number(u64),
    Flag(bool),
    Word(&'static str),
    Text(String),
    /// The ARN of the queue with this name.
    Arn(String),
    Redrive {
        target: String,
        max_receive_count: u32,
    },
    /// The queues that may name this one in their RedrivePolicy. `None` means all.
    Sources(Option<Vec<String>>),
}

impl Attribute {
    pub(crate) fn named(name: &str) -> Result<Self, Error> {
        let found = Self::ALL.iter().copied().find(|known| known.name() == name);
        found.ok_or_else(|| {
            let text = format!("\"{name:.QUOTED$}\" is not an attribute of a queue; check its spelling");
            Error::new(ErrorKind::InvalidAttributeName, text)
        })
    }

    /// True if only a FIFO queue has this attribute.
    pub const fn is_for_fifo(self) -> bool {
        matches!(
            self,
            Self::ContentBasedDeduplication | Self::DeduplicationScope | Self::FifoThroughputLimit
        )
    }

    /// Parses a value that a client sets.
    pub fn parse(self, text: &str) -> Result<Value, Error> {
        let parsed = match self {
            Self::DelaySeconds => number(text, 0..=MAX_DELAY_SECONDS),
            Self::MaximumMessageSize => number(text, 1024..=MAX_MESSAGE_BYTES),
            Self::MessageRetentionPeriod => number(text, 60..=1_209_600),
            Self::ReceiveMessageWaitTimeSeconds => number(text, 0..=MAX_WAIT_SECONDS),
            Self::VisibilityTimeout => number(text, 0..=MAX_VISIBILITY_SECONDS),
            Self::KmsDataKeyReusePeriodSeconds => number(text, 60..=86_400),
            Self::FifoQueue | Self::ContentBasedDeduplication | Self::SqsManagedSseEnabled => flag(text),
            Self::DeduplicationScope => word(text, ["queue", "messageGroup"]),
            Self::FifoThroughputLimit => word(text, ["perQueue", "perMessageGroupId"]),
            Self::Policy | Self::KmsMasterKeyId | Self::RedrivePolicy | Self::RedriveAllowPolicy
                if text.is_empty() =>
            {
                Ok(Value::Unset)
            }
            Self::RedrivePolicy => redrive_policy(text).ok_or_else(|| {
                "use a JSON object with a queue's ARN as deadLetterTargetArn, and a maxReceiveCount from 1 \
                 to 1000"
                    .to_owned()
            }),
            Self::RedriveAllowPolicy => allow_policy(text).ok_or_else(|| {
                "use a JSON object whose redrivePermission is allowAll, denyAll, or byQueue with 1 to 10 \
                 sourceQueueArns"
                    .to_owned()
            }),
            Self::KmsMasterKeyId => Err(NOT_ENCRYPTED.to_owned()),
            Self::Policy => iam::canonical(text).map(Value::Text),
            _ => {
                let text = format!("attribute {} can only be read; leave it out", self.name());
                return Err(Error::new(ErrorKind::InvalidAttributeName, text));
            }
        };
        parsed.map_err(|advice| {
            let text = format!(
                "attribute {} cannot be \"{text:.QUOTED$}\": {advice}",
                self.name()
            );
            Error::new(ErrorKind::InvalidAttributeValue, text)
        })
    }
}

impl Value {
    /// Returns the value as SQS writes it, with ARNs of this region.
    pub fn text(&self, region: &str) -> String {
        match self {
            Self::Unset => String::new(),
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => flag.to_string(),
            Self::Word(word) => (*word).to_owned(),
            Self::Text(text) => text.clone(),
            Self::Arn(queue) => names::arn(region, queue),
            Self::Redrive {
                target,
                max_receive_count,
            } => {
                let arn = names::arn(region, target);
                json!({ "deadLetterTargetArn": arn, "maxReceiveCount": max_receive_count }).to_string()
            }
            Self::Sources(None) => json!({ "redrivePermission": "allowAll" }).to_string(),
            Self::Sources(Some(queues)) if queues.is_empty() => {
                json!({ "redrivePermission": "denyAll" }).to_string()
            }
            Self::Sources(Some(queues)) => {
                let arns: Json = queues.iter().map(|queue| names::arn(region, queue)).collect();
                json!({ "redrivePermission": "byQueue", "sourceQueueArns": arns }).to_string()
            }
        }
    }
}

pub(crate) fn number(text: &str, range: RangeInclusive<u32>) -> Result<Value, String> {
    let found = text.parse::<u32>().ok().filter(|number| range.contains(number));
    let found = found.map(|number| Value::Number(number.into()));
    found.ok_or_else(|| format!("use a number from {} to {}", range.start(), range.end()))
}

pub(crate) fn flag(text: &str) -> Result<Value, String> {
    let parsed = text.to_ascii_lowercase().parse();
    parsed
        .map(Value::Flag)
        .map_err(|_| "use true or false".to_owned())
}

pub(crate) fn word(text: &str, words: [&'static str; 2]) -> Result<Value, String> {
    let found = words.into_iter().find(|word| *word == text).map(Value::Word);
    found.ok_or_else(|| format!("use {}", words.join(" or ")))
}

/// Leaves out null members, which templates write for those that they do not set.
pub(crate) fn object(text: &str) -> Option<Map<String, Json>> {
    let text = Some(text).filter(|text| text.len() <= MAX_POLICY_BYTES)?;
    let mut members: Map<_, _> = serde_json::from_str(text).ok()?;
    members.retain(|_, value| !value.is_null());
    Some(members)
}

pub(crate) fn queue_of(arn: &Json) -> Option<String> {
    names::in_arn(arn.as_str()?).map(str::to_owned)
}

fn redrive_policy(text: &str) -> Option<Value> {
    let mut policy = object(text)?;
    let target = queue_of(&policy.remove("deadLetterTargetArn")?)?;
    let max_receive_count = match policy.remove("maxReceiveCount") {
        None => DEFAULT_RECEIVE_COUNT,
        Some(Json::String(count)) => count.parse().ok()?,
        Some(count) => count.as_u64()?.try_into().ok()?,
    };
    (policy.is_empty() && (1..=1000).contains(&max_receive_count)).then_some(Value::Redrive {
        target,
        max_receive_count,
    })
}

fn allow_policy(text: &str) -> Option<Value> {
    let mut policy = object(text)?;
    let sources = match policy.remove("redrivePermission")?.as_str()? {
        "allowAll" => None,
        "denyAll" => Some(Vec::new()),
        "byQueue" => {
            let arns = policy.remove("sourceQueueArns")?;
            let arns = arns
                .as_array()
                .filter(|arns| (1..=MAX_SOURCE_QUEUES).contains(&arns.len()))?;
            Some(arns.iter().map(queue_of).collect::<Option<_>>()?)
        }
        _ => return None,
    };
    policy.is_empty().then_some(Value::Sources(sources))
}
