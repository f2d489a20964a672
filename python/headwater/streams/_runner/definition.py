"""Ties the name of a job to its topics, its operators and its start positions.

An instance compares itself with the topic `NAME-definition` before it joins the group. The changelog cannot do this,
because an instance without tasks never reads it. Each record has a version, and the first record of a version wins, so
instances that start at the same time agree.

The definition is also the proof that the group and the internal topics belong to the job. It is only stored if none of
these topics has had a record, and a reset deletes nothing without it.
"""

from __future__ import annotations

import hashlib
import json
import platform
import re
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import TypedDict

import polars as pl

from headwater._headwater import Admin, Loss
from headwater._runtime.checkpoints import describe_expired_keys
from headwater._runtime.topics import read_to_end
from headwater._sources.resuming import resume
from headwater.streams._errors import StateError, log
from headwater.streams._operators.inputs import Source
from headwater.streams._operators.tables import ChangeSource
from headwater.streams._operators.task import JobPlan, require_known_format
from headwater.streams._operators.transforms import Transform
from headwater.streams._runner.topics import (
    Settings,
    check_changelog,
    delete_state,
    describe_read,
    has_expired_records,
    has_had_records,
)


class Start(TypedDict):
    """The argument `start` of a stream as text, and the offsets that it meant in the first run, by partition."""

    argument: str
    topic_id: str
    offsets: dict[str, int]


@dataclass(frozen=True)
class _Definition:
    version: int
    inputs: list[str]
    outputs: list[str]
    operators: dict[str, str]
    starts: dict[str, Start]
    # The transformations of tables in the first run with each version of Python and Polars; see `_code_of_tables`.
    code: dict[str, str] = field(default_factory=dict)

    @property
    def route(self) -> str:
        inputs = ", ".join(f"`{topic}`" for topic in self.inputs)
        outputs = ", ".join(f"`{topic}`" for topic in self.outputs)
        return f"reads {inputs} and writes {outputs or 'no topic'}"


def claim_name(admin: Admin, settings: Settings, plan: JobPlan) -> dict[str, Start]:
    """Stores the definition in the first run, and checks it in later ones. Returns the start of each stream's topic."""
    inputs = sorted({node.topic for node in (*plan.sources, *plan.tables)})
    outputs = sorted({node.topic for node in plan.sinks})
    ours = _Definition(1, inputs, outputs, plan.definition, {}, _code_of_tables(plan))
    stored = _read(admin, settings) or _require_unused_topics(admin, settings, plan)
    if settings.changelog in admin.list_topics():
        check_changelog(admin, settings)
    while True:
        if stored:
            _check(settings, plan, stored, ours)
            has_starts = all(node.topic in stored.starts for node in plan.sources)
            if stored.route == ours.route and has_starts and ours.code.keys() <= stored.code.keys():
                return stored.starts
            ours = replace(ours, version=stored.version + 1, starts=stored.starts, code=ours.code | stored.code)
        new = {node.topic: _resolve(admin, settings, node) for node in plan.sources if node.topic not in ours.starts}
        with settings.clients.producer() as producer:
            value = json.dumps(asdict(replace(ours, starts=ours.starts | new)))
            producer.send(settings.definition, value, partition=0).result()
        stored = _read(admin, settings)


def reset(settings: Settings) -> None:
    """Deletes the group and the internal topics of the job that has stored its definition under this name."""
    with settings.clients.admin() as admin:
        if settings.definition in admin.list_topics() and (stored := _read(admin, settings)):
            delete_state(admin, settings, stored.operators)


def _code_of_tables(plan: JobPlan) -> dict[str, str]:
    """Returns a digest of the transformations of tables, by the versions of Python and Polars that it depends on."""
    text = " ".join(node.code for node in plan.nodes if isinstance(node, Transform) and node.updaters)
    # The words are sorted, because a set of strings has another order in each process.
    words = sorted(re.findall(r"\w+|\S", text))
    versions = f"Python {platform.python_version()}, Polars {pl.__version__}"
    return {versions: hashlib.sha256(" ".join(words).encode(errors="replace")).hexdigest()}


def _require_unused_topics(admin: Admin, settings: Settings, plan: JobPlan) -> _Definition | None:
    """Fails if another program uses an internal topic. Returns the definition if an instance has just stored one."""
    existing = {settings.definition, *settings.internal_topics(plan.definition)} & set(admin.list_topics())
    used = [topic for topic in existing if has_had_records(admin, topic)]
    if not used:
        return None
    # Another instance of this job may have written the records. It stores the definition first, so look for that again.
    if stored := _read(admin, settings):
        return stored
    raise StateError(
        f"the job `{settings.name}` needs the topic `{min(used)}`, which has records of another program",
        hint="give the job another name, or delete that topic",
    )


def _check(settings: Settings, plan: JobPlan, stored: _Definition, ours: _Definition) -> None:
    difference = f"the name `{settings.name}` belongs to a job that {stored.route}, but this one {ours.route}"
    if stored.route != ours.route and settings.on_topic_change == "fail":
        raise StateError(
            difference,
            hint="give this job another name. If it is a new version of that job, call `job.reset()` to read the input "
            'again, or pass `on_topic_change="warn"` to continue with new records',
            arguments={"on_topic_change": "warn"},
        )
    plan.require_definition(stored.operators)
    if stored.route != ours.route:
        log.warning("job %s: %s; the change only applies to new records", settings.name, difference)
    for versions, digest in ours.code.items():
        known = [stored.code[versions]] if versions in stored.code else list(stored.code.values())
        if digest not in known:
            log.warning(
                "job %s: a filter, an expression or a function of a table %s, but applies to a row only at the row's "
                "next change; to apply it to all rows, call `job.reset()` and delete the output",
                settings.name,
                "has changed" if versions in stored.code else f"may have changed with {versions}",
            )
    for node in plan.sources:
        if (start := stored.starts.get(node.topic)) and start["argument"] != str(node.start):
            message = "job %s: ignoring the new `start` of `%s`, because the job has run before; see `job.reset()`"
            log.warning(message, settings.name, node.topic)


def _resolve(admin: Admin, settings: Settings, source: Source) -> Start:
    first, losses = resume(settings.clients, source.topic, source.start)
    # Expired records are only a loss for a table, which needs all its rows. A stream starts with what is left.
    if isinstance(source, ChangeSource) and has_expired_records(admin, source.topic):
        losses.append(Loss("deleted", describe_expired_keys(source.topic)))
    settings.accept(losses)
    offsets = {str(partition): offset for partition, offset in first.items()}
    return Start(argument=str(source.start), topic_id=first.topic_id or "", offsets=offsets)


def _read(admin: Admin, settings: Settings) -> _Definition | None:
    current = None
    waits = settings.waits()
    with settings.consumer() as consumer:
        consumer.assign([(settings.definition, 0)])
        for records, ends in read_to_end(admin, consumer, consumer.poll):
            waits.note(partial(describe_read, admin, settings.definition, ends))
            for record in records:
                # Skips the records of other programs.
                with suppress(ValueError, TypeError, KeyError):
                    fields = json.loads(record.value or b"")
                    require_known_format(dict(fields["operators"]))
                    found = _Definition(**fields)
                    if found.version > (current.version if current else 0):
                        current = found
    return current
