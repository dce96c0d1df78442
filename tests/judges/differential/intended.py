"""The one list of intended differences from RabbitMQ.

The manual's section "Differences" begins with these texts. The judge skips each step that an
entry covers, and accepts each difference that an entry excuses. An entry with only a text
concerns something that no program does.
"""

import textwrap
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .outcome import Difference
from .steps import (
    SHORT_MS,
    Consume,
    Declare,
    Delete,
    Get,
    Govern,
    Publish,
    Settle,
    Step,
    Stop,
)
from .topology import Topology

MANUAL = Path(__file__).parents[3] / "docs/using/rabbitmq.md"
HEADING = "## Differences\n\n"


@dataclass(frozen=True)
class Entry:
    text: str
    covers: Callable[[Step, Topology], bool] = lambda *_: False
    excuses: Callable[[Difference], bool] = lambda _: False


def bounces_at_quorum_queue(step: Step, _: Topology) -> bool:
    is_quorum = isinstance(step, Declare) and step.kind == "quorum"
    return is_quorum and getattr(step, "overflow", None) == "reject-publish-dlx"


def deletes_stream_conditionally(step: Step, now: Topology) -> bool:
    if not isinstance(step, Delete) or step.queue not in now.queues:
        return False
    return now.queues[step.queue].kind == "stream" and (step.if_unused or step.if_empty)


def deletes_queue_with_letters(step: Step, now: Topology) -> bool:
    if not isinstance(step, Delete) or step.queue not in now.queues:
        return False
    return step.if_empty and now.queues[step.queue].dead_letter_exchange is not None


def may_expire_behind_head(step: Step, now: Topology) -> bool:
    # After a policy's shorter time to live, new messages expire behind the old ones.
    if isinstance(step, Govern) and step.message_ttl:
        return any(step.queue in now.letter_targets(queue) for queue in now.queues)
    if isinstance(step, Govern):
        return step.dead_letter_exchange is not None and bool(now.spared)
    if isinstance(step, Publish) and now.spared & now.targets(step.exchange, step.key):
        return True
    if not isinstance(step, Publish) or step.expiration is None:
        return False
    # A consumer could requeue the message behind another.
    return step.expiration <= SHORT_MS and any(
        now.ready[queue] or now.consumers(queue)
        for queue in now.targets(step.exchange, step.key)
    )


def fills_while_expired(step: Step, now: Topology) -> bool:
    return (
        isinstance(step, Publish)
        and step.expiration == 0
        and any(
            now.queues[queue].limit is not None
            for queue in now.targets(step.exchange, step.key)
        )
    )


def expires_in_a_circle(step: Step, now: Topology) -> bool:
    if not isinstance(step, Publish) or step.expiration is None:
        return False
    return step.expiration <= SHORT_MS and any(
        now.queues[queue].retries_letters and queue in now.letter_targets(queue)
        for queue in now.targets(step.exchange, step.key)
    )


def deletes_quorum_queue_conditionally(step: Step, now: Topology) -> bool:
    if not isinstance(step, Delete) or step.queue not in now.queues:
        return False
    return now.queues[step.queue].kind == "quorum" and (step.if_unused or step.if_empty)


def requeues_beyond_length(step: Step, now: Topology) -> bool:
    if not isinstance(step, Settle | Stop) or step.verb not in ("requeue", "close"):
        return False
    spec, chosen = now.queues.get(step.queue), now.driver.chosen(step)
    if not spec or spec.kind == "quorum" or not spec.drops_head:
        return False
    staying = {
        client for client in now.driver.clients_of(step.queue) if client.consumer
    }
    at_once = sum(map(len, chosen.values()))
    if isinstance(step, Stop):
        staying -= chosen.keys()
    elif not step.multiple:
        at_once = 1
    return bool(staying) and now.ready[step.queue] + at_once > (spec.limit or 0)


def mixes_queue_types(step: Step, now: Topology) -> bool:
    if not isinstance(step, Declare):
        return False
    first, is_quorum = now.queues.get(step.queue, step), step.kind == "quorum"
    foreign = (
        [step.max_priority]
        if is_quorum
        else [step.delivery_limit, step.dead_letter_strategy]
    )
    return (
        any(value is not None for value in foreign)
        or {first.kind, step.kind} == {"classic", "quorum"}
        or first.dead_letter_strategy != step.dead_letter_strategy
    )


def gets_beside_single_consumer(step: Step, now: Topology) -> bool:
    spec = now.queues.get(step.queue) if isinstance(step, Get) else None
    return bool(spec and spec.kind == "quorum" and spec.single_active_consumer)


def succeeds_a_holder(step: Step, now: Topology) -> bool:
    if not isinstance(step, Consume | Stop) or not (spec := now.queues.get(step.queue)):
        return False
    count = len(now.consumers(step.queue))
    has_successor = count > 1 if isinstance(step, Stop) else count == 0
    return bool(spec.single_active_consumer and has_successor and now.held(step.queue))


def has_unserved_priority(step: Step, now: Topology) -> bool:
    if not isinstance(step, Consume) or not (spec := now.queues.get(step.queue)):
        return False
    is_ignored = spec.kind == ("quorum" if spec.single_active_consumer else "exclusive")
    return is_ignored and any(
        it.priority != step.priority for it in now.consumers(step.queue)
    )


def overtakes_in_shifted_turns(step: Step, now: Topology) -> bool:
    if not isinstance(step, Publish) or (step.priority or 0) < 5:
        return False
    return any(
        now.queues[queue].kind == "quorum"
        and now.ready[queue]
        and (queue in now.thinned or now.queues[queue].delivery_limit == -1)
        for queue in now.targets(step.exchange, step.key)
    )


def rejects_out_of_order(step: Step, now: Topology) -> bool:
    if not isinstance(step, Settle) or step.verb != "reject":
        return False
    if step.queue not in now.queues or not now.letter_targets(step.queue):
        return False
    chosen = now.driver.chosen(step).items()
    orders = [[it.held[tag].number for tag in sorted(tags)] for it, tags in chosen]
    return any(numbers != sorted(numbers) for numbers in orders)


def inherits_delivery_count(it: Difference) -> bool:
    if not it.details or it.aspect not in ("redelivered", "x-delivery-count"):
        return False
    theirs, ours = it.details
    is_first = ours["redelivered"] == "False" and "x-delivery-count" not in ours
    return is_first and "x-death" in theirs and "x-delivery-count" in theirs


def keeps_expiration(it: Difference) -> bool:
    if not it.details or it.aspect != "expiration":
        return False
    theirs, ours = it.details
    return (
        "x-death" in theirs
        and "x-stream-offset" in theirs
        and ours["expiration"] == "None"
    )


INTENDED = [
    Entry(
        "There is no AMQP 1.0, MQTT, STOMP, stream protocol, shovel or federation. The "
        "[management API](rabbitmq-api.md) has its own list."
    ),
    Entry(
        "Dead letters that wait stay when a policy takes their exchange or strategy away. "
        "RabbitMQ drops them."
    ),
    Entry("An exclusive queue keeps the policy of the moment of its declaration."),
    Entry(
        "A stream's offset `last` is its last message. RabbitMQ begins with the last "
        "chunk. A stream's consumers have no timeout, and `if-unused` and `if-empty` can "
        "keep a stream.",
        deletes_stream_conditionally,
    ),
    Entry(
        "`reject-publish-dlx` also works at a quorum queue. RabbitMQ drops the head there.",
        bounces_at_quorum_queue,
    ),
    Entry(
        "`x-consistent-hash` gives a key another queue than RabbitMQ does, so empty the old "
        "queues first if order matters."
    ),
    Entry(
        "There is no consumer timeout unless a stored queue's argument or policy sets one."
    ),
    Entry(
        "A queue also takes the arguments of the other queue type. A second "
        "declaration may differ in `x-queue-type`, `x-dead-letter-strategy` and "
        "`x-consumer-timeout`. It changes nothing, except that it can switch on "
        "`at-least-once`. RabbitMQ sends 406.",
        mixes_queue_types,
    ),
    Entry(
        "`basic.get` works at a quorum queue with a single active consumer. RabbitMQ "
        "sends 405.",
        gets_beside_single_consumer,
    ),
    Entry(
        "A new single active consumer waits up to 20 s for the messages that others "
        "still hold, which keeps the order. RabbitMQ goes on at once, and so does a queue "
        "that would soon drop messages: one with a length limit, a TTL below a minute, "
        "or a message that expires within 30 s.",
        succeeds_a_holder,
    ),
    Entry(
        "`x-priority` does not choose the single active consumer, or among the "
        "consumers of an exclusive queue.",
        has_unserved_priority,
    ),
    Entry(
        "A deleted queue still sends the dead letters that it owes. RabbitMQ drops those "
        "that wait for a retry."
    ),
    Entry(
        "A message that reaches only the default delivery limit or a policy's, and has no "
        "dead-letter exchange, stays as dead. RabbitMQ drops it."
    ),
    Entry(
        "A passive declare keeps a quorum queue from expiring, as it does a classic one."
    ),
    Entry(
        "`if-empty` keeps a queue that has letters without a route. RabbitMQ has dropped "
        "those.",
        deletes_queue_with_letters,
    ),
    Entry("Transient queues and exchanges survive a restart."),
    Entry(
        "A message also expires behind the head of its queue. RabbitMQ keeps it until "
        "it reaches the head.",
        may_expire_behind_head,
    ),
    Entry(
        "A message with an `expiration` of 0 waits 50 ms for a consumer, and counts for its "
        "queue's length limit meanwhile. RabbitMQ lets it expire at once.",
        fills_while_expired,
    ),
    Entry(
        "`x-max-length` drops no requeued message that a consumer has room for. "
        "RabbitMQ's classic queues drop first.",
        requeues_beyond_length,
    ),
    Entry(
        "In a quorum queue with priorities, the turn of a normal message may come one or "
        "two deliveries earlier or later after an expiry, a purge or a requeue.",
        overtakes_in_shifted_turns,
    ),
    Entry(
        "Messages that die together become dead letters in the order of their publishes. "
        "RabbitMQ takes that of their last deliveries.",
        rejects_out_of_order,
    ),
    Entry(
        "A dead letter's first delivery is never marked as repeated. RabbitMQ sets "
        "`redelivered` and `x-delivery-count` if it was delivered by one quorum queue, "
        "and enters another.",
        excuses=inherits_delivery_count,
    ),
    Entry(
        "A quorum queue can be deleted with `if-unused` or `if-empty`. RabbitMQ closes "
        "the connection with 540.",
        deletes_quorum_queue_conditionally,
    ),
    Entry(
        "Each bound queue stores its own copy. For thousands of readers, use one topic "
        "with [filtered queues](queues.md), which AMQP consumers can use by name."
    ),
    Entry(
        "A dead letter has no `expiration`. RabbitMQ keeps it in a letter that goes to a "
        "stream at least once.",
        excuses=keeps_expiration,
    ),
    Entry(
        "At-least-once letters that expire back into their own queue hold up no later "
        "letter. At RabbitMQ they can.",
        expires_in_a_circle,
    ),
    Entry("Dead letters lose their `BCC` keys."),
    Entry(
        "The server's product is `Tidelog`. Its `version` is 4.2.0, because clients "
        "choose features by it."
    ),
]


def current_manual() -> str:
    """Returns the manual's page with this list in place of its own."""
    before, rest = MANUAL.read_text().split(HEADING)
    wrapper = textwrap.TextWrapper(100, "- ", "  ", break_on_hyphens=False)
    items = "\n".join(wrapper.fill(entry.text) for entry in INTENDED)
    return before + HEADING + items + rest[rest.index("\n\nSee also") :]
