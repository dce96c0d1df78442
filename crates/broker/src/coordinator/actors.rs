//! Encodes and decodes the user behind a lock or an open transaction.

use std::sync::Arc;

use tidelog_proto::storage::v1 as stored;
use tidelog_types::{Actor, UserName};

pub(crate) fn encode(actor: &Actor) -> stored::Actor {
    stored::Actor {
        user: actor.user.to_string(),
        known_at: actor.known_at,
    }
}

pub(crate) fn decode(actor: Option<stored::Actor>) -> Result<Option<Arc<Actor>>, String> {
    let Some(stored::Actor { user, known_at }) = actor else {
        return Ok(None);
    };
    let user = user.parse::<UserName>().map_err(|error| error.to_string())?;
    Ok(Some(Arc::new(Actor { user, known_at })))
}
