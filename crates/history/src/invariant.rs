//! The list of invariants, with the numbers by which documents, code and tests refer to them.

use std::fmt;

macro_rules! invariants {
    ($($name:ident: $statement:literal,)*) => {
        /// An invariant. The letter gives its scope: `C` for clients, `G` for groups, `P` for
        /// partition replicas, `M` for metadata, `L` for liveness, `Q` for queues, `T` for
        /// transactions, `A` for AMQP, `B` for the bucket.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Invariant {
            $(#[doc = $statement] $name,)*
        }

        impl Invariant {
            /// All invariants, ordered by number. Each of `Q`, `T`, `A` and `B` counts apart.
            pub const ALL: [Self; [$(Self::$name,)*].len()] = [$(Self::$name,)*];

            /// Returns a one-line statement of the invariant.
            pub const fn statement(self) -> &'static str {
                match self {
                    $(Self::$name => $statement,)*
                }
            }

            /// Returns the letter and number, such as `C1`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

invariants! {
    C1: "every acknowledged record is read by a reader that reads to the end after healing (none lost)",
    C2: "an offset has one value for ever, on every replica and every read",
    C3: "no record is read that was never sent (no phantom)",
    C4: "an idempotent producer's record stands at most once, whatever was retried, across leader changes",
    C5: "a send begun after another's acknowledgement, same partition, gets the higher offset",
    C6: "one producer's records to a partition stand in send order",
    C7: "a reader's successive offsets rise, with no unexplained gap",
    C8: "a read to the end begun after an acknowledgement, by a reader that carries its leader epoch, sees that record",
    C9: "what was once read stays readable (retention and compaction aside)",
    C10: "nothing above the high watermark is handed to a consumer",
    C11: "every offset handed out lies between log start and log end",
    G12: "an acknowledged commit is what a later fetch of offsets answers; it never goes back by itself",
    G13: "a fenced or removed member's commit is refused",
    G14: "no partition has two owners in one generation; none goes to a new owner before the old one revoked or was removed for silence",
    G15: "after everything settles, every record was delivered to the group at least once",
    P16: "below the high watermark all replicas are byte-identical (compacted topics: in what is left)",
    P17: "a new leader's log holds everything acknowledged before",
    P18: "every ISR and ELR member's durable end ≥ high watermark (a lost disk: from its new registration on it is no member)",
    P19: "the maximal ISR the leader counts ⊇ the committed ISR",
    P20: "at most one leader appends in one epoch",
    P21: "epochs in a log never fall; the epoch cache equals a scan of the log",
    P22: "a leader's high watermark never falls while it leads",
    P23: "nothing below the high watermark is ever truncated",
    P24: "at the acknowledgement the record was durable on ≥ min.insync.replicas",
    P25: "producer state equals a replay of the log",
    M26: "brokers apply one sequence of metadata commands; state after index i is the same everywhere",
    M27: "no acknowledged metadata command is lost, across restarts, snapshots and membership changes",
    M28: "partition and leader epochs rise by every change; broker epochs are unique",
    M29: "a leader is a member of the ISR (or ELR when elected from it)",
    M30: "a vote once given is never forgotten; an emptied disk never votes as the node it was",
    L31: "once a majority is healed, every partition with a live ISR or ELR member is read within 30 s, and written if enough replicas live",
    M32: "a broker is registered, fenced, unfenced and drained by its own word or by the metadata leader's, never by another broker's",
    P33: "retention deletes on leaders alone, nothing but what is committed and as old as its topic asks, and in a healed cluster all of that",
    P34: "records that were reported as deleted never come back",
    P35: "compaction takes a record only where a newer one of its key is committed, or it deletes its key, and changes nothing else",
    P36: "no replica is left with a record whose key was deleted since, once compaction has removed that deletion elsewhere",
    P40: "a broker that a move gives a partition starts with nothing of what it once had",
    P41: "a move ends with its new replicas in sync, and with enough replicas for writes",
    M42: "at most one broker is marked as sick",
    P43: "a mark never takes an ISR below its minimum",
    L44: "after healing, every mark ends",
    G45: "a member hands out no record after its removal, or after the partition's next owner has handed out one",
    G46: "no commit, and none of its ranges, passes a record that no handler has finished",
    G47: "a member runs the records of a key one after another, in the order of their offsets",
    G48: "a member starts no handler without a lease",
    Q1: "every record of a queue is accepted, open or dead, unless it was deleted",
    Q2: "after an acknowledged accept, a record is not handed out again, unless it is redriven",
    Q3: "a record has one holder, until its lock ends or it is given back",
    Q4: "each delivery that a worker saw counts, up to the limit, and a repeated request costs none",
    Q5: "a receipt of an older grant changes nothing",
    Q6: "no record comes before it is visible",
    Q7: "with order per key, no record overtakes an open one of its key",
    Q8: "a dead record leaves its queue only after its copy is replicated",
    Q9: "a suspect record's last repetition is alone with its worker",
    Q10: "a message id is stored once in its window, and never refused for a record that was not stored",
    Q11: "in a healed cluster whose workers accept, only dead records remain",
    Q12: "retention by age deletes nothing that a holding queue has open, also after a redrive",
    Q13: "no grant passes over a record that it could take and that ranks higher",
    Q14: "each record that leaves a queue is counted once, and a deletion drops no dead letter",
    T1: "after healing, committed readers have all of a transaction or nothing, as its producer learned",
    T2: "committed readers never get a record of a transaction that is open or aborted",
    T3: "once a new instance has begun, nothing of an older one takes effect",
    T4: "each input has exactly one output, and the group's offset follows the last",
    T5: "after healing, every transaction ends, and the stable offset reaches the high watermark",
    T6: "a transaction has one outcome, in all logs",
    T7: "a log has one marker of a transaction, and no batch of it behind that",
    T8: "the stable offset is at most the high watermark, and never falls in a leadership",
    T9: "a log's open and aborted transactions equal a replay of the log",
    A1: "a confirmed AMQP message is in every stored queue of its route that still exists",
    A2: "a message stands in a queue at most once, in its channel's order",
    A3: "a publish after `bind-ok` follows the binding, except for 6 s at a broker that has not learned of its fencing",
    A4: "after `close-ok`, the channel's publishes and acks are replicated, or have failed",
    A5: "no delivery exceeds the prefetch",
    A6: "no binding or consumer outlives its queue or its broker's incarnation",
    A7: "no queue is auto-deleted or expires while it has a consumer",
    B1: "each committed offset from the log start on is in a listed segment, or on every ISR member",
    B2: "a segment equals the committed log, its notes equal a replay, and leaders continue it",
    B3: "the objects of the newest restore point exist",
    B4: "a restore has all that was committed before its cut, and keeps T1, T4, G15, Q1 and P36",
    B5: "a reported erasure has reached the bucket, and after healing it has no dead object",
    B6: "every kept restore point restores what it promised, erasures aside",
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
