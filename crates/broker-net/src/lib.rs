//! Connection handling for the broker's listeners: admission, timeouts and protocols.
//!
//! Anyone who can reach a port can open connections and send nothing. So every listener has its own
//! accept loop ([`Listener::serve`]), runs one task per connection, and enforces limits:
//!
//! - [`admission`] decides which connections are admitted or evicted, and [`deadlines`] decides
//!   which are closed for inactivity. Neither module uses sockets or clocks. [`gate`] applies the
//!   admission rules to the sockets, and [`places`] divides them between users.
//! - [`encryption`] performs the TLS handshake, and decides where plain text is allowed.
//!   [`handshake_rate`] paces the handshakes.
//! - [`sniff`] inspects a connection's first bytes, and responds to clients that connected to the
//!   wrong listener.
//! - [`usage`] records a connection's activity for the deadlines, and its [`memory`]. [`received`]
//!   and [`sent`] charge every request and response over gRPC and HTTP. [`long_calls`] runs their
//!   handlers on the threads for long work.
//! - A [`Protocol`] serves requests. [`http`] implements HTTP/1 and HTTP/2, with limits on windows,
//!   frames, headers and resets. [`http2`] and [`inbound`] serve gRPC, and apply backpressure to
//!   senders that outpace the broker. [`grpc_fallback`] handles gRPC clients that connect to a
//!   listener for another protocol. [`only_grpc`] keeps web pages out.
//! - [`header_login`] logs in the sender of a gRPC or HTTP request. [`body`] reads an HTTP body.

pub mod admission;
pub mod body;
mod brake;
mod connection;
pub mod deadlines;
mod encryption;
mod gate;
pub mod grpc_fallback;
mod handshake_rate;
pub mod header_login;
pub mod http;
mod http2;
mod inbound;
mod intake;
mod listener;
mod log_limiter;
mod long_calls;
mod memory;
mod only_grpc;
mod places;
mod received;
mod sent;
pub mod sniff;
mod usage;

pub use connection::{ConnectionContext, Protocol};
pub use encryption::{Encryption, Origin, PlainText};
pub use gate::Gate;
pub use handshake_rate::HandshakeRate;
pub use inbound::Unread;
pub use listener::Listener;
pub use log_limiter::LogLimiter;
pub use long_calls::LongCalls;
pub use memory::{Memory, MemoryCaps};
pub use sent::guarded;
pub use usage::{Charge, InFlightGuard, Overhead, Usage};
