"""The public interface of a scan. It chooses a source for the options, and the source does the work."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from os import PathLike
from typing import TYPE_CHECKING, Any, Literal

from headwater import _html, _notebook, _rows
from headwater._extras import require
from headwater._headwater import InferredSchema, Plan, pinned
from headwater._notebook import note
from headwater._sources.formats import needs_envelope, recognize, recognized
from headwater._sources.source import Source, TopicSource
from headwater._types import ClusterOrFiles, Offsets, Position
from headwater.errors import HeadwaterError, MisuseError

if TYPE_CHECKING:
    import polars

    from headwater._headwater import _Definition, _Envelope, _Format, _Isolation, _Registry, _ValueSchema

# The first rows of a scan are shown with the fields of this many records.
PREVIEW_RECORDS = 10


class Scan:
    """A lazy Arrow stream over a topic, for `pyarrow.table`, `polars.DataFrame`, `duckdb` and others.

    Its first use pins the offset range. Reading it again returns the same records; create a new scan to see newer
    records.

    A scan of an address or a directory can be pickled, which pins its offset range and its schema for all processes.
    The pickle contains `config` and `schema_registry`, including any passwords.
    """

    def __init__(self, source: Source, label: str, preview: Callable[[], Source] | None = None) -> None:
        self._source, self._label, self._preview = source, label, preview

    def split(self) -> list[Scan]:
        """Returns a scan for each partition, for example for a process pool. All have the schema of this one.

        Raises:
            MisuseError: the scan has `current_state=True`.
        """
        return [Scan(part, self._label) for part in self._source.split()]

    def lazy(self) -> polars.LazyFrame:
        """Pins the offset range and the schema, and returns a `polars.LazyFrame`.

        A query reads only the columns, rows, partitions, offsets and times that it needs.

        Raises:
            MissingLibraryError: polars is not installed.
        """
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
        """The fields of the values, named as in the JSON objects; None without a `value_format`. Reads the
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
        return self._source.stream(requested_schema, [])

    def __arrow_c_schema__(self) -> object:
        """The schema. Reads the records if the value schema must be inferred."""
        return self._source.__arrow_c_schema__()

    def __repr__(self) -> str:
        return f"Scan({self._label})"

    def __reduce__(self) -> tuple[Any, ...]:
        return Scan, (self._source, self._label)

    def _repr_html_(self) -> str | None:
        """Shows the first rows of a second scan, so that looking at this one neither pins it nor reads all records."""
        if self._preview is None:
            return None
        title = _html.heading("Scan of", self._source.plan.topic)
        try:
            with _notebook.quiet():
                columns = _rows.columns_of(self._preview(), _rows.SHOWN_ROWS)
        except (HeadwaterError, ValueError) as error:
            return _html.table(title, [], [], str(error))
        return _rows.arrow_table(title, columns, "the first rows")


def scan(
    topic: str,
    cluster: ClusterOrFiles,
    *,
    start: Position | None = None,
    end: Position | None = None,
    partitions: Sequence[int] | None = None,
    on_data_loss: str = "fail",
    isolation_level: _Isolation | None = None,
    columns: Sequence[str] | None = None,
    batch_size: int = 65536,
    threads: int | None = None,
    value_format: _Format | None = None,
    value_schema: _ValueSchema | _Definition | tuple[_Definition, _ValueSchema] | None = None,
    key_format: _Format | None = None,
    key_schema: _ValueSchema | _Definition | tuple[_Definition, _ValueSchema] | None = None,
    envelope: _Envelope | Literal["auto"] | None = None,
    schema_registry: _Registry | None = None,
    bad_rows: Literal["fail", "column"] | None = None,
    sample: int | None = None,
    config: Mapping[str, Any] | None = None,
    lake: str | PathLike[str] | None = None,
    catalog: Any = None,
    current_state: bool = False,
) -> Scan:
    """Returns a topic, or a part of it, as a lazy Arrow stream. Nothing is read until you use the scan.

    The scan ends at the last committed record that exists when you first use it. Records that are deleted while it runs
    are data loss, which only causes a warning if there is no `start`. It raises an error if the cluster returns nothing
    for `default_api_timeout_ms`. It issues a `RuntimeWarning` if an open transaction holds back records, and if
    inference finds bad values or has to keep a field as text or JSON.

    Columns: `key` binary, `value` binary, `topic` string, `partition` int32, `offset` int64, `timestamp`
    timestamp(ms, UTC), `timestamp_type` int32, `headers` list<struct<key: string, value: binary>>. With a format or
    an envelope, these names begin with `__`, as in `__offset`, and the fields of the values keep their own names.

    Args:
        cluster: a `Broker` or the data directory of a stopped broker as a `Path` (both are read directly from disk), or
            the address of any Kafka-compatible cluster. Or a backup: its directory or `s3://BUCKET/PREFIX` for its
            state at this call, or a `Snapshot`.
        start, end: "earliest", "latest", an offset for all partitions, -5 for five offsets before the end of each,
            `{partition: offset}`, a datetime with a time zone, a date (midnight UTC), or one of them as text, such as
            "0:17,1:4", "2013-07-01T10:15Z" or "@MILLISECONDS". A number is never a time. `end` is exclusive. Times
            select exactly the records whose timestamp lies in the range, also if timestamps are out of order. A tuple
            `(offsets, time)` applies both.
        partitions: the partitions to read, in this order; default: all.
        on_data_loss: what to do if the topic lacks records that `start` or `end` asks for. "fail" raises an error, and
            "warn" issues a `DataLossWarning` and reads the records that exist. To accept only some kinds of loss, name
            them, with commas between: "deleted", "truncated", "recreated", "not-copied". A partition that offsets by
            partition leave out starts at 0. An offset for all partitions may lie after the end of the shorter ones.
        isolation_level: "read_uncommitted" includes records of open and aborted transactions; default:
            "read_committed", unless `config` sets it.
        columns: the columns to return, in this order; default: all. Five more exist only on request: `__key_bytes`
            and `__value` (the bytes of the record), `__tombstone` (bool, whether the value is null), and with a
            `value_format` also `__schema_id` (int32; null without an id, and for a GUID) and `__type` (string, the full
            name of the Avro record, Protobuf message or Kafka Connect schema, or the title of the JSON Schema). If
            inference finds several record types, `__type` follows the fields by default.
        batch_size: maximum rows per batch, up to 65,536; a batch also ends after a few MiB of records.
        threads: how many threads decompress and decode, from 1 to 256; default: one for each core that the process
            may use. The rows, their order, the schema and the first error do not depend on it.
        value_format: "json" decodes each value, which must be a JSON object, into typed columns that replace `value`.
            With `columns`, only the selected fields are decoded; `__fields` selects all fields. `a.b` selects a
            nested field. "avro", "protobuf" and "json-schema" decode each value with the schema that it names, and
            "auto" accepts all four formats. "string", "short", "int", "long", "float" and "double" read the bytes of
            Kafka's serializers, such as `LongSerializer`, as one field.
        value_schema: the fields: a DDL string such as `"carrier string, delay long"`, a mapping of names to types
            (Arrow or Spark SQL names), or anything with `__arrow_c_schema__`, such as a `pyarrow.Schema`. None infers
            the schema from all records of the scan, as `infer_schema` does, when it is first needed, and prints
            it. `"price decimal(10, 2), ..."` or `{"price": …, ...: ...}` fixes these fields, and infers the others.
            Missing fields are null; fields that are not in a schema of your own are ignored. A field
            that looks misspelled gets a `RuntimeWarning`. With a registry, the fields are those of all versions of the
            subject, and renames and Avro's defaults apply.
            For Avro or Protobuf without a registry: the path or text of an `.avsc` or `.proto` file (`#Name` after it
            chooses the message), or a pair of that and the fields.
        key_format: decodes the column `__key`, with the same formats. Bad keys are in `__key_error` and `__key_raw`.
        key_schema: an `.avsc` or `.proto` file, the type of the column `__key` or a `Scan.key_schema`, or a pair of
            both.
        envelope: "connect" reads the payload of Kafka Connect's `{"schema": …, "payload": …}`. "debezium" reads the
            changed row of a change event, and adds `__op` and `__source_ts_ms`. The default format is then "auto".
            "auto" reads a few records at once to recognize the envelope, prints it, and raises if it is ambiguous.
        schema_registry: `https://[user:password@]host`, or a dict with `url` and `basic.auth.user.info`,
            `bearer.auth.token` or `ssl.*` settings; default: the topic `_schemas` of the cluster.
        bad_rows: what to do with a value that is not a JSON object, or whose selected fields do not fit the schema.
            "fail" ends the scan with an error that names topic, partition and offset. "column" sets the fields that
            cannot be read to null, and adds the columns `__value_error` (the reason) and `__value_raw` (binary, the
            whole value), also to a selection of `columns`. They are null for good rows. Default: "column" if inference
            finds bad values, otherwise "fail". A record without a value (a tombstone) is a row of nulls, not an error.
        sample: infer the schema from only this many records, partition by partition, so that the first rows of a
            large topic arrive sooner. A later value that would have changed the schema is bad.
        config: consumer settings by their Kafka names, with dots or underscores. Those of producers are skipped.
            This includes those for TLS and SASL, and `config_file`, of which only the settings of connections apply.
        lake: an exported table of this topic, as `to` of `headwater.lake.Exporter`. The scan reads its rows, in no
            particular order, and then the records that it lacks. It uses the formats that the table has stored, and
            the types of the table, such as microseconds. Deleted records between the two count as data loss.
        catalog: the Iceberg catalog of `lake`, or its name.
        current_state: return only the last row of each key, without keys that a tombstone or a change event has
            deleted. Recognizes change events unless `envelope` is given. Needs pyarrow, and memory for one row per key.
            Reading fails if a record has no key, or if a key is in several partitions.

    Types: `int`, `long` and other integer types accept whole numbers, also written as `11.0`. `double` also accepts
    `NaN` and `Infinity`, as Python writes them. `binary` expects base64. `string` accepts any other value as its JSON
    text. An unpaired surrogate, as in text that was cut inside an emoji, becomes U+FFFD. A field that occurs twice in
    an object is an error, and so is a number that is too large for its type, such as `1e400`.

    Times: `timestamp` (microseconds, UTC) accepts ISO 8601 text, and seconds, milliseconds, microseconds or nanoseconds
    since 1970 for the years 1980 to 2199, where the size of a number tells its unit. A type with a unit, such as
    `timestamp[ms, UTC]`, reads every number in that unit. Text without a zone is in the zone of the type, such as
    `timestamp[us, tz=Europe/Berlin]`; text with a zone needs a type with a zone. `date` accepts `YYYY-MM-DD` and days
    since 1970.

    Decimals: `decimal(10, 2)` accepts numbers, also as text, and rounds them to the scale. `decimal(10, 2)[base64]`
    reads text as Kafka Connect and Debezium write it. Both accept Debezium's `{"scale": …, "value": …}`.

    Raises:
        MisuseError: an argument has an invalid value.
        DataLossError: on first use: the topic does not hold an offset of `start` or `end`.
        ConnectionFailedError: the schema registry does not answer, or rejects the login.
    """
    options = {name: value for name, value in locals().items() if name not in ("topic", "cluster")}
    check_topic_name("topic", topic, 'scan("flights", broker)')
    cluster = pinned(cluster)
    source = _open(topic, cluster, **options)
    preview = None
    if isinstance(source, TopicSource):
        few = {"batch_size": _rows.SHOWN_ROWS, "sample": None if source.plan.has_columns else sample or PREVIEW_RECORDS}
        preview = partial(_open, topic, cluster, **options | source.plan.options | few)
    return Scan(source, f'"{topic}", {cluster!r}', preview)


def infer_schema(
    topic: str,
    cluster: ClusterOrFiles,
    *,
    value_format: _Format = "json",
    envelope: _Envelope | Literal["auto"] | None = None,
    schema_registry: _Registry | None = None,
    sample: int | None = None,
    start: Position | None = None,
    end: Position | None = None,
    partitions: Sequence[int] | None = None,
    isolation_level: _Isolation | None = None,
    threads: int | None = None,
    config: Mapping[str, Any] | None = None,
) -> InferredSchema:
    """Infers the schema of JSON values, as `scan` with `value_format` does.

    The same records always produce the same schema. Fields are in the order of their first appearance. Whole numbers
    are `long` and other numbers `double`, or `decimal` if those types would lose digits. Dates and times in ISO 8601
    are `date`, `timestamp` or, without a zone, `timestamp_ntz`. Other text is `string`.

    Arrays and objects have the types of their contents. A field is `string` if it was always null, or if no
    other type holds all of its values. If the bounds select no records, the topic's first records give the fields.

    Args:
        cluster, sample, start, end, partitions, isolation_level, threads, config: as in `scan`.
        value_format, envelope, schema_registry: as in `scan`.

    Raises:
        CorruptRecordError: the values have more than 4,096 different fields.
    """
    check_topic_name("topic", topic, 'infer_schema("flights", broker)')
    records = scan(**locals())._source
    records.pin()
    if (schema := records.plan.value_schema) is None:
        raise MisuseError("`value_format` expects a format, got None")
    return schema


def _open(
    topic: str, cluster: Any, *, current_state: bool = False, lake: Any = None, catalog: Any = None, **options: Any
) -> Source:
    if current_state:
        require("pyarrow", "lake")
        from headwater._scans.state import CurrentState

        if lake is None and (needs_envelope(options) or options["envelope"] == "auto"):
            report = note if options["envelope"] else lambda _: None
            options |= recognize(topic, cluster, options | {"current_state": True, "envelope": "auto"}, report).options
        history = _open(topic, cluster, lake=lake, catalog=catalog, **options | {"columns": None})
        return CurrentState(history, options["columns"], options["batch_size"])
    if lake is not None:
        require("pyarrow", "lake")
        from headwater.lake._scan import TableSource

        return TableSource(topic, cluster, lake, catalog, **options)
    if catalog is not None:
        raise MisuseError('catalog needs the name of a table, as in lake="NAMESPACE.TABLE"')
    if options["envelope"] == "auto":
        options |= recognize(topic, cluster, options).options
    return TopicSource(Plan(topic, cluster, needs="history", **options))


def recognized_scan(topic: str, cluster: Any, options: Mapping[str, Any]) -> Scan:
    """Returns the scan of a query, which recognizes the formats unless they are given."""
    cluster = pinned(cluster)
    return scan(topic, cluster, **recognized(topic, cluster, options))


def source_of(records: Scan) -> Source:
    return records._source


def check_topic_name(argument: str, given: object, example: str) -> None:
    """Rejects a cluster in the place of a topic, where users of the clients tend to put it."""
    if not isinstance(given, str) or ":" in given:
        raise MisuseError(
            f"`{argument}` expects the name of a topic, got {given!r}",
            hint=f"the topic comes first, then the cluster: `{example}`",
        )
