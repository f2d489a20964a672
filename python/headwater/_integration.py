"""What `headwater-spark` needs beyond the public API. Both packages must have the same minor version.

An engine plans its reads in one process, runs them in others, and reports problems in its own way.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from headwater._arguments.durations import milliseconds
from headwater._arguments.schemas import is_definition, is_partial
from headwater._arguments.spelling import nearest
from headwater._clients.read_options import NO_FORMAT, ReadOptions
from headwater._dataframes.variants import converted, with_leaves
from headwater._display import notebook
from headwater._headwater import (
    ClusterSnapshot,
    Connections,
    Inference,
    InferredSchema,
    Loss,
    Plan,
    ReaderGroup,
    SchemaCache,
    TableColumns,
    TableRows,
    connection_settings,
    local_time_zone,
    topic_names,
    variants_from_json,
    variants_to_json,
)
from headwater._sources.names import DECODED, renamings

if TYPE_CHECKING:
    import pyarrow as pa

    from headwater._clients.types import ClusterOrFiles, Offsets
    from headwater._sources.source import Source
    from headwater.lake._readers.lakes import Lake

__all__ = [
    "ClusterSnapshot",
    "Connections",
    "PinnedRows",
    "ReadPlan",
    "ReaderGroup",
    "SchemaCache",
    "common_columns",
    "common_schemas",
    "connection_settings",
    "converted",
    "distinct_columns",
    "in_zone",
    "is_definition",
    "is_partial",
    "local_time_zone",
    "milliseconds",
    "nearest",
    "open_lake",
    "sorted_by_name",
    "topic_names",
    "variants_from_json",
    "variants_to_json",
    "with_leaves",
]


class Step(NamedTuple):
    """The next rows of a read, and what it has found before them."""

    #: None at the end.
    rows: pa.RecordBatch | None
    #: What `on_data_loss` has accepted since the plan was made.
    losses: list[Loss]
    warnings: list[str]


class ReadPlan:
    """A read of one topic that leaves it to the caller to report `losses` and `shortfalls`.

    Args:
        check_compaction: whether records that compaction has removed after `start` count as a loss.
        options: those of `headwater.scan` for a topic alone, without `lake` and `current_state`. Nothing is
            recognized, so values are bytes by default, and a `value_schema` gets no further fields.
    """

    def __init__(self, topic: str, cluster: ClusterOrFiles, *, check_compaction: bool = False, **options: Any) -> None:
        needs = "history" if check_compaction else None
        read = ReadOptions.of(options | {"value_format": options.get("value_format") or NO_FORMAT})
        with notebook.quiet(only_progress=True):
            self._plan = Plan(topic, cluster, read, needs=needs, is_exact=True)

    @property
    def ranges(self) -> dict[int, tuple[int, int]]:
        """The first offset and the end of each partition."""
        return self._plan.ranges

    @property
    def start_offsets(self) -> Offsets:
        """The first offsets, with the id of the topic."""
        return self._plan.start_offsets

    @property
    def end_offsets(self) -> Offsets:
        """Where a next read starts, with the id of the topic and the last records."""
        return self._plan.end_offsets

    @property
    def losses(self) -> list[Loss]:
        """What `on_data_loss` has accepted."""
        return self._plan.losses

    @property
    def shortfalls(self) -> list[str]:
        """Messages that say why ranges end early, for example at an open transaction."""
        return self._plan.shortfalls

    def batches(self) -> Iterator[pa.RecordBatch]:
        """Reads the rows. An accepted loss during the read causes a `DataLossWarning`."""
        import pyarrow as pa

        return map(pa.record_batch, self._plan.batches())

    def steps(self) -> Iterator[Step]:
        """Like `batches`, but returns losses and warnings instead of issuing them."""
        import pyarrow as pa

        reader = self._plan.batches()
        while True:
            rows, losses, warnings = reader.advance()
            yield Step(None if rows is None else pa.record_batch(rows), losses, warnings)
            if rows is None:
                return


class PinnedRows:
    """The rows of `headwater.scan`, also with `lake`, in pieces that other processes can read. It can be pickled."""

    def __init__(self, source: Source) -> None:
        self._source = source

    @staticmethod
    def of(topic: str, cluster: ClusterOrFiles, **options: Any) -> PinnedRows:
        from headwater._scans.scan import open_scan, source_of

        with notebook.quiet(only_progress=True):
            source = source_of(open_scan(topic, cluster, ReadOptions.of(options)))
            source.pin()
        return PinnedRows(source)

    @property
    def partitions(self) -> list[int]:
        return self._source.pin()

    @property
    def is_decoded(self) -> bool:
        """Whether the keys or the values are decoded, so that the columns of the record begin with `__`."""
        return self._source.record == DECODED

    @property
    def columns(self) -> list[str]:
        return self._source.columns

    @property
    def optional_columns(self) -> Sequence[str]:
        """The columns that `select` can add."""
        return self._source.optional_columns

    def select(self, columns: Sequence[str]) -> PinnedRows:
        """Returns the rows with at least these columns."""
        return PinnedRows(self._source.narrow(columns))

    def pieces(self, bytes_max: int) -> list[PinnedRows]:
        """Divides the rows into groups of files of about this size, and the records of each partition."""
        from headwater.lake._readers.table_source import TableSource

        source = self._source
        pieces = source.pieces(bytes_max) if isinstance(source, TableSource) else source.split()
        return [PinnedRows(piece) for piece in pieces]

    def batches(self, schema: pa.Schema) -> Iterator[pa.RecordBatch]:
        """Reads the rows with some columns of `common_columns`."""
        import pyarrow as pa

        columns = TableColumns(schema)
        for batch in self._source.batches():
            yield pa.record_batch(TableRows(batch).convert(columns))

    def __arrow_c_schema__(self) -> object:
        return self._source.__arrow_c_schema__()


def open_lake(location: str, catalog: str | None, storage_options: Mapping[str, str] | None) -> Lake:
    """Lists the tables of the argument `lake`."""
    # A worker that reads no lake starts faster without this import.
    from headwater.lake._readers.lakes import Lake

    return Lake(location, catalog, storage_options)


def common_columns(topics: Sequence[PinnedRows]) -> pa.Schema:
    """Returns the columns that hold the rows of all topics, with text for JSON. A conflict is a `MisuseError`."""
    import pyarrow as pa

    columns = TableColumns()
    for rows in topics:
        columns = columns.widen(rows)
    return pa.schema(columns.with_plain_types())


class CommonSchemas(NamedTuple):
    """The result of `common_schemas`."""

    values: InferredSchema | None
    keys: InferredSchema | None
    columns: pa.Schema
    inference: Inference | None
    #: Whether inference has found records, and none of them has a key.
    is_keyless: bool


def common_schemas(plans: Sequence[ReadPlan], earlier: Inference | None = None) -> CommonSchemas:
    """Infers the schemas of values and of keys that fit all plans, and the records of an `earlier` inference.

    Timestamps of plain JSON have microseconds. A read warns if that drops digits.
    """
    import pyarrow as pa

    first, *others = (each._plan for each in plans)
    plan = first.after(earlier) if earlier else first.wrapping_if_needed().after(None)
    for other in others:
        plan = other.after(plan.inference)
    columns = pa.schema(plan)
    inference = plan.inference
    is_keyless = bool(inference and inference.records) and "key" in plan.unused_columns
    return CommonSchemas(plan.value_schema, plan.key_schema, columns, inference, is_keyless)


def distinct_columns(schema: pa.Schema) -> tuple[pa.Schema, list[str]]:
    """Numbers the fields whose names differ only in case. Returns the new schema, and a message for each new name."""
    import pyarrow as pa

    fields = TableColumns(schema)
    columns = fields.distinct()
    return pa.schema(columns), renamings(fields, columns)


def sorted_by_name(schema: InferredSchema) -> InferredSchema:
    """Returns a schema whose inferred fields are sorted by name, also inside structs."""
    return schema._sorted()


def in_zone(schema: InferredSchema, zone: str) -> InferredSchema:
    """Returns a schema in which the `timestamp` fields that a partial schema has fixed read local times in `zone`."""
    return schema._in_zone(zone)
