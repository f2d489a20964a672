"""Resolves the formats that the options of a reader leave open, and opens a topic with them.

Rust reads a sample of the records, and has the rules (`formats/recognize.rs` in `headwater-arrow`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from headwater._display.notebook import note_topic
from headwater._headwater import Plan
from headwater._sources.options import ReadOptions, for_changes
from headwater._sources.source import TopicSource

FORMAT_OPTIONS = ("value_format", "key_format", "envelope")


class Formats(NamedTuple):
    value_format: str
    key_format: str
    envelope: str
    # False if the topic has no values or schema yet, so that the formats are only a default.
    is_final: bool = True
    # What was recognized, for the user.
    description: str | None = None
    # Whether JSON values that are not objects become the field `value`.
    wraps_values: bool = False

    def replace_in(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the options of a `Plan` with these formats.

        Defaults are left out. Otherwise options such as `sample` would be rejected if the values turn out to have no
        fields, and text would stay bytes.
        """
        defaults = {"value_format": "bytes", "key_format": "bytes", "envelope": "auto"}
        named = {name: getattr(self, name) for name in FORMAT_OPTIONS if getattr(self, name) != defaults[name]}
        if self.wraps_values:
            named["wraps_values"] = True
        return {name: value for name, value in options.items() if name not in ("value_format", "envelope")} | named


def resolve(plan: Plan) -> Formats:
    """Returns the formats of a plan. Recognizes those that the user has not named."""
    found = plan.recognize()
    if found is None:
        return Formats(plan.value_format, plan.key_format, plan.envelope)
    return Formats(
        found.value_format, plan.key_format, found.envelope, found.has_values, found.description, found.wraps_values
    )


def open_topic(topic: str, cluster: Any, options: ReadOptions) -> TopicSource:
    """Checks the options, and returns the source of a topic. Reads nothing yet."""
    # `needs` makes the plan report it if compaction has removed records after a checkpoint in `start`.
    given = options.for_plan() | {"needs": "history"}
    # Which columns exist depends on the formats.
    records = Plan(topic, cluster, **given | {"columns": None})
    if records.needs_recognition:
        return _RecognizedSource(records, given)
    return TopicSource(records if options.columns is None else Plan(topic, cluster, **given))


class _RecognizedSource(TopicSource):
    """A topic whose formats are recognized when its columns are first needed. Counting its records needs none."""

    def __init__(self, records: Plan, options: dict[str, Any]) -> None:
        super().__init__(records)
        self._options = options

    @cached_property
    def plan(self) -> Plan:
        formats = resolve(self._records)
        plan = self._records.with_options(**formats.replace_in(self._options), recognized=formats.description)
        # Otherwise the note about the inferred fields also names the format.
        if not plan.infers_values:
            note_topic(plan.topic, formats.description)
        return plan

    @property
    def selection(self) -> Sequence[str] | None:
        return self._options.get("columns")

    def changes(self) -> TopicSource:
        options = for_changes(self._options | {"columns": None})
        return _RecognizedSource(self._pinned_records().with_options(**options), options)._after(self)
