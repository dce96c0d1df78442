//! Admin.ListConnections and Admin.CloseConnections.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_types::ConnectionListing;

use super::{accepted, unary};
use crate::connection::Channel;
use crate::error::Result;

/// The most ids that a broker takes in one request.
const MAX_IDS: usize = 10_000;

pub(crate) async fn list(channel: Channel, timeout: Duration) -> Result<Vec<ConnectionListing>> {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let page = Some(v1::PageRequest { size: 0, token });
        let response = unary(channel.clone(), v1::ListConnectionsRequest { page }, timeout).await?;
        accepted(response.error)?;
        all.extend(response.connections.into_iter().map(Into::into));
        token = response.next_token;
        if token.is_empty() {
            return Ok(all);
        }
    }
}

pub(crate) async fn close(channel: Channel, ids: &[String], timeout: Duration) -> Result<u32> {
    let mut closed = 0;
    for ids in ids.chunks(MAX_IDS).map(<[_]>::to_vec) {
        let response = unary(channel.clone(), v1::CloseConnectionsRequest { ids }, timeout).await?;
        accepted(response.error)?;
        closed += response.closed;
    }
    Ok(closed)
}
