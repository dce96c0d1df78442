"""Shortens a program while it shows a difference in the same aspect."""

import asyncio
import time
from collections.abc import Iterator
from dataclasses import MISSING, fields, replace
from typing import Any

from .lockstep import Finding, Lockstep
from .steps import Step

MAX_TIME_S = 180
# A run mostly waits, so several candidates run at once.
WIDTH = 3


async def shrink(lockstep: Lockstep, finding: Finding) -> Finding:
    deadline, aspect = time.monotonic() + MAX_TIME_S, finding.difference.aspect
    for simplify in (without_groups, without_steps, with_plainer_steps, without_steps):
        # The candidates before `index` have failed, so a success does not start again.
        index = 0
        while batch := list(simplify(finding.program))[index : index + WIDTH]:
            if time.monotonic() > deadline:
                return finding
            for run in await asyncio.gather(*(lockstep.run(it, 1) for it in batch)):
                if run.finding and run.finding.difference.aspect == aspect:
                    finding = run.finding
                    break
                index += 1
    return finding


def without_groups(program: list[Step]) -> Iterator[list[Step]]:
    """Leaves out the steps of one queue, or four steps in a row."""
    names = [
        getattr(step, "queue", None) or getattr(step, "key", "") for step in program
    ]
    for name in dict.fromkeys(names):
        yield [step for step, its in zip(program, names) if its != name]
    for end in range(len(program) - 1, 4, -4):
        yield program[: end - 4] + program[end:]


def without_steps(program: list[Step]) -> Iterator[list[Step]]:
    for index in reversed(range(len(program) - 1)):
        yield program[:index] + program[index + 1 :]


def with_plainer_steps(program: list[Step]) -> Iterator[list[Step]]:
    for index, step in enumerate(program):
        for field in reversed(fields(step)):
            value = getattr(step, field.name)
            if field.default in (MISSING, value):
                continue
            values: list[Any] = [field.default]
            if field.name == "count" and value > 5:
                values.append(value // 3)
            for plainer in values:
                changed = replace(step, **{field.name: plainer})
                yield [*program[:index], changed, *program[index + 1 :]]
