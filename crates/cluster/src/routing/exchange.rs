//! An exchange's declaration.

use std::str::FromStr;

use tidelog_types::{ErrorCode, GroupId, Refusal};

use super::names::{ExchangeName, Vhost};
use super::refusals::{check_equal, invalid_argument, quoted, short_text};
use super::value::{Arguments, Value};

pub(super) const ALTERNATE: &str = "alternate-exchange";
/// The type of an exchange that holds messages back, and then routes by the type in
/// [`DELAYED_TYPE`].
const DELAYED: &str = "x-delayed-message";
const DELAYED_TYPE: &str = "x-delayed-type";
const HASH_HEADER: &str = "hash-header";
const HASH_PROPERTY: &str = "hash-property";
/// The properties that can be hashed. Each stands among a message's headers, behind
/// [`PROPERTY_PREFIX`].
pub const HASHED_PROPERTIES: [&str; 3] = ["message_id", "correlation_id", "timestamp"];
pub const PROPERTY_PREFIX: &str = "amqp.";

static DIRECT: Exchange = Exchange::of(ExchangeKind::Direct);
static FANOUT: Exchange = Exchange::of(ExchangeKind::Fanout);
static TOPIC: Exchange = Exchange::of(ExchangeKind::Topic);
static HEADERS: Exchange = Exchange::of(ExchangeKind::Headers);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExchangeKind {
    Direct,
    Fanout,
    Topic,
    Headers,
    /// Gives a message to one binding, by a hash. A binding's key is its weight.
    ConsistentHash,
    /// An [SNS topic](super::sns). No AMQP client can declare one.
    Sns,
}

impl ExchangeKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
            Self::ConsistentHash => "x-consistent-hash",
            Self::Sns => "sns",
        }
    }

    /// Like parsing, also for the kind that only SNS declares.
    pub fn stored(name: &str) -> Option<Self> {
        (name == Self::Sns.name())
            .then_some(Self::Sns)
            .or_else(|| name.parse().ok())
    }
}

impl FromStr for ExchangeKind {
    type Err = Refusal;

    fn from_str(name: &str) -> Result<Self, Refusal> {
        let all = [
            Self::Direct,
            Self::Fanout,
            Self::Topic,
            Self::Headers,
            Self::ConsistentHash,
        ];
        all.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            Refusal::new(
                ErrorCode::InvalidConfig,
                format!("unknown exchange type '{}'", quoted(name)),
            )
            .with_advice("use direct, fanout, topic, headers, x-consistent-hash or x-delayed-message")
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exchange {
    pub kind: ExchangeKind,
    /// Only compared: every exchange survives restarts.
    pub durable: bool,
    /// True if the exchange goes with the last binding of which it is the source.
    pub auto_delete: bool,
    /// True if clients cannot publish to it.
    pub internal: bool,
    /// Takes the messages that match no binding. It need not exist.
    pub alternate: Option<ExchangeName>,
    /// The other arguments that have an effect.
    pub arguments: Arguments,
    /// The vhost of the first declaration at feature level 6. Only its policies apply.
    pub vhost: Option<Vhost>,
}

impl Exchange {
    /// Returns a durable exchange without options.
    pub const fn of(kind: ExchangeKind) -> Self {
        Self {
            kind,
            durable: true,
            auto_delete: false,
            internal: false,
            alternate: None,
            arguments: Arguments::new(),
            vhost: None,
        }
    }

    /// Returns the durable exchange that a type and arguments describe.
    pub fn new(vhost: &Vhost, name: &str, kind: &str, arguments: &Arguments) -> Result<Self, Refusal> {
        let invalid = |argument, advice| invalid_argument(&vhost.subject("exchange", name), argument, advice);
        let text = |argument| {
            let text = arguments.get(argument).map(short_text).transpose();
            text.map_err(|advice| invalid(argument, advice))
        };
        let (mut kind, mut kept) = (kind, Vec::new());
        if kind == DELAYED {
            kind = text(DELAYED_TYPE)?
                .filter(|own| own.parse::<ExchangeKind>().is_ok())
                .ok_or_else(|| invalid(DELAYED_TYPE, "set it to the type that routes after the delay"))?;
            kept.push((DELAYED_TYPE, kind));
        }
        let kind = kind.parse()?;
        if kind == ExchangeKind::ConsistentHash {
            match (text(HASH_HEADER)?, text(HASH_PROPERTY)?) {
                (None, None) => {}
                (Some(header), None) => kept.push((HASH_HEADER, header)),
                (None, Some(own)) if HASHED_PROPERTIES.contains(&own) => kept.push((HASH_PROPERTY, own)),
                _ => {
                    let advice = "use message_id, correlation_id or timestamp, and no hash-header";
                    return Err(invalid(HASH_PROPERTY, advice));
                }
            }
        }
        Ok(Self {
            alternate: text(ALTERNATE)?.map(|alternate| vhost.exchange(alternate)),
            arguments: kept
                .into_iter()
                .map(|(name, text)| (name.to_owned(), text.into()))
                .collect(),
            ..Self::of(kind)
        })
    }

    pub fn is_delayed(&self) -> bool {
        self.arguments.contains_key(DELAYED_TYPE)
    }

    /// Returns the type as it was declared.
    pub fn type_name(&self) -> &'static str {
        if self.is_delayed() {
            DELAYED
        } else {
            self.kind.name()
        }
    }

    /// True if 1.0.0 cannot store it.
    pub(crate) fn is_from_plugin(&self) -> bool {
        self.is_delayed() || self.kind == ExchangeKind::ConsistentHash
    }

    pub fn is_sns(&self) -> bool {
        self.kind == ExchangeKind::Sns
    }

    /// Returns the header that is hashed in place of the routing key.
    pub(crate) fn hashed_header(&self) -> Option<String> {
        let text = |name| self.arguments.get(name).and_then(Value::as_str);
        let property = || Some([PROPERTY_PREFIX, text(HASH_PROPERTY)?].concat());
        text(HASH_HEADER).map(str::to_owned).or_else(property)
    }

    /// Returns one of the exchanges that every vhost has, apart from the default one.
    pub fn built_in(name: &ExchangeName) -> Option<&'static Self> {
        match name.after_reserved()? {
            "direct" => Some(&DIRECT),
            "fanout" => Some(&FANOUT),
            "topic" => Some(&TOPIC),
            "headers" | "match" => Some(&HEADERS),
            _ => None,
        }
    }

    /// Refuses a second declaration of `name` that differs from this one.
    pub(crate) fn check_equivalent(&self, received: &Self, vhost: &Vhost, name: &str) -> Result<(), Refusal> {
        let (subject, both) = (vhost.subject("exchange", name), [received, self]);
        check_equal(&subject, "type", both.map(|one| Some(one.type_name())))?;
        check_equal(&subject, DELAYED_TYPE, both.map(|one| Some(one.kind.name())))?;
        check_equal(&subject, "durable", both.map(|one| Some(one.durable)))?;
        check_equal(&subject, "auto_delete", both.map(|one| Some(one.auto_delete)))?;
        check_equal(&subject, "internal", both.map(|one| Some(one.internal)))?;
        check_equal(&subject, ALTERNATE, both.map(|one| one.alternate.as_ref()))
    }
}

impl ExchangeName {
    /// Returns the name of the queue in which a delayed exchange's messages wait. It lies outside
    /// the vhost, so that no rule for other names covers it.
    pub fn delay_queue(&self) -> GroupId {
        Vhost::default().queue(&format!("__delayed-{self}"))
    }

    /// Refuses the default exchange, to which clients can only publish.
    pub fn check_not_default(&self) -> Result<(), Refusal> {
        if self.is_default() {
            let text = "operation not permitted on the default exchange";
            return Err(Refusal::new(ErrorCode::InvalidTopicException, text));
        }
        Ok(())
    }
}
