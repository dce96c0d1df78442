//! The state that decides what a caller may do, and how fast.
//!
//! - `right`: a right that a call needs, and the sentence that refuses it
//! - `bars`: the rights on a queue that an exchange withholds
//! - `refusals`: the list and the log of refused calls
//! - `bucket`, `buckets`, `stored`: the use of quotas

mod bars;
mod bucket;
mod buckets;
mod refusals;
mod right;
mod settings;
pub(super) mod stored;

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::security::{Grantee, Operation, SecurityImage};
use tidelog_types::UserName;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::printable::Printable;
use tokio::sync::watch;

use super::teams::Teams;
use crate::metrics::Metrics;

pub(in crate::service) use bucket::BURST;
use buckets::Buckets;
pub use buckets::Direction;
pub(in crate::service) use refusals::RefusalKind;
use refusals::Refusals;
pub use refusals::{MAX_REFUSALS, RefusedCall};
pub(in crate::service) use right::Right;
pub use settings::{SecurityMode, SecuritySettings};

/// One broker's security settings, and its view of the users and rules.
pub struct Authorizer {
    pub settings: SecuritySettings,
    pub images: watch::Receiver<Arc<ClusterImage>>,
    pub metrics: Arc<Metrics>,
    refusals: Mutex<Refusals>,
    bars: Mutex<bars::Bars>,
    pub(in crate::service) buckets: Buckets,
    pub(in crate::service) stored: stored::StoredBytes,
}

impl Authorizer {
    /// Creates the authorizer that all client listeners share.
    pub fn new(
        settings: SecuritySettings,
        images: watch::Receiver<Arc<ClusterImage>>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            images,
            metrics,
            refusals: Mutex::default(),
            bars: Mutex::default(),
            buckets: Buckets::default(),
            stored: stored::StoredBytes::default(),
        })
    }

    /// Returns the kinds of calls that this broker refused, or would have refused if it were
    /// secure, newest first. At most [`MAX_REFUSALS`] are kept. A kind is left out while a rule
    /// gives the right that it lacked.
    pub fn refusals(&self) -> Vec<RefusedCall> {
        let mut refusals = self.refusals.lock().newest_first();
        refusals.retain(|(kind, _)| {
            let user = kind.user.as_ref().map(|user| (user, &kind.teams));
            !self.grants(user, kind.address, kind.right.borrowed())
        });
        refusals
            .into_iter()
            .map(|(kind, tally)| RefusedCall::new(kind, tally))
            .collect()
    }

    /// True if a secure broker gives this right to `user`, which is `None` for an anonymous caller.
    pub(in crate::service) fn grants(
        &self,
        user: Option<(&UserName, &Teams)>,
        address: Option<IpAddr>,
        right: Right<&str>,
    ) -> bool {
        let Some((user, teams)) = user else {
            return false;
        };
        if self.is_above_rules(user) || mutant::is_on(Mutant::AllowByDefault) {
            return true;
        }
        // A rule for all users does not cover a user that was deleted.
        self.by_rules((user, teams), |security, grantee| {
            self.exists(security, user) && right.is_granted(security, grantee, address)
        }) && self.bar((user, teams), address, right).is_none()
    }

    /// True for a local super user. A provider's super user yields to a deny, because nothing else
    /// could stop it before its token ends.
    pub(in crate::service) fn is_above_rules(&self, user: &UserName) -> bool {
        user.is_local() && self.settings.super_users.contains(user)
    }

    /// True if this user or team can log in: the cluster has the user, or a provider can name it.
    pub(in crate::service) fn exists(&self, security: &SecurityImage, name: &UserName) -> bool {
        if name.is_local() {
            return security.user(name).is_some();
        }
        self.settings.oidc.iter().any(|provider| provider.can_give(name))
    }

    /// Asks a question about the rules that apply to a user.
    pub(in crate::service) fn by_rules<T>(
        &self,
        (user, teams): (&UserName, &Teams),
        question: impl FnOnce(&SecurityImage, Grantee<'_>) -> T,
    ) -> T {
        let security = &self.images.borrow().security;
        let has_all = self
            .settings
            .super_users
            .iter()
            .any(|name| name == user || teams.contains(name));
        let teams = teams.with_rules(security);
        let teams = teams.as_deref().unwrap_or_default();
        question(security, Grantee { user, teams, has_all })
    }

    /// True if `user` has the operation on the cluster, and no rule denies it `right`.
    pub(in crate::service) fn grants_by_cluster(
        &self,
        user: Option<(&UserName, &Teams)>,
        address: Option<IpAddr>,
        operation: Operation,
        right: Right<&str>,
    ) -> bool {
        self.grants(user, address, Right::Cluster(operation))
            && user.is_some_and(|user| {
                self.by_rules(user, |security, user| right.is_undenied(security, user, address))
            })
    }

    /// Counts, lists and logs a call that lacks a right.
    pub(in crate::service) fn record(&self, kind: RefusalKind) {
        self.metrics.denials.inc();
        let (address, client_id) = (kind.address, Arc::clone(&kind.client_id));
        let line = self.refusals.lock().record(kind);
        let Some((sentence, count)) = line else {
            return;
        };
        let client_id = Printable(&client_id);
        let address = address.map(tracing::field::display);
        if self.settings.mode == SecurityMode::Secure {
            tracing::warn!(count, address, %client_id, "denied a request: {sentence}");
        } else {
            tracing::info!(
                count,
                address,
                %client_id,
                "allowed a request only because authentication is not enforced yet. Once it is, the client \
                 will get this error: {sentence}"
            );
        }
    }
}

impl std::fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorizer").finish_non_exhaustive()
    }
}

#[cfg(any(test, feature = "testing"))]
impl Authorizer {
    /// Creates the authorizer of an open broker, for tests.
    pub fn open() -> Arc<Self> {
        let (_, images) = watch::channel(Arc::default());
        Self::new(SecuritySettings::default(), images, Arc::default())
    }
}
