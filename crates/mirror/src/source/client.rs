//! The brokers of a source, and their topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use tidelog_types::TopicId;
use tokio::time::Instant;

use super::access::Access;
use super::connection::{Connection, Result, SourceError, accepted};
use super::views::{Epochs, Leader, Metadata, SourceTopic, View};
use super::wire::{Api, Reader, Writer};

/// Version 8 has no topic ids, and later ones than 10 have no rights on the cluster.
const METADATA: [Api; 2] = [Api::flexible("Metadata", 3, 10), Api::classic("Metadata", 3, 8)];
/// The bit of the right to describe, among the rights on the cluster.
const DESCRIBE: i32 = 1 << 8;

/// The cluster that is copied. It makes one request at a time.
pub struct Source {
    access: Arc<Access>,
    bootstrap: Vec<String>,
    /// The addresses by id, from the last metadata.
    pub(crate) brokers: BTreeMap<i32, Arc<str>>,
    connections: BTreeMap<String, Connection>,
    epochs: Epochs,
    /// The number of times that the metadata was read.
    readings: usize,
    /// The broker whose metadata was current last time.
    informed: Option<String>,
    /// The end of the time for which the source has throttled this client.
    pub(super) muted_until: Option<Instant>,
    /// The end of that time for any of its siblings.
    pub(crate) throttled_until: Arc<Mutex<Option<Instant>>>,
}

impl Source {
    /// `bootstrap` has addresses with commas between them.
    pub fn new(bootstrap: &str, access: Access) -> Self {
        // Kafka's clients ignore a listener's name, as in `PLAINTEXT://kafka-1:9092`.
        let address = |one: &str| {
            one.split_once("://")
                .map_or(one, |(_, rest)| rest)
                .trim()
                .to_owned()
        };
        Self {
            access: Arc::new(access),
            bootstrap: bootstrap.split(',').map(address).collect(),
            brokers: BTreeMap::new(),
            connections: BTreeMap::new(),
            epochs: Epochs::default(),
            readings: 0,
            informed: None,
            muted_until: None,
            throttled_until: Arc::default(),
        }
    }

    /// Returns a source of one broker, which gives one response. Its empty address opens no socket.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn replaying(body: &[u8]) -> Self {
        let mut source = Self::new("", Access::new("", None).expect("no properties are valid"));
        source.brokers.insert(1, "".into());
        source
            .connections
            .insert(String::new(), Connection::replaying(body));
        source
    }

    /// Returns a client with connections of its own.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            access: Arc::clone(&self.access),
            bootstrap: self.bootstrap.clone(),
            brokers: self.brokers.clone(),
            connections: BTreeMap::new(),
            epochs: Epochs::default(),
            readings: 0,
            informed: None,
            muted_until: None,
            throttled_until: Arc::clone(&self.throttled_until),
        }
    }

    async fn take(&mut self, address: &str) -> Result<Connection> {
        match self.connections.remove(address).filter(Connection::is_fresh) {
            Some(connection) => Ok(connection),
            None => Connection::open(address, &self.access).await,
        }
    }

    /// Returns the first of these versions that a broker serves, or else the last.
    pub(super) async fn best(&mut self, address: &str, [newer, older]: [Api; 2]) -> Result<Api> {
        let connection = self.take(address).await?;
        let api = if connection.serves(newer) { newer } else { older };
        self.connections.insert(address.to_owned(), connection);
        Ok(api)
    }

    pub(super) async fn call<T>(
        &mut self,
        address: &str,
        request: Writer,
        read: impl FnOnce(&mut Reader) -> T,
    ) -> Result<T> {
        let mut connection = self.take(address).await?;
        if !connection.serves(request.api) {
            return Err(SourceError::Unsupported(request.api.name));
        }
        let value = connection.call(request, read).await?;
        self.connections.insert(address.to_owned(), connection);
        Ok(value)
    }

    /// Returns the address of a broker that knows the cluster's present state, if one is known.
    pub(super) fn any(&self) -> String {
        let informed = self.informed.iter().chain(&self.bootstrap).next();
        informed.cloned().unwrap_or_default()
    }

    /// Asks two brokers, of which one is another each time. With `asks_all`, or if one of those is
    /// of no use, it asks all.
    pub(crate) async fn metadata(&mut self, asks_all: bool) -> Result<Metadata> {
        let listed = self.brokers.values().map(ToString::to_string);
        let mut others: Vec<_> = listed
            .chain(self.bootstrap.clone())
            .filter(|one| *one != self.any())
            .collect();
        others.sort_unstable();
        others.dedup();
        self.readings += 1;
        let turn = self.readings % others.len().max(1);
        others.rotate_left(turn);
        let first = [self.any()].into_iter().chain(others.drain(
            ..if asks_all {
                others.len()
            } else {
                others.len().min(1)
            },
        ));
        let mut answers = self.views(first.collect()).await;
        let is_useless = |view: &Result<View>| {
            view.as_ref().is_ok_and(|view| self.epochs.is_behind(view)) || view.is_err()
        };
        if answers.iter().any(is_useless) {
            answers.extend(self.views(others).await);
        }
        let failure = answers.iter().find_map(|answer| answer.as_ref().err().cloned());
        let views: Vec<_> = answers.into_iter().flatten().collect();
        if let (true, Some(failure)) = (views.is_empty(), failure) {
            return Err(failure);
        }
        let view = self.epochs.newest(views)?;
        let is_known =
            |own: &String| self.bootstrap.contains(own) || view.brokers.values().any(|one| **one == **own);
        self.connections.retain(|own, _| is_known(own));
        (self.brokers, self.informed) = (view.brokers, Some(view.address));
        Ok(view.metadata)
    }

    /// Asks these brokers at once, because one that is gone may stay silent.
    async fn views(&mut self, addresses: Vec<String>) -> Vec<Result<View>> {
        let asking = addresses.into_iter().map(|address| {
            let mut own = self.sibling();
            own.connections.extend(self.connections.remove_entry(&address));
            async move { (own.view_at(address).await, own.connections) }
        });
        let (views, connections): (_, Vec<_>) = join_all(asking).await.into_iter().unzip();
        self.connections.extend(connections.into_iter().flatten());
        views
    }

    async fn view_at(&mut self, address: String) -> Result<View> {
        let api = self.best(&address, METADATA).await?;
        let mut request = Writer::new(api);
        // No topic is created, and only the rights on the cluster are wanted.
        request.null_list().raw(&[0, 1, 0]);
        let (brokers, metadata) = self
            .call(&address, request, |response| read_metadata(api, response))
            .await?;
        Ok(View {
            address,
            brokers,
            metadata,
        })
    }
}

fn read_metadata(api: Api, response: &mut Reader) -> (BTreeMap<i32, Arc<str>>, Metadata) {
    let brokers = BTreeMap::from_iter(response.skip(4).list(|broker| {
        let (id, host, port, _rack) = (broker.i32(), broker.text(), broker.i32(), broker.text());
        let address = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        (id, Arc::<str>::from(address))
    }));
    let cluster_id = response.text();
    let topics = response.skip(4).list(|topic| {
        let (code, name) = (topic.i16(), topic.text());
        let id = if api.is_flexible {
            topic.id()
        } else {
            TopicId::from_slice(&[0; 16]).expect("an id has 16 bytes")
        };
        let is_internal = topic.i8() != 0;
        let mut partitions = topic.list(|one| {
            let (index, leader, epoch) = (one.skip(2).i32(), one.i32(), one.i32());
            let _replicas = [one.numbers(), one.numbers(), one.numbers()];
            let address = brokers.get(&leader).cloned();
            (index, (address.map(|address| Leader { address, epoch }), epoch))
        });
        topic.skip(4);
        partitions.sort_by_key(|(index, _)| *index);
        let is_whole =
            !partitions.is_empty() && partitions.iter().zip(0..).all(|((index, _), at)| *index == at);
        let (leaders, epochs) = partitions.into_iter().map(|(_, both)| both).unzip();
        let topic = is_whole.then_some(SourceTopic {
            id,
            is_internal,
            leaders,
            epochs,
        });
        let topic = accepted(api, code).and(topic.ok_or(SourceError::Malformed(api.name)));
        Some((name.parse().ok()?, topic))
    });
    let shows_all_groups = response.i32() & DESCRIBE != 0;
    let topics = topics.into_iter().flatten().collect();
    (
        brokers,
        Metadata {
            cluster_id,
            shows_all_groups,
            topics,
        },
    )
}
