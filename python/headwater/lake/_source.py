"""The topic of a table: the options that it is read with, the offsets that the table lacks, and gaps."""

from __future__ import annotations

import json
import warnings
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Literal

import pyarrow as pa

from headwater._export_options import REQUIRED, to_json
from headwater._headwater import Scan, scan
from headwater.errors import MisuseError, OffsetError
from headwater.lake._columns import unfilled, widen
from headwater.lake._selection import EVERYTHING, Selection, overlap
from headwater.lake._table import State

OnDataLoss = Literal["fail", "warn"]

SCHEMAS = ("value_schema", "key_schema")
# Options that a later export may change. Any other change would mix two meanings in one table.
CHANGEABLE = (*SCHEMAS, "bad_rows", "sample", "columns", "schema_registry")
ERROR_COLUMNS = ("value_error", "value_raw", "key_error", "key_raw")
GAPS_SHOWN_MAX = 8


class Source:
    def __init__(
        self,
        topic: str,
        target: Any,
        on_data_loss: OnDataLoss,
        options: dict[str, Any],
        selection: Selection = EVERYTHING,
    ) -> None:
        if on_data_loss not in ("fail", "warn"):
            raise MisuseError(f'on_data_loss expects "fail" or "warn", got {on_data_loss!r}')
        for name in options.keys() & {"start", "end"}:
            raise MisuseError(f"`{name}` does not apply here: the table decides which records are read")
        self.topic, self.on_data_loss, self._target = topic, on_data_loss, target
        self._given = {name: value for name, value in options.items() if value is not None}
        self._stored: dict[str, Any] = json.loads(to_json(options))
        self._selection = selection

    def _scan(self, stored: dict[str, Any], **changes: Any) -> Scan:
        options = stored | self._given | changes
        # JSON has turned the pair of a schema file and columns into a list.
        pairs = {name: tuple(options[name]) for name in SCHEMAS if type(options.get(name)) is list}
        return scan(self.topic, self._target, **(options | pairs))

    def first_state(self, start: Any, partition_by: str | None) -> State:
        """Returns the state of a new table."""
        topic_id, ranges = self._scan({}, start=start, on_data_loss=self.on_data_loss)._extent()
        if self.on_data_loss == "warn":
            # Issues the warnings about `start`.
            _ = self._scan({}, start=start, on_data_loss="warn").end_offsets
        offsets = {partition: first for partition, (first, _) in ranges.items()}
        return State(self.topic, topic_id, offsets, partition_by, self._stored, pa.schema([]), None)

    def _options(self, state: State) -> dict[str, Any]:
        if state.topic != self.topic:
            raise MisuseError(f"the table follows the topic `{state.topic}`, not `{self.topic}`")
        for name, value in (state.options | self._stored).items():
            if value == REQUIRED and name not in self._given:
                raise MisuseError(f"the table was exported with a {name} that it cannot store; pass it again")
            if name not in CHANGEABLE:
                check_unchanged(name, state.options.get(name), value)
        options = dict(state.options)
        if self._stored.get("value_schema") not in (None, options.get("value_schema")):
            # A scan rejects it together with chosen columns.
            options.pop("sample", None)
        return options | self._stored

    def compare(self, state: State, table_gap: str | None) -> tuple[State, dict[int, int]]:
        """Returns the state to continue from, after any gap that the user accepts, and the ends of the partitions."""
        options = self._options(state)
        topic_id, ranges = self._scan(options)._extent()
        ends = {partition: end for partition, (_, end) in ranges.items()}
        is_shorter = any(offset > ends.get(partition, -1) for partition, offset in state.offsets.items())
        is_recreated = topic_id != state.topic_id if topic_id and state.topic_id else is_shorter
        gaps, offsets = [table_gap] if table_gap else [], {}
        if is_recreated:
            stood = ",".join(f"{partition}:{offset}" for partition, offset in state.offsets.items())
            gaps.append(
                f"the topic `{self.topic}` was recreated or is in another cluster (id {topic_id}, was "
                f"{state.topic_id}), so any records of the old one from the offsets {stood} on are missing"
            )
        for partition, (first, end) in ranges.items():
            offset, name = 0 if is_recreated else state.offsets.get(partition, 0), f"{self.topic}-{partition}"
            if overlap(range(offset, first), self._selection.offsets(partition)):
                gaps.append(f"{name}: offsets {offset} to {first - 1} were deleted before they were exported")
            elif offset > end:
                gaps.append(f"{name}: the log has lost offsets {end} to {offset - 1}, which the table has")
            offsets[partition] = min(max(offset, first), end)
        self.report(gaps)
        if not is_recreated and state.offsets.keys() - offsets.keys():
            raise OffsetError(f"the broker does not list all partitions of `{self.topic}` yet", retriable=True)
        if state.options.get("value_schema") not in (options.get("value_schema"), REQUIRED):
            self._check_same_fields(state, options, ends)
        return replace(state, topic_id=topic_id, offsets=offsets, options=options), ends

    def _check_same_fields(self, state: State, options: dict[str, Any], ends: dict[int, int]) -> None:
        """The column `value_key` can hold the field `key` or `value_key`. A new schema must not change which."""

        def fields(**changes: Any) -> dict[str, str]:
            nothing = self._scan(options, start=ends, end=ends, columns=["value"], **changes)
            nothing._infer_after(state.inference)
            return dict(zip(nothing.columns, pa.schema(nothing.value_schema or []).names, strict=False))

        prefixed = [name for name in state.schema.names if name.startswith("value_") and name not in ERROR_COLUMNS]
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
                    f"the column `{column}` holds the field `{before[column]}`, but would get the field `{field}`; "
                    "in value_schema, name the fields as the records do, in the order of the table"
                )

    def report(self, gaps: list[str]) -> None:
        if not gaps:
            return
        more = [f"and {len(gaps) - GAPS_SHOWN_MAX} more"] if len(gaps) > GAPS_SHOWN_MAX else []
        message = "; ".join(gaps[:GAPS_SHOWN_MAX] + more)
        if self.on_data_loss == "fail":
            raise OffsetError(f'{message}; on_data_loss="warn" accepts the gap', "OFFSET_OUT_OF_RANGE")
        warnings.warn(f"{message}; continuing with the records that exist", RuntimeWarning, stacklevel=1)

    def read(self, state: State, ends: dict[int, int]) -> tuple[Scan, State]:
        """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
        records = self._scan(
            state.options, start=self._selection.start.at(state.offsets), end=self._selection.end.at(ends)
        )
        topic_id, ranges = records._extent()
        if topic_id != state.topic_id:
            raise OffsetError(f"the topic `{self.topic}` was recreated while it was read")
        if inference := records._infer_after(state.inference):
            # Without the growing counts, the text only changes when the fields do.
            seen = json.loads(inference)
            inference = json.dumps(seen | {"records": 1, "bad": min(seen["bad"], 1), "first_bad": ""})
        offsets = state.offsets | {partition: end for partition, (_, end) in ranges.items()}
        schema = widen(state.schema, pa.schema(records))
        if names := [name for name in unfilled(schema, pa.schema(records)) if name not in ERROR_COLUMNS]:
            message = f"the chosen schema or columns leave out fields of the table, so new rows lack {', '.join(names)}"
            warnings.warn(message, RuntimeWarning, stacklevel=1)
        return records, replace(state, offsets=offsets, schema=schema, inference=inference or state.inference)

    def undecoded(self, state: State, partition: int, offsets: range) -> Scan:
        return scan(
            self.topic,
            self._target,
            partitions=[partition],
            start=offsets.start,
            end=offsets.stop,
            columns=["offset", "key", "value", "headers"],
            isolation_level=state.options.get("isolation_level"),
            config=self._given.get("config"),
        )


def check_unchanged(name: str, stored: object, given: object) -> None:
    if given is not None and given != stored:
        raise MisuseError(f"the table was created with {name} {stored!r}, not {given!r}; export to a new table")


def has_declared_types(options: dict[str, Any]) -> bool:
    """Whether a schema or a database decides the types, so that a single stray value cannot change them."""
    return options.get("value_format") in ("avro", "protobuf") or bool(options.keys() & {"value_schema", "envelope"})


def batches(records: Scan) -> Iterator[pa.RecordBatch]:
    """Yields the batches of a scan, and raises our exceptions instead of those of pyarrow."""
    try:
        with pa.RecordBatchReader.from_stream(records) as reader:
            yield from filter(len, reader)
    except (pa.ArrowException, OSError) as error:
        raise records._failure() or error from None
