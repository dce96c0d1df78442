//! SNS's topics and subscriptions. A topic is an exchange whose arguments are its attributes and
//! tags. A subscription is a binding to a stored queue, whose arguments are its attributes.

use std::sync::{Arc, OnceLock};

use tidelog_filter::{Matcher, OutOfSteps, Policy, Scope};
use tidelog_types::{ErrorCode, GroupId, QueueId, Refusal, UserName};

use super::binding::{Binding, Destination, FILTER};
use super::names::ExchangeName;
use super::value::{Arguments, Value};

/// Maximum number of a topic's subscriptions that have a filter policy. Matches AWS.
pub const MAX_FILTERS: usize = 200;
/// Maximum work of a topic's filters for one message, in steps of [`Matcher`].
pub const MAX_FILTER_STEPS: usize = 100_000_000;
/// Begins the name of each argument of a topic that is a tag.
pub const TAG_PREFIX: &str = "tag.";
/// The argument of a topic with its access policy, which has a size limit of its own.
pub const TOPIC_POLICY: &str = "Policy";

const PROTOCOL: &str = "Protocol";
const RAW: &str = "RawMessageDelivery";
const SCOPE: &str = "FilterPolicyScope";
const REDRIVE_NAME: &str = "RedrivePolicy";
const REDRIVE_ID: &str = "RedriveQueueId";
const FORMER_ID: &str = "FormerQueueId";
const FORMER_NAME: &str = "FormerQueue";
const FORMER_OWNER: &str = "FormerQueueOwner";

/// The attributes of a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Terms {
    /// True if the queue gets messages without an envelope.
    pub is_raw: bool,
    pub filter: Option<String>,
    pub scope: Scope,
    /// The queue for the copies that the subscribed one refuses. Its id decides, so another user's
    /// new queue of that name inherits nothing.
    pub redrive: Option<(GroupId, QueueId)>,
    /// Set once the subscribed queue has been deleted. From feature level 7.
    pub former: Option<FormerQueue>,
}

/// The deleted queue of a subscription, for whose successor it waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerQueue {
    /// The id of the subscription's first queue, which stays in its ARN.
    pub id: QueueId,
    pub name: GroupId,
    pub owner: Option<UserName>,
}

impl Terms {
    pub fn binding(&self, topic: ExchangeName, queue: QueueId) -> Arc<Binding> {
        let (redrive, former) = (self.redrive.as_ref(), self.former.as_ref());
        let arguments = [
            (PROTOCOL, Some("sqs".to_owned())),
            (RAW, self.is_raw.then(|| "true".to_owned())),
            (FILTER, self.filter.clone()),
            (
                SCOPE,
                (self.scope == Scope::Body).then(|| self.scope.name().to_owned()),
            ),
            (REDRIVE_NAME, redrive.map(|(name, _)| name.to_string())),
            (REDRIVE_ID, redrive.map(|(_, id)| id.0.to_string())),
            (FORMER_ID, former.map(|own| own.id.0.to_string())),
            (FORMER_NAME, former.map(|own| own.name.to_string())),
            (
                FORMER_OWNER,
                former.and_then(|own| Some(own.owner.as_ref()?.to_string())),
            ),
        ];
        let given = arguments.into_iter();
        let given = given.filter_map(|(name, text)| Some((name.to_owned(), Value::Text(text?.into()))));
        Arc::new(Binding {
            source: topic,
            destination: Destination::Queue(queue),
            key: "".into(),
            arguments: given.collect(),
        })
    }
}

/// A binding of an SNS topic. Its filter is parsed for its first message, so no command depends on
/// the parser.
#[derive(Debug)]
pub struct Subscription {
    pub binding: Arc<Binding>,
    pub queue: QueueId,
    /// `None` without a filter.
    filter: Option<OnceLock<Option<Policy>>>,
}

impl PartialEq for Subscription {
    fn eq(&self, other: &Self) -> bool {
        self.binding == other.binding
    }
}

impl Eq for Subscription {}

impl Subscription {
    /// Returns `None` for a binding that [`Terms::binding`] cannot have made.
    pub(crate) fn of(binding: &Arc<Binding>) -> Option<Self> {
        let Destination::Queue(queue) = binding.destination else {
            return None;
        };
        binding.arguments.contains_key(PROTOCOL).then(|| Self {
            binding: Arc::clone(binding),
            queue,
            filter: binding.arguments.contains_key(FILTER).then(OnceLock::new),
        })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.binding.arguments.get(name)?.as_str()
    }

    fn scope(&self) -> Scope {
        self.text(SCOPE).and_then(Scope::named).unwrap_or_default()
    }

    pub fn is_raw(&self) -> bool {
        self.binding.arguments.contains_key(RAW)
    }

    pub const fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    pub fn redrive_queue(&self) -> Option<QueueId> {
        redrive_queue(&self.binding)
    }

    /// Returns the id in its ARN.
    pub fn id(&self) -> QueueId {
        let former = self.text(FORMER_ID).and_then(|id| id.parse().ok());
        former.map_or(self.queue, QueueId)
    }

    /// True if its deleted queue, or its redrive queue, had this name.
    pub(crate) fn mentions(&self, name: &GroupId) -> bool {
        [FORMER_NAME, REDRIVE_NAME]
            .map(|key| self.text(key))
            .contains(&Some(name.as_str()))
    }

    pub fn terms(&self) -> Terms {
        let former = self.text(FORMER_NAME).and_then(|name| name.parse().ok());
        let name = self.text(REDRIVE_NAME).and_then(|name| name.parse().ok());
        Terms {
            is_raw: self.is_raw(),
            filter: self.text(FILTER).map(str::to_owned),
            scope: self.scope(),
            redrive: name.zip(self.redrive_queue()),
            former: former.map(|name| FormerQueue {
                id: self.id(),
                name,
                owner: self.text(FORMER_OWNER).and_then(|owner| owner.parse().ok()),
            }),
        }
    }

    /// Returns its arguments for people, without a redrive queue that is deleted.
    pub fn shown_arguments(&self, is_live: impl Fn(QueueId) -> bool) -> Arguments {
        let mut all = self.binding.arguments.clone();
        all.retain(|name, _| ![REDRIVE_ID, FORMER_ID, FORMER_NAME, FORMER_OWNER].contains(&name.as_str()));
        if !self.redrive_queue().is_some_and(is_live) {
            all.remove(REDRIVE_NAME);
        }
        all
    }

    /// True if the message passes the filter, which is the first of `count` that are left. A filter
    /// that this version cannot parse takes all.
    pub(crate) fn takes(&self, message: &mut Matcher<'_>, count: usize) -> Result<bool, OutOfSteps> {
        let Some(parsed) = &self.filter else {
            return Ok(true);
        };
        let text = || self.text(FILTER).unwrap_or_default();
        if parsed.get().is_none() {
            message.charge_parsing(text().len())?;
        }
        let parse = || Policy::parse(text(), self.scope()).ok().flatten();
        let filter = parsed.get_or_init(parse).as_ref();
        filter.map_or(Ok(true), |filter| message.matches_first_of(filter, count))
    }
}

/// Returns a topic's arguments after a change, in which a void value removes one.
pub(crate) fn changed(arguments: &Arguments, changes: &Arguments) -> Arguments {
    let mut all = arguments.clone();
    all.extend(changes.clone());
    all.retain(|_, value| *value != Value::Void);
    all
}

/// Refuses a message or a binding that does not come through SNS.
pub(crate) fn only_through_sns(topic: &ExchangeName) -> Refusal {
    let text =
        format!("exchange '{topic}' is an SNS topic, which only SNS clients can publish or subscribe to");
    Refusal::new(ErrorCode::InvalidRequest, text).with_advice("use another exchange, or an SNS client")
}

pub fn no_topic(name: &str) -> Refusal {
    Refusal::new(
        ErrorCode::ResourceNotFound,
        format!("topic \"{name}\" does not exist"),
    )
    .with_advice("check its ARN, or create it")
}

pub fn just_changed() -> Refusal {
    let text = "another request has just changed the subscription";
    Refusal::new(ErrorCode::DuplicateResource, text).with_advice("retry")
}

/// Returns the type and the value of the attribute that a header stands for.
pub(crate) fn as_attribute(header: &Value) -> (&'static str, String) {
    match header {
        Value::Integer(_) | Value::Float(_) => ("Number", header.to_string()),
        Value::List(items) => {
            let json = |item: &Value| {
                item.as_str()
                    .map_or_else(|| item.to_string(), |text| format!("{text:?}"))
            };
            (
                "String.Array",
                format!("[{}]", items.iter().map(json).collect::<Vec<_>>().join(",")),
            )
        }
        _ => (
            "String",
            header.as_str().map_or_else(|| header.to_string(), str::to_owned),
        ),
    }
}

/// Returns the redrive queue of a binding that is a subscription.
pub fn redrive_queue(binding: &Binding) -> Option<QueueId> {
    binding
        .arguments
        .get(REDRIVE_ID)?
        .as_str()?
        .parse()
        .ok()
        .map(QueueId)
}
