//! The Security service: users, tokens, rules, quotas and revoked certificates.

pub(crate) mod convert;
mod list;

use std::time::Duration;

use tidelog_broker::service::security::rights::Rights;
use tidelog_broker::service::security::{Scope, SecurityService, requests};
use tidelog_broker::service::{Caller, MAX_CHANGE_WAIT};
use tidelog_proto::v1;
use tidelog_proto::v1::security_server::Security;
use tidelog_types::{AclOperation, Refusal};
use tonic::{Request, Response, Status};

use super::callers::Callers;
use super::deadline;
use super::refusals::respond;

/// The Security service of one client listener.
#[derive(Clone)]
pub(crate) struct SecurityApi {
    service: SecurityService,
    callers: Callers,
}

impl SecurityApi {
    /// Creates the service for one listener.
    pub(crate) fn new(service: SecurityService, callers: Callers) -> Self {
        Self { service, callers }
    }

    async fn do_alter(
        &self,
        caller: &Caller,
        request: v1::AlterSecurityRequest,
        within: Duration,
    ) -> Result<v1::AlterSecurityResponse, Refusal> {
        let scopes: Vec<_> = request.changes.iter().map(convert::scope).collect();
        let editor = self.service.editor(caller, &scopes)?;
        let requests = convert::requests(request.changes)?;
        let result = requests::alter(editor, requests, request.ignore_missing, within).await?;
        Ok(v1::AlterSecurityResponse {
            error: None,
            secrets: result.secrets.iter().map(convert::secret_to).collect(),
            lagging_brokers: result.receipt.lagging.iter().map(|broker| broker.get()).collect(),
            unknown_users: result.unknown_users.iter().map(ToString::to_string).collect(),
            metadata_index: result.receipt.index.0,
            warnings: result.warnings,
        })
    }

    fn do_list(
        &self,
        caller: &Caller,
        request: v1::ListSecurityRequest,
    ) -> Result<v1::ListSecurityResponse, Refusal> {
        let scope = match request.kind() {
            v1::SecurityKind::Quotas => Scope::Quotas,
            _ => Scope::Access,
        };
        let security = self.service.view(caller, scope)?;
        list::page(&security, request, self.service.now_ms())
    }
}

impl Security for SecurityApi {
    async fn alter(
        &self,
        request: Request<v1::AlterSecurityRequest>,
    ) -> Result<Response<v1::AlterSecurityResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        Ok(respond(
            self.do_alter(&caller, request.into_inner(), within).await,
        ))
    }

    async fn list(
        &self,
        request: Request<v1::ListSecurityRequest>,
    ) -> Result<Response<v1::ListSecurityResponse>, Status> {
        let caller = self.callers.of(&request);
        Ok(respond(self.do_list(&caller, request.into_inner())))
    }

    async fn refused(
        &self,
        request: Request<v1::RefusedRequest>,
    ) -> Result<Response<v1::RefusedResponse>, Status> {
        let refusals = self.service.refusals(&self.callers.of(&request));
        Ok(respond(refusals.map(|refusals| v1::RefusedResponse {
            error: None,
            rights: refusals.iter().map(convert::missing_right_to).collect(),
        })))
    }

    async fn rights(
        &self,
        request: Request<v1::RightsRequest>,
    ) -> Result<Response<v1::RightsResponse>, Status> {
        let (caller, asked) = (self.callers.of(&request), request.get_ref());
        let (topic, group) = (asked.topic.parse().ok(), asked.group.parse().ok());
        let rights = Rights::of(&caller, topic.as_ref(), group.as_ref());
        let codes = |all: &[AclOperation]| all.iter().map(|one| i32::from(one.code())).collect();
        Ok(respond(rights.map(|rights| {
            v1::RightsResponse {
                error: None,
                cluster: codes(&rights.cluster),
                topic: codes(&rights.topic),
                group: codes(&rights.group),
                user: caller.principal.user().map_or_default(ToString::to_string),
                teams: caller
                    .principal
                    .teams()
                    .names()
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
            }
        })))
    }
}
