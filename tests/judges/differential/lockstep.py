"""Runs a program at both servers, one step at a time."""

import asyncio
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from . import steps
from .driver import Driver, Server
from .intended import INTENDED
from .outcome import Difference, Outcome, Scope, differences
from .pulse import Pulse
from .races import Flow, Races
from .steps import Step
from .topology import Topology

# Each run multiplies these times, and the queues' TTLs and expiries, by its pace.
QUIET_BEATS = 3
PATIENCE_S = 4
LETTER_S = 0.3

# RabbitMQ must retry dead letters every second. A letter may miss one turn.
RETRY_S = 2.2
# Retried letters can trickle through a short queue for minutes.
MAX_SETTLING_S = 45
MAX_POLLS = 200


@dataclass
class Finding:
    # The steps that were performed. The last one shows the difference.
    program: list[Step]
    difference: Difference

    def __str__(self) -> str:
        it = self.difference
        verdict = f"# {it.aspect}, in {it.place}\n"
        verdict += f"#   RabbitMQ: {it.expected}\n#   Tidelog:  {it.actual}\n"
        return "\n".join([*map(steps.show, self.program), verdict])


@dataclass
class Run:
    # The reference's outcome of each compared step.
    trace: list[tuple[Outcome, Scope]] = field(default_factory=list)
    finding: Finding | None = None

    def agrees(self, other: Run) -> bool:
        """True if RabbitMQ did the same in both runs, as far as both went."""
        pairs = zip(self.trace, other.trace)
        return not any(any(differences(a, b, scope)) for (a, scope), (b, _) in pairs)


@dataclass
class Lockstep:
    rabbitmq: Server
    tidelog: Server
    pulse: Pulse
    ignored: list[str]
    totals: Counter[str] = field(default_factory=Counter)

    async def run(self, program: list[Step], pace: int) -> Run:
        async with (
            Driver(self.rabbitmq, pace) as reference,
            Driver(self.tidelog, pace) as subject,
        ):
            run, races, done = Run(), Races(Topology(reference)), {}
            for index, step in self.comparable(program, races):
                done[index], flow = step, races.flow(step)
                if not (expected := await self.lead(reference, step, flow)):
                    self.totals["runs in which RabbitMQ did not settle"] += 1
                    break
                if not (scope := races.scope(step, flow, expected)):
                    self.totals["runs ended by a race"] += 1
                    break
                run.trace.append((expected, scope))
                self.totals["deliveries"] += sum(map(len, expected.deliveries.values()))
                await subject.perform(step)
                # A letter that is dropped leaves nothing to wait for.
                pause_s = ttl_s(subject, step, flow) + LETTER_S * bool(flow.senders)
                await asyncio.sleep(pace * pause_s)
                if difference := await self.follow(subject, expected, scope):
                    run.finding = Finding(list(done.values()), difference)
                    break
        self.totals.update({"runs": 1, "steps compared": len(run.trace)})
        self.totals["runs ended with counts only"] += not races.has_identities
        return run

    def comparable(
        self, program: list[Step], races: Races
    ) -> Iterator[tuple[int, Step]]:
        """Yields each round of a step with the step's index, if it can be compared by then."""
        for index, step in enumerate(program):
            for _ in range(step.rounds if isinstance(step, steps.Settle) else 1):
                is_listed = any(it.covers(step, races.topology) for it in INTENDED)
                if is_listed or not races.allows(step):
                    self.totals["steps skipped"] += 1
                    break
                yield index, step

    async def lead(self, driver: Driver, step: Step, flow: Flow) -> Outcome | None:
        """Performs a step at the reference, and waits until nothing changes there."""
        await driver.perform(step)
        pause_s = driver.pace * ttl_s(driver, step, flow)
        if flow.awaits_retry and not isinstance(step, steps.Publish):
            pause_s += RETRY_S
        await self.pulse.wait(1)
        progress = (await driver.observe()).progress()
        deadline = time.monotonic() + MAX_SETTLING_S * driver.pace
        while time.monotonic() < deadline:
            await asyncio.sleep(pause_s)
            await self.pulse.wait(QUIET_BEATS * driver.pace)
            before, progress = progress, (await driver.observe()).progress()
            if progress == before:
                return driver.end_step()
        return None

    async def follow(
        self, driver: Driver, expected: Outcome, scope: Scope
    ) -> Difference | None:
        """Waits until the subject shows the expected outcome, or has stopped changing."""
        progress, deadline, difference = None, 0.0, None
        for poll in range(MAX_POLLS):
            await self.pulse.wait(driver.pace * min(2**poll, 16))
            is_late = time.monotonic() > deadline
            actual = await driver.observe()
            found = differences(expected, actual, scope)
            difference = next(filter(self.matters, found), None)
            # Waiting cannot take a delivery back.
            if not difference or difference.aspect not in (
                "replies",
                "missing",
                "ready",
            ):
                break
            if actual.progress() != progress:
                progress = actual.progress()
                deadline = time.monotonic() + PATIENCE_S * driver.pace
            elif is_late:
                break
        driver.end_step()
        return difference

    def matters(self, difference: Difference) -> bool:
        is_listed = any(entry.excuses(difference) for entry in INTENDED)
        return not is_listed and difference.aspect not in self.ignored


def ttl_s(driver: Driver, step: Step, flow: Flow) -> float:
    """Returns the time after which the step's messages have outlived a short TTL."""
    specs = [spec for queue, spec in driver.queues.items() if queue in flow.filled]
    expires = isinstance(step, steps.Publish) and step.expiration == steps.SHORT_MS
    return steps.SHORT_MS / 1000 * (expires + sum(s.has_short_ttl for s in specs))
