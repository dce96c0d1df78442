//! Tests of the bounds on clients' commands.

use tidelog_cluster::proposal;
use tidelog_fair::Party;
use tidelog_types::QueueId;

use super::*;

const SHORT: Duration = Duration::from_millis(40);

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_one_user_hold_up_neither_others_nor_brokers() {
    let mut group = Group::new(1, 1);
    group.start(1).await;
    group.register(1, 1).await;
    let node = group.node(1);
    let [ada, eve] = ["ada", "eve"].map(|name| Party::User(name.parse().unwrap()));
    let change = || proposal::delete_queue(QueueId(Uuid::new_v4()));

    let _share = node.turns().take_up_to(&eve, usize::MAX);
    let refused = node
        .propose_authorized(change(), &eve, None, SHORT)
        .await
        .unwrap()
        .result
        .unwrap_err();
    assert!(refused.message.contains("user eve"), "{refused}");
    let named = node
        .subscribe()
        .wait_for(|image| image.cluster_id.is_some())
        .await
        .is_ok();
    assert!(named);
    let mut quiet = node.subscribe_quietly();
    quiet.mark_unchanged();
    node.propose_authorized(change(), &ada, None, PROPOSE)
        .await
        .unwrap()
        .result
        .unwrap();

    group.register(1, 2).await;
    assert!(!quiet.has_changed().unwrap() && quiet.borrow().broker(id(2)).is_some());
}
