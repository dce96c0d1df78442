//! A broker's front end for AMQP, together with its clients. It pauses and dies with its process.
//!
//! - `editor`: commits changes of the routing, and waits until they have spread
//! - `publisher`: brings the copies of messages to their leaders
//! - `topology`: a client's declarations, bindings and consumers
//! - `connection`: a channel, and the client that publishes and consumes on it

mod connection;
mod editor;
mod publisher;
mod topology;

use std::sync::Arc;

use tidelog_cluster::{BrokerIncarnation, ClusterImage};
use tidelog_types::BrokerId;

use self::connection::Connection;
use self::editor::Editor;
use self::publisher::Publisher;
use crate::broker::Process;
use crate::context::Context;
use crate::message::{Address, ClientRequest, Message, Site};
use crate::network::NetworkEvent;

/// Maximum number of a broker's connections. All but the newest are closing.
const MAX_CONNECTIONS: usize = 4;

/// The broker as its front end sees it at one moment.
struct View {
    address: Address,
    image: Arc<ClusterImage>,
    tenure: Option<BrokerIncarnation>,
    metadata_leader: Option<BrokerId>,
}

impl View {
    /// Returns the id of the request.
    fn ask(&self, broker: BrokerId, request: ClientRequest, context: &mut Context) -> u64 {
        let id = context.fresh();
        context.send(
            self.address,
            Site::Broker(broker),
            None,
            Message::ClientRequest { id, request },
        );
        id
    }
}

#[derive(Default)]
pub(crate) struct FrontEnd {
    editor: Editor,
    publisher: Publisher,
    connections: Vec<Connection>,
    /// The number of this broker's last command, in the last image.
    sequence: Option<u64>,
    /// True once new connections only work off the queue.
    pub(crate) is_quiet: bool,
}

impl FrontEnd {
    /// True if all messages and edits have ended, and all channels with messages are closed.
    pub(crate) fn is_done(&self) -> bool {
        self.publisher.is_idle() && self.editor.is_idle() && self.connections.iter().all(Connection::is_quiet)
    }

    /// Looks at an event of its process, which ignores those that are meant for the front end.
    pub(crate) fn receive(&mut self, event: &NetworkEvent, process: &Process, context: &mut Context) {
        if let NetworkEvent::Datagram(_, Message::ClientResponse { id, response }) = event {
            for connection in &mut self.connections {
                connection.receive(*id, response, context);
            }
        }
        if self.editor.receive(event) || self.publisher.receive(event, context) {
            self.advance(process, context);
        }
    }

    pub(crate) fn advance(&mut self, process: &Process, context: &mut Context) {
        let view = View {
            address: process.address,
            image: Arc::clone(&process.applied().image),
            tenure: process.serving_as(context),
            metadata_leader: process.known_metadata_leader(),
        };
        // A late unfencing can hide a fencing, but not what that has removed.
        let sequence = view
            .address
            .broker()
            .and_then(|own| view.image.routing.sequence(own));
        let was_evicted = sequence < std::mem::replace(&mut self.sequence, sequence);
        for connection in &mut self.connections {
            if was_evicted || view.tenure != Some(connection.owner) {
                connection.lose(&mut self.editor, context);
            }
            connection.act(&view, &mut self.editor, &mut self.publisher, context);
        }
        self.editor.advance(&view, context);
        let verdicts = self.publisher.advance(&view, context);
        self.connections
            .retain_mut(|connection| connection.respond(&verdicts, context));
        if let Some(owner) = view.tenure
            && self.connections.len() < MAX_CONNECTIONS
            && !self.connections.iter().any(Connection::is_open)
            && view.image.queues.contains_key(&context.config.queues().work.id())
        {
            self.connections
                .push(Connection::open(view.address, owner, self.is_quiet, context));
        }
    }
}
