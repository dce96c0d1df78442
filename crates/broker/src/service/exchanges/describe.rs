//! Lists for operators. Names are the cluster's, with their vhosts' prefixes. Every list leaves out
//! what the caller may not describe.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::route::{self, Envelope};
use tidelog_cluster::routing::{
    Arguments, Binding, Consumer, ConsumerState, Destination, Exchange, ExchangeName, Key, QueueDeclaration,
    QueueOptions, Vhost, sns,
};
use tidelog_types::limits::MAX_PAGE_SIZE;
use tidelog_types::{BrokerId, GroupId, Refusal, UserName};

use super::ExchangeService;
use crate::service::Caller;
use crate::service::access::Operation;

/// Maximum number of entries in a page of bindings or consumers. It keeps a page below 4 MiB.
const MAX_ENTRIES: usize = 500;
/// Size of the keys and arguments from which a page takes no further binding, in bytes.
const FULL_BYTES: usize = 2 * 1024 * 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T, C> {
    pub entries: Vec<T>,
    /// The cursor of the next page, which may follow an empty one. If it is a position, a change
    /// between two pages can repeat or skip entries.
    pub next: Option<C>,
}

/// A position among bindings: so many behind the first with this source and key. It names only a
/// binding that its caller has seen.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BindingCursor {
    source: String,
    key: String,
    skip: usize,
}

impl BindingCursor {
    fn page<'a, T>(
        &self,
        all: impl Iterator<Item = &'a Arc<Binding>>,
        show: impl Fn(&Arc<Binding>) -> Option<T>,
    ) -> Page<T, Self> {
        let (mut entries, mut next, mut last) = (Vec::new(), self.clone(), None);
        // The number of bindings before this one that have its source and key.
        let (mut alike, mut size_bytes) = (0, 0);
        for (at, one) in all.enumerate() {
            let own = (&one.source, &one.key);
            alike = if last.replace(own) == Some(own) {
                alike + 1
            } else {
                0
            };
            if at < self.skip {
                continue;
            }
            if at - self.skip == MAX_ENTRIES || size_bytes >= FULL_BYTES {
                return Page {
                    entries,
                    next: Some(next),
                };
            }
            if let Some(entry) = show(one) {
                entries.push(entry);
                size_bytes += one.size_bytes();
                next = Self {
                    source: one.source.to_string(),
                    key: one.key.to_string(),
                    skip: alike,
                };
            }
            next.skip += 1;
        }
        Page { entries, next: None }
    }
}

impl fmt::Display for BindingCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{}.{}",
            self.skip,
            BASE64.encode(&self.source),
            BASE64.encode(&self.key)
        )
    }
}

impl FromStr for BindingCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut parts = text.split('.');
        let skip = parts.next().ok_or(())?.parse().map_err(drop)?;
        let mut name = || {
            String::from_utf8(BASE64.decode(parts.next().unwrap_or_default()).map_err(drop)?).map_err(drop)
        };
        Ok(Self {
            source: name()?,
            key: name()?,
            skip,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExchangeDescription {
    pub name: ExchangeName,
    pub exchange: Exchange,
    /// Number of bindings of which it is the source, including hidden ones.
    pub bindings: usize,
    pub policy: Option<Arc<str>>,
    pub creator: Option<UserName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BindingDescription {
    pub source: ExchangeName,
    pub destination: Recipient,
    pub key: Arc<str>,
    pub arguments: Arguments,
    pub creator: Option<UserName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recipient {
    Queue(GroupId),
    /// A name that the broker made is withheld, because it lets any user publish to the queue.
    Memory(BrokerId, Option<GroupId>),
    Exchange(ExchangeName),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerDescription {
    pub consumer: Consumer,
    pub state: ConsumerState,
    pub broker: BrokerId,
    pub user: Option<UserName>,
}

/// The queues that a message would reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trace {
    pub queues: Vec<Recipient>,
    /// Number of further queues, which are hidden or beyond one page.
    pub others: usize,
}

impl ExchangeService {
    /// Lists exchanges by name. A built-in one is listed while it has bindings.
    pub fn list(
        &self,
        caller: &Caller,
        after: Option<&str>,
        size: usize,
    ) -> Result<Page<ExchangeDescription, ExchangeName>, Refusal> {
        caller.authorize_any_user()?;
        let (caller, image) = (
            caller.by_cluster_right(Operation::Describe),
            self.current_image()?,
        );
        let after = after
            .filter(|name| !name.is_empty())
            .map(|name| ExchangeName::new(name.to_owned()));
        let mut names = image
            .routing
            .exchange_names(after)
            .filter(|name| caller.may_describe_exchange(name));
        let page = names.by_ref().take(size.clamp(1, MAX_PAGE_SIZE as usize));
        let mut entries: Vec<_> = page.filter_map(|name| exchange(&caller, &image, name)).collect();
        // Attributes and tags would make a page too large.
        for topic in entries.iter_mut().filter(|one| one.exchange.is_sns()) {
            topic.exchange.arguments.clear();
        }
        let next = names.next().and(entries.last()).map(|last| last.name.clone());
        Ok(Page { entries, next })
    }

    pub fn describe(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
    ) -> Result<ExchangeDescription, Refusal> {
        let full = vhost.exchange(name);
        full.check_not_default()?;
        caller.authorize_exchange(Operation::Describe, &full)?;
        let image = self.current_image()?;
        exchange(caller, &image, &full).ok_or_else(|| vhost.no_exchange(name))
    }

    /// Lists an exchange's bindings by key, from the position `from`.
    pub fn bindings_from(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
        from: &BindingCursor,
    ) -> Result<Page<BindingDescription, BindingCursor>, Refusal> {
        let source = self.describe(caller, vhost, name)?.name;
        let image = self.current_image()?;
        Ok(
            from.page(image.routing.later_bindings_from(&source, &from.key), |one| {
                binding(caller, &image, one)
            }),
        )
    }

    /// Lists a stored queue's bindings by exchange, from the position `from`.
    pub fn bindings_of_queue(
        &self,
        caller: &Caller,
        name: &GroupId,
        from: &BindingCursor,
    ) -> Result<Page<BindingDescription, BindingCursor>, Refusal> {
        let (image, queue) = self.shared.queues.find(caller, Operation::Describe, name)?;
        let destination = Destination::Queue(queue.id);
        let all =
            image
                .routing
                .later_bindings_to(&destination, ExchangeName::new(from.source.clone()), &from.key);
        Ok(from.page(all, |one| binding(caller, &image, one)))
    }

    /// Lists the bindings that lead to an exchange by their sources, from the position `from`.
    pub fn bindings_to_exchange(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
        from: &BindingCursor,
    ) -> Result<Page<BindingDescription, BindingCursor>, Refusal> {
        let destination = Destination::Exchange(self.describe(caller, vhost, name)?.name);
        let (image, source) = (self.current_image()?, ExchangeName::new(from.source.clone()));
        let all = image.routing.later_bindings_to(&destination, source, &from.key);
        Ok(from.page(all, |one| binding(caller, &image, one)))
    }

    /// Lists the bindings from all exchanges of a vhost, from the position `from`.
    pub fn bindings_in(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        from: &BindingCursor,
    ) -> Result<Page<BindingDescription, BindingCursor>, Refusal> {
        caller.authorize_any_user()?;
        let (caller, image) = (
            caller.by_cluster_right(Operation::Describe),
            self.current_image()?,
        );
        let first = Some(from.source.as_str().max(vhost.prefix()))
            .filter(|name| !name.is_empty())
            .map(|name| ExchangeName::new(name.to_owned()));
        let later = image.routing.exchange_names(first.clone());
        let all = first
            .iter()
            .map(|source| (source, from.key.as_str()))
            .chain(later.map(|source| (source, "")))
            .take_while(|(source, _)| source.as_str().starts_with(vhost.prefix()))
            .filter(|(source, _)| caller.may_describe_exchange(source))
            .flat_map(|(source, key)| image.routing.later_bindings_from(source, key));
        Ok(from.page(all, |one| binding(&caller, &image, one)))
    }

    /// Lists a stored queue's consumers, the oldest first, from the position `from`.
    pub fn consumers(
        &self,
        caller: &Caller,
        name: &GroupId,
        from: usize,
    ) -> Result<Page<ConsumerDescription, usize>, Refusal> {
        let (image, queue) = self.shared.queues.find(caller, Operation::Describe, name)?;
        Ok(page(image.routing.consumers_of(queue.id), from, |id| {
            Some(ConsumerDescription {
                consumer: image.routing.consumer(id)?.clone(),
                state: image.consumer_state(id),
                broker: id.owner.broker,
                user: creator(&image, &Key::Consumer(id)),
            })
        }))
    }

    /// Returns a stored queue's declaration. Its arguments are configs, so they need that right.
    pub fn declaration(&self, caller: &Caller, name: &GroupId) -> Result<Option<QueueDeclaration>, Refusal> {
        let (_, queue) = self.shared.queues.find(caller, Operation::Describe, name)?;
        let mut declaration = queue.declaration().cloned();
        if let Some(shown) = &mut declaration
            && !caller.may_on_group(Operation::DescribeConfigs, name)
        {
            (shown.arguments, shown.options) = (Arguments::new(), QueueOptions::default());
        }
        Ok(declaration)
    }

    /// Shows where a message would go. It needs only describe on the exchange, and sends nothing.
    pub fn trace(&self, caller: &Caller, vhost: &Vhost, envelope: Envelope<'_>) -> Result<Trace, Refusal> {
        if vhost.exchange(envelope.exchange).is_default() {
            // Its keys are names, so the count of hidden queues would reveal which exist.
            for key in envelope.keys {
                caller.authorize_group(Operation::Describe, &vhost.queue(key))?;
            }
        } else {
            self.describe(caller, vhost, envelope.exchange)?;
        }
        let image = self.current_image()?;
        let publisher = caller.without_checks();
        let all = route::preview(&image, vhost, envelope, &|need| publisher.authorize_publish(need))?;
        let queues: Vec<_> = all
            .iter()
            .filter_map(|one| recipient(caller, &image, one))
            .take(MAX_ENTRIES)
            .collect();
        let others = all.len() - queues.len();
        Ok(Trace { queues, others })
    }
}

pub(super) fn page<I, T>(
    all: impl Iterator<Item = I>,
    from: usize,
    show: impl FnMut(I) -> Option<T>,
) -> Page<T, usize> {
    let mut rest = all.skip(from);
    let entries = rest.by_ref().take(MAX_ENTRIES).filter_map(show).collect();
    Page {
        entries,
        next: rest.next().map(|_| from.saturating_add(MAX_ENTRIES)),
    }
}

fn creator(image: &ClusterImage, key: &Key) -> Option<UserName> {
    image.routing.stamp(key)?.creator.clone()
}

fn exchange(caller: &Caller, image: &ClusterImage, name: &ExchangeName) -> Option<ExchangeDescription> {
    let mut exchange = image.routing.exchange(name)?.clone();
    exchange.alternate = exchange
        .alternate
        .filter(|alternate| caller.may_describe_exchange(alternate));
    if exchange.is_sns() && !caller.may_describe_configs_of(name) {
        exchange
            .arguments
            .retain(|name, _| !name.starts_with(sns::TAG_PREFIX));
    }
    let policy = image
        .routing
        .policy_of(name)
        .filter(|own| caller.may_see_policies(&own.vhost));
    Some(ExchangeDescription {
        policy: policy.map(|own| Arc::clone(&own.name)),
        name: name.clone(),
        exchange,
        bindings: image.routing.binding_count(name),
        creator: creator(image, &Key::Exchange(name.clone())),
    })
}

fn binding(caller: &Caller, image: &ClusterImage, binding: &Arc<Binding>) -> Option<BindingDescription> {
    let destination = recipient(caller, image, &binding.destination).or_else(|| {
        let owner = caller
            .owns_exchange(image, &binding.source)
            .then(|| caller.without_checks())?;
        recipient(&owner, image, &binding.destination)
    })?;
    let subscription = image.routing.subscription_of(binding);
    caller
        .may_describe_exchange(&binding.source)
        .then(|| BindingDescription {
            source: binding.source.clone(),
            destination,
            key: Arc::clone(&binding.key),
            arguments: subscription.map_or_else(
                || binding.arguments.clone(),
                |own| own.shown_arguments(|id| image.live_queue(id).is_some()),
            ),
            creator: creator(image, &Key::Binding(Arc::clone(binding))),
        })
}

fn recipient(caller: &Caller, image: &ClusterImage, destination: &Destination) -> Option<Recipient> {
    let is_visible = |name: &GroupId| caller.may_on_group(Operation::Describe, name);
    match destination {
        Destination::Queue(id) => {
            let name = &image.queues.get(id)?.name;
            is_visible(name).then(|| Recipient::Queue(name.clone()))
        }
        Destination::Memory(id) => {
            let name = image.routing.claim(*id);
            name.is_none_or(is_visible)
                .then(|| Recipient::Memory(id.owner.broker, name.cloned()))
        }
        Destination::Exchange(name) => caller
            .may_describe_exchange(name)
            .then(|| Recipient::Exchange(name.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_gives_each_visible_binding_once_and_skips_few() {
        let binding = |number: usize| {
            Arc::new(Binding {
                source: ExchangeName::new("x".to_owned()),
                destination: Destination::Exchange(ExchangeName::new(number.to_string())),
                key: format!("k.{:04}", number / 7).into(),
                arguments: Arguments::new(),
            })
        };
        let all: Vec<_> = (0..3000).map(binding).collect();
        let show = |one: &Arc<Binding>| (!one.key.ends_with('1')).then(|| Arc::clone(one));
        let (mut seen, mut next) = (Vec::new(), Some(BindingCursor::default()));
        while let Some(cursor) = next {
            let cursor: BindingCursor = cursor.to_string().parse().unwrap();
            assert!(cursor.skip <= 14 && !cursor.key.ends_with('1'));
            let page = cursor.page(all.iter().filter(|one| *one.key >= *cursor.key), show);
            seen.extend(page.entries);
            next = page.next;
        }
        assert_eq!(seen, all.iter().filter_map(show).collect::<Vec<_>>());
    }
}
