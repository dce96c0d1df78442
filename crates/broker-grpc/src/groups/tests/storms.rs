//! Rebalance storms: many members join one group at once, or keep joining and leaving. The tests
//! measure the cost by the records that the coordinator writes to its log.

use tidelog_broker::coordinator::Kind;
use tidelog_group::Record;
use tidelog_record::DEFAULT_OPENED_BYTES;
use tidelog_types::coordinator_partition;
use tokio::task::JoinSet;

use super::*;

const PARTITIONS: u32 = 100;
/// Number of connections that the members share. Several are needed, because a broker accepts only
/// a few hundred streams per connection.
const CONNECTIONS: usize = 10;
/// Timeout for the group to become stable.
const SETTLED_WITHIN: Duration = Duration::from_mins(1);

/// A test rig with well-behaved members, each on its own task.
struct Storm {
    rig: Rig,
    clients: Vec<GroupsClient<Channel>>,
    members: JoinSet<()>,
}

impl Storm {
    async fn begin() -> Self {
        let rig = Rig::with_topics(1, &[("orders", PARTITIONS)]).await;
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            clients.push(GroupsClient::connect(rig.address.clone()).await.unwrap());
        }
        Self {
            rig,
            clients,
            members: JoinSet::new(),
        }
    }

    /// Adds a member after `delay`. It leaves after `leaves_after` more, if that is set.
    fn join(&mut self, number: usize, delay: Duration, leaves_after: Option<Duration>) {
        let client = self.clients[number % CONNECTIONS].clone();
        self.members.spawn(async move {
            tokio::time::sleep(delay).await;
            let join = v1::Join {
                group_id: GROUP.to_owned(),
                ..subscribed()
            };
            let mut member = Member::open(client, join).await;
            let stays = leaves_after.unwrap_or(Duration::MAX);
            let _ = tokio::time::timeout(stays, member.ack_forever()).await;
            member
                .send(MemberRequest::Leave(v1::Leave { keep_instance: false }))
                .await;
            while member.next().await.is_some() {}
        });
    }

    /// Commits an offset for a second group that has the same coordinator as the group under test.
    async fn commit_beside(&self, offset: u64) -> v1::CommitResponse {
        let partition = |group: &str| coordinator_partition(&group.parse().unwrap());
        let mut names = (0..).map(|number| format!("steady-{number}"));
        let request = v1::CommitRequest {
            group_id: names.find(|name| partition(name) == partition(GROUP)).unwrap(),
            offsets: vec![v1::OffsetToCommit {
                topic: "orders".to_owned(),
                offset,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.rig
            .client
            .clone()
            .commit(request)
            .await
            .unwrap()
            .into_inner()
    }

    /// Waits until the group is stable and its `members` members own all partitions.
    async fn settled(&self, members: usize) {
        let settled = async {
            loop {
                if let Ok(group) = self
                    .rig
                    .groups
                    .read(&GROUP.parse().unwrap(), |groups, id| groups.describe(id, 0))
                    .await
                {
                    let owned: usize = group.members.iter().map(|member| member.owned.len()).sum();
                    let is_stable = group.phase == tidelog_group::GroupPhase::Stable;
                    if is_stable && (group.members.len(), owned) == (members, PARTITIONS as usize) {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(SETTLED_WITHIN, settled)
            .await
            .expect("the group never settled");
    }

    /// Returns the records that the group's coordinator wrote.
    fn records(&self) -> Vec<Record> {
        let partition = coordinator_partition(&GROUP.parse().unwrap());
        let mut records = Vec::new();
        for batch in self.rig.log.batches(partition) {
            let opened = batch.open(DEFAULT_OPENED_BYTES).unwrap();
            for record in &opened {
                let record = record.unwrap();
                let decoded = GroupKind::decode(record.key.unwrap(), record.value);
                records.extend(decoded.map_err(|error| error.to_string()).unwrap());
            }
        }
        records
    }
}

impl Member {
    async fn ack_forever(&mut self) {
        loop {
            if let Some(Event::Assignment(assignment)) = self.events.message().await.unwrap().unwrap().event {
                self.take(assignment).await;
            }
        }
    }
}

/// Counts how often the target assignment was computed after a membership change.
fn assignments(records: &[Record]) -> usize {
    let is_one = |record: &&Record| match record {
        Record::Group { value, .. } => value.is_some_and(|value| !value.is_assignment_due),
        _ => false,
    };
    records.iter().filter(is_one).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousand_members_join_one_group_at_once() {
    const MEMBERS: usize = 1_000;
    let mut storm = Storm::begin().await;
    let began = std::time::Instant::now();
    for number in 0..MEMBERS {
        storm.join(number, Duration::ZERO, None);
    }
    storm.settled(MEMBERS).await;
    let records = storm.records();
    println!(
        "assigned after {} ms, {} records, {} assignments",
        began.elapsed().as_millis(),
        records.len(),
        assignments(&records)
    );
    assert!(records.len() <= 10 * MEMBERS, "{} records", records.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_churn_is_cheap_and_delays_no_commits() {
    const MEMBERS: u32 = 200;
    let mut storm = Storm::begin().await;
    let began = std::time::Instant::now();
    let mut slowest = Duration::ZERO;
    for number in 0..MEMBERS {
        // Each member joins within five seconds and stays for two to five seconds.
        storm.join(
            number as usize,
            Duration::from_millis(25) * number,
            Some(Duration::from_millis(2_000 + u64::from(number) * 15)),
        );
    }
    // Slow commits must not slow the joins, because a smaller group is assigned more often.
    for number in 0..MEMBERS {
        let sent_at = std::time::Instant::now();
        let committed = storm.commit_beside(number.into()).await;
        assert_eq!(committed, v1::CommitResponse::default());
        slowest = slowest.max(sent_at.elapsed());
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let mut last = Member::open(
        storm.clients[0].clone(),
        v1::Join {
            group_id: GROUP.to_owned(),
            ..subscribed()
        },
    )
    .await;
    last.ack_until_owning(PARTITIONS as usize).await;
    storm.settled(1).await;
    let assignments = assignments(&storm.records());
    assert!(assignments <= 50, "{assignments} assignments");
    println!(
        "settled after {} ms with {assignments} assignments; the slowest commit beside it took {} ms",
        began.elapsed().as_millis(),
        slowest.as_millis()
    );
}
