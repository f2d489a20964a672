"""The topic of a table: the options that it is read with, the offsets that the table lacks, and gaps."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from os import PathLike
from typing import Any, Literal

from headwater._headwater import Scan, Snapshot, TableColumns, infer_schema, pinned, scan
from headwater._query.formats import recognize
from headwater._runtime.clients import Clients
from headwater._runtime.origins import Continued, continued
from headwater._runtime.waits import waiting
from headwater._schemas import is_definition
from headwater._types import Offsets
from headwater.errors import CorruptRecordError, MisuseError, OffsetError
from headwater.lake._table import SLOW_SECONDS, State, listed, log, warn

OnDataLoss = Literal["fail", "warn"]

SCHEMAS = ("value_schema", "key_schema")
# Options that a later export may change. Any other change would mix two meanings in one table.
CHANGEABLE = (*SCHEMAS, "bad_rows", "sample", "columns", "schema_registry")
ERROR_COLUMNS = ("value_error", "value_raw", "key_error", "key_raw")
# Options that may hold secrets, or that do not affect the rows.
NOT_STORED = ("config", "batch_size")
# Stands in for an option that has no JSON form or is secret. Every later export must pass that option again.
REQUIRED = {"required": True}
ALL_OFFSETS = range(2**63 - 1)
TYPE_SAMPLE_RECORDS = 100


class Source:
    def __init__(self, topic: str, target: Any, on_data_loss: OnDataLoss, options: dict[str, Any]) -> None:
        self.topic, self.on_data_loss, self._origin = topic, on_data_loss, target
        # If the origin is a backup, each run reads one snapshot of it.
        self._target = target
        self._given = {name: value for name, value in options.items() if value is not None}
        # A table stores the envelope that was recognized, so that later records cannot change it.
        self._recognizes = self._given.get("envelope") == "auto"
        if self._recognizes:
            del self._given["envelope"]
        self._stored = {name: _stored(name, value) for name, value in self._given.items() if name not in NOT_STORED}

    def _scan(self, stored: dict[str, Any], **changes: Any) -> Scan:
        options = stored | self._given | changes
        # JSON has turned the pair of a schema file and columns into a list.
        pairs = {name: tuple(options[name]) for name in SCHEMAS if type(options.get(name)) is list}
        return scan(self.topic, self._target, **(options | pairs))

    def _extent(self, records: Scan, *, warns: bool = False) -> tuple[str | None, dict[int, tuple[int, int]]]:
        with waiting(f"the cluster to list the offsets of `{self.topic}`", after=SLOW_SECONDS):
            return records._extent(warns)

    def begin(
        self, stored: State | None, start: Any, end: Any, partition_by: str | None, is_following: bool
    ) -> tuple[State, dict[int, int]]:
        """Resolves the positions of a run. Returns the state of a new table, and the offsets at which the run ends."""
        self._target = pinned(self._origin)
        options = self._options(stored) if stored else self._stored
        if self._recognizes and not stored:
            bounds = {"start": start, "end": end, "on_data_loss": self.on_data_loss, "envelope": "auto"}
            found = recognize(self.topic, self._target, self._given | bounds, needs_values=True)
            options = {name: value for name, value in found._asdict().items() if value} | options
        records = self._scan(options, start=start, end=end, on_data_loss=self.on_data_loss)
        times, has_start_offsets = records._bounds()
        if stored:
            records = self._scan(options, end=end, on_data_loss=self.on_data_loss)
            if has_start_offsets:
                log.warning("ignoring the start, because the table continues from its own offsets")
            if stored.times[1] is not None and times[1] is None:
                log.warning("the table was created with an end time, so it only gets records from before that time")
        # A scan warns about missing offsets and open transactions. An export that follows gets the records of these
        # transactions later, so it only needs the warnings if it has a start.
        topic_id, ranges = self._extent(records, warns=not is_following or start is not None)
        firsts, ends = ({partition: both[side] for partition, both in ranges.items()} for side in (0, 1))
        if stored and end is not None and any(stored.offsets.get(at, 0) > ends[at] for at in ends):
            log.warning("the table already has records after the end")
        partition_by = partition_by or (stored.partition_by if stored else None)
        return State(self.topic, topic_id, firsts, times, partition_by, options, TableColumns(), None), ends

    def ends(self, state: State) -> dict[int, int]:
        """Returns the current end of each partition of a table."""
        return {at: end for at, (_, end) in self._extent(self._scan(self._options(state)))[1].items()}

    def end_offsets(self, state: State) -> Offsets:
        """Returns the first offset of each partition that the table lacks, also because of its end time."""
        offsets = state.offsets
        if state.times[1] is not None:
            _, later = self._extent(self._scan(state.options, start=_time(state.times[1])))
            offsets = {at: min(offset, later.get(at, (offset,))[0]) for at, offset in offsets.items()}
        return Offsets(offsets, state.topic_id)

    def _options(self, state: State) -> dict[str, Any]:
        if state.topic != self.topic:
            raise MisuseError(
                f"the table follows the topic `{state.topic}`, not `{self.topic}`", hint="export to a new table"
            )
        for name, value in (state.options | self._stored).items():
            if value == REQUIRED and name not in self._given:
                raise MisuseError(
                    f"the table was exported with a `{name}` that it cannot store",
                    hint="pass it again",
                    arguments={name: None},
                )
            if name not in CHANGEABLE:
                check_unchanged(name, state.options.get(name), value)
        options = dict(state.options)
        if self._stored.get("value_schema") not in (None, options.get("value_schema")):
            # Drop `sample`, which `scan` rejects together with `value_schema`.
            options.pop("sample", None)
        return options | self._stored

    def compare(
        self, state: State, table_gap: str | None, wanted: Callable[[int], range | None], *, is_export: bool = False
    ) -> tuple[State, dict[int, int]]:
        """Returns the state to continue from, after any gap that the user accepts, and the offsets to read up to.

        `wanted` returns the offsets of a partition that matter, or None for all.
        """
        options = self._options(state)
        topic_id, ranges = self._extent(self._scan(options))
        stable = {partition: end for partition, (_, end) in ranges.items()}
        if any(offset > stable.get(partition, -1) for partition, offset in state.offsets.items()):
            # The table is ahead of the committed records. That is no loss if an open transaction holds them back.
            topic_id, ranges = self._extent(self._scan(options, isolation_level="read_uncommitted"))
        ends = {partition: end for partition, (_, end) in ranges.items()}
        is_shorter = any(offset > ends.get(partition, -1) for partition, offset in state.offsets.items())
        is_recreated = topic_id != state.topic_id if topic_id and state.topic_id else is_shorter
        gaps, offsets = [table_gap] if table_gap else [], {}
        if is_recreated and (copy := self._in_copy(state)):
            state, is_recreated = replace(state, offsets=copy.offsets), False
            gaps += copy.losses
        elif is_recreated:
            stood = ",".join(f"{partition}:{offset}" for partition, offset in state.offsets.items())
            gaps.append(
                f"the topic `{self.topic}` was recreated or is in another cluster (id {topic_id}, was "
                f"{state.topic_id}), so any records of the old one from the offsets {stood} on are missing, and "
                "all records of this one are new to the table"
            )
        elif is_shorter and is_export and isinstance(self._target, Snapshot):
            # Accepting this as a gap would move the offsets back, and the next export would repeat rows.
            raise MisuseError(
                f"the table has newer records of `{self.topic}` than the backup",
                hint="export from the cluster, from a newer backup, or to a new table",
            )
        for partition, (first, end) in ranges.items():
            offset, name = 0 if is_recreated else state.offsets.get(partition, 0), f"{self.topic}-{partition}"
            selected = ALL_OFFSETS if (selected := wanted(partition)) is None else selected
            if overlap(range(offset, first), selected):
                gaps.append(f"{name}: offsets {offset} to {first - 1} were deleted before they were exported")
                offset = first
            elif offset > end:
                gaps.append(f"{name}: the log has lost offsets {end} to {offset - 1}, which the table has")
            offsets[partition] = min(offset, end)
            ends[partition] = min(max(stable.get(partition, 0), offset), end, selected.stop)
        self.report(gaps)
        if not is_recreated and state.offsets.keys() - offsets.keys():
            raise OffsetError(f"the broker does not list all partitions of `{self.topic}` yet", retriable=True)
        if state.options.get("value_schema") not in (options.get("value_schema"), REQUIRED):
            self._check_same_fields(state, options, ends)
        return replace(state, topic_id=topic_id, offsets=offsets, options=options), ends

    def has_same_offsets(self, state: State, topic_id: str) -> bool:
        """Returns whether this is the id of the table's topic, or the topic has it and is a copy of the table's."""
        if topic_id == state.topic_id:
            return True
        return topic_id == self._extent(self._scan(self._options(state)))[0] and self._in_copy(state) is not None

    def _in_copy(self, state: State) -> Continued | None:
        if isinstance(self._target, Snapshot | PathLike):
            return None
        with Clients(self._target, self._given.get("config")).admin() as admin:
            return continued(admin, self.topic, state.topic_id, state.offsets)

    def _check_same_fields(self, state: State, options: dict[str, Any], ends: dict[int, int]) -> None:
        """The column `value_key` can hold the field `key` or `value_key`. A new schema must not change which."""

        def fields(**changes: Any) -> dict[str, str]:
            nothing = self._scan(options, start=ends, end=ends, columns=["value"], **changes)
            nothing._infer_after(state.inference)
            return dict(zip(nothing.columns, TableColumns(nothing.value_schema).names, strict=False))

        prefixed = [name for name in state.columns.names if name.startswith("value_") and name not in ERROR_COLUMNS]
        if not prefixed:
            return
        try:
            before = fields(value_schema=state.options.get("value_schema"))
        except MisuseError:
            # The file of the earlier schema is gone.
            return
        for column, field in fields().items():
            if column in prefixed and before.get(column, field) != field:
                raise MisuseError(
                    f"the column `{column}` holds the field `{before[column]}`, but would get the field `{field}`",
                    hint="in `value_schema`, name the fields as the records do, in the order of the table",
                    arguments={"value_schema": None},
                )

    def report(self, gaps: list[str]) -> None:
        if gaps and self.on_data_loss == "fail":
            hint = '`on_data_loss="warn"` accepts the gap'
            raise OffsetError(listed(gaps), "OFFSET_OUT_OF_RANGE", hint=hint, arguments={"on_data_loss": "warn"})
        if gaps:
            warn(f"{listed(gaps)}; continuing with the records that exist")

    def read(self, state: State, ends: dict[int, int], *, sets_bad_aside: bool = False) -> tuple[Scan, State]:
        """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
        options = state.options
        if sets_bad_aside and not state.is_decoded:
            warn(
                "`dead_letters` has no effect without `value_format`",
                arguments={"dead_letters": None, "value_format": None},
            )
        elif sets_bad_aside:
            if selected := set(ERROR_COLUMNS).intersection(options.get("columns", ())):
                raise MisuseError(
                    f"`dead_letters` replaces the column `{min(selected)}`", arguments={"dead_letters": None}
                )
            options = options | {"bad_rows": "column"}
        bounds = {"start": (state.offsets, _time(state.times[0])), "end": (ends, _time(state.times[1]))}
        # A cluster's new gaps must fail this read, so that `compare` sees them. A backup also has gaps between records.
        accepts_gaps = isinstance(self._target, Snapshot) and self.on_data_loss == "warn"
        records = self._scan(options, **bounds, **({"on_data_loss": "warn"} if accepts_gaps else {}))
        topic_id, ranges = self._extent(records, warns=accepts_gaps)
        if topic_id != state.topic_id:
            raise OffsetError(f"the topic `{self.topic}` was recreated while it was read")
        with waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS):
            inference = records._infer_after(state.inference)
        if inference:
            # Reset the counts, so that the stored text only changes when the fields do.
            seen = json.loads(inference)
            inference = json.dumps(seen | {"records": 1, "bad": min(seen["bad"], 1), "first_bad": ""})
        offsets = state.offsets | {partition: end for partition, (_, end) in ranges.items()}
        columns = state.columns.widen(TableColumns(records).without(ERROR_COLUMNS if sets_bad_aside else ()))
        known = (
            [state.record_type] if state.record_type else json.loads(state.inference or "{}").get("record_types", [])
        )
        if "__type" in columns.names and "__type" not in state.columns.names and len(known) == 1:
            warn(f"the new column `__type` is null in earlier rows, whose record type is `{known[0]}`")
        elif "__type" not in columns.names and offsets != state.offsets:
            types = list(dict.fromkeys(known + self._first_record_types(options | self._given | bounds)))
            state = replace(state, record_type=types[0] if types else None)
            if len(types) > 1:
                warn(
                    f"the table has records of the types `{types[0]}` and `{types[1]}`",
                    hint="to tell them apart, add `__type` to `columns`, and export to a new table",
                    arguments={"columns": None},
                )
        filled = TableColumns().widen(records).types()
        if names := [".".join(path) for path in columns.without(ERROR_COLUMNS).types() if path not in filled]:
            warn(f"the chosen schema or columns leave out fields of the table, so new rows lack {', '.join(names)}")
        return records, replace(state, offsets=offsets, columns=columns, inference=inference or state.inference)

    def _first_record_types(self, options: dict[str, Any]) -> list[str]:
        """Returns the types of the first values of a scan with chosen fields. The scan compares the rest with them."""
        options = {"value_format": "auto" if "envelope" in options else "json"} | options
        schema, is_plain = options.get("value_schema"), options["value_format"] == "json" and "envelope" not in options
        # A schema file describes all records, and needs no registry.
        is_file = isinstance(schema, list | tuple | PathLike) or (isinstance(schema, str) and is_definition(schema))
        if schema is None or is_plain or is_file:
            return []
        names = ("value_format", "envelope", "schema_registry", "start", "end", "partitions", "config")
        infer = partial(infer_schema, self.topic, self._target, **{n: options[n] for n in names if n in options})
        # Values with too many fields to infer are a reason to choose the fields.
        with waiting(f"records of `{self.topic}`", after=SLOW_SECONDS), suppress(CorruptRecordError):
            # As JSON, each value either has fields or is bad. If there are only tombstones, the sample is too short.
            probe = infer(sample=TYPE_SAMPLE_RECORDS, value_format="json", envelope=None, schema_registry=None)
            return infer(sample=TYPE_SAMPLE_RECORDS if probe.names or probe.bad_records else None).record_types
        return []


def _stored(name: str, value: object) -> Any:
    # The registry's URL may hold a password, so we only store that one is needed. Otherwise a later export would use
    # the wrong registry.
    try:
        return REQUIRED if name == "schema_registry" else json.loads(json.dumps(value))
    except TypeError:
        return REQUIRED


def _time(time_ms: object) -> str | None:
    return None if time_ms is None else f"@{time_ms}"


def overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))


def check_unchanged(name: str, stored: object, given: object) -> None:
    if given is not None and given != stored:
        change = "another time as" if name in ("start", "end") else f"{stored!r} instead of {given!r} as"
        raise MisuseError(
            f"the table was created {'without' if stored is None else f'with {change}'} `{name}`",
            hint="export to a new table, or replace this one with `overwrite`",
            arguments={name: None, "overwrite": None},
        )
