//! Streams and deadlines, which the coordinator keeps outside the log. This is soft state: a new
//! coordinator grants every member a fresh session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::{GroupId, TopicName};

use crate::config::GroupConfig;
use crate::ids::{AssignmentVersion, MemberEpoch, MemberId, Partitions, StreamId};
use crate::limits::FAILOVER_SESSION;
use crate::polled::PollState;
use crate::state::Group;

/// The last assignment pushed on a member's stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LastPush {
    /// Number of assignments sent on the stream.
    pub version: AssignmentVersion,
    /// Version of the latest push that revoked a partition. An acknowledgement releases partitions
    /// only if it has at least this version. Otherwise an *earlier* push that assigned the same
    /// partition may still be in flight.
    pub revoke_version: AssignmentVersion,
    /// The epoch that was pushed.
    pub epoch: MemberEpoch,
    /// The assignment that was pushed.
    pub assigned: Partitions,
    /// Partitions that were being revoked at the time.
    pub revoking: Partitions,
    /// The subscribed topics that the push reported as nonexistent.
    pub unknown_topics: Vec<TopicName>,
}

/// A change to the in-memory session state, made as part of a decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionChange {
    /// Attaches a stream to a member.
    Attach(MemberId, StreamId),
    /// Detaches a closed stream. The member's session continues.
    Detach(StreamId),
    /// Shortens a member's session to this deadline. A heartbeat renews it as usual.
    ExpireBy(MemberId, Duration),
    /// Renews a member's session.
    Renew(MemberId),
    /// Sets the end of a member's lease. `None` if the member has stopped reading.
    Lease(MemberId, Option<Duration>),
    /// Records a push to a member.
    RecordPush(MemberId, LastPush),
    /// A polling member sent a heartbeat. Renews its session.
    Poll(MemberId, PollState),
    /// Sets a member's revocation deadline. `None` if it has nothing to release.
    RevokeBy(MemberId, Option<Duration>),
    /// Removes a member's session.
    Remove(MemberId),
    /// The group's targets have been rechecked after a topic change.
    TopicsSeen,
}

/// One member's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The member's stream, while it is connected.
    pub stream: Option<StreamId>,
    /// The last push on the stream.
    pub pushed: Option<LastPush>,
    /// Set if the member polls for its assignment. Kept after the member's stream closes.
    pub poll: Option<PollState>,
    /// Time at which the member is removed unless it sends a heartbeat.
    pub expires: Duration,
    /// Time at which the member is removed unless it releases its revoked partitions.
    pub revoke_by: Option<Duration>,
    /// Time until which the member may hand out records. `None` if it uses no lease.
    pub lease_end: Option<Duration>,
}

impl Session {
    pub(crate) fn has_lease(&self, now: Duration) -> bool {
        self.lease_end.is_some_and(|end| now < end)
    }

    fn deadline(&self) -> Duration {
        self.revoke_by
            .map_or(self.expires, |revoke_by| revoke_by.min(self.expires))
            .max(self.lease_end.unwrap_or_default())
    }
}

/// The sessions of all members, indexed by deadline so that a driver needs only one timer.
#[derive(Debug, Default)]
pub struct Sessions {
    groups: BTreeMap<GroupId, BTreeMap<MemberId, Session>>,
    streams: BTreeMap<StreamId, (GroupId, MemberId)>,
    deadlines: BTreeSet<(Duration, GroupId, MemberId)>,
}

impl Sessions {
    /// Returns the group and member that a stream belongs to.
    pub fn stream(&self, stream: StreamId) -> Option<&(GroupId, MemberId)> {
        self.streams.get(&stream)
    }

    /// Returns all connected streams.
    pub fn streams(&self) -> impl Iterator<Item = StreamId> {
        self.streams.keys().copied()
    }

    /// Returns a member's session.
    pub fn get(&self, group: &GroupId, member: &MemberId) -> Option<&Session> {
        self.groups.get(group)?.get(member)
    }

    pub(crate) fn uses_lease(&self, group: &GroupId, member: &MemberId) -> bool {
        self.get(group, member)
            .is_some_and(|session| session.lease_end.is_some())
    }

    /// Returns the sessions of a group.
    pub fn of_group(&self, group: &GroupId) -> impl Iterator<Item = (&MemberId, &Session)> {
        self.groups.get(group).into_iter().flatten()
    }

    /// Returns the earliest deadline of any member.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(at, ..)| *at)
    }

    /// Returns the group with the earliest expired deadline, and all its members whose deadlines
    /// have passed. The caller must remove those members.
    pub fn due(&self, now: Duration) -> Option<(GroupId, Vec<MemberId>)> {
        let (at, group, _) = self.deadlines.first()?;
        if *at > now {
            return None;
        }
        let due = self.deadlines.iter().take_while(|(at, ..)| *at <= now);
        let members = due
            .filter(|(_, of, _)| of == group)
            .map(|(.., member)| member.clone())
            .collect();
        Some((group.clone(), members))
    }

    /// Grants sessions to the members that a new coordinator finds in its log. A member with a
    /// lease gets a short one, because it may have died together with the last coordinator.
    pub(crate) fn inherit(&mut self, id: &GroupId, group: &Group, config: &GroupConfig, now: Duration) {
        let lease_end = now + config.inherited_lease();
        for (member, value) in group.members() {
            let timeout = if value.uses_lease && value.instance_id.is_none() {
                config.session_timeout.min(FAILOVER_SESSION)
            } else {
                config.session_timeout
            };
            let is_revoking = !group.current(member).revoking.is_empty();
            self.change(id, member, |session| {
                // Below feature level 6, a member may have a lease that the log does not show.
                session.expires = lease_end.max(now + timeout);
                session.revoke_by = is_revoking.then(|| now + value.max_poll_interval);
                session.lease_end = value.uses_lease.then_some(lease_end);
            });
        }
    }

    /// Extends the deadlines of an expired member that cannot be removed right now.
    pub(crate) fn postpone(&mut self, group: &GroupId, member: &MemberId, until: Duration) {
        if self.get(group, member).is_some() {
            self.change(group, member, |session| {
                session.expires = session.expires.max(until);
                session.revoke_by = session.revoke_by.map(|at| at.max(until));
            });
        }
    }

    /// Applies one change. `expires` is the deadline for a session that is renewed now.
    pub(crate) fn apply(&mut self, group: &GroupId, change: SessionChange, expires: Duration) {
        match change {
            SessionChange::Attach(member, stream) => self.attach(group, &member, stream, expires),
            SessionChange::Detach(stream) => {
                if let Some((group, member)) = self.streams.remove(&stream) {
                    self.change(&group, &member, |session| {
                        session.stream = None;
                        session.pushed = None;
                    });
                }
            }
            SessionChange::ExpireBy(member, by) => {
                self.change(group, &member, |session| {
                    session.expires = session.expires.min(by);
                });
            }
            SessionChange::Renew(member) => self.change(group, &member, |session| session.expires = expires),
            SessionChange::Lease(member, end) => {
                self.change(group, &member, |session| session.lease_end = end);
            }
            SessionChange::RecordPush(member, pushed) => {
                self.change(group, &member, |session| session.pushed = Some(pushed));
            }
            SessionChange::Poll(member, state) => {
                self.change(group, &member, |session| {
                    (session.poll, session.expires) = (Some(state), expires);
                });
            }
            SessionChange::RevokeBy(member, at) => {
                self.change(group, &member, |session| session.revoke_by = at);
            }
            SessionChange::Remove(member) => self.remove(group, &member),
            SessionChange::TopicsSeen => {}
        }
    }

    fn attach(&mut self, group: &GroupId, member: &MemberId, stream: StreamId, expires: Duration) {
        if let Some(older) = self.get(group, member).and_then(|session| session.stream) {
            self.streams.remove(&older);
        }
        self.streams.insert(stream, (group.clone(), member.clone()));
        self.change(group, member, |session| {
            session.stream = Some(stream);
            (session.pushed, session.poll) = (None, None);
            // The join says whether the member uses a lease, and its response has the next one.
            session.lease_end = None;
            session.expires = expires;
        });
    }

    fn remove(&mut self, group: &GroupId, member: &MemberId) {
        let Some(members) = self.groups.get_mut(group) else {
            return;
        };
        if let Some(session) = members.remove(member) {
            self.deadlines
                .remove(&(session.deadline(), group.clone(), member.clone()));
            if let Some(stream) = session.stream {
                self.streams.remove(&stream);
            }
        }
        if members.is_empty() {
            self.groups.remove(group);
        }
    }

    fn change(&mut self, group: &GroupId, member: &MemberId, change: impl FnOnce(&mut Session)) {
        let fresh = || Session {
            stream: None,
            pushed: None,
            poll: None,
            expires: Duration::ZERO,
            revoke_by: None,
            lease_end: None,
        };
        let members = self.groups.entry(group.clone()).or_default();
        let session = members.entry(member.clone()).or_insert_with(fresh);
        self.deadlines
            .remove(&(session.deadline(), group.clone(), member.clone()));
        change(session);
        self.deadlines
            .insert((session.deadline(), group.clone(), member.clone()));
    }
}
