//! The locks of users who are deleted.

use std::sync::Arc;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::security::Entry;
use tidelog_cluster::{Change, ClusterImage, MetadataIndex};
use tidelog_types::Actor;

use super::rig::{Rig, metadata};
use crate::command::{Acquire, Outcome};

fn with_users(index: u64, names: &[&str]) -> Arc<ClusterImage> {
    let mut image = metadata(index - 1, Some(QueueSettings::default()));
    let user = |name: &&str| Change::SecuritySet(Entry::User(name.parse().unwrap(), Arc::default()));
    let users: Vec<_> = names.iter().map(user).collect();
    Arc::make_mut(&mut image).replay(MetadataIndex(index), &users);
    image
}

#[test]
fn deleting_a_user_ends_only_its_own_locks() {
    for fails_over in [false, true] {
        let mut rig = Rig::new(QueueSettings::default(), 2);
        let [of_ada, of_bob] = [(1, "ada"), (2, "bob")].map(|(session, name)| {
            let (user, known_at) = (name.parse().unwrap(), 50);
            let acquire = Acquire {
                actor: Some(Arc::new(Actor { user, known_at })),
                ..rig.acquire(session, 1)
            };
            rig.receive_by(acquire)
        });
        // This metadata is older than the users.
        rig.follow(with_users(49, &[]));
        rig.follow(with_users(50, &["ada", "bob"]));
        if fails_over {
            rig.fail_over(0);
        }
        assert_eq!(rig.counts(), [0, 2, 0, 0]);
        rig.follow(with_users(51, &["bob"]));
        assert_eq!(rig.receive(3, 2).records(), [(0, 2)]);
        assert!(!rig.ack(&of_ada, 0, Outcome::Accept));
        assert!(rig.ack(&of_bob, 1, Outcome::Accept));
    }
}
