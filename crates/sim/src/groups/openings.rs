//! The hard beginnings with which some runs open.

use std::sync::Arc;

use tidelog_history::account::Start;
use tidelog_types::TopicName;

use super::library::{LIBRDKAFKA, LIBRDKAFKA_848, LIBRDKAFKA_ASSIGN, Library};
use super::reading::Program;
use super::site::ledger;
use super::story::{Group, Outcome, Story};

impl Story {
    /// In three seeds of sixteen, lets groups begin in a topic that has records in each partition.
    pub(super) fn open(&mut self, seed: u64) -> Outcome {
        let (library, starts): (_, &[_]) = match seed % 16 {
            5 if seed % 32 > 16 => (LIBRDKAFKA_848, &[Start::Latest]),
            5 => (LIBRDKAFKA, &[Start::Latest]),
            7 => (LIBRDKAFKA, &[Start::Latest, Start::Stored]),
            13 => (LIBRDKAFKA_ASSIGN, &[Start::Latest]),
            _ => return Ok(()),
        };
        let topic = self.topics[0].clone();
        self.site.step(&format!(
            "{topic} grows, and groups of one host begin at {starts:?}"
        ));
        self.site.leaders.add_partition(&topic);
        self.site.broker.follow(&self.site.leaders);
        self.send(&topic, 10, true)?;
        self.leap(std::time::Duration::from_mins(30));
        let groups: Vec<_> = starts
            .iter()
            .map(|start| self.start_neighbour(library, &topic, *start))
            .collect();
        self.wait("the beginnings", |story| {
            let has_begun = |index: &usize| story.has_everywhere(*index, |_, cursor| cursor.has_fetched());
            groups.iter().all(has_begun)
        })?;
        if seed % 16 == 5 {
            self.site
                .step("the coordinator fails over before it has stored them");
            self.site.broker.fail_over(&self.site.leaders, false);
        }
        self.send(&topic, 1, false)?;
        groups.iter().try_for_each(|index| self.catch_up(*index))?;
        self.ticks(90);
        self.site
            .step("the groups stop, and records go to all partitions");
        for index in &groups {
            self.scale(*index, 0);
        }
        self.send(&topic, 10, true)?;
        groups.iter().try_for_each(|index| self.drain(*index))
    }

    /// Starts a group with one member on a shared host, and returns its index.
    fn start_neighbour(&mut self, library: Library, topic: &TopicName, start: Start) -> usize {
        let group = format!("{}-{}", library.name, self.site.fresh());
        let program = Program {
            group: group.parse().expect("a group's id"),
            library,
            topics: vec![topic.clone()],
            is_latest: start == Start::Latest,
        };
        let account = ledger(&program.group, topic);
        self.site.account.begin(&account, topic.as_str(), start);
        self.groups.push(Group {
            program,
            members: Vec::new(),
            begun: vec![topic.clone()],
            evicted_after: None,
        });
        let index = self.groups.len() - 1;
        self.scale(index, 1);
        let reading = &mut self.groups[index].members[0].reading;
        "shared-host".clone_into(&mut Arc::make_mut(&mut reading.reader).host);
        // A member that does not fetch within its turn may give a neighbour old records.
        reading.is_prompt = true;
        index
    }
}
