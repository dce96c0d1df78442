"""The effects of one step that clients see, and their comparison."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass(frozen=True, order=True)
class Delivery:
    number: int
    # The flags, properties and headers by name, without times.
    details: tuple[tuple[str, str], ...]
    client: int = field(compare=False)


@dataclass
class Outcome:
    # Responses, reply codes, nacks, returns and the server's cancels.
    replies: list[str] = field(default_factory=list)
    deliveries: dict[str, list[Delivery]] = field(
        default_factory=lambda: defaultdict(list)
    )
    # The number of ready messages in each queue that exists.
    ready: dict[str, int] = field(default_factory=dict)

    def progress(self) -> object:
        return len(self.replies), sum(map(len, self.deliveries.values())), self.ready


@dataclass
class Scope:
    """The parts of an outcome that RabbitMQ determines, beyond replies and counts."""

    has_identities: bool = True
    ordered: set[str] = field(default_factory=set)
    # The queues whose consumers must get similar shares, and equal ones.
    fair: set[str] = field(default_factory=set)
    exact: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class Difference:
    aspect: str
    place: str
    expected: object
    actual: object
    # Both servers' details of the delivery, if the difference lies in them.
    details: tuple[dict[str, str], dict[str, str]] | None = field(
        default=None, repr=False
    )


def differences(
    expected: Outcome, actual: Outcome, scope: Scope
) -> Iterator[Difference]:
    """Yields the gravest differences first."""
    left, right = Counter(expected.replies), Counter(actual.replies)
    if left != right:
        yield Difference("replies", "the step", dict(left - right), dict(right - left))
    queues = sorted({*expected.deliveries, *actual.deliveries})
    pairs = [(q, expected.deliveries[q], actual.deliveries[q]) for q in queues]
    for queue, wanted, got in pairs:
        numbers = [ranges(sorted(d.number for d in side)) for side in (wanted, got)]
        if len(wanted) != len(got):
            aspect = "missing" if len(got) < len(wanted) else "surplus"
            yield Difference(aspect, f"deliveries of {queue}", len(wanted), len(got))
        elif scope.has_identities and numbers[0] != numbers[1]:
            yield Difference(
                "messages", f"deliveries of {queue}", numbers[0], numbers[1]
            )
    if expected.ready != actual.ready:
        yield Difference("ready", "the queues", expected.ready, actual.ready)
    if scope.has_identities:
        for queue, wanted, got in pairs:
            yield from within_queue(queue, wanted, got, scope)


def within_queue(
    queue: str, wanted: list[Delivery], got: list[Delivery], scope: Scope
) -> Iterator[Difference]:
    orders = [ranges([d.number for d in side]) for side in (wanted, got)]
    if queue in scope.ordered and orders[0] != orders[1]:
        yield Difference("order", f"deliveries of {queue}", orders[0], orders[1])
    due, served = (Counter(d.client for d in side) for side in (wanted, got))
    is_uneven = any(abs(due[c] - served[c]) > max(2, due[c] / 2) for c in due | served)
    if (queue in scope.fair and is_uneven) or (queue in scope.exact and due != served):
        yield Difference("shares", f"consumers of {queue}", dict(due), dict(served))
    for one, other in zip(sorted(wanted), sorted(got)):
        left, right = dict(one.details), dict(other.details)
        for name in sorted({name for name, _ in left.items() ^ right.items()}):
            place = f"message {one.number} of {queue}"
            yield Difference(
                name, place, left.get(name), right.get(name), (left, right)
            )


def ranges(numbers: list[int]) -> str:
    """Returns a text such as `1-4 9 7`."""
    runs: list[list[int]] = []
    for number in numbers:
        if runs and runs[-1][-1] == number - 1:
            runs[-1][1:] = [number]
        else:
            runs.append([number])
    return " ".join("-".join(map(str, run)) for run in runs)
