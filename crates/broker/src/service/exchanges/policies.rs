//! Sets, deletes and lists policies. The metadata applies them.

use std::sync::Arc;

use tidelog_cluster::governing::fits_a_stream;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::routing::{Edit, EditRequest, Policy, PolicyId, Vhost};
use tidelog_types::{Refusal, UserName};

use super::commit::RightsCheck;
use super::describe::{Page, page};
use super::{ExchangeService, request};
use crate::service::Caller;

/// A policy, and the user who has set it.
pub type PolicyDescription = (Arc<Policy>, Option<UserName>);

impl ExchangeService {
    /// Adds or replaces a policy. `make` compiles it, which only a caller with the right may cause.
    pub async fn set_policy(
        &self,
        caller: &Caller,
        id: &PolicyId,
        make: impl FnOnce() -> Result<Policy, Refusal>,
    ) -> Result<(), Refusal> {
        caller.authorize_policies(id)?;
        let (image, policy) = (self.current_image()?, Arc::new(make()?));
        policy.check()?;
        if policy.pattern.is_translated() {
            tidelog_cluster::level::check_translated_patterns(&image)?;
        }
        caller.authorize_policy(&policy)?;
        authorize_streams(caller, &image, id, Some(&policy))?;
        caller.authorize_rerouting(&image, &policy.vhost)?;
        let edit = EditRequest {
            subscriber: caller.as_subscriber(&image),
            ..request(caller, &policy.vhost, Edit::SetPolicy(Arc::clone(&policy)))
        };
        let rights: RightsCheck = Box::new(move |caller: &Caller| caller.authorize_policy(&policy));
        self.edit(caller, &image, edit, rights).await
    }

    /// Deletes a policy, if it exists.
    pub async fn delete_policy(&self, caller: &Caller, vhost: &Vhost, id: PolicyId) -> Result<(), Refusal> {
        let (image, edit) = (self.current_image()?, Edit::DeletePolicy(id.clone()));
        caller.authorize_policies(&id)?;
        authorize_streams(caller, &image, &id, None)?;
        caller.authorize_rerouting(&image, vhost)?;
        let rights: RightsCheck = Box::new(move |caller: &Caller| caller.authorize_policies(&id));
        self.edit(caller, &image, request(caller, vhost, edit), rights)
            .await
    }

    /// Lists a vhost's policies from the position `from`. The vhost `/` lists those of all.
    pub fn policies(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        from: usize,
    ) -> Result<Page<PolicyDescription, usize>, Refusal> {
        caller.authorize_any_user()?;
        let image = self.current_image()?;
        let own = image.routing.policies().filter(|(policy, _)| {
            policy.vhost.prefix().starts_with(vhost.prefix()) && caller.may_see_policies(&policy.vhost)
        });
        Ok(page(own, from, |(policy, stamp)| {
            Some((Arc::clone(policy), stamp.creator.clone()))
        }))
    }
}

/// A policy that applies to a stream can change its retention, also by hiding another policy or by
/// going away.
fn authorize_streams(
    caller: &Caller,
    image: &ClusterImage,
    id: &PolicyId,
    new: Option<&Arc<Policy>>,
) -> Result<(), Refusal> {
    let mut versions = image.routing.policy(id).into_iter().chain(new);
    match caller.authorize_retention(id) {
        Err(denied) if versions.any(|policy| fits_a_stream(image, policy)) => Err(denied),
        _ => Ok(()),
    }
}
