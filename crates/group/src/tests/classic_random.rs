//! Random schedules for a classic group. Members crash, leave, restart under an instance id, and
//! send late requests. The log replicates late, and the coordinator fails over.
//!
//! The members follow the protocol. The leader's assignment for each member is a token that
//! contains the generation. The result of each request is checked against the responses received so
//! far.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tidelog_types::ErrorCode;
#[cfg(feature = "mutants")]
use tidelog_types::mutant::Mutant;

use super::classic::{INITIAL_DELAY, REBALANCE, SESSION};
use super::*;

const MEMBERS: u8 = 4;

#[derive(Debug, Clone)]
enum Step {
    /// The member takes its next protocol step.
    Act(u8),
    /// The member's process crashes and restarts.
    Crash(u8),
    /// The member's connection breaks. It loses the pending response and joins again.
    Lose(u8),
    Leave(u8),
    Commit(u8),
    /// A commit from the member's previous generation arrives.
    CommitLate(u8),
    /// The member's last sync request arrives a second time.
    RepeatSync(u8),
    /// The member that most recently left the group sends a commit.
    CommitAfterLeave,
    Replicate,
    FailOver,
    Pass(u8),
}

fn step() -> impl Strategy<Value = Step> {
    let member = 0..MEMBERS;
    prop_oneof![
        12 => member.clone().prop_map(Step::Act),
        2 => member.clone().prop_map(Step::Crash),
        2 => member.clone().prop_map(Step::Lose),
        1 => member.clone().prop_map(Step::Leave),
        2 => member.clone().prop_map(Step::Commit),
        1 => member.clone().prop_map(Step::CommitLate),
        1 => member.prop_map(Step::RepeatSync),
        1 => Just(Step::CommitAfterLeave),
        6 => Just(Step::Replicate),
        1 => Just(Step::FailOver),
        3 => (1..5_u8).prop_map(Step::Pass),
    ]
}

#[derive(Default)]
enum ClientState {
    /// The member must join.
    #[default]
    Unjoined,
    /// A request is in flight.
    Waiting,
    /// The member knows its generation. A leader also has all members' metadata.
    Joined(Vec<MemberMetadata>),
    /// The member has its assignment and sends heartbeats.
    Reading,
}

#[derive(Default)]
struct Client {
    id: Option<MemberId>,
    generation: u32,
    /// The previous generation, or 0 if there was none.
    former: u32,
    state: ClientState,
    sent: Option<ClassicSync>,
}

struct World {
    bench: Bench,
    clients: Vec<Client>,
    /// Sender of each request in flight. `None` if no client is waiting for the response.
    pending: BTreeMap<RequestId, Option<u8>>,
    next: u64,
    /// The highest generation that this coordinator has announced.
    newest: u32,
    /// The assignment that members received in each generation.
    given: BTreeMap<u32, String>,
    /// The member that most recently left the group under the current coordinator, and its
    /// generation.
    left: Option<(MemberId, u32)>,
}

impl World {
    fn new() -> Self {
        let mut bench = Bench::new(&[1]);
        bench.hold = true;
        Self {
            bench,
            clients: (0..MEMBERS).map(|_| Client::default()).collect(),
            pending: BTreeMap::new(),
            next: 1,
            newest: 0,
            given: BTreeMap::new(),
            left: None,
        }
    }

    fn perform(&mut self, step: &Step) {
        match *step {
            Step::Act(n) => self.act(n),
            Step::Crash(n) => {
                self.forget(n);
                self.clients[usize::from(n)] = Client::default();
            }
            Step::Lose(n) => {
                self.forget(n);
                self.clients[usize::from(n)].state = ClientState::Unjoined;
            }
            Step::Leave(n) => self.leave(n),
            Step::Commit(n) => {
                let client = &self.clients[usize::from(n)];
                if let (Some(id), ClientState::Reading) = (client.id.clone(), &client.state) {
                    let (generation, newest) = (client.generation, self.newest);
                    let is_accepted = self.commit(id, generation);
                    assert!(
                        !is_accepted || generation >= newest,
                        "G13: a commit of generation {generation} is taken in {newest}"
                    );
                }
            }
            Step::CommitLate(n) => {
                let client = &self.clients[usize::from(n)];
                if let (Some(id), former @ 1..) = (client.id.clone(), client.former) {
                    assert!(
                        !self.commit(id, former),
                        "G13: a commit of generation {former} is taken late"
                    );
                }
            }
            Step::RepeatSync(n) => {
                if let Some(sync) = self.clients[usize::from(n)].sent.clone() {
                    self.send(None, ClassicRequest::Sync(Box::new(sync)));
                }
            }
            Step::CommitAfterLeave => {
                if let Some((id, generation)) = self.left.clone() {
                    assert!(!self.commit(id, generation), "G13: who left commits");
                }
            }
            Step::Replicate => {
                let effects = self.bench.replicate();
                self.deliver(effects);
            }
            Step::FailOver => self.fail_over(),
            Step::Pass(seconds) => {
                let effects = self.bench.pass(Duration::from_secs(seconds.into()));
                self.deliver(effects);
            }
        }
    }

    fn send(&mut self, from: Option<u8>, body: ClassicRequest) {
        let request = self.request(from);
        let effects = self.bench.send(request.0, body);
        self.deliver(effects);
    }

    fn request(&mut self, from: Option<u8>) -> RequestId {
        let request = RequestId(self.next);
        self.next += 1;
        self.pending.insert(request, from);
        request
    }

    /// Sends a commit. Returns true if it was accepted and written to the log.
    fn commit(&mut self, member: MemberId, generation: u32) -> bool {
        let before = self.bench.log.len();
        let request = self.request(None);
        let effects = self.bench.run(Command::Commit {
            request,
            group: group_id(),
            member: Some((member, MemberEpoch(generation))),
            instance_id: None,
            offsets: vec![to_commit("t1", None, 0, 1)],
        });
        self.deliver(effects);
        let mut new = self.bench.log[before..].iter();
        new.any(|(record, _)| matches!(record, Record::Offset { .. }))
    }

    fn act(&mut self, n: u8) {
        let client = &mut self.clients[usize::from(n)];
        let (id, generation) = (client.id.clone(), client.generation);
        match std::mem::replace(&mut client.state, ClientState::Waiting) {
            ClientState::Waiting => {}
            ClientState::Unjoined => self.join(n, id),
            ClientState::Joined(metadata) => {
                let token = format!("{generation} by {}", self.next);
                let given = metadata.into_iter().map(|wish| {
                    let whose = String::from_utf8(wish.metadata.to_vec()).unwrap();
                    let token = format!("{token} for {whose}");
                    (wish.member, Arc::from(token.into_bytes()))
                });
                let sync = ClassicSync {
                    member: id.unwrap(),
                    generation: generation.cast_signed(),
                    instance_id: None,
                    protocol_type: None,
                    protocol: None,
                    assignments: given.collect(),
                };
                self.clients[usize::from(n)].sent = Some(sync.clone());
                self.send(Some(n), ClassicRequest::Sync(Box::new(sync)));
            }
            ClientState::Reading => self.send(
                Some(n),
                ClassicRequest::Heartbeat {
                    member: id.unwrap(),
                    generation: generation.cast_signed(),
                    instance_id: None,
                },
            ),
        }
    }

    /// Sends a join. The first half of the members are static.
    fn join(&mut self, n: u8, id: Option<MemberId>) {
        let instance: Option<InstanceId> =
            (n < MEMBERS / 2).then(|| format!("instance-{n}").parse().unwrap());
        let latest = self.bench.coordinator.latest().group(&group_id());
        let has_place = latest.and_then(Group::classic).is_some_and(|classic| {
            let mut members = classic.members.values();
            instance.is_some()
                && members.any(|(member, _)| member.instance_id == instance && !member.is_gone())
        });
        let goes_on = id.is_none() && has_place && self.phase() == Some(GroupPhase::Stable);
        let join = ClassicJoin {
            member: id,
            fresh: format!("member-{}", self.next).parse().unwrap(),
            requires_known_id: false,
            may_skip_assignment: true,
            instance_id: instance,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout: SESSION,
            rebalance_timeout: REBALANCE,
            protocol_type: "consumer".into(),
            protocols: vec![ClassicProtocol {
                name: "range".into(),
                metadata: Arc::from(n.to_string().into_bytes()),
            }],
        };
        self.send(Some(n), ClassicRequest::Join(Box::new(join)));
        assert!(
            !goes_on || self.phase() == Some(GroupPhase::Stable),
            "K39: a static member that was started anew disturbs others"
        );
    }

    fn phase(&self) -> Option<GroupPhase> {
        let groups = self.bench.coordinator.list(None, 1);
        groups.first().map(|group| group.phase)
    }

    fn leave(&mut self, n: u8) {
        self.forget(n);
        let client = std::mem::take(&mut self.clients[usize::from(n)]);
        let Some(member) = client.id else {
            return;
        };
        let leaver = ClassicLeaver {
            member: Some(member.clone()),
            instance_id: None,
        };
        self.send(None, ClassicRequest::Leave(vec![leaver]));
        self.left = Some((member, client.generation));
    }

    /// Abandons the client's pending requests.
    fn forget(&mut self, n: u8) {
        for from in self.pending.values_mut().filter(|from| **from == Some(n)) {
            *from = None;
        }
    }

    fn deliver(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            let Effect::Reply { request, reply } = effect else {
                panic!("{effect:?}");
            };
            let from = self.pending.remove(&request);
            let from = from.unwrap_or_else(|| panic!("K38: {request:?} is answered twice"));
            if let Reply::Classic(Ok(ClassicResponse::Joined(joined))) = &reply {
                self.newest = self.newest.max(joined.generation);
            }
            if let Some(n) = from {
                self.receive(n, reply);
            }
        }
    }

    fn receive(&mut self, n: u8, reply: Reply) {
        let client = &mut self.clients[usize::from(n)];
        let refused = match reply {
            Reply::Classic(Ok(ClassicResponse::Joined(joined))) => {
                if client.generation < joined.generation {
                    client.former = client.generation;
                }
                client.generation = joined.generation;
                let metadata = if joined.skips_assignment {
                    Vec::new()
                } else {
                    joined.members
                };
                client.state = ClientState::Joined(metadata);
                client.id = Some(joined.member);
                return;
            }
            Reply::Classic(Ok(ClassicResponse::Assigned(assigned))) => {
                client.state = ClientState::Reading;
                let token = String::from_utf8(assigned.assignment.to_vec()).unwrap();
                let generation = client.generation;
                self.check_assignment(n, generation, &token);
                return;
            }
            Reply::Classic(Ok(ClassicResponse::HeartbeatOk)) => {
                client.state = ClientState::Reading;
                return;
            }
            Reply::Classic(Err(refused)) => refused,
            other => panic!("{other:?}"),
        };
        client.state = ClientState::Unjoined;
        if [ErrorCode::UnknownMemberId, ErrorCode::FencedInstanceId].contains(&refused.code) {
            client.id = None;
        }
    }

    /// Checks that a generation only ever has one assignment, made by its leader.
    fn check_assignment(&mut self, n: u8, generation: u32, token: &str) {
        let (by, whose) = token.split_once(" for ").expect("K37: leaders leave nobody out");
        assert_eq!(whose, n.to_string(), "K37: an assignment of somebody else");
        assert!(
            by.starts_with(&format!("{generation} by ")),
            "K37: in generation {generation} that of {by}"
        );
        let known = self.given.entry(generation).or_insert_with(|| by.to_owned());
        assert_eq!(known, by, "K37: generation {generation} has two assignments");
    }

    /// Fails over. Members with a replicated assignment continue, and the others join at the new
    /// coordinator.
    fn fail_over(&mut self) {
        let settled = self.bench.coordinator.latest() == self.bench.coordinator.committed()
            && self.phase() == Some(GroupPhase::Stable);
        self.bench.fail_over();
        (self.newest, self.left) = (0, None);
        self.pending.clear();
        for n in 0..MEMBERS {
            let client = &mut self.clients[usize::from(n)];
            // A failover loses a generation that has no assignment yet, so the previous generation
            // becomes valid again.
            client.former = 0;
            let reads = matches!(client.state, ClientState::Reading);
            if matches!(client.state, ClientState::Waiting) {
                client.state = ClientState::Unjoined;
            }
            let is_static = n < MEMBERS / 2;
            if reads && settled && is_static && client.generation == self.generation() {
                self.bench.hold = false;
                self.act(n);
                self.bench.hold = true;
                let reads = matches!(self.clients[usize::from(n)].state, ClientState::Reading);
                assert!(reads, "K39: the next coordinator does not know who replaced whom");
            }
        }
    }

    fn generation(&self) -> u32 {
        let group = self.bench.coordinator.committed().group(&group_id());
        group
            .and_then(Group::classic)
            .map_or(0, |classic| classic.generation)
    }

    /// Checks that all parked requests get a response in time, and that all members end up in one
    /// generation.
    fn settle(&mut self) {
        self.bench.hold = false;
        let effects = self.bench.replicate();
        self.deliver(effects);
        let held: Vec<_> = self.pending.keys().copied().collect();
        let mut seconds = 0..REBALANCE.as_secs() + SESSION.as_secs() + INITIAL_DELAY.as_secs() + 5;
        seconds.try_for_each(|_| {
            for n in 0..MEMBERS {
                self.act(n);
                self.act(n);
            }
            let effects = self.bench.pass(Duration::from_secs(1));
            self.deliver(effects);
            Some(())
        });
        for request in held {
            assert!(
                !self.pending.contains_key(&request),
                "K38: {request:?} is held for ever"
            );
        }
        let reads = |client: &Client| matches!(client.state, ClientState::Reading);
        assert!(self.clients.iter().all(reads), "K38: a member cannot join");
        let newest = self.generation();
        assert!(self.clients.iter().all(|client| client.generation == newest));
    }
}

fn run(steps: &[Step]) {
    let mut world = World::new();
    for step in steps {
        world.perform(step);
    }
    world.settle();
}

/// The simulator has no classic groups, so their mutants are tested here.
#[cfg(feature = "mutants")]
#[test]
fn each_classic_group_mutant_is_caught() {
    for (mutant, invariant) in [
        (Mutant::TakeLateAssignment, "K37"),
        (Mutant::AcceptOldGeneration, "G13"),
        (Mutant::ForgetHeldRequests, "K38"),
        (Mutant::DisturbForStaticMember, "K39"),
        (Mutant::ForgetWhoReplaced, "K39"),
    ] {
        mutants::assert_caught(mutant, invariant, step(), run);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn g13_k37_k38_k39_hold_on_every_schedule(steps in prop::collection::vec(step(), 1..150)) {
        run(&steps);
    }
}
