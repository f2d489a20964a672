"""Warnings about likely mistakes. They are not errors, because a correct job can look the same."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence

import polars as pl

from headwater.streams._errors import log
from headwater.streams._operators.groups import Grouping
from headwater.streams._operators.inputs import TOMBSTONE, Source, TableSource
from headwater.streams._operators.node import REASON, Node
from headwater.streams._operators.outputs import Sink, lacks_window
from headwater.streams._operators.windows import BOUNDS

# How long after the first record an optional field has to show a value.
_SAMPLE_SECONDS = 10


def warn_of_second_output(job: str, sink: Sink, nodes: Iterable[Node]) -> None:
    """Warns if another sink writes rows of the same input to the same topic, as after a notebook cell ran twice."""
    others = [node for node in nodes if isinstance(node, Sink) and node is not sink and node.topics == sink.topics]
    written = _lineage_of(others)
    for node in sink.lineage():
        if node in written and isinstance(node, Source) and not isinstance(node, TableSource):
            log.warning(
                "job %s already writes rows of `%s` to `%s`, and now has both outputs; to replace the first, as when "
                "you run a cell again, make a new `Job`; to keep both without this warning, `merge` the streams",
                job,
                node.topic,
                sink.label,
            )
            return


def warn_of_key_without_window(job: str, sink: Sink, key: Sequence[str]) -> None:
    """Warns if the user's key is the same for all windows of a group."""
    if lacks_window(sink.results, key):
        log.warning(
            "job %s: the key of `%s` lacks the window, so compaction and upserts keep only one window of each key; "
            "omit `key` to keep them all",
            job,
            sink.topic,
        )


def warn_of_key_without_rank(job: str, sink: Sink, key: Sequence[str]) -> None:
    """Warns if the user's key is the same for several rows of a `top`."""
    groupings = [node for node in sink.lineage() if isinstance(node, Grouping)]
    if not key or not groupings:
        return
    last = groupings[-1]
    if last.has_several_results and set(key) <= {*last.key, *BOUNDS}:
        log.warning(
            "job %s: the key of `%s` lacks the rank, so compaction and upserts keep only one row of each `top`; "
            "omit `key` to keep them all",
            job,
            sink.topic,
        )


def warn_of_unwritten_input(job: str, nodes: Sequence[Node]) -> None:
    """Warns of streams that reach no output. The job still commits their offsets."""
    written = _lineage_of(node for node in nodes if isinstance(node, Sink))
    for node in nodes:
        if isinstance(node, Source) and not isinstance(node, TableSource) and node not in written:
            log.warning(
                "job %s reads `%s`, but writes its results to no topic; unless you only need `state()`, end the stream "
                "with `to(TOPIC)`, and call `job.reset()` to read these records again",
                job,
                node.topic,
            )


class Sample:
    """Watches the first records of a source for misspelled fields."""

    def __init__(self, job: str, source: Source) -> None:
        self._job = job
        self._source = source
        # The key column gets its values from the record's key.
        self._fields = [name for name in source.fields if name not in source.key]
        self._null_fields = [path for path, _ in _leaves(source.empty.select(self._fields))]
        self._count = 0
        self._ends_at = float("inf")

    def add(self, records: pl.DataFrame) -> None:
        """Takes note of decoded records."""
        if self._count and not self._null_fields:
            return
        records = records.filter(~pl.col(TOMBSTONE), ~self._source.is_operation("d", "t"), pl.col(REASON).is_null())
        if len(records) and not self._count:
            self._ends_at = time.monotonic() + _SAMPLE_SECONDS
        self._count += len(records)
        columns = dict(_leaves(records.select(self._fields)))
        self._null_fields = [path for path in self._null_fields if not columns[path].count()]

    @property
    def is_due(self) -> bool:
        return time.monotonic() >= self._ends_at

    def report(self) -> None:
        """Warns once of the fields that have had no value."""
        if self._count and self._null_fields:
            log.warning(
                "job %s: fields are always null in the %s read from `%s`: %s; if they should have values, compare "
                "their spelling with `headwater.infer_schema`, or pass `key=` for one that is only in the record's key",
                self._job,
                "record" if self._count == 1 else f"{self._count:,} records",
                self._source.topic,
                ", ".join(f"`{path}`" for path in self._null_fields),
            )
            self._null_fields = []


def _lineage_of(sinks: Iterable[Node]) -> set[Node]:
    """Returns the sinks and all nodes that feed them."""
    nodes: set[Node] = set()
    for sink in sinks:
        nodes.update(sink.lineage())
    return nodes


def _leaves(rows: pl.DataFrame, prefix: str = "") -> Iterator[tuple[str, pl.Series]]:
    """Yields the columns with their paths, and the fields of structs in place of the structs."""
    for column in rows:
        if column.dtype == pl.Struct:
            yield from _leaves(column.struct.unnest(), f"{prefix}{column.name}.")
        else:
            yield prefix + column.name, column
