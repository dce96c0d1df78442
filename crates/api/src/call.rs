//! The call to which each request belongs, as the `.proto` files declare it.

use prost::Message;

use crate::v1;

/// The `idempotency_level` of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Idempotency {
    /// A repetition may take effect again, or be refused because the first attempt took effect.
    Unknown,
    /// The call only reads.
    NoSideEffects,
    /// A repetition changes nothing more.
    Idempotent,
}

/// The request of a call with one response.
pub trait Call: Message + Clone + 'static {
    /// The message with which a broker responds.
    type Response: Reply;
    /// The path, such as `/tidelog.v1.Admin/CreateTopic`.
    const PATH: &'static str;
    /// Whether the call may be repeated after its response was lost.
    const IDEMPOTENCY: Idempotency;
}

/// The response of a [`Call`].
pub trait Reply: Message + Default + 'static {
    /// Takes out the error of the whole call. Errors of single entries stay.
    fn take_error(&mut self) -> Option<v1::Error> {
        None
    }

    /// Returns the index of the metadata that the broker had when it responded, or 0.
    fn metadata_index(&self) -> u64 {
        0
    }
}

/// A call whose response comes in pages.
pub trait PagedCall: Call {
    /// Returns the field that chooses the page.
    fn page(&mut self) -> &mut Option<v1::PageRequest>;

    /// Takes out the token of the next page. It is empty on the last page.
    fn take_token(response: &mut Self::Response) -> String;

    /// Adds the entries and the flags of a later page to `whole`. Other fields keep their values.
    fn append(whole: &mut Self::Response, page: Self::Response);
}

/// A request of a call that streams in both directions.
pub trait StreamCall: Message + 'static {
    /// One of the responses.
    type Response: Message + Default + 'static;
    /// The path, such as `/tidelog.v1.Log/FetchStream`.
    const PATH: &'static str;
}

include!("../generated/calls.rs");
