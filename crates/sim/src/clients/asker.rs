//! A client that queries log end offsets, using the highest leader epoch of any acknowledgement. In
//! some runs it also trims logs occasionally.

use std::time::Duration;

use tidelog_history::What;
use tidelog_history::event::Request;
use tidelog_types::TopicIdPartition;

use super::leaders::{Leaders, Question};
use crate::context::Context;
use crate::message::{Address, Answer, Ask, Message};
use crate::network::Heard;

/// The purpose of a pending request.
#[derive(Debug, Clone, Copy)]
enum About {
    End(TopicIdPartition, Request),
    Trim(TopicIdPartition),
}

/// Queries log end offsets and trims logs.
pub(super) struct Asker {
    address: Address,
    leaders: Leaders,
    asked: Option<Question<About>>,
    ask_at: Duration,
    trims: bool,
    /// A log that a scenario wants trimmed, and the number of its latest records to keep.
    pub(super) to_trim: Option<(TopicIdPartition, u64)>,
    pub(super) is_stopping: bool,
}

impl Asker {
    pub(super) fn new(address: Address, context: &mut Context) -> Self {
        Self {
            address,
            leaders: Leaders::default(),
            asked: None,
            ask_at: Duration::ZERO,
            trims: !context.config.is_directed && context.random.per_mille(400),
            to_trim: None,
            is_stopping: false,
        }
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        let late = self.asked.take_if(|asked| asked.is_over(context));
        if let Some(About::End(partition, _) | About::Trim(partition)) = late.map(|asked| asked.about) {
            self.leaders.refused(partition, None);
        }
        if self.asked.is_some() || self.ask_at > context.now {
            return;
        }
        self.ask_at = context.now + context.random.millis(10, 200);
        let partitions = context.config.partitions();
        let any = context.random.pick(&partitions);
        let Some(partition) = self.to_trim.map(|(partition, _)| partition).or(any) else {
            return;
        };
        let Some((leader, epoch)) = self.leaders.of(partition) else {
            return;
        };
        let (ask, about) = if let Some((partition, back)) = self.to_trim {
            (Ask::DeleteRecords { partition, back }, About::Trim(partition))
        } else if self.trims && !self.is_stopping && context.random.per_mille(15) {
            let back = context.random.between(0, 200);
            (Ask::DeleteRecords { partition, back }, About::Trim(partition))
        } else {
            let leader_epoch = context.acknowledged_epoch(partition).map(|seen| seen.max(epoch));
            let request = Request(context.fresh());
            context.record(What::EndAsked {
                request,
                partition,
                leader_epoch,
            });
            (
                Ask::Ends {
                    partition,
                    leader_epoch,
                },
                About::End(partition, request),
            )
        };
        self.asked = Some(Question::ask(
            self.address,
            leader,
            ask,
            Duration::ZERO,
            about,
            context,
        ));
    }

    pub(super) fn hear(&mut self, heard: Heard, context: &mut Context) {
        let Heard::Datagram(_, Message::Answer { id, answer }) = heard else {
            return;
        };
        if self.leaders.take(id, &answer) {
            return;
        }
        let Some(asked) = self.asked.take_if(|asked| asked.is_answered_by(id)) else {
            return;
        };
        context.history.seen.operations += 1;
        match (answer, asked.about) {
            (
                Answer::Ends {
                    end, leader_epoch, ..
                },
                About::End(_, request),
            ) => {
                context.record(What::EndAnswered {
                    request,
                    offset: end,
                    leader_epoch,
                });
            }
            (Answer::Done, About::Trim(_)) => self.to_trim = None,
            (Answer::Refused(error), About::End(partition, _) | About::Trim(partition)) => {
                self.leaders.refused(partition, Some(&error));
            }
            _ => {}
        }
    }
}
