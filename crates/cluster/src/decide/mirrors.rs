//! Changes of [mirrors](crate::mirror), and of their topics.

use std::sync::Arc;

use tidelog_types::{ErrorCode, Refusal, TopicId};

use super::{Decision, topics};
use crate::change::Change;
use crate::command::{AlterMirror, MirrorEdit};
use crate::configs::MirrorMark;
use crate::image::{ClusterImage, TopicImage};
use crate::mirror::{MAX_MIRRORS, Mirror, Report};
use crate::outcome::CommandOutput;

pub(super) fn alter(image: &ClusterImage, AlterMirror { name, now_ms, edit }: &AlterMirror) -> Decision {
    let (mut all, mut changes) = ((*image.mirrors).clone(), Vec::new());
    let mirror = match edit {
        MirrorEdit::Begin(source) => {
            if all.len() >= MAX_MIRRORS {
                all.retain(|other, _| other == name || has_topics(image, other));
            }
            begin(image, (name, all.len()), source, *now_ms)?
        }
        MirrorEdit::CreateTopic {
            epoch,
            topic,
            source_id,
        } => {
            let mirror = running(image, name, *epoch)?.clone();
            (changes, _) = topics::create(image, topic)?;
            if let Some(Change::Topic { configs, .. }) = changes.first_mut() {
                *configs = configs.clone().with_mirror(Some(Arc::new(MirrorMark {
                    mirror: name.clone(),
                    source_id: *source_id,
                    is_promoted: false,
                    skipped: 0,
                    promoted_ends: Vec::new(),
                })));
            }
            mirror
        }
        MirrorEdit::Report { epoch, report } => {
            let old = running(image, name, *epoch)?;
            Mirror {
                report: Report {
                    round_ms: report.round_ms.or(old.report.round_ms),
                    group_count: if image.feature_level >= crate::level::SEVENTH {
                        report.group_count
                    } else {
                        0
                    },
                    ..report.clone()
                },
                reported_ms: *now_ms,
                ..old.clone()
            }
        }
        MirrorEdit::Watch(topics) => {
            let old = find(image, name)?;
            Mirror {
                watch_number: old.watch_number + 1,
                watched: topics.clone(),
                ..old.clone()
            }
        }
        MirrorEdit::Promote {
            watch_number,
            is_forced,
            ends,
        } => {
            let mut mirror = find(image, name)?.clone();
            check_settled(name, &mirror, *watch_number, *is_forced)?;
            let watched = std::mem::take(&mut mirror.watched).into_iter();
            changes.extend(watched.filter_map(|id| {
                marked(image, name, id, |mark| {
                    mark.is_promoted = true;
                    mark.promoted_ends = ends.get(&id).cloned().unwrap_or_default();
                })
            }));
            mirror
        }
        MirrorEdit::Skip { epoch, topic, count } => {
            let add = |mark: &mut MirrorMark| mark.skipped = mark.skipped.saturating_add(*count);
            changes.extend(marked(image, name, *topic, add));
            running(image, name, *epoch)?.clone()
        }
    };
    all.insert(name.clone(), mirror.clone());
    changes.push(Change::Mirrors(Arc::new(all)));
    Ok((changes, CommandOutput::MirrorAltered(Box::new(mirror))))
}

/// A deleted topic counts, because it can be restored.
fn has_topics(image: &ClusterImage, name: &str) -> bool {
    let mut all = image.topics().chain(image.deleted_topics());
    all.any(|topic| topic.configs.mirror() == Some(name))
}

fn begin(
    image: &ClusterImage,
    (name, count): (&str, usize),
    source: &str,
    now_ms: i64,
) -> Result<Mirror, Refusal> {
    let mut mirror = match image.mirrors.get(name) {
        Some(old) if old.source_cluster != source && image.mirrored_topics(name).next().is_some() => {
            let text = format!(
                "mirror {name} copies from cluster {}, but this source is {source}",
                old.source_cluster
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("check the source's address, or choose another name for the mirror"));
        }
        Some(old) => old.clone(),
        None if count >= MAX_MIRRORS => {
            let text = format!("the cluster already has {MAX_MIRRORS} mirrors");
            return Err(
                Refusal::new(ErrorCode::PolicyViolation, text).with_advice("promote the topics of one")
            );
        }
        None => Mirror::default(),
    };
    // The rounds of earlier topics say nothing about new ones.
    if !has_topics(image, name) {
        (mirror.began_ms, mirror.report) = (now_ms, Report::default());
    }
    source.clone_into(&mut mirror.source_cluster);
    (mirror.epoch, mirror.reported_ms) = (mirror.epoch + 1, now_ms);
    Ok(mirror)
}

fn find<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a Mirror, Refusal> {
    image.mirrors.get(name).ok_or_else(|| {
        Refusal::new(
            ErrorCode::ResourceNotFound,
            format!("mirror {name} does not exist"),
        )
        .with_advice("`tidelog mirror status` lists the mirrors")
    })
}

/// Refuses a run that a later one has replaced. A broker may not know of the newest run yet.
pub fn running<'a>(image: &'a ClusterImage, name: &str, epoch: u64) -> Result<&'a Mirror, Refusal> {
    let mirror = find(image, name)?;
    if mirror.epoch <= epoch {
        return Ok(mirror);
    }
    let text = format!("another command has taken over mirror {name}");
    Err(Refusal::new(ErrorCode::ProducerFenced, text)
        .with_advice("run only one `tidelog mirror run` for each mirror"))
}

fn check_settled(name: &str, mirror: &Mirror, watch_number: u64, is_forced: bool) -> Result<(), Refusal> {
    let report = &mirror.report;
    let problem = if mirror.watch_number != watch_number {
        "another promotion has begun"
    } else if !is_forced && (report.watch_number != watch_number || report.unsettled.is_some()) {
        "its topics do not stand still at the source"
    } else {
        return Ok(());
    };
    let text = format!("mirror {name} has promoted nothing, because {problem}");
    Err(Refusal::new(ErrorCode::PolicyViolation, text).with_advice("run the promotion again"))
}

/// Changes the mark of a topic that this mirror still copies.
fn marked(
    image: &ClusterImage,
    name: &str,
    id: TopicId,
    change: impl FnOnce(&mut MirrorMark),
) -> Option<Change> {
    let topic = image
        .topic(id)
        .filter(|topic| topic.configs.mirror() == Some(name))?;
    let mut mark = MirrorMark::clone(topic.configs.mirror_mark()?);
    change(&mut mark);
    let mut topic = TopicImage::clone(topic);
    topic.configs = topic.configs.with_mirror(Some(Arc::new(mark)));
    Some(topic.to_change())
}
