//! Creating, altering and deleting queues.

use tidelog_types::space::Space;
use tidelog_types::{ErrorCode, GroupId, QueueId, Refusal, TopicId};

use super::{Decision, refuse, topics, user_topic};
use crate::cascade::Draft;
use crate::change::Change;
use crate::command::{AlterQueue, CreateQueue, CreateTopic};
use crate::governing::check_adoption;
use crate::image::{ClusterImage, MetadataIndex};
use crate::level::{FIFTH, SIXTH};
use crate::outcome::CommandOutput;
use crate::queue::awaiting_note;
use crate::queue::configs::{
    DEAD_LETTER_TOPIC, DELIVERY_LIMIT, KEEP_AT_LIMIT, MAX_LOCKS, RETENTION_HOLD, check_name,
};
use crate::queue::{
    MAX_MOVE_TASKS, MAX_NOTES_BYTES, MAX_QUEUE_TOPICS, MoveState, MoveTask, POLICY_NOTE, QueueExtras,
    QueueImage, QueueOwner, QueueSettings, QueueTopic, notes_bytes, notes_fit, queue_weight,
};

/// Deleting one of these configs gives a declared queue its declared value back. With the general
/// default, it would drop or hold up messages although nobody has asked for that.
const SAFEGUARDS: [&str; 4] = [DELIVERY_LIMIT, KEEP_AT_LIMIT, MAX_LOCKS, RETENTION_HOLD];

/// Returns the error for creating a queue whose name is taken.
pub fn queue_exists(name: &GroupId) -> Refusal {
    let text = format!("queue \"{name}\" already exists");
    Refusal::new(ErrorCode::DuplicateResource, text).with_advice("choose another name, or delete it first")
}

pub(super) fn create(image: &ClusterImage, index: MetadataIndex, create: &CreateQueue) -> Decision {
    let name = &create.name;
    match image.queue_by_name(name) {
        // A retry of the same proposal, whose response was lost.
        Some(known) if known.id == create.queue_id => return Ok((Vec::new(), CommandOutput::QueueChanged)),
        Some(_) => return Err(queue_exists(name)),
        None if image.routing.claimant(name).is_some() => {
            let text = format!("an AMQP connection has an exclusive queue named \"{name}\"");
            return Err(Refusal::new(ErrorCode::DuplicateResource, text).with_advice("choose another name"));
        }
        None => {}
    }
    if image.queues.contains_key(&create.queue_id) {
        let text = format!(
            "cannot create queue \"{name}\", because another queue already has the requested queue_id"
        );
        return Err(
            Refusal::new(ErrorCode::InvalidRequest, text).with_advice("send a new random id, or omit it")
        );
    }
    let caller = create.extras.owner.as_ref().map(|caller| &caller.user);
    let creator = caller.filter(|_| image.feature_level >= FIFTH);
    let weight = queue_weight(&create.extras.notes);
    if let Err(full) = image
        .holdings(Space::Queues)
        .check(Space::Queues, creator, weight)
    {
        let full = full.context(format!("cannot create queue \"{name}\""));
        return Err(full.with_advice("delete unused queues"));
    }
    if create.topics.is_empty() && create.extras.topic.is_none() && !create.follows_members {
        let text = format!("cannot create queue \"{name}\" without a topic");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("specify at least one"));
    }
    let mut queue = QueueImage {
        id: create.queue_id,
        name: name.clone(),
        topics: Vec::new(),
        follows_members: create.follows_members,
        settings: QueueSettings::validated(&create.configs)?,
        configs: create.configs.clone(),
        extras: QueueExtras {
            notes: create.extras.notes.clone(),
            creator: creator.cloned(),
            declaration: create.extras.declaration.clone(),
            declared_at: create
                .extras
                .declaration
                .as_ref()
                .map_or(MetadataIndex(0), |_| index),
            ..QueueExtras::default()
        },
    };
    check_notes(image, &queue)?;
    add_topics(image, &mut queue, &create.topics)?;
    check_dead_letter_topic(image, &queue, true)?;
    set_owner(image, &mut queue, create.extras.owner.as_deref());
    let mut draft = Draft::new(image, index);
    if let Some(topic) = &create.extras.topic {
        draft.extend(create_own_topic(image, &mut queue, topic)?);
    }
    draft.store_queue(queue.clone());
    draft.attach_subscriptions(&queue);
    check_adoption(&draft.image, &draft.image.queues[&create.queue_id])?;
    Ok((draft.changes, CommandOutput::QueueChanged))
}

fn create_own_topic(
    image: &ClusterImage,
    queue: &mut QueueImage,
    topic: &CreateTopic,
) -> Result<Vec<Change>, Refusal> {
    let for_user = CreateTopic {
        internal: false,
        ..topic.clone()
    };
    // Clients declare queues while they work, above all after they have lost their broker.
    let decision = if queue.declaration().is_some() || queue.holds_delays() {
        topics::create_despite_absence(image, &for_user)
    } else {
        topics::create_for_queues(image, &for_user)
    };
    match decision? {
        (changes, CommandOutput::TopicCreated { partitions, .. }) if !changes.is_empty() => {
            queue.extras.own_topic = Some(topic.topic_id);
            queue.topics.push(QueueTopic {
                id: topic.topic_id,
                first_partitions: partitions,
            });
            Ok(changes)
        }
        // A late retry of the same proposal.
        _ => {
            let text = format!("queue \"{}\" was created, and has been deleted since", queue.name);
            refuse(ErrorCode::GroupIdNotFound, text)
        }
    }
}

/// Stores no owner below level 5, because older brokers skip that field of the command. The rights
/// for a delayed message were checked at its publish.
fn set_owner(image: &ClusterImage, queue: &mut QueueImage, caller: Option<&QueueOwner>) {
    let needs_owner = image.feature_level >= FIFTH && queue.settings.forwards_dead() && !queue.holds_delays();
    queue.extras.owner = caller.filter(|_| needs_owner).cloned();
}

fn check_notes(image: &ClusterImage, queue: &QueueImage) -> Result<(), Refusal> {
    let notes = queue.extras.notes.iter();
    let notes = notes.map(|(name, value)| (name.as_str(), value.as_str()));
    if notes_fit(notes, (image.feature_level >= SIXTH).then_some(POLICY_NOTE)) {
        let before = image
            .queues
            .get(&queue.id)
            .map_or(0, |old| notes_bytes(&old.extras.notes));
        let bytes = (before, notes_bytes(&queue.extras.notes));
        return image.check_tags(Space::QueueTagBytes, queue.extras.creator.as_ref(), bytes);
    }
    let text = format!(
        "the tags and attributes of queue \"{}\" would exceed {MAX_NOTES_BYTES} bytes",
        queue.name
    );
    Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("remove some tags, or shorten them"))
}

/// Adds a task, or takes over a report on it. A repeated or late report changes nothing.
fn note_move(queue: &mut QueueImage, task: &MoveTask) -> Result<(), Refusal> {
    let moves = &mut queue.extras.moves;
    if let Some(known) = moves.iter_mut().find(|known| known.id == task.id) {
        if known.state.is_active() {
            *known = MoveTask {
                state: known.state.max(task.state),
                moved: known.moved.max(task.moved),
                ..task.clone()
            };
        }
        return Ok(());
    }
    if let Some(last) = moves.last_mut() {
        *last = last.at(task.updated_ms);
    }
    if task.state != MoveState::Running || moves.last().is_some_and(|last| last.state.is_active()) {
        let text = format!("queue \"{}\" already has a running move task", queue.name);
        return Err(
            Refusal::new(ErrorCode::InvalidRequest, text).with_advice("wait for it to end, or cancel it")
        );
    }
    moves.push(task.clone());
    moves.drain(..moves.len().saturating_sub(MAX_MOVE_TASKS));
    Ok(())
}

pub(super) fn alter(image: &ClusterImage, index: MetadataIndex, alter: &AlterQueue) -> Decision {
    let Some(old) = image.queues.get(&alter.queue_id) else {
        let text = "the queue was deleted while it was being changed".to_owned();
        return refuse(ErrorCode::GroupIdNotFound, text);
    };
    if !alter.set.is_empty() {
        old.check_not_stream("have configs")?;
    }
    let mut queue = QueueImage::clone(old);
    for name in &alter.remove {
        check_name(name)?;
        if alter.set.contains_key(name) {
            let text = format!("config {name} cannot be both set and deleted in one request");
            return refuse(ErrorCode::InvalidRequest, text);
        }
        queue.configs.remove(name);
    }
    if let Some(declaration) = old.declaration().filter(|_| image.feature_level >= SIXTH) {
        let declared = declaration.configs(image.feature_level).into_iter();
        let returns = |name: &String| SAFEGUARDS.contains(&name.as_str()) && alter.remove.contains(name);
        queue.configs.extend(declared.filter(|(name, _)| returns(name)));
    }
    queue.configs.extend(alter.set.clone());
    queue.settings = QueueSettings::validated(&queue.configs)?;
    queue.topics.retain(|own| !alter.remove_topics.contains(&own.id));
    add_topics(image, &mut queue, &alter.add_topics)?;
    check_dead_letter_topic(image, &queue, alter.set.contains_key(DEAD_LETTER_TOPIC))?;
    check_rights(old, &queue, alter)?;
    if QueueSettings::trusted(&alter.set).forwards_dead() || !queue.settings.forwards_dead() {
        set_owner(image, &mut queue, alter.extras.owner.as_deref());
    }
    let notes = &mut queue.extras.notes;
    notes.retain(|name, _| !alter.extras.remove_notes.contains(name));
    notes.extend(alter.extras.set_notes.clone());
    check_notes(image, &queue)?;
    if let Some(task) = &alter.extras.move_task {
        note_move(&mut queue, task)?;
    }
    let mut draft = Draft::new(image, index);
    draft.store_queue(queue);
    Ok((draft.changes, CommandOutput::QueueChanged))
}

pub(super) fn delete(
    image: &ClusterImage,
    index: MetadataIndex,
    id: QueueId,
) -> (Vec<Change>, CommandOutput) {
    let mut draft = Draft::new(image, index);
    draft.delete_queue(id, None);
    (draft.changes, CommandOutput::QueueChanged)
}

/// Refuses a change that lets brokers act on a topic whose rights nobody has checked.
fn check_rights(old: &QueueImage, new: &QueueImage, alter: &AlterQueue) -> Result<(), Refusal> {
    let covers_all = QueueSettings::trusted(&alter.set).acts_on_topics();
    let mut affected = new
        .topics
        .iter()
        .filter(|topic| covers_all || !old.has_topic(topic.id));
    if !new.settings.acts_on_topics() || affected.all(|topic| alter.checked_topics.contains(&topic.id)) {
        return Ok(());
    }
    let text = format!(
        "queue \"{}\" was not changed, because another request changed it at the same time",
        new.name
    );
    Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry"))
}

/// Adds topics to a queue, and drops those that are purged.
fn add_topics(image: &ClusterImage, queue: &mut QueueImage, topics: &[TopicId]) -> Result<(), Refusal> {
    let is_kept = |own: &QueueTopic| image.topic(own.id).or(image.deleted_topic(own.id)).is_some();
    queue.topics.retain(is_kept);
    for &id in topics {
        if queue.has_topic(id) {
            continue;
        }
        let topic = user_topic(image, id, "have a queue")?;
        let is_awaited = image.feature_level >= crate::level::SEVENTH
            && queue.extras.notes.remove(&awaiting_note(&topic.name)).is_some();
        let first_partitions = if is_awaited {
            0
        } else {
            topic.partitions.len() as u32
        };
        if queue.topics.len() >= MAX_QUEUE_TOPICS {
            let text = format!(
                "queue \"{}\" cannot have more than {MAX_QUEUE_TOPICS} topics",
                queue.name
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("use several queues"));
        }
        queue.topics.push(QueueTopic { id, first_partitions });
    }
    Ok(())
}

/// Refuses a dead-letter topic that cannot take the queue's dead records. A missing one is refused
/// only when it is being set, so that its deletion does not block other changes.
fn check_dead_letter_topic(image: &ClusterImage, queue: &QueueImage, is_new: bool) -> Result<(), Refusal> {
    let Some(name) = &queue.settings.dead_letter_topic else {
        return Ok(());
    };
    let (why, advice) = match image.topic_by_name(name) {
        _ if image.is_internal(name) => ("it is an internal topic", "choose another topic"),
        None if is_new => ("it does not exist", "create it first"),
        Some(topic) if is_new && topic.is_compacted() && image.feature_level >= crate::level::SEVENTH => (
            "it is compacted, and so would keep only the newest letter of each key",
            "choose another topic",
        ),
        Some(topic) if queue.has_topic(topic.id) => {
            ("the queue already consumes from it", "choose another topic")
        }
        _ => return Ok(()),
    };
    let text = format!(
        "topic {name} cannot be the dead-letter topic of queue \"{}\": {why}",
        queue.name
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice(advice))
}
