//! The Exchanges service.
//!
//! - `arguments`: converts arguments and headers
//! - `encode`: converts descriptions, and cuts them into pages
//! - `publish`: publishes one message
//! - `queues`: converts a vhost's queues

pub(crate) mod arguments;
mod encode;
pub(crate) mod publish;
mod queues;

use tidelog_broker::service::exchanges::describe::BindingCursor;
use tidelog_broker::service::exchanges::{BindingRequest, BindingTarget, ExchangeService, NewExchange};
use tidelog_broker::service::{Caller, Services};
use tidelog_cluster::route::Envelope;
use tidelog_cluster::routing::{MAX_NAME_BYTES, Policy, PolicyId, QueueDeclaration, Value, Vhost};
use tidelog_proto::v1;
use tidelog_proto::v1::destination::Target;
use tidelog_proto::v1::exchanges_server::Exchanges;
use tidelog_proto::v1::list_bindings_request::End;
use tidelog_types::{ErrorCode, Refusal};
use tonic::{Request, Response, Status};

use super::callers::Callers;
use super::page::Page;
use super::refusals::respond;

/// The Exchanges service of one client listener.
#[derive(Clone)]
pub(crate) struct ExchangesApi {
    service: ExchangeService,
    services: Services,
    callers: Callers,
}

type Answer<T> = Result<Response<T>, Status>;

impl ExchangesApi {
    pub(crate) fn new(services: &Services, callers: Callers) -> Self {
        Self {
            service: services.exchanges.clone(),
            services: services.clone(),
            callers,
        }
    }

    fn split<T>(&self, request: Request<T>) -> (Caller, T) {
        (self.callers.of(&request), request.into_inner())
    }

    fn do_list(
        &self,
        caller: &Caller,
        request: v1::ListExchangesRequest,
    ) -> Result<v1::ListExchangesResponse, Refusal> {
        let (vhost, mut page) = (vhost(&request.vhost)?, Page::of(request.page));
        let after = short("page token", page.token())?.max(vhost.prefix());
        let found = self.service.list(caller, Some(after), usize::MAX)?;
        let own = found
            .entries
            .iter()
            .take_while(|one| one.name.as_str().starts_with(vhost.prefix()));
        let mut response = v1::ListExchangesResponse::default();
        let is_cut = page.fill(&mut response.exchanges, own.map(encode::exchange));
        let taken = &found.entries[..response.exchanges.len()];
        if is_cut || (found.next.is_some() && taken.len() == found.entries.len()) {
            response.next_token = taken.last().map_or_default(|last| last.name.to_string());
        }
        Ok(response)
    }

    fn do_list_bindings(
        &self,
        caller: &Caller,
        request: v1::ListBindingsRequest,
    ) -> Result<v1::ListBindingsResponse, Refusal> {
        let (vhost, end) = (vhost(&request.vhost)?, request.end);
        let read = |from: BindingCursor| match &end {
            Some(End::Exchange(exchange)) => {
                self.service.bindings_from(caller, &vhost, name(exchange)?, &from)
            }
            Some(End::Queue(queue)) => {
                self.service
                    .bindings_of_queue(caller, &vhost.queue(name(queue)?), &from)
            }
            Some(End::ToExchange(exchange)) => {
                self.service
                    .bindings_to_exchange(caller, &vhost, name(exchange)?, &from)
            }
            Some(End::All(_)) => self.service.bindings_in(caller, &vhost, &from),
            None => Err(invalid("the request must name an exchange or a queue")),
        };
        let (bindings, next_token) = encode::page(request.page, read, encode::binding)?;
        Ok(v1::ListBindingsResponse {
            error: None,
            bindings,
            next_token,
        })
    }

    fn do_describe_queue(
        &self,
        caller: &Caller,
        request: v1::DescribeDeclaredQueueRequest,
    ) -> Result<v1::DescribeDeclaredQueueResponse, Refusal> {
        let queue = vhost(&request.vhost)?.queue(name(&request.queue)?);
        let declared = self.service.declaration(caller, &queue)?;
        let read = |from: usize| self.service.consumers(caller, &queue, from);
        let (consumers, next_token) = encode::page(request.page, read, encode::consumer)?;
        Ok(v1::DescribeDeclaredQueueResponse {
            error: None,
            declaration: declared.as_ref().map(encode::declaration),
            vhost: declared.map_or_default(|one| one.vhost.as_str().to_owned()),
            consumers,
            next_token,
        })
    }

    async fn do_list_queues(
        &self,
        caller: &Caller,
        request: v1::ListVhostQueuesRequest,
    ) -> Result<v1::ListVhostQueuesResponse, Refusal> {
        let vhost = vhost(&request.vhost)?;
        if request.queues.is_empty() {
            let page = Page::of(request.page);
            let after = short("page token", page.token())?;
            let found = self.service.list_queues(caller, &vhost, after)?;
            return Ok(queues::page(page, &found));
        }
        let names = request.queues.iter().map(|one| Ok(vhost.queue(name(one)?)));
        let names = names.collect::<Result<Vec<_>, Refusal>>()?;
        let found = self.service.count_queues(caller, &names).await?;
        Ok(v1::ListVhostQueuesResponse {
            queues: found.iter().map(queues::queue).collect(),
            ..Default::default()
        })
    }

    fn do_route(&self, caller: &Caller, request: &v1::RouteRequest) -> Result<v1::RouteResponse, Refusal> {
        let headers = arguments::decode(&request.headers)?;
        let mut keys = vec![short("routing key", &request.key)?];
        for header in ["CC", "BCC"] {
            if let Some(Value::List(more)) = headers.get(header) {
                keys.extend(more.iter().filter_map(Value::as_str));
            }
        }
        let copy = || headers.clone();
        let envelope = Envelope {
            exchange: short("name", &request.exchange)?,
            keys: &keys,
            headers: &copy,
        };
        let trace = self.service.trace(caller, &vhost(&request.vhost)?, envelope)?;
        Ok(v1::RouteResponse {
            error: None,
            queues: trace.queues.iter().map(encode::destination).collect(),
            others: trace.others as u64,
        })
    }

    async fn do_declare(&self, caller: &Caller, request: v1::DeclareExchangeRequest) -> Result<(), Refusal> {
        let (vhost, wanted) = (vhost(&request.vhost)?, request.exchange.unwrap_or_default());
        let mut arguments = arguments::decode(&wanted.arguments)?;
        if let Some(alternate) = wanted.alternate.as_deref() {
            arguments.insert("alternate-exchange".to_owned(), Value::from(alternate));
        }
        let new = NewExchange {
            name: name(&wanted.name)?,
            kind: &wanted.kind,
            durable: wanted.durable,
            auto_delete: wanted.auto_delete,
            internal: wanted.internal,
            arguments: &arguments,
        };
        self.service.declare_exchange(caller, &vhost, new).await
    }

    async fn do_set_policy(&self, caller: &Caller, request: v1::SetPolicyRequest) -> Result<(), Refusal> {
        let (vhost, wanted) = (vhost(&request.vhost)?, request.policy.unwrap_or_default());
        let id = PolicyId::new(&vhost, short("name", &wanted.name)?, wanted.operator);
        let make = || {
            Ok(Policy {
                vhost,
                name: wanted.name.into(),
                is_operator: wanted.operator,
                pattern: Policy::pattern(&wanted.pattern)?,
                apply_to: wanted.apply_to.parse()?,
                priority: wanted.priority,
                definition: arguments::decode(&wanted.definition)?,
            })
        };
        self.service.set_policy(caller, &id, make).await
    }

    async fn do_declare_queue(
        &self,
        caller: &Caller,
        request: v1::DeclareQueueRequest,
    ) -> Result<(), Refusal> {
        let (vhost, wanted) = (vhost(&request.vhost)?, request.declaration.unwrap_or_default());
        let arguments = arguments::decode(&wanted.arguments)?;
        let new = QueueDeclaration::new(
            &vhost,
            &wanted.name,
            wanted.durable,
            wanted.auto_delete,
            &arguments,
        )?;
        // With a name that the broker makes, each retry would leave another queue.
        name(&new.name)?;
        self.service.declare_queue(caller, new).await.map(drop)
    }
}

impl Exchanges for ExchangesApi {
    async fn list(&self, request: Request<v1::ListExchangesRequest>) -> Answer<v1::ListExchangesResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_list(&caller, request)))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeExchangeRequest>,
    ) -> Answer<v1::DescribeExchangeResponse> {
        let (caller, request) = self.split(request);
        let found = vhost(&request.vhost)
            .and_then(|vhost| self.service.describe(&caller, &vhost, name(&request.exchange)?));
        Ok(respond(found.map(|found| v1::DescribeExchangeResponse {
            error: None,
            description: Some(encode::exchange(&found)),
        })))
    }

    async fn list_bindings(
        &self,
        request: Request<v1::ListBindingsRequest>,
    ) -> Answer<v1::ListBindingsResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_list_bindings(&caller, request)))
    }

    async fn describe_queue(
        &self,
        request: Request<v1::DescribeDeclaredQueueRequest>,
    ) -> Answer<v1::DescribeDeclaredQueueResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_describe_queue(&caller, request)))
    }

    async fn list_queues(
        &self,
        request: Request<v1::ListVhostQueuesRequest>,
    ) -> Answer<v1::ListVhostQueuesResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_list_queues(&caller, request).await))
    }

    async fn purge_queue(
        &self,
        request: Request<v1::PurgeVhostQueueRequest>,
    ) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        let change = async {
            let (vhost, queue) = (vhost(&request.vhost)?, name(&request.queue)?);
            self.service.purge_queue(&caller, &vhost, queue).await.map(drop)
        };
        Ok(changed(change.await))
    }

    async fn delete_queue(
        &self,
        request: Request<v1::DeleteVhostQueueRequest>,
    ) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        let change = async {
            let (vhost, queue) = (vhost(&request.vhost)?, name(&request.queue)?);
            self.service
                .delete_queue(&caller, &vhost, queue, request.if_unused, request.if_empty)
                .await
                .map(drop)
        };
        Ok(changed(change.await))
    }

    async fn route(&self, request: Request<v1::RouteRequest>) -> Answer<v1::RouteResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_route(&caller, &request)))
    }

    async fn publish(&self, request: Request<v1::PublishRequest>) -> Answer<v1::PublishResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(publish::publish(&self.services, &caller, request).await))
    }

    async fn declare(
        &self,
        request: Request<v1::DeclareExchangeRequest>,
    ) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        Ok(changed(self.do_declare(&caller, request).await))
    }

    async fn delete(&self, request: Request<v1::DeleteExchangeRequest>) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        let change = async {
            let (vhost, exchange) = (vhost(&request.vhost)?, name(&request.exchange)?);
            self.service
                .delete_exchange(&caller, &vhost, exchange, request.if_unused)
                .await
        };
        Ok(changed(change.await))
    }

    async fn bind(&self, request: Request<v1::BindRequest>) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        let change = async {
            let (vhost, binding) = binding(&request)?;
            self.service.bind(&caller, &vhost, binding).await
        };
        Ok(changed(change.await))
    }

    async fn unbind(&self, request: Request<v1::BindRequest>) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        let change = async {
            let (vhost, binding) = binding(&request)?;
            self.service.unbind(&caller, &vhost, binding).await
        };
        Ok(changed(change.await))
    }

    async fn declare_queue(
        &self,
        request: Request<v1::DeclareQueueRequest>,
    ) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        Ok(changed(self.do_declare_queue(&caller, request).await))
    }

    async fn list_policies(
        &self,
        request: Request<v1::ListPoliciesRequest>,
    ) -> Answer<v1::ListPoliciesResponse> {
        let (caller, request) = self.split(request);
        let read = |from| self.service.policies(&caller, &vhost(&request.vhost)?, from);
        let found = encode::page(request.page, read, encode::policy);
        Ok(respond(found.map(|(policies, next_token)| {
            v1::ListPoliciesResponse {
                error: None,
                policies,
                next_token,
            }
        })))
    }

    async fn set_policy(&self, request: Request<v1::SetPolicyRequest>) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        Ok(changed(self.do_set_policy(&caller, request).await))
    }

    async fn delete_policy(
        &self,
        request: Request<v1::DeletePolicyRequest>,
    ) -> Answer<v1::RoutingChangeResponse> {
        let (caller, request) = self.split(request);
        let change = async {
            let vhost = vhost(&request.vhost)?;
            let id = PolicyId::new(&vhost, short("name", &request.name)?, request.operator);
            self.service.delete_policy(&caller, &vhost, id).await
        };
        Ok(changed(change.await))
    }
}

fn changed(result: Result<(), Refusal>) -> Response<v1::RoutingChangeResponse> {
    respond(result.map(|()| v1::RoutingChangeResponse::default()))
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}

/// Refuses a text that no AMQP client could send.
fn short<'a>(subject: &str, text: &'a str) -> Result<&'a str, Refusal> {
    if text.len() > MAX_NAME_BYTES {
        let refusal = invalid(format!("the {subject} has {} bytes", text.len()));
        return Err(refusal.with_advice(format!("use at most {MAX_NAME_BYTES}")));
    }
    Ok(text)
}

fn name(text: &str) -> Result<&str, Refusal> {
    if text.is_empty() {
        return Err(invalid("the name of an exchange or a queue cannot be empty"));
    }
    short("name", text)
}

fn vhost(text: &str) -> Result<Vhost, Refusal> {
    short("vhost", text).map(Vhost::new)
}

fn binding(request: &v1::BindRequest) -> Result<(Vhost, BindingRequest<'_>), Refusal> {
    let incomplete = || invalid("a binding needs a stored queue or an exchange as its destination");
    let wanted = request.binding.as_ref().ok_or_else(incomplete)?;
    let target = match wanted.destination.as_ref().and_then(|to| to.target.as_ref()) {
        Some(Target::Queue(queue)) => BindingTarget::Queue(name(queue)?),
        Some(Target::Exchange(exchange)) => BindingTarget::Exchange(name(exchange)?),
        Some(Target::ExclusiveQueue(_)) | None => return Err(incomplete()),
    };
    let binding = BindingRequest {
        source: name(&wanted.source)?,
        target,
        key: short("binding key", &wanted.key)?,
        arguments: arguments::decode(&wanted.arguments)?,
    };
    Ok((vhost(&request.vhost)?, binding))
}
