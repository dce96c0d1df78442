//! The habits of client libraries.

/// The way in which a client gets its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// The group's leader assigns them by name. All are given up at each rebalance.
    Classic,
    /// Like `Classic`, but a member keeps its positions in the partitions that it gets again.
    Sticky,
    /// The coordinator assigns them by id (KIP-848).
    Consumer,
    /// The program assigns itself all of them, and is no member.
    Assign,
}

/// The positions that a client commits. It does so at intervals, and before it gives them up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Commits {
    All,
    /// Only those of partitions that have delivered a record since the last commit.
    Delivered,
    Never,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Library {
    /// Also the client id, which all programs of this library share.
    pub(super) name: &'static str,
    pub(super) protocol: Protocol,
    pub(super) commits: Commits,
    /// True if it commits leader epochs, and checks its position with each new leader.
    pub(super) has_epochs: bool,
}

const fn library(name: &'static str, protocol: Protocol, commits: Commits, has_epochs: bool) -> Library {
    Library {
        name,
        protocol,
        commits,
        has_epochs,
    }
}

pub(super) const LIBRDKAFKA: Library = library("librdkafka", Protocol::Classic, Commits::Delivered, true);
pub(super) const LIBRDKAFKA_848: Library =
    library("librdkafka-848", Protocol::Consumer, Commits::Delivered, true);
pub(super) const LIBRDKAFKA_ASSIGN: Library =
    library("librdkafka-assign", Protocol::Assign, Commits::Delivered, true);

pub(super) const LIBRARIES: [Library; 8] = [
    library("java", Protocol::Classic, Commits::All, true),
    LIBRDKAFKA,
    library("cooperative", Protocol::Sticky, Commits::All, false),
    library("sarama", Protocol::Classic, Commits::Delivered, false),
    library("aiokafka", Protocol::Classic, Commits::All, false),
    LIBRDKAFKA_848,
    library("java-assign", Protocol::Assign, Commits::All, true),
    library("console", Protocol::Classic, Commits::Never, true),
];
