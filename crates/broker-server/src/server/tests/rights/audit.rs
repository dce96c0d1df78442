//! Demands an audit line from every call in the tables of rights, unless it is listed here.

use super::super::logins::get;
use super::super::secure::dial;
use super::rig::Rig;

/// A call whose name has one of these only reads, creates, or does a client's daily work.
const QUIET: &str = "Describe List Get Find Metadata Check Inspect Peek Locate Route Refused Rights \
    Groups.Offsets OffsetFor ApiVersions CreateTopic CreateQueue Queues.Create Declare Schemas.Register \
    Produce Fetch Session JoinGroup SyncGroup LeaveGroup Heartbeat Transactions.Init Transactions.End \
    CommitOffsets ToTxn EndTxn TxnOffsetCommit Receive Acknowledge Work SendMessage DeleteMessage \
    Publish CopyBatches Visibility Basic Channel Confirm TxSelect TxCommit TxRollback UpdateSecret";

/// These write a line for a change, but their rows change nothing.
const WITHOUT_EFFECT: &str = "Queues.FreeLocks Queues.Redrive Queues.RedriveByReason Transactions.Abort \
    Transactions.AbortHanging Admin.ClaimBucket Admin.CloseConnections Admin.MovePartitions \
    Admin.RefillPartitions Admin.ResumeRetention \
    DeleteShareGroupOffsets WriteTxnMarkers AlterPartitionReassignments AlterUserScramCredentials \
    DeleteAcls UnregisterBroker UpdateFeatures AlterConfigs IncrementalAlterConfigs";

/// The calls of one walk. A call with several rows or versions needs a line from one of them.
#[derive(Default)]
pub(super) struct Trail(std::collections::BTreeMap<String, bool>);

async fn line_count(rig: &Rig) -> String {
    let admin = dial(
        &rig.broker.server.addresses().http,
        &rig.broker.ca().join("admin"),
    )
    .await;
    let metrics = get(admin, "/metrics", "").await;
    metrics
        .lines()
        .find(|line| line.starts_with("tidelog_audit_lines_total"))
        .unwrap()
        .to_owned()
}

impl Trail {
    pub(super) async fn watch<T>(&mut self, rig: &Rig, name: String, call: impl Future<Output = T>) -> T {
        if QUIET.split_whitespace().any(|part| name.contains(part))
            || WITHOUT_EFFECT.split_whitespace().any(|own| own == name)
        {
            return call.await;
        }
        let (before, result) = (line_count(rig).await, call.await);
        *self.0.entry(name).or_default() |= line_count(rig).await != before;
        result
    }

    pub(super) fn faults(self) -> impl Iterator<Item = String> {
        self.0
            .into_iter()
            .filter(|(_, has_line)| !has_line)
            .map(|(name, _)| format!("{name} has no audit line"))
    }
}
