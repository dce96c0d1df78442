"""Shortens a program while it shows a difference in the same aspect."""

from collections.abc import Iterator
from dataclasses import MISSING, fields, replace
from typing import Any

from .lockstep import Finding, Lockstep
from .steps import Step

MAX_RUNS = 80


async def shrink(lockstep: Lockstep, finding: Finding) -> Finding:
    runs = 0
    for simplify in (without_queues, without_steps, with_plainer_steps):
        # The candidates before `index` have failed, so a success does not start again.
        index = 0
        while runs < MAX_RUNS and (rest := list(simplify(finding.program))[index:]):
            runs += 1
            found = (await lockstep.run(rest[0], pace=1)).finding
            if found and found.difference.aspect == finding.difference.aspect:
                finding = found
            else:
                index += 1
    return finding


def without_queues(program: list[Step]) -> Iterator[list[Step]]:
    names = [
        getattr(step, "queue", None) or getattr(step, "key", "") for step in program
    ]
    for name in dict.fromkeys(names):
        yield [step for step, its in zip(program, names) if its != name]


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
