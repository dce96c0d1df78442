"""The one list of intended differences from RabbitMQ.

The manual's section "Differences" begins with these texts. The judge skips each step that an
entry covers. An entry without `covers` concerns something that no program does.
"""

import textwrap
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .steps import SHORT_MS, Declare, Delete, Publish, Step
from .topology import Topology

MANUAL = Path(__file__).parents[3] / "docs/using/rabbitmq.md"
HEADING = "## Differences\n\n"


@dataclass(frozen=True)
class Entry:
    text: str
    covers: Callable[[Step, Topology], bool] = lambda *_: False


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
