//! Any call of the gRPC API, with its retries and redirects.

use std::time::Duration;

use tidelog_api::call::{Call, Idempotency, PagedCall, Reply};
use tidelog_types::TopicPartition;
use tokio::time::Instant;

use super::retry::LagRetry;
use super::{ATTEMPT_TIMEOUT, Admin};
use crate::connection::Channel;
use crate::error::Result;
use crate::leaders::missing_leader;
use crate::metadata::LeaderHint;
use crate::wire::{RefusalWithHint, next_page, unary};

/// The broker to which [`Admin::call`] sends a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Route<'a> {
    /// Any broker, and then the next one, or the one that a refusal names.
    Any,
    /// Only the broker at this address (`host:port`), in a single attempt.
    Broker(&'a str),
    /// The coordinator of this group.
    Coordinator(&'a str),
    /// The leader of this partition.
    Leader(&'a TopicPartition),
}

impl Admin {
    /// Makes any call of the gRPC API that has one response. The request's type chooses the call.
    ///
    /// The response's `error` becomes the `Err`. Errors of single entries stay in the response, and
    /// are not retried. Other retriable errors are retried until the [timeout](Self::timeout). If
    /// an attempt's [outcome is unknown](crate::Error::is_outcome_unknown), it is repeated only if
    /// the call has an `idempotency_level` in its `.proto` file.
    ///
    /// ```no_run
    /// # async fn example(admin: tidelog_client::Admin) -> tidelog_client::Result<()> {
    /// use tidelog_client::admin::{Route, v1};
    ///
    /// let request = v1::DescribeQueueRequest { queue: "mail".into(), ..Default::default() };
    /// println!("{:?}", admin.call(Route::Any, request).await?.workers);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn call<R: Call>(&self, route: Route<'_>, request: R) -> Result<R::Response> {
        let review = |_: &mut R, outcome: Result<R::Response>| match outcome {
            Err(error) if R::IDEMPOTENCY == Idempotency::Unknown && error.is_outcome_unknown() => Err(error
                .with_advice("the call may have taken effect, so check that before you repeat it")
                .into_final()),
            outcome => outcome,
        };
        let response = self.call_with(route, request, review).await?;
        if R::IDEMPOTENCY != Idempotency::NoSideEffects && response.metadata_index() > 0 {
            self.client
                .inner
                .metadata
                .require_index(response.metadata_index());
        }
        Ok(response)
    }

    /// Like [`call`](Self::call), and joins the pages from the request's own to the last. Each page
    /// has the whole timeout.
    pub async fn call_pages<R: PagedCall>(&self, route: Route<'_>, mut request: R) -> Result<R::Response> {
        let mut whole = self.call(route, request.clone()).await?;
        let mut token = R::take_token(&mut whole);
        while let Some(next) = next_page(token) {
            request.page().get_or_insert_default().token = next.token;
            let mut page = self.call(route, request.clone()).await?;
            token = R::take_token(&mut page);
            R::append(&mut whole, page);
        }
        Ok(whole)
    }

    /// Like [`call`](Self::call), but `review` turns the outcome of each attempt into the result.
    /// If that is a retriable error, the call is repeated, **even if its outcome is unknown**.
    /// `review` may change the request for that attempt.
    pub async fn call_with<R: Call, T>(
        &self,
        route: Route<'_>,
        request: R,
        mut review: impl FnMut(&mut R, Result<R::Response>) -> Result<T>,
    ) -> Result<T> {
        self.call_with_refusal(route, request, |request, outcome, _| review(request, outcome))
            .await
    }

    /// Like [`call_with`](Self::call_with), but `review` also gets the rest of a response that has
    /// an error.
    pub async fn call_with_refusal<R: Call, T>(
        &self,
        route: Route<'_>,
        mut request: R,
        mut review: impl FnMut(&mut R, Result<R::Response>, Option<R::Response>) -> Result<T>,
    ) -> Result<T> {
        let (inner, mut refused) = (&self.client.inner, None);
        if let Route::Broker(address) = route {
            let channel = inner.connections.to(address)?;
            let outcome = send(channel, request.clone(), self.timeout, &mut refused).await;
            return review(&mut request, outcome.map_err(|refusal| refusal.error), refused);
        }
        if let Route::Leader(partition) = route {
            inner
                .metadata
                .topic(&partition.topic, Instant::now() + self.timeout)
                .await?;
        }
        let mut tries = match route {
            Route::Any => LagRetry::for_queues(self.timeout),
            _ => LagRetry::for_topics(self.timeout),
        };
        let (mut named, mut was_redirected) = (None, false);
        loop {
            inner.metadata.check_cluster()?;
            let attempt = self.attempt(route, named.take(), request.clone(), tries.left(), &mut refused);
            let outcome = Box::pin(attempt).await.map_err(|refusal| {
                named = refusal.leader.filter(|_| refusal.error.needs_metadata());
                refusal.error
            });
            match review(&mut request, outcome, refused.take()) {
                Ok(result) => return Ok(result),
                // Only the first is followed at once, because two brokers may name each other.
                Err(error) if error.is_retriable() && named.is_some() && !was_redirected => {
                    was_redirected = true;
                }
                Err(error) => tries.backoff(error).await?,
            }
        }
    }

    async fn attempt<R: Call>(
        &self,
        route: Route<'_>,
        named: Option<LeaderHint>,
        request: R,
        left: Duration,
        refused: &mut Option<R::Response>,
    ) -> Result<R::Response, RefusalWithHint> {
        let inner = &self.client.inner;
        let is_read = R::IDEMPOTENCY == Idempotency::NoSideEffects;
        let longest = self.attempt_timeout.or(is_read.then_some(ATTEMPT_TIMEOUT));
        let timeout = longest.map_or(left, |longest| left.min(longest));
        let channel = self.channel(route, named, timeout.min(ATTEMPT_TIMEOUT)).await?;
        let address = channel.address();
        let sending = |channel| send(channel, request, timeout, refused);
        let outcome = if longest.is_some() {
            inner.metadata.unless_sick(channel, sending).await
        } else {
            sending(channel).await
        };
        outcome.inspect_err(|refusal| match route {
            Route::Coordinator(group) => inner.coordinator_refused(group, &address, refusal),
            _ if refusal.error.needs_metadata() => inner.metadata.request_refresh(),
            _ => {}
        })
    }

    async fn channel(
        &self,
        route: Route<'_>,
        named: Option<LeaderHint>,
        timeout: Duration,
    ) -> Result<Channel> {
        let inner = &self.client.inner;
        let named = named.and_then(|hint| {
            let given = Some(hint.address).filter(|address| !address.is_empty());
            given.or_else(|| inner.address_of(hint.broker).ok())
        });
        match (route, named) {
            (Route::Coordinator(group), _) => Ok(inner.coordinator_channel(group, timeout).await?.1),
            (_, Some(address)) => inner.connections.to(&address),
            (Route::Broker(address), None) => inner.connections.to(address),
            (Route::Any, None) => inner.any_channel(),
            (Route::Leader(partition), None) => {
                let snapshot = inner.metadata.snapshot();
                let id = snapshot.id(&partition.topic);
                match id.and_then(|id| snapshot.leader(&partition.topic, id, partition.partition)) {
                    Some((_, _, address)) => inner.connections.to(address),
                    None => Err(missing_leader(&snapshot, partition, id)),
                }
            }
        }
    }
}

async fn send<R: Call>(
    channel: Channel,
    request: R,
    timeout: Duration,
    refused: &mut Option<R::Response>,
) -> Result<R::Response, RefusalWithHint> {
    let mut response = unary(channel, request, timeout).await?;
    let Some(error) = response.take_error() else {
        return Ok(response);
    };
    *refused = Some(response);
    Err(error.into())
}

#[cfg(test)]
mod tests {
    use tidelog_api::v1;
    use tidelog_types::ErrorCode;

    use super::*;
    use crate::fake::{FakeCluster, TOPIC, batch, partition};

    fn creation() -> v1::CreateTopicRequest {
        v1::CreateTopicRequest {
            name: "new".to_owned(),
            partitions: 1,
            ..Default::default()
        }
    }

    /// The fake broker loses its response to the creation of a topic.
    #[tokio::test]
    async fn change_with_lost_response_is_not_repeated() {
        let admin_of = async |cluster: &FakeCluster| cluster.client().await.admin();
        let cluster = FakeCluster::start(1, 1).await;
        let error = admin_of(&cluster)
            .await
            .call(Route::Any, creation())
            .await
            .unwrap_err();
        assert!(error.is_outcome_unknown() && !error.is_retriable(), "{error}");

        let cluster = FakeCluster::start(1, 1).await;
        let admin = admin_of(&cluster).await;
        let repeated = admin
            .call_with(Route::Any, creation(), |_, outcome| outcome)
            .await;
        assert_eq!(repeated.unwrap_err().code(), Some(ErrorCode::TopicAlreadyExists));
    }

    #[tokio::test]
    async fn pages_of_the_coordinator_are_joined() {
        let cluster = FakeCluster::start(3, 7).await;
        for index in 0..7 {
            cluster.commit(index, index.into());
        }
        cluster.answer_in_pages_of(2);
        let request = v1::OffsetsRequest {
            group_id: "g".to_owned(),
            ..Default::default()
        };
        let admin = cluster.client().await.admin();
        let whole = admin.call_pages(Route::Coordinator("g"), request).await.unwrap();
        let offsets: Vec<_> = whole.offsets.iter().map(|one| one.offset).collect();
        assert_eq!((offsets, whole.next_token), ((0..7).collect(), String::new()));
    }

    #[tokio::test]
    async fn call_reaches_the_leader_of_each_partition() {
        let cluster = FakeCluster::start(3, 3).await;
        let admin = cluster.client().await.admin();
        for index in 0..3 {
            cluster.append(index, batch(0, 3));
            let partitions = vec![v1::PartitionOffsetQuery {
                topic: TOPIC.to_owned(),
                partition: index,
                at: Some(v1::partition_offset_query::At::Latest(true)),
                ..Default::default()
            }];
            let request = v1::ListOffsetsRequest {
                partitions,
                max_wait_ms: 0,
            };
            let found = admin
                .call(Route::Leader(&partition(TOPIC, index)), request)
                .await
                .unwrap();
            assert_eq!(
                (&found.partitions[0].error, found.partitions[0].offset),
                (&None, 3)
            );
        }
    }
}
