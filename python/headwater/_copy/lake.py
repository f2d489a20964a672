"""The records of an exported table, and those of its topic before and after it, as the source of a copy.

The folders of a table divide its rows by time or by a field, so its files do not have them in the order of their
offsets. The selected rows therefore go into a temporary file, in sorted runs that are merged while they are sent.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from tempfile import TemporaryFile
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._copy.checkpoints import Checkpoint
from headwater._copy.last_records import records_from_end, with_counted_bounds
from headwater._copy.sources import COLUMNS, Step, may_end_too_early, raw_plan
from headwater._display import notebook, status_line
from headwater._headwater import Loss, TableRows, selected_records
from headwater._runtime.checkpoints import accept
from headwater._sources.names import DECODED, RAW, TOMBSTONE
from headwater.errors import MisuseError
from headwater.lake._readers.checks import check_copy
from headwater.lake._readers.lakes import Lake
from headwater.lake._readers.table_source import TableSource, open_table_source

_KEY_BYTES = "__key_bytes"
# A merge holds one block of each run that overlaps its position.
_BLOCK_BYTES = 256 << 10
_STEP_BYTES = 4 << 20


class _Block(NamedTuple):
    """Sorted records of one partition in the temporary file."""

    first_offset: int
    position: int
    size: int


class LakeRecords:
    def __init__(self, topic: str, cluster: Any, options: ReadOptions) -> None:
        table = Lake(options.lake, options.catalog, options.storage_options).table_of(topic)
        if table is None:
            raise MisuseError(f"`lake` has no table for `{topic}`", arguments={"lake": None})
        self._topic = topic
        self._cluster = cluster
        self._location = table
        self._options = options
        self._raw = raw_plan(topic, cluster, options)
        self._schema = pa.schema(self._raw)
        self._file = TemporaryFile(prefix="headwater-copy-")  # noqa: SIM115
        self._blocks: dict[int, list[_Block]] = defaultdict(list)
        self._ends: dict[int, int] = {}

    @property
    def identity(self) -> object:
        return self._location

    def pin(self, checkpoint: Checkpoint | None) -> Checkpoint:
        # A value that does not fit the columns is as good as any other.
        options = replace(self._options, lake=self._location, filter=None, bad_rows="column")
        if checkpoint:
            options = checkpoint.applied_to(options)
        elif records_from_end(self._raw):
            with notebook.quiet():
                whole = open_table_source(self._topic, self._cluster, replace(options, start=None, end=None))
                held = {at: (0, end) for at, end in whole.end_offsets().items()}
                options = with_counted_bounds(options, self._raw, held, self._places)
        source = open_table_source(self._topic, self._cluster, options, check_copy)
        names = self._names(source)
        self._blocks.clear()
        count = 0
        with status_line.task(f"reading `{self._location}`") as show_wait:
            for batch in source.narrow(list(names.values())).batches():
                rows = self._as_raw(pa.record_batch(batch), names)
                count += len(rows)
                self._add(pa.record_batch(selected_records(TableRows(rows), self._raw)))
                show_wait()
        for blocks in self._blocks.values():
            blocks.sort()
        if checkpoint:
            return checkpoint
        self._raw.check_filter(reads=False)
        if not count and source.lacks_beginning and may_end_too_early(self._raw):
            problem = f"the range ends before the first records that `{self._location}` and its topic have"
            accept([Loss("deleted", problem)], options.on_data_loss)
        read = source.end_offsets()
        ends = {at: self._ends.get(at, read[at]) for at in source.pin()}
        starts = ends | {at: blocks[0].first_offset for at, blocks in self._blocks.items()}
        return Checkpoint.first(Offsets(starts, read.topic_id), Offsets(ends, read.topic_id), self._raw.times)

    def _places(self, options: ReadOptions) -> Iterator[TableRows]:
        source = open_table_source(self._topic, self._cluster, options)
        names = [source.record.partition, source.record.offset]
        for batch in source.narrow(names).batches():
            yield TableRows(pa.record_batch(batch).select(names).rename_columns(["partition", "offset"]))

    def _names(self, source: TableSource) -> dict[str, str]:
        """Returns the table's name of each column of a raw scan."""
        present = {*source.columns, *source.optional_columns}
        names = {name: getattr(source.record, name) for name in COLUMNS}
        if source.record != RAW:
            names[TOMBSTONE] = TOMBSTONE
            if _KEY_BYTES in present or source.plan.formats.key_format != "bytes":
                names[RAW.key] = _KEY_BYTES
        if missing := [name for name in names.values() if name not in present]:
            raise self._lacks_originals(f"has no column `{missing[0]}`")
        return names

    def _lacks_originals(self, problem: str) -> MisuseError:
        return MisuseError(
            f"the table `{self._location}` {problem}, so it cannot give the records back as they were",
            hint="export with `--original-values` and all columns; `scan` with `send_arrow` encodes its rows again",
        )

    def _as_raw(self, rows: pa.RecordBatch, names: dict[str, str]) -> pa.RecordBatch:
        if TOMBSTONE in names:
            is_missing = pc.and_not(rows[DECODED.value].is_null(), rows[TOMBSTONE])
            if pc.any(is_missing).as_py():
                raise self._lacks_originals("has rows in this range without their original values")
        return pa.record_batch([rows[names[field.name]].cast(field.type) for field in self._schema], self._schema)

    def _add(self, rows: pa.RecordBatch) -> None:
        rows = rows.sort_by([("partition", "ascending"), ("offset", "ascending")])
        block_rows = max(len(rows) * _BLOCK_BYTES // max(rows.nbytes, 1), 1)
        first = 0
        for run in pc.value_counts(rows["partition"]).to_pylist():
            partition = run["values"]
            end = first + run["counts"]
            for at in range(first, end, block_rows):
                block = rows.slice(at, min(block_rows, end - at))
                content = block.serialize()
                self._blocks[partition].append(_Block(block["offset"][0].as_py(), self._file.tell(), len(content)))
                self._file.write(content)
            self._ends[partition] = max(self._ends.get(partition, 0), rows["offset"][end - 1].as_py() + 1)
            first = end

    def _read(self, block: _Block) -> pa.RecordBatch:
        self._file.seek(block.position)
        return pa.ipc.read_record_batch(pa.py_buffer(self._file.read(block.size)), self._schema)

    def preview(self) -> Iterator[TableRows]:
        for blocks in self._blocks.values():
            for block in blocks:
                yield TableRows(self._read(block))

    def steps(self) -> Iterator[Step]:
        for blocks in self._blocks.values():
            yield from self._steps_of(blocks, _STEP_BYTES)

    def steps_by_partition(self) -> list[Iterator[Step]]:
        return [self._steps_of(self._blocks[at], _STEP_BYTES // len(self._blocks)) for at in sorted(self._blocks)]

    def _steps_of(self, blocks: list[_Block], step_bytes: int) -> Iterator[Step]:
        held: list[pa.RecordBatch] = []
        added_bytes = 0
        for block in blocks:
            if added_bytes > step_bytes:
                # No later block has a record before the first one of this block.
                rows = _merged(held)
                count = pc.sum(pc.less(rows["offset"], block.first_offset)).as_py()
                yield Step.of(TableRows(rows.slice(0, count)))
                held = [rows.slice(count)]
                added_bytes = 0
            held.append(self._read(block))
            added_bytes += block.size
        yield Step.of(TableRows(_merged(held)))

    def close(self) -> None:
        self._file.close()


def _merged(batches: list[pa.RecordBatch]) -> pa.RecordBatch:
    (merged,) = pa.Table.from_batches(batches).sort_by("offset").combine_chunks().to_batches()
    return merged
