//! A client's membership in its group, by any of the [protocols](Protocol).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_group::starts::Reader;
use tidelog_group::{
    AssignorName, ClassicGeneration, ClassicJoin, ClassicLeaver, ClassicProtocol, ClassicRequest,
    ClassicResponse, ClassicSync, Command, Join, MemberEpoch, MemberId, Poll, PollResponse, Reply, RequestId,
    StreamId, Subscription,
};
use tidelog_types::{ErrorCode, PartitionIndex, TopicIdPartition, TopicName};

use super::library::Protocol;
use super::reading::{Cursor, NamedPartition, Program, Reading};
use super::site::{Site, ledger};

const SESSION: Duration = Duration::from_secs(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Outside,
    /// A classic member waits for the reply to its join or sync.
    Waiting(RequestId),
    Inside,
}

pub(super) struct Member {
    pub(super) reading: Reading,
    /// True while the program is stuck in its work. Its heartbeats go on.
    pub(super) is_hung: bool,
    id: MemberId,
    /// The generation or member epoch. It is 0 until the coordinator knows this id.
    epoch: MemberEpoch,
    phase: Phase,
    stream: StreamId,
    /// The partition count of each of the program's topics, as of the last metadata request.
    counts: Vec<usize>,
    /// The counts by which this member has assigned, if it leads its generation.
    assigned_counts: Option<Vec<usize>>,
}

fn fresh_id(site: &mut Site) -> MemberId {
    format!("member-{}", site.fresh()).parse().expect("a member's id")
}

impl Member {
    pub(super) fn new(program: &Program, site: &mut Site) -> Self {
        let reader = Reader {
            user: None,
            client_id: program.library.name.into(),
            host: format!("host-{}", site.fresh()),
        };
        let mut member = Self {
            reading: Reading {
                program: program.clone(),
                reader: Arc::new(reader),
                is_prompt: false,
                cursors: BTreeMap::new(),
            },
            is_hung: false,
            id: fresh_id(site),
            epoch: MemberEpoch::NONE,
            phase: Phase::Outside,
            stream: StreamId(0),
            counts: Vec::new(),
            assigned_counts: None,
        };
        member.refresh(site);
        member
    }

    const fn protocol(&self) -> Protocol {
        self.reading.program.library.protocol
    }

    fn identity(&self) -> Option<(MemberId, MemberEpoch)> {
        (self.protocol() != Protocol::Assign).then(|| (self.id.clone(), self.epoch))
    }

    fn refresh(&mut self, site: &Site) {
        let topics = self.reading.program.topics.iter();
        self.counts = topics.map(|topic| site.leaders.partitions(topic).len()).collect();
    }

    /// Lets a second pass. Each habit has its turn only at times, so that their order varies.
    pub(super) fn tick(&mut self, site: &mut Site) {
        if site.random.per_mille(150) {
            self.refresh(site);
        }
        if self.phase == Phase::Inside && site.random.per_mille(250) {
            self.reading.commit(self.identity(), site);
        }
        if site.random.per_mille(700) {
            self.keep_membership(site);
        }
        if self.phase == Phase::Inside && !self.is_hung {
            self.reading.poll(self.identity().as_ref(), site);
        }
    }

    /// Sends a heartbeat, or takes the next step of a join.
    pub(super) fn keep_membership(&mut self, site: &mut Site) {
        match self.protocol() {
            Protocol::Classic | Protocol::Sticky => self.keep_generation(site),
            Protocol::Consumer => self.poll_assignment(site),
            Protocol::Assign => self.own(self.known_partitions().collect()),
        }
    }

    /// Commits, and leaves the group.
    pub(super) fn stop(mut self, site: &mut Site) {
        self.reading.commit(self.identity(), site);
        match self.protocol() {
            Protocol::Classic | Protocol::Sticky => {
                let leaver = ClassicLeaver {
                    member: Some(self.id.clone()),
                    instance_id: None,
                };
                self.send(ClassicRequest::Leave(vec![leaver]), site);
            }
            Protocol::Consumer => {
                site.broker.call(&site.leaders, |request| Command::Remove {
                    request,
                    group: self.reading.program.group,
                    member: self.id,
                    stream: Some(self.stream),
                    keep_instance: false,
                });
            }
            Protocol::Assign => {}
        }
    }

    fn known_partitions(&self) -> impl Iterator<Item = NamedPartition> {
        let topics = self.reading.program.topics.iter().zip(&self.counts);
        topics
            .flat_map(|(topic, count)| (0..*count as u32).map(|index| (topic.clone(), PartitionIndex(index))))
    }

    /// Notes that the group uses the topics that this member owns.
    fn touch(&self, site: &mut Site) {
        let program = &self.reading.program;
        for (partition, cursor) in self.reading.cursors.iter().filter(|_| program.has_account()) {
            if cursor.is_current(partition, site) {
                site.account.touch(&ledger(&program.group, &partition.0));
            }
        }
    }

    /// Prepares to join again. After `error`, the coordinator may no longer know the member.
    fn drop_out(&mut self, error: Option<ErrorCode>, site: &mut Site) {
        let is_removed = matches!(
            error,
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)
        );
        let has_lost = is_removed || error == Some(ErrorCode::IllegalGeneration);
        if has_lost || self.protocol() != Protocol::Sticky {
            self.reading.cursors.clear();
        }
        if is_removed {
            (self.id, self.epoch) = (fresh_id(site), MemberEpoch::NONE);
        }
        self.phase = Phase::Outside;
    }

    /// Takes the partitions of an assignment by name.
    fn own(&mut self, partitions: Vec<NamedPartition>) {
        self.reading
            .cursors
            .retain(|partition, _| partitions.contains(partition));
        for partition in partitions {
            self.reading.cursors.entry(partition).or_default();
        }
        self.phase = Phase::Inside;
    }

    fn send(&self, body: ClassicRequest, site: &mut Site) -> RequestId {
        site.broker.send(&site.leaders, |request| Command::Classic {
            request,
            group: self.reading.program.group.clone(),
            body,
        })
    }

    fn keep_generation(&mut self, site: &mut Site) {
        let request = match self.phase {
            Phase::Outside => self.send(self.join_request(), site),
            Phase::Waiting(request) => request,
            Phase::Inside
                if self
                    .assigned_counts
                    .as_ref()
                    .is_some_and(|counts| *counts != self.counts) =>
            {
                self.reading.commit(self.identity(), site);
                return self.drop_out(None, site);
            }
            Phase::Inside => {
                let heartbeat = ClassicRequest::Heartbeat {
                    member: self.id.clone(),
                    generation: self.epoch.0.cast_signed(),
                    instance_id: None,
                };
                self.send(heartbeat, site)
            }
        };
        if site.broker.is_pending(request) {
            self.phase = Phase::Waiting(request);
            return;
        }
        match site.broker.take_reply(request) {
            Some(Reply::Classic(Ok(ClassicResponse::HeartbeatOk))) => self.touch(site),
            Some(Reply::Classic(Ok(ClassicResponse::Joined(generation)))) => self.sync(&generation, site),
            Some(Reply::Classic(Ok(ClassicResponse::Assigned(own)))) => {
                self.own(decode(&own.assignment).unwrap_or_default());
            }
            Some(Reply::Classic(Err(error))) => {
                // The old positions are committed just before the join, in the old generation.
                self.reading.commit(self.identity(), site);
                self.drop_out(Some(error.code), site);
            }
            _ => self.drop_out(Some(ErrorCode::UnknownMemberId), site),
        }
    }

    fn join_request(&self) -> ClassicRequest {
        let Reading { program, reader, .. } = &self.reading;
        let mut metadata = header(program.topics.len());
        program
            .topics
            .iter()
            .for_each(|topic| put_name(&mut metadata, topic));
        ClassicRequest::Join(Box::new(ClassicJoin {
            member: (self.epoch != MemberEpoch::NONE).then(|| self.id.clone()),
            fresh: self.id.clone(),
            requires_known_id: false,
            may_skip_assignment: false,
            instance_id: None,
            client_id: reader.client_id.to_string(),
            client_host: reader.host.clone(),
            session_timeout: SESSION,
            rebalance_timeout: MAX_POLL_INTERVAL,
            protocol_type: "consumer".into(),
            protocols: vec![ClassicProtocol {
                name: "roundrobin".into(),
                metadata: metadata.into(),
            }],
        }))
    }

    fn sync(&mut self, generation: &ClassicGeneration, site: &mut Site) {
        self.epoch = MemberEpoch(generation.generation);
        // Leaders may miss added partitions and a topic's absence, but not that it has shrunk.
        let mut known = self.reading.program.topics.iter().zip(&self.counts);
        if known.any(|(topic, count)| (1..*count).contains(&site.leaders.partitions(topic).len())) {
            self.refresh(site);
        }
        self.assigned_counts = (!generation.members.is_empty()).then(|| self.counts.clone());
        let assignments = generation.members.iter().enumerate().map(|(number, member)| {
            let own = self
                .known_partitions()
                .skip(number)
                .step_by(generation.members.len());
            (member.member.clone(), encode(&own.collect::<Vec<_>>()))
        });
        let sync = ClassicSync {
            member: self.id.clone(),
            generation: generation.generation.cast_signed(),
            instance_id: None,
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        };
        self.phase = Phase::Waiting(self.send(ClassicRequest::Sync(Box::new(sync)), site));
    }

    fn poll_assignment(&mut self, site: &mut Site) {
        if self.phase == Phase::Outside {
            self.stream = StreamId(site.fresh());
        }
        match site.broker.call(&site.leaders, |request| self.heartbeat(request)) {
            Reply::Polled(Ok(response)) => self.take_assignment(response, site),
            Reply::Polled(Err(error))
                if matches!(
                    error.code,
                    ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch
                ) =>
            {
                self.drop_out(Some(error.code), site);
            }
            _ => self.phase = Phase::Outside,
        }
    }

    fn heartbeat(&self, request: RequestId) -> Command {
        let Reading {
            program,
            reader,
            cursors,
            ..
        } = &self.reading;
        let owned = cursors.iter().filter_map(|(&(_, partition), cursor)| {
            let topic_id = cursor.assigned_id?;
            Some(TopicIdPartition { topic_id, partition })
        });
        let (group, member, epoch, stream) =
            (program.group.clone(), self.id.clone(), self.epoch, self.stream);
        if self.phase == Phase::Inside {
            let poll = Box::new(Poll {
                group,
                member,
                epoch,
                subscription: None,
                owned: Some(owned.collect()),
                is_full: true,
            });
            return Command::Poll {
                request,
                stream,
                poll,
            };
        }
        let topics = program.topics.iter().cloned().collect();
        let join = Box::new(Join {
            group,
            member,
            epoch,
            instance_id: None,
            subscription: Subscription::new(topics, None, AssignorName::Uniform).expect("topics are named"),
            owned: owned.collect(),
            client_id: reader.client_id.to_string(),
            client_host: reader.host.clone(),
            max_poll_interval: MAX_POLL_INTERVAL,
            uses_lease: false,
        });
        Command::PollJoin {
            request,
            stream,
            join,
        }
    }

    fn take_assignment(&mut self, response: PollResponse, site: &mut Site) {
        (self.epoch, self.phase) = (response.epoch, Phase::Inside);
        let Some(target) = response.partitions else {
            return;
        };
        let named = target.iter().filter_map(|id| {
            let topic = site.leaders.image.topic(id.topic_id)?;
            Some(((topic.name.clone(), id.partition), Some(id.topic_id)))
        });
        let named: BTreeSet<_> = named.collect();
        let is_kept = |partition: &NamedPartition, cursor: &Cursor| {
            named.contains(&(partition.clone(), cursor.assigned_id))
        };
        if !self
            .reading
            .cursors
            .iter()
            .all(|(partition, cursor)| is_kept(partition, cursor))
        {
            self.reading.commit(self.identity(), site);
            self.reading
                .cursors
                .retain(|partition, cursor| is_kept(partition, cursor));
        }
        for (partition, id) in named {
            self.reading
                .cursors
                .entry(partition)
                .or_insert_with(|| Cursor::of(id));
        }
        self.touch(site);
    }
}

/// Begins a message of Kafka's consumer protocol: its version, and its number of topics.
fn header(topics: usize) -> Vec<u8> {
    [0, 0].into_iter().chain((topics as u32).to_be_bytes()).collect()
}

fn put_name(bytes: &mut Vec<u8>, topic: &TopicName) {
    bytes.extend((topic.as_str().len() as u16).to_be_bytes());
    bytes.extend(topic.as_str().bytes());
}

/// Encodes an assignment, with one entry for each partition.
fn encode(partitions: &[NamedPartition]) -> Arc<[u8]> {
    let mut bytes = header(partitions.len());
    for (topic, index) in partitions {
        put_name(&mut bytes, topic);
        bytes.extend([1, index.0].into_iter().flat_map(u32::to_be_bytes));
    }
    bytes.into()
}

/// Reverses [`encode`].
fn decode(bytes: &[u8]) -> Option<Vec<NamedPartition>> {
    let (mut rest, mut partitions) = (bytes.get(header(0).len()..)?, Vec::new());
    while let Some((length, behind)) = rest.split_first_chunk() {
        let (name, behind) = behind.split_at_checked(u16::from_be_bytes(*length).into())?;
        let (index, behind) = behind.get(size_of::<u32>()..)?.split_first_chunk()?;
        partitions.push((
            str::from_utf8(name).ok()?.parse().ok()?,
            PartitionIndex(u32::from_be_bytes(*index)),
        ));
        rest = behind;
    }
    Some(partitions)
}
