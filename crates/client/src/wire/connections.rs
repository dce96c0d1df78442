//! Admin.ListConnections and Admin.CloseConnections.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::ConnectionListing;

use super::admin::client;
use super::{accepted, request, status_error};
use crate::connection::Channel;
use crate::error::Result;

/// The most ids that a broker takes in one request.
const MAX_IDS: usize = 10_000;

pub(crate) async fn list(channel: Channel, timeout: Duration) -> Result<Vec<ConnectionListing>> {
    let (mut client, mut all, mut token) = (client(channel), Vec::new(), String::new());
    loop {
        let page = Some(v1::PageRequest { size: 0, token });
        let result = client
            .list_connections(request(v1::ListConnectionsRequest { page }, timeout))
            .await;
        let response = result.map_err(|status| status_error(&status))?.into_inner();
        accepted(response.error)?;
        all.extend(response.connections.into_iter().map(Into::into));
        token = response.next_token;
        if token.is_empty() {
            return Ok(all);
        }
    }
}

pub(crate) async fn close(channel: Channel, ids: &[String], timeout: Duration) -> Result<u32> {
    let (mut client, mut closed) = (client(channel), 0);
    for ids in ids.chunks(MAX_IDS).map(<[_]>::to_vec) {
        let result = client
            .close_connections(request(v1::CloseConnectionsRequest { ids }, timeout))
            .await;
        let response = result.map_err(|status| status_error(&status))?.into_inner();
        accepted(response.error)?;
        closed += response.closed;
    }
    Ok(closed)
}
