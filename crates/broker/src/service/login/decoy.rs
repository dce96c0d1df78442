//! Made-up verifiers for unknown users.
//!
//! SCRAM shows a stranger the salt and the iteration count of the user that it names. A made-up one
//! must therefore behave like a real one: be equal at every broker and after every restart, and
//! have the shape that the cluster's tools give to verifiers.

use ring::hmac;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::security::{Mechanism, SecurityImage, Verifier};
use tidelog_types::TopicName;

use super::credentials::{ITERATIONS, SALT_BYTES};

/// The characters of a salt that Kafka's Java tools made.
const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Returns a verifier for an unknown user, which no password matches.
pub(super) fn verifier(image: &ClusterImage, name: &str, mechanism: Mechanism) -> Verifier {
    // This id is random, never changes, and needs a right to be seen. The cluster's id needs none.
    let offsets = image.topic_by_name(&TopicName::consumer_offsets());
    let key = hmac::Key::new(
        hmac::HMAC_SHA512,
        offsets.map_or(&[][..], |topic| topic.id.as_bytes()),
    );
    let derive = |purpose: u8| hmac::sign(&key, &[&[purpose], name.as_bytes()].concat());
    let model = model(&image.security, mechanism, derive(0).as_ref());
    let is_text = model.is_some_and(|model| model.salt.iter().all(|byte| BASE_36.contains(byte)));
    let bytes = (0..).flat_map(|block| {
        derive(2 * block + mechanism.code().cast_unsigned())
            .as_ref()
            .to_vec()
    });
    let salt = bytes.map(|byte| {
        if is_text {
            BASE_36[usize::from(byte) % 36]
        } else {
            byte
        }
    });
    Verifier {
        salt: salt
            .take(model.map_or(SALT_BYTES, |model| model.salt.len()))
            .collect(),
        iterations: model.map_or(ITERATIONS, |model| model.iterations),
        stored_key: vec![0; mechanism.key_bytes()],
        server_key: vec![0; mechanism.key_bytes()],
    }
}

/// Returns the verifier whose shape a decoy takes: the first after a name that `choice` spells.
fn model<'a>(security: &'a SecurityImage, mechanism: Mechanism, choice: &[u8]) -> Option<&'a Verifier> {
    let letters = choice.iter().take(4).map(|byte| char::from(b'a' + byte % 26));
    let from = letters.collect::<String>().parse().ok();
    let mut users = security.users(from.as_ref()).chain(security.users(None));
    users.find_map(|(_, user)| user.verifier(mechanism))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tidelog_cluster::security::{Entry, User};
    use tidelog_cluster::{Change, MetadataIndex, TopicConfigs};
    use tidelog_types::TopicId;

    use super::*;
    use crate::service::login::credentials::derive_verifier;

    const SHA_256: Mechanism = Mechanism::ScramSha256;

    fn cluster(id: u8) -> ClusterImage {
        let offsets = Change::Topic {
            topic_id: TopicId::from_slice(&[id; 16]).unwrap(),
            name: TopicName::consumer_offsets(),
            configs: TopicConfigs::default(),
            deletion: None,
            creator: None,
        };
        let mut image = ClusterImage::default();
        image.replay(MetadataIndex(1), &[offsets]);
        image
    }

    #[test]
    fn salt_depends_only_on_cluster_name_and_mechanism() {
        let salt = |id, name, mechanism| verifier(&cluster(id), name, mechanism).salt;
        assert_eq!(salt(1, "ada", SHA_256), salt(1, "ada", SHA_256));
        for other in [
            salt(2, "ada", SHA_256),
            salt(1, "bob", SHA_256),
            salt(1, "ada", Mechanism::ScramSha512),
        ] {
            assert_ne!(other, salt(1, "ada", SHA_256));
            assert_eq!(other.len(), SALT_BYTES);
        }
    }

    #[test]
    fn decoy_has_the_shape_of_a_real_verifier() {
        let real = derive_verifier(SHA_256, b"password", b"1kq8z0c4nb7x2m9w5t3v6r0hj", 8192);
        let user = Arc::new(User::default().with(SHA_256, Some(real)));
        let mut image = cluster(1);
        let entry = Entry::User("ada".parse().unwrap(), user);
        image.replay(MetadataIndex(2), &[Change::SecuritySet(entry)]);
        let decoy = verifier(&image, "bob", SHA_256);
        assert_eq!((decoy.salt.len(), decoy.iterations), (25, 8192));
        assert!(decoy.salt.iter().all(|byte| BASE_36.contains(byte)));
    }
}
