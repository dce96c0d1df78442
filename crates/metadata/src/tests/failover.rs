//! Tests of waiting for a failover.

use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::proposal;
use tokio::time::timeout;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn wait_ends_on_response_fencing_or_timeout() {
    const FOR_EVER: Duration = Duration::from_hours(1);
    const A_MOMENT: Duration = Duration::from_millis(200);
    let mut group = Group::new(2, 1);
    group.start(1).await;
    group.start(2).await;
    formed(&group, 2).await.unwrap();
    let (node, broker) = (group.node(1).clone(), id(2));
    let register = proposal::register_broker(RegisterBroker {
        broker,
        directory: group.disks[&broker].directory,
        peer_address: group.addresses[&broker].clone(),
        listeners: Vec::new(),
        supported_level: FeatureLevel::NEWEST,
        rack: None,
    });
    let epoch = node.propose(register, PROPOSE).await.unwrap().result.unwrap();
    let incarnation = BrokerIncarnation { broker, epoch };
    let unfenced = node.propose(Command::UnfenceBroker(incarnation), PROPOSE).await;
    group.knows(1, unfenced.unwrap()).await;
    let wait = |limit| timeout(DEADLINE, node.wait_for_failovers(limit));

    node.peers().missed(broker);
    wait(FOR_EVER).await.expect("it answers");

    group.stop(2).await;
    let is_held = async {
        // Mark the call as failed again if needed, because a late response from the stopped broker
        // may clear that mark.
        while timeout(A_MOMENT, wait(FOR_EVER)).await.is_ok() {
            node.peers().missed(broker);
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, is_held)
        .await
        .expect("it is dead and not fenced");
    wait(2 * A_MOMENT).await.expect("the limit is over");

    let fence = node.propose(Command::FenceBroker(incarnation), PROPOSE);
    let (waited, fenced) = tokio::join!(wait(FOR_EVER), fence);
    fenced.unwrap().result.unwrap();
    waited.expect("it is fenced");
    drop(node);
    group.shutdown().await;
}
