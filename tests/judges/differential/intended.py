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
from .steps import SHORT_MS, Declare, Delete, Publish, Settle, Step, Stop
from .topology import Topology

MANUAL = Path(__file__).parents[3] / "docs/using/rabbitmq.md"
HEADING = "## Differences\n\n"


@dataclass(frozen=True)
class Entry:
    text: str
    covers: Callable[[Step, Topology], bool] = lambda *_: False
    excuses: Callable[[Difference], bool] = lambda _: False


def has_refused_overflow(step: Step, _: Topology) -> bool:
    return isinstance(step, Declare) and step.overflow == "reject-publish-dlx"


def may_expire_behind_head(step: Step, now: Topology) -> bool:
    if not isinstance(step, Publish) or step.expiration is None:
        return False
    # A consumer could requeue the message behind another.
    return step.expiration <= SHORT_MS and any(
        now.ready[queue] or now.consumers(queue)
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
    return bool(staying) and now.ready[step.queue] + at_once > (spec.max_length or 0)


def inherits_delivery_count(it: Difference) -> bool:
    if not it.details or it.aspect not in ("redelivered", "x-delivery-count"):
        return False
    theirs, ours = it.details
    is_first = ours["redelivered"] == "False" and "x-delivery-count" not in ours
    was_rejected = "rejected" in theirs.get("x-death", "")
    return is_first and was_rejected and "x-delivery-count" in theirs


INTENDED = [
    Entry(
        "Streams and `x-stream-offset` get 406. Read the queue's topic with a "
        "[consumer group](consumer-groups.md)."
    ),
    Entry(
        "`x-max-length-bytes` and `reject-publish-dlx` get 406. Use `x-max-length`, "
        "with `drop-head` or `reject-publish`.",
        has_refused_overflow,
    ),
    Entry(
        "Exchanges of plugins, such as `x-delayed-message`, get 406. Use "
        "`tidelog.deliver-at`, or a TTL with a dead-letter exchange."
    ),
    Entry(
        "There is no management API, AMQP 1.0, MQTT, STOMP, federation, live policy "
        "or consumer timeout."
    ),
    Entry("Transient queues and exchanges survive a restart."),
    Entry(
        "A message also expires behind the head of its queue. RabbitMQ keeps it until "
        "it reaches the head.",
        may_expire_behind_head,
    ),
    Entry(
        "`x-max-length` drops no requeued message that a consumer has room for. "
        "RabbitMQ's classic queues drop first.",
        requeues_beyond_length,
    ),
    Entry(
        "A dead letter's first delivery is never marked as repeated. RabbitMQ sets "
        "`redelivered` and `x-delivery-count` if it was rejected from one quorum queue "
        "into another.",
        excuses=inherits_delivery_count,
    ),
    Entry(
        "A quorum queue can be deleted with `if-unused` or `if-empty`. RabbitMQ closes "
        "the connection with 540.",
        deletes_quorum_queue_conditionally,
    ),
    Entry(
        "Each bound queue stores its own copy. For thousands of readers, use one topic "
        "with [filtered queues](queues.md), which AMQP's consumers can use by name."
    ),
    Entry(
        "If a message's headers exceed the consumer's `frame_max`, its delivery lacks "
        "the largest ones, and `tidelog.omitted-headers` counts them. The record keeps "
        "all. RabbitMQ sends an oversized frame, at which strict clients disconnect."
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
