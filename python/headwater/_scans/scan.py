"""The public interface of a scan. It chooses a source for the options, and the source does the work."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from headwater._clients.read_options import ReadOptions, ScanOptions, accepts
from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._dataframes import conversion
from headwater._display import html, notebook, record_tables
from headwater._headwater import Broker, InferredSchema, TableColumns, pinned
from headwater._process.extras import require
from headwater._process.user_warnings import warn
from headwater._sources.names import DECODED, TOMBSTONE, renamings
from headwater._sources.source import Source, TopicSource, converted, describe_sample, open_topic
from headwater.errors import HeadwaterError, MisuseError

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow

    from headwater.lake._readers.lakes import TableHandle


class Scan:
    """The rows of a topic, from `headwater.scan`. Also an Arrow stream for `pyarrow.table`, `duckdb` and others.

    >>> orders = headwater.scan("orders", broker)
    >>> orders.count(), orders.value_schema.names
    (3, ['id', 'shop', 'amount'])

    Its first use pins the offset range. Reading it again returns the same records; create a new scan to see newer
    records.

    A scan of an address or a directory can be pickled, which pins its offset range and its schema for all processes.
    The pickle contains `config` and `schema_registry`, including any passwords.
    """

    def __init__(
        self, source: Source, topic: str, cluster: str, preview: Callable[[], TopicSource] | None = None
    ) -> None:
        self._source = source
        self._preview = preview
        self._topic = topic
        self._cluster = cluster

    def to_arrow(self) -> pyarrow.Table:
        """Reads all rows into a `pyarrow.Table`.

        >>> headwater.scan("orders", broker, columns=["id"]).to_arrow().to_pydict()
        {'id': [1, 2, 3]}

        Raises:
            MissingLibraryError: pyarrow is not installed.
        """
        table: pyarrow.Table = converted(self._source, require("pyarrow", "arrow").table)
        return table

    def to_pandas(self) -> pandas.DataFrame:
        """Reads all rows into a `pandas.DataFrame`.

        >>> headwater.scan("orders", broker).to_pandas()["id"].tolist()
        [1, 2, 3]

        Integer columns with nulls have a nullable type such as `Int64`, because floats would change large numbers.
        Dates are `datetime64`, and `send_arrow` writes these columns as dates again.
        A `variant` has Python objects, as in `pandas.read_json`. Other columns with maps or nested nanoseconds have a
        `pandas.ArrowDtype`, which keeps their meaning. As usual in pandas, NaN counts as a missing value.

        Raises:
            MissingLibraryError: pandas or pyarrow is not installed.
        """
        require("pandas", "pandas")
        require("pyarrow", "pandas")
        return conversion.to_pandas(self.to_arrow())

    def to_polars(self) -> polars.DataFrame:
        """Reads all rows into a `polars.DataFrame`.

        >>> headwater.scan("orders", broker).to_polars()["id"].to_list()
        [1, 2, 3]

        As in `polars.read_ndjson`, a `variant` becomes text in which a string has no quotes. This causes a warning,
        because `send_arrow` would send its objects as strings.

        Raises:
            MissingLibraryError: polars is not installed.
        """
        require("polars", "polars")
        from headwater._scans.frames import data_frame

        frame: polars.DataFrame = data_frame(self._source)
        return frame

    def split(self) -> list[Scan]:
        """Returns a scan for each partition, for example for a process pool. All have the schema of this one.

        Raises:
            MisuseError: the scan has `current_state=True`.
        """
        return [Scan(part, self._topic, self._cluster) for part in self._source.split()]

    def lazy(self) -> polars.LazyFrame:
        """Pins the offset range and the schema, and returns a `polars.LazyFrame`.

        A query decodes only the columns, rows, partitions, offsets, times and keys that it needs. Polars 1 wraps the
        error of a read in its own `ComputeError`.

        Raises:
            MissingLibraryError: polars is not installed.
        """
        require("polars", "polars")
        from headwater._scans.frames import lazy_frame

        frame: polars.LazyFrame = lazy_frame(self._source)
        return frame

    @property
    def end_offsets(self) -> Offsets:
        """The offset at which each partition ends. A scan with `start=end_offsets` continues where this one stops.

        To continue in another process, store `end_offsets.text`, which includes the id of the topic and the last
        batches.

        If `end` is a time, this is the first record that the time leaves out. A scan from there misses nothing, but it
        returns again the late records that follow that one.
        """
        return self._source.end_offsets()

    def count(self) -> int:
        """Returns the number of records. Reads them, but decodes no values."""
        return self._source.count()

    @property
    def columns(self) -> list[str]:
        """The names of the columns. Reads the records if the value schema must be inferred."""
        return self._source.columns

    @property
    def value_schema(self) -> InferredSchema | None:
        """The fields of the values, named as in the JSON objects; None if the values are bytes. Reads the
        records if the schema must be inferred."""
        # Choosing the columns prints the schema and the warnings of inference.
        _ = self.columns
        return self._source.plan.value_schema

    @property
    def key_schema(self) -> InferredSchema | None:
        """The type of the keys, as the one field `key`; None if the scan decodes no keys. Reads the records if the type
        must be inferred. As the `key_schema` of a later read, it makes a key with other fields a bad record."""
        return self._source.plan.key_schema

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        """The stream. A requested schema can select microseconds for `timestamp`, and the large and view types of
        strings and bytes (`key` and `value` as views avoid a copy). Other requested types are ignored."""
        stream = self._source.__arrow_c_stream__(requested_schema)
        # Warn whenever DuckDB is loaded, because nothing tells us which library reads the stream.
        if "duckdb" in sys.modules:
            _warn_of_similar_names(TableColumns(self._source))
        return stream

    def __arrow_c_schema__(self) -> object:
        """The schema. Reads the records if the value schema must be inferred."""
        return self._source.__arrow_c_schema__()

    def _for_sending(self) -> Source:
        """Returns the rows with the keys, headers and tombstones that the default columns may lack."""
        source = self._source
        columns = source.columns
        needed = [DECODED.key, DECODED.headers] if source.selection is None and source.record == DECODED else []
        if DECODED.key in (*columns, *needed) and DECODED.value not in columns:
            needed.append(TOMBSTONE)
        missing = [name for name in needed if name not in columns and name in source.optional_columns]
        return source.narrow([*columns, *missing]) if missing else source

    def __repr__(self) -> str:
        return f'Scan("{self._topic}", {self._cluster})'

    def __reduce__(self) -> tuple[Any, ...]:
        return Scan, (self._source, self._topic, self._cluster)

    def _repr_html_(self) -> str | None:
        """Shows the first rows of a second scan, so that looking at this one neither pins it nor reads all records."""
        if self._preview is None:
            return None
        title = html.heading("Scan of", self._topic)
        try:
            with notebook.quiet():
                whole = self._preview()
                shown = whole.look(record_tables.SHOWN_ROWS)
                # Infer the types first, which is faster than doing so in the small batches of this read.
                _ = shown.columns
                columns = record_tables.columns_of(shown, record_tables.SHOWN_ROWS)
        except (HeadwaterError, ValueError) as error:
            return html.table(title, [], [], str(error))
        sample = "" if shown is whole else f"; {describe_sample(self._topic)}"
        return record_tables.arrow_table(title, columns, f"the first rows{sample}")


@accepts(ScanOptions)
def scan(topic: str, cluster: ClusterOrFiles, **options: Unpack[ScanOptions]) -> Scan:
    """Returns a topic, or a part of it, as a table. No record is read until you use the scan.

    >>> headwater.scan("orders", broker).to_pandas()["id"].tolist()
    [1, 2, 3]
    >>> headwater.scan("orders", broker, start=-1, columns=["id", "__offset"]).to_arrow().to_pylist()
    [{'id': 3, '__offset': 2}]

    JSON, Avro, Protobuf and Debezium's change events are recognized. Each field of the values is then a column. The
    table also has `__key` if a record has a key, and `__headers` if one has headers. Other values are in the column
    `value`, beside the columns of the record without their `__`. Keys and such values are strings if all of them are
    text, and otherwise bytes.

    The scan ends at the last committed record that exists when you first use it. Except in a callback, it first waits
    for the records that this process has produced to the topic outside of transactions, and raises `TimedOutError`
    after 5 s. `Topic`, `sql`, `infer_schema` and `export` take the same options. For each, None means the default.

    Args:
        cluster: a `Broker`, the address of any Kafka-compatible cluster, the data directory of a stopped broker as a
            `Path`, or a backup: its directory, its URL, or a `BackupSnapshot`.
        columns: the columns to return, in this order. Only these fields are decoded. `a.b` selects a nested field, and
            `__fields` all fields. You can also name the columns of `include_metadata`, `__key_bytes`, `__value`,
            `__tombstone`, `__action`, `__schema_id` and `__type`. Inference adds `__tombstone` if it finds one.
        include_metadata: add `__topic`, `__partition`, `__offset`, `__timestamp` and `__timestamp_type`.
        start, end: "earliest", "latest", an offset for all partitions, -5 for five offsets before the end of each,
            `{partition: offset}`, a datetime with a time zone, a date (midnight UTC), or one of them as text, such as
            "0:17,1:4", "2013-07-01T10:15Z" or "@MILLISECONDS". A number is never a time. `end` is exclusive. Times
            select exactly the records whose timestamp lies in the range. A tuple `(offsets, time)` applies both.
        grace: how far a record's timestamp can be behind that of an earlier record of its partition, such as "5m". A
            read with an end time then stops soon after it, and may miss records that are later than this. Default:
            it reads on to the last record.
        partitions: the partitions to read, in this order; default: all.
        filter: conditions on the fields of the records, as in the console: `"customer.city = Oslo and price >= 10"`.
            Other records are skipped before the types are inferred. Paths include an envelope, as in `after.city`.
            A field that no record has is an error, unless you write it as `city?`.
        search, search_in: a text that the records must contain, in upper or lower case, and where: "key", "value",
            "headers", or by default "all".
        current_state: return only the last row of each key, without the keys that a tombstone or a change event has
            deleted. A record without a key is bad. Needs pyarrow, and memory for one row per key.
        value_format: "auto" recognizes the format, and "bytes" decodes nothing. "json", "avro", "protobuf" and
            "json-schema" accept only that format. "string", "short", "int", "long", "float" and "double" read the
            bytes of Kafka's serializers, such as `LongSerializer`, as one field. "csv" reads a line with the columns of
            `value_schema`. JSON arrays and strings, and with "json" also numbers, become the one field `value`.
        value_schema: the fields: text such as `"carrier string, delay long"`, a mapping of names to types, or an Arrow
            schema; default: inferred from all records of the scan. `"price decimal(10, 2), ..."` fixes some fields and
            infers the others. For Avro or Protobuf without a registry: the path or text of an `.avsc` or `.proto` file
            (`#Name` after it chooses the message), or a pair of that and the fields.
        key_format: decodes the column `__key`, with the same formats; default: text or bytes. "json" also reads
            numbers that are text.
        key_schema: an `.avsc` or `.proto` file, the type of `__key` or a `Scan.key_schema`, or a pair of both.
            `current_state` only accepts an `.avsc` file, "int" or "long", which never confuse keys.
        envelope: "auto" recognizes it, and "none" reads each value as it is. "connect" reads the payload of Kafka
            Connect's `{"schema": …, "payload": …}`. "debezium" reads the changed row of a change event, and adds the
            columns `__op` and `__source_ts_ms`. Except with "none", JSON that is encoded twice is opened too.
        csv_delimiter: the character between the fields of "csv"; default: a comma.
        schema_registry: `https://[user:password@]host`, or a dict with `url` and `basic.auth.user.info`,
            `bearer.auth.*` or `ssl.*` settings, or `glue://REGION`; default: the topic `_schemas` of the cluster.
        bad_rows: what to do with a value that cannot be decoded or does not fit the schema. "fail" raises an error.
            "column" sets the bad fields to null, and adds the columns `__value_error` (the reason) and `__value_raw`
            (the bytes). Default: "column" with a warning if inference finds bad values, otherwise "fail". A record
            without a value (a tombstone) is a row of nulls, not an error.
        sample: infer the schema from only this many records, so that the first rows of a large topic arrive sooner. A
            later value that would have changed the schema is bad.
        on_data_loss: what to do if the topic lacks records that `start` or `end` asks for. "fail" raises an error, and
            "warn" issues a `DataLossWarning` and reads the records that exist. To accept only some kinds of loss, name
            them, with commas between: "deleted", "truncated", "recreated", "not-copied".
        on_unknown_order: what the current state does if a key or a truncation needs the order of two partitions, and
            the times of their records do not tell it. "fail" raises an error, and "warn" continues.
        isolation_level: "read_uncommitted" includes records of open and aborted transactions; default:
            "read_committed", unless `config` sets it. A warning says if an open transaction holds back records.
        lake: the `to` of `headwater.export`: the table of this topic, or a folder or a namespace with the tables of
            many topics. The scan reads the table's rows, in no particular order, and then the records that it lacks,
            with the formats and types of the table. A topic without a table there is read as usual. If the topic has
            been deleted, the scan warns and reads only the table.
        catalog: the Iceberg catalog of `lake`, or its name.
        storage_options: the settings of the object store of `lake` or of a backup, with the names that Polars and
            deltalake use, such as `{"profile": "work"}`; default: the variables and the login of its cloud.
        batch_size: the most rows in one Arrow batch; default and maximum: 65,536.
        threads: how many threads decode, from 1 to 256; default: one for each core. The result does not depend on it.
        config: consumer settings by their Kafka names, such as those for TLS and SASL, or `config_file`.

    Raises:
        MisuseError: an argument is invalid, `lake` has no table at all, or on first use: the format is ambiguous.
        DataLossError: on first use: the topic does not hold an offset of `start` or `end`.
        CorruptRecordError: while reading: a value is bad, see `bad_rows`.
    """
    check_topic_name("topic", topic, 'scan("flights", broker)')
    return open_scan(topic, cluster, ReadOptions.of(options))


@accepts(ScanOptions)
def infer_schema(topic: str, cluster: ClusterOrFiles, **options: Unpack[ScanOptions]) -> InferredSchema:
    """Returns the fields that `scan` finds in the values of a topic. Takes the options of `scan`.

    >>> print(headwater.infer_schema("orders", broker))
    id long, shop string, amount double

    The same records always produce the same schema. Fields are in the order of their first appearance. Whole numbers
    are `long` and other numbers `double`, or `decimal` if those types would lose digits. Dates and times in ISO 8601
    are `date`, `timestamp` or, without a zone, `timestamp_ntz`. Other text is `string`.

    Arrays and objects have the types of their contents. A field is `string` if it was always null, and `string` or
    `variant` if no other type holds all of its values. If the bounds select no records, the topic's first records give
    the fields.

    Raises:
        MisuseError: the values have no fields, or their format is ambiguous.
        CorruptRecordError: the values have more than 4,096 different fields.
    """
    check_topic_name("topic", topic, 'infer_schema("flights", broker)')
    source = open_scan(topic, cluster, ReadOptions.of(options))._source
    source.pin()
    schema = source.plan.value_schema
    if schema is None:
        raise MisuseError(
            f"the values of `{topic}` are read as bytes, so they have no fields",
            hint='if they have a format, name it, as in `value_format="string"`',
        )
    return schema


def open_scan(topic: str, cluster: Any, options: ReadOptions, handle: TableHandle | None = None) -> Scan:
    """Returns the scan behind every reader of a topic, except for exports and consumers.

    `handle` is the topic's table in `options.lake`, if the caller has found it and pins the scan at once.
    """
    cluster = pinned(anchored(cluster), options.storage_options)
    source = _open(topic, cluster, options, handle)
    few_rows = replace(options, batch_size=record_tables.SHOWN_ROWS)
    preview = partial(open_topic, topic, cluster, few_rows) if isinstance(source, TopicSource) else None
    # The `repr` of a broker would open its port.
    name = f"Broker({cluster.data!r})" if isinstance(cluster, Broker) else repr(cluster)
    return Scan(source, topic, name, preview)


def _warn_of_similar_names(fields: TableColumns) -> None:
    if renamed := renamings(fields, fields.distinct()):
        warn(
            "some fields differ only in case, so a query of your own DuckDB connection can read the wrong one; use "
            f"`headwater.sql`, in which {', '.join(renamed[:2])}"
        )


def _open(topic: str, cluster: Any, options: ReadOptions, handle: TableHandle | None) -> Source:
    if options.current_state:
        require("pyarrow", "lake")
        from headwater._scans.state import CurrentState

        history = _open(topic, cluster, replace(options, current_state=None, columns=None), handle)
        return CurrentState(history, options.columns, options)
    if options.lake is not None:
        if options.filter or options.search:
            name = "filter" if options.filter else "search"
            problem = f"`{name}` tests the bytes of records, so it cannot be combined with `lake`"
            raise MisuseError(
                problem, hint="filter the rows, as with WHERE in SQL", arguments={name: None, "lake": None}
            )
        require("pyarrow", "lake")
        from headwater.lake._readers.lakes import Lake, warn_of_missing_table
        from headwater.lake._readers.table_source import open_table_source

        table = (
            handle.location if handle else Lake(options.lake, options.catalog, options.storage_options).table_of(topic)
        )
        if table:
            return open_table_source(topic, cluster, replace(options, lake=table), handle=handle)
        warn_of_missing_table(topic)
        options = replace(options, lake=None, catalog=None)
    if options.catalog is not None:
        raise MisuseError('catalog needs a namespace or a table, as in lake="NAMESPACE"')
    return open_topic(topic, cluster, options)


def anchored(cluster: ClusterOrFiles) -> ClusterOrFiles:
    """Makes a relative directory absolute, because the working directory may change before it is read."""
    return Path(cluster).absolute() if isinstance(cluster, PathLike) else cluster


def source_of(records: Scan) -> Source:
    return records._source


def check_topic_name(argument: str, given: object, example: str) -> None:
    """Rejects a cluster in the place of a topic, where users of the clients tend to put it."""
    if not isinstance(given, str) or ":" in given:
        raise MisuseError(
            f"`{argument}` expects the name of a topic, got {given!r}",
            hint=f"the topic comes first, then the cluster: `{example}`",
        )
