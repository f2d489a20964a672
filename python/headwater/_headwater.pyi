from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import date, datetime
from os import PathLike
from socket import socket
from types import TracebackType
from typing import Any, Literal, Protocol, Self, TypeAlias, TypeVar, final

from typing_extensions import disjoint_base

from headwater._arguments.durations import Duration
from headwater._clients.read_options import DataFormat, Envelope, ReadOptions, Schema
from headwater._clients.types import (
    Acl,
    AclFilter,
    ClientQuotas,
    ClusterDescription,
    ClusterLike,
    ClusterOrFiles,
    ConfigValue,
    FeatureLevel,
    GroupDescription,
    GroupLag,
    GroupListings,
    GroupMembership,
    GroupMetadata,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Offsets,
    Records,
    RedriveResult,
    TopicDescription,
    TopicPartition,
)
from headwater._display.console_link import ConsoleLink
from headwater._files.options import ColumnType, DateOrder, FileFormat, Paths
from headwater._topic import Topics
from headwater.errors import HeadwaterError

__all__ = [
    "Admin",
    "ArrowBatch",
    "BackupSnapshot",
    "Broker",
    "BucketClient",
    "ClusterSnapshot",
    "Connections",
    "ConsoleServer",
    "Consumer",
    "CopyJob",
    "CsvTypes",
    "Delivery",
    "ExportPlan",
    "FieldFilter",
    "FileLock",
    "FileRecords",
    "FolderLock",
    "Formats",
    "Inference",
    "InferredSchema",
    "KeyOrder",
    "Loss",
    "Migration",
    "Operation",
    "ParquetRows",
    "PlainColumn",
    "Plan",
    "Producer",
    "ReaderGroup",
    "Record",
    "RecordFields",
    "RecordMetadata",
    "RecordQueues",
    "Retyping",
    "RowDecoder",
    "RowGroups",
    "SchemaCache",
    "SchemaComparison",
    "ShareConsumer",
    "TableColumns",
    "TableFile",
    "TableReader",
    "TableRows",
    "TextSplitter",
    "Wakeups",
    "__version__",
    "accept_losses",
    "bytes_by_partition",
    "canonical_keys",
    "column_of_fields",
    "connection_settings",
    "consumer_settings",
    "deliver_at_exit",
    "deliver_on_sigterm",
    "duration_seconds",
    "escape_formulas",
    "exchange_paths",
    "exit_status",
    "first_rows",
    "forget_inferences",
    "forget_losses",
    "has_registry_url",
    "is_backup",
    "is_bucket_url",
    "is_held_code",
    "is_linux",
    "json_objects",
    "key_columns",
    "key_frames",
    "key_partitions",
    "last_places",
    "last_rows",
    "local_time_zone",
    "manifest_file",
    "manifest_text",
    "merge_records",
    "mirror_status",
    "never_wait_for_own_records",
    "next_columns",
    "order_changes",
    "partition_bounds",
    "pinned",
    "prepare_secrets",
    "provide",
    "read_records",
    "replica_end_offset",
    "report_loss",
    "run_cli",
    "selected_records",
    "selected_topics",
    "set_stop_check",
    "sha256_prefixes",
    "span_of_records",
    "sql_type_of_text",
    "sqlite_fingerprints",
    "start_backup",
    "start_backup_check",
    "start_backup_description",
    "start_copy",
    "start_promotion",
    "start_restore",
    "survive_truncations",
    "sync_path",
    "topic_ends",
    "topic_names",
    "unchanged_fields",
    "unlock_topics",
    "variants_from_json",
    "variants_to_json",
    "volume_kind",
    "wait_for_own_records",
    "wider_sql_type",
    "write_client_file",
    "write_file",
]

__version__: str

_BytesLike = bytes | bytearray | memoryview | str
_Headers = Sequence[tuple[str, _BytesLike | None]] | Mapping[str, _BytesLike | None]
_Partition = TopicPartition | tuple[str, int]
_Partitions = _Partition | Iterable[_Partition]
# Keys of a `Mapping` are invariant: `Mapping[_Partition, int]` would reject a `dict[TopicPartition, int]`.
_PartitionKey = TypeVar("_PartitionKey", bound=_Partition)
_Listener = Callable[[list[TopicPartition]], object]
_OffsetSpec: TypeAlias = str | date
_Isolation: TypeAlias = Literal["read_committed", "read_uncommitted"]

_Registry: TypeAlias = str | Mapping[str, Any]

class _ArrowStream(Protocol):
    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any: ...

class _ArrowArray(Protocol):
    def __arrow_c_array__(self, requested_schema: Any = None) -> Any: ...

_ArrowData: TypeAlias = _ArrowStream | _ArrowArray

@final
class Broker:
    """A broker inside this process.

    >>> with headwater.Broker("data") as own:
    ...     headwater.Admin(own).create_topic("flights")
    ...     own.topics
    ['flights']

    Args:
        data: data directory; None creates a temporary one that is removed when the broker stops. If the process is
            killed, the next broker with a temporary directory removes it, unless you renamed it or passed its path
            to a `Broker`. Your own files in the directory stay as they are. A new directory keeps its records until
            you set a retention, such as `retention.ms` of a topic or `log.retention.hours` in `config`. Only your
            user can enter a directory that the broker has created.
        listen: address for other processes, or a port of localhost. A host name means all its addresses, and port 0
            picks a free port. None opens no port, so only clients in this process can connect. By default, a free
            port of 127.0.0.1 opens when you first use or show the address, as with `bootstrap_servers` or `console`.
        config: settings by their Kafka names, such as `{"num.partitions": 3}`. `listeners` replaces `listen`.
            New internal topics get one partition by default.
        secure: require TLS and a password at the address, and enforce ACLs. A certificate authority and the
            administrator `admin` are created in the folder `.headwater-security` of the data directory; see
            `client_settings`. Clients that get this object instead of the address may still do everything.

    Raises:
        StorageError: the directory cannot be used, another process uses it (the message names the process), or a broker
            in this process uses it with other arguments.
        ConfigError: a setting is unknown, unsupported or has an invalid value.
        MisuseError: `data` is an address.

    Can be used as a context manager, which stops the broker at the end. Clients in this process connect without a
    socket.

    `Broker(listen="localhost:9092")` starts a broker at the address that most tutorials use.

    If a broker in this process already runs on `data` or on that fixed port with the same arguments, the new object
    shares it, so a notebook cell can run again and existing clients keep working. `close()` stops it for all objects.
    The end of a `with` block and garbage collection only stop it if no other `Broker` object shares it.

    Raises the soft limit of open files of the process (`ulimit -n`) to the hard limit, as the server does.
    """
    def __new__(
        cls,
        data: str | PathLike[str] | None = None,
        *,
        listen: str | int | None = ...,
        config: Mapping[str, Any] | None = None,
        secure: bool = False,
    ) -> Self: ...
    @property
    def bootstrap_servers(self) -> str | None:
        """The address for other processes, whose port is open from now on; None with `listen=None`."""
    def client_settings(self, user: str | None = None, password: str | None = None) -> dict[str, Any]:
        """Returns the keyword arguments with which a client logs in at `bootstrap_servers`, by default as `admin`.

        They also work with kafka-python. Without `secure=True` there are none.

        Raises:
            MisuseError: only one of the arguments is given, or the broker has no users.
        """
    @property
    def client_config_file(self) -> str | None:
        """The path of the administrator's `client.properties`, for the command line and Java; None without `secure`."""
    @property
    def schema_registry_url(self) -> str:
        """The URL of the schema registry, for Confluent's serializers. The first use starts the port of `console`.

        If the broker has no Kafka port, the URL contains a password. With `secure=True`, clients also need
        `basic.auth.user.info` and `ssl.ca.location`.

        Raises:
            ClosedError: the broker is stopped.
        """
    def console(self, listen: str | None = None, *, insecure: bool = False) -> ConsoleLink:
        """Starts the web console, the REST API and the metrics, and returns the link to them.

        The broker has no HTTP port before the first call. Later calls return the same link, until the broker stops.
        With `secure=True`, the port uses TLS, and users log in with their passwords. If the broker has no Kafka port,
        the link contains a token that every request needs.

        Args:
            listen: `host:port` of the HTTP port; None is a free port of 127.0.0.1.
            insecure: serve other machines even without TLS or a login.

        Raises:
            ConfigError: `listen` is invalid, or would be open to other machines.
            ConnectionFailedError: the port is in use.
            MisuseError: the console already runs at another address.
            ClosedError: the broker is stopped.
        """
    @property
    def data(self) -> str:
        """The data directory."""
    @property
    def topics(self) -> Topics:
        """The topics by name, without internal ones. Iterates over the names and compares equal to a list of them."""
    def close(self) -> None:
        """Stops the broker, flushes its data and unlocks the directory. Further calls do nothing.

        First waits up to 5 s for the records of producers in this process that were not flushed.
        """
    def _set_fault_owner(self, address: str | None) -> None: ...
    def _repr_html_(self) -> str: ...
    def __copy__(self) -> Self: ...
    def __deepcopy__(self, _memo: object) -> Self: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None: ...

@final
class ConsoleServer:
    """The HTTP server of `Cluster.console`."""

    def __new__(cls) -> Self: ...
    def link_to_cluster(
        self,
        servers: str,
        settings: dict[str, Any],
        certificate: PathLike[str] | None,
        listen: str | None,
        insecure: bool,
    ) -> ConsoleLink:
        """Starts the server unless it runs. With a `certificate`, users log in."""
    def stop(self) -> None:
        """Stops the server if it runs."""

def prepare_secrets(directory: str | PathLike[str], hosts: Sequence[str]) -> tuple[str, str]:
    """Issues a certificate, and returns the passwords of the administrator and the nodes. See `_cluster.secure`."""

def write_client_file(directory: str | PathLike[str], servers: str) -> PathLike[str]:
    """Writes the administrator's `client.properties`, and returns its path. See `_cluster.secure`."""

def deliver_at_exit() -> None:
    """Waits up to 5 s for the records of open producers, and reports lost ones. See `_clients.at_exit`."""

def report_loss(message: str) -> None:
    """Warns of lost records where no exception can be raised, and makes the exit status of this process fail."""

def forget_losses() -> None:
    """Lets the losses so far leave the exit status alone."""

def exit_status(status: int) -> int:
    """Returns the status for a process that is about to exit with `status`: 1 instead of 0 after a loss."""

def wait_for_own_records(
    topics: Sequence[str], cluster: object, config: Mapping[str, Any] | None, exclude: Sequence[str] = ...
) -> None:
    """Waits up to 5 s for the records that this process has produced to the topics with these names or patterns."""

def never_wait_for_own_records() -> None:
    """Keeps the reads of this thread from waiting for the records that this process has produced."""

def deliver_on_sigterm() -> None:
    """Makes SIGTERM deliver records before it ends this process, unless it has a handler. See `_clients.at_exit`."""

@final
class Producer:
    """Sends records. Idempotent and with `acks=all` by default. Safe to use from several threads.

    >>> with headwater.Producer(broker) as producer:
    ...     producer.produce("greetings", "hello")
    >>> broker.topics["greetings"].count()
    1

    Args:
        cluster: a `Broker`, or the address of any Kafka-compatible cluster: `"host:port,host:port"`.
        key_serializer, value_serializer: functions that convert your objects to bytes, in place of text and JSON.
        config: Kafka's producer settings by name, with dots or underscores.
            This includes those for TLS and SASL, and `config_file`, the path of a `client.properties` file.
        settings: the same as keywords, such as `linger_ms=20` or `compression_type="zstd"`. They override `config`.
            The signature names the most common ones; None leaves a setting out.

    Each `timeout` is a number of seconds, text such as `"30s"`, or a `timedelta`.

    `acks` defines when a record counts as delivered: with `"all"` when every in-sync replica has stored it durably,
    with `1` when the leader has, with `0` as soon as it is sent, so lost records go unnoticed. With `"all"` consumers
    can read a delivered record immediately; with `1` only after the other replicas have copied it.

    Call `flush` or `close`, or use a `with` block, to wait for the records and to learn about failures. A producer that
    is dropped without that, or at the end of the program, still sends its records for up to 5 s. If one is lost, the
    process exits with status 1. This includes the children of `multiprocessing`, and `os._exit(0)`, which the first
    producer wraps for that purpose. Scans, queries and exports in this process wait for the records by themselves.

    Raises:
        ConfigError: a setting is unknown or has an invalid value, or a file that it names is unusable.
    """
    def __new__(
        cls,
        cluster: ClusterLike,
        *,
        key_serializer: Callable[[Any], bytes] | None = None,
        value_serializer: Callable[[Any], bytes] | None = None,
        acks: int | str | None = None,
        compression_type: str | None = None,
        linger_ms: int | None = None,
        batch_size: int | None = None,
        enable_idempotence: bool | None = None,
        transactional_id: str | None = None,
        client_id: str | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> Self: ...
    def produce(
        self,
        topic: str,
        value: Any = None,
        *,
        key: Any = None,
        headers: _Headers | None = None,
        partition: int | None = None,
        timestamp: int | datetime | None = None,
        on_delivery: Callable[[HeadwaterError | None, RecordMetadata], object] | None = None,
    ) -> None:
        """Adds one record to a batch and returns without waiting for delivery.

        >>> with headwater.Producer(broker) as producer:
        ...     producer.produce("visits", {"page": "/home"}, key="ann")
        >>> broker.topics["visits"].head()[0].json()
        {'page': '/home'}

        Blocks (up to `max_block_ms`) only while the topic's partitions are unknown or `buffer_memory` is full.

        Args:
            value: bytes are sent unchanged, a str as UTF-8, and None as a tombstone. Anything else, such as a dict, a
                list, a dataclass or a Pydantic model, is sent as JSON. Times, decimals, UUIDs, bytes and NumPy's
                values in it are written as by `send_arrow`. NaN, `NaT` and `pandas.NA` become null.
            key: like `value`, but a number, a time or a UUID is plain text, such as `7`. None and NaN mean no key.
            headers: pairs of name and value; order and duplicates are kept.
            partition: default: chosen by the hash of the key, as in the Java client, or with the setting
                `partitioner="consistent_random"` as in librdkafka. Records without a key go to the same partition
                until their batch is full.
            timestamp: milliseconds since the epoch, or a datetime with a time zone; default: now. `retention.ms` of the
                topic counts from this time. For older records, a later call issues a `RuntimeWarning`, once per topic.
            on_delivery: called with (error or None, metadata) when the record is delivered or has failed, on a thread
                that calls `produce`, `poll`, `flush` or `close`. If the callback raises, the next `poll`, `flush` or
                `close` raises that exception. `send_arrow` also runs callbacks and raises their exceptions.

        `flush` and `close` report failed records that have no `on_delivery`.

        Raises:
            MisuseError: the record is too large, or JSON has no form for a part of it, which the message names.
        """
    def send(
        self,
        topic: str,
        value: Any = None,
        *,
        key: Any = None,
        headers: _Headers | None = None,
        partition: int | None = None,
        timestamp: int | datetime | None = None,
    ) -> Delivery:
        """Like `produce`, but returns a `Delivery` to wait for with `result()`, or in `headwater.aio` with `await`.

        >>> with headwater.Producer(broker) as producer:
        ...     producer.send("orders", {"id": 4}).result().offset
        3

        If you drop the `Delivery` without doing so, `flush` and `close` report the failure of the record.
        """
    def produce_many(
        self,
        topic: str,
        values: Iterable[Any],
        keys: Iterable[Any] | None = None,
        *,
        partition: int | None = None,
        timestamps: Iterable[int | datetime | None] | None = None,
    ) -> int:
        """Like `produce` for each value, but much faster. Returns the number of records.

        >>> with headwater.Producer(broker) as producer:
        ...     producer.produce_many("letters", ["a", "b", "c"])
        3
        """
    def send_arrow(
        self,
        topic: str | None,
        data: _ArrowData,
        *,
        key: str | None = None,
        value: str | None = None,
        headers: str | None = None,
        partition: str | None = None,
        timestamp: str | None = None,
        value_format: Literal["json", "avro"] | None = None,
        schema_registry: _Registry | None = None,
        threads: int | None = None,
    ) -> int:
        """Produces one record per row of a table and returns their number, without creating Python objects per row.

        >>> import pandas
        >>> frame = pandas.DataFrame({"carrier": ["UA", "DL"], "delay": [4, 12]})
        >>> with headwater.Producer(broker) as producer:
        ...     producer.send_arrow("flights", frame, key="carrier")
        2

        Each row becomes a JSON object of its columns. A scan with `value_format="bytes"` is copied record by record.

        A table that was read from a topic can be sent as it is. The columns of the record do not become fields:
        `__key`, `__headers` and `__timestamp` are the defaults of those arguments, and `__tombstone` marks tombstones.
        So the records get the current time unless the table has `__timestamp`. To keep the partitions, read
        `__partition`, and pass `partition="__partition"`. `headwater.copy` sends records back unchanged.

        Args:
            topic: name of the topic; None reads it from the column `__topic`, or with `value` also from `topic`.
            data: anything with `__arrow_c_stream__` or `__arrow_c_array__`: a pyarrow Table, RecordBatch or
                RecordBatchReader, a Polars or pandas DataFrame, a DuckDB relation, `headwater.scan(...)`. A stream is
                read batch by batch. A Polars LazyFrame is collected first.
            key: column with the keys. Bytes are sent unchanged, and other scalars as UTF-8 text, such as `7` or
                `2026-01-02`. Null means no key.
            value: column with the values. Strings and bytes are sent unchanged, other types as JSON, null as a
                tombstone. None sends a JSON object per row, made of all columns, also those that other arguments
                name. A pandas index is a column, by default `index`, unless it has integers and no name.
            headers: column with lists of structs with `key` (string) and `value` (bytes or string), or with maps.
            partition: column with partition numbers; for null, or without a column, chosen as in `produce`.
            timestamp: column with timestamps, dates (in UTC) or int64 milliseconds; for null, or without a column,
                the current time. `retention.ms` of the topic counts from this time, so a topic that has a retention
                soon deletes historical data. This call or a later one then issues a `RuntimeWarning`.
            value_format: "json" encodes strings and bytes as JSON too. "avro" writes Avro as Confluent's serializers
                do, and registers its schema under the subject `<topic>-value`; if that fails, it raises `MisuseError`.
            schema_registry: as in `scan`.
            threads: how many threads encode the rows, from 1 to 256; default: one for each core that the process may
                use. The records and their order do not depend on it.

        In JSON, bytes are base64, decimals are numbers with all their digits, NaN and infinities are strings. Dates and
        times are ISO 8601 at full precision; timestamps with a time zone are written in UTC (`…Z`). UUIDs are text.
        Null fields are written as `null`.

        `key_serializer` and `value_serializer` are not applied. Blocks like `produce`, with the GIL released. `flush`
        and `close` report records that fail later.

        Raises:
            MisuseError: a column is missing, or has a type or a value that a record cannot keep. Nothing of a table or
                DataFrame was then sent, and of a stream only the earlier batches. Or a record is too large, or its
                partition does not exist: as with `produce` in a loop, the rows before it were sent. The same applies to
                every other error, including Ctrl-C. The message names the row, counted from 0.
            TimedOutError: `buffer_memory` was full for longer than `max_block_ms`.
        """
    def send_file(
        self,
        topic: str,
        files: Paths,
        *,
        key: str | None = None,
        timestamp: str | None = None,
        format: FileFormat | None = None,
        encoding: str | None = None,
        delimiter: str | None = None,
        header_line: int | None = None,
        columns: Sequence[str] | None = None,
        types: Mapping[str, ColumnType] | None = None,
        decimal: Literal[".", ","] | None = None,
        date_order: DateOrder | None = None,
        null: str | None = None,
    ) -> int:
        """Produces one record per row of a file, waits until they are delivered, and returns their number.

        >>> from pathlib import Path
        >>> _ = Path("cars.json").write_text('[{"name": "fiat 128", "mpg": 29.5}, {"name": "volvo 245"}]')
        >>> with headwater.Producer(broker) as producer:
        ...     producer.send_file("cars", "cars.json", key="name")
        2

        A row of CSV, JSON or Parquet becomes a JSON value, and a line of text stays text. Blank lines are skipped.
        Files may be compressed with gzip or zstd, and larger than memory. CSV needs the extra `sql`.

        A column of CSV has numbers, booleans or dates if all rows of all files allow it, and is otherwise text. Empty
        fields are null, and so are `NA` and `NULL` among numbers. If a file has them there, they are also null in its
        text, except for `NA` among codes such as `DE`. `01234` is text.

        Args:
            topic: name of the topic.
            files: a path, a pattern such as `logs/*.gz`, or a list of them.
            key: the field whose text is the key; `user.id` is a nested one. Null means no key.
            timestamp: the field with the timestamp: a date, a time, or seconds or milliseconds since 1970. A time
                without a zone is in UTC. The default is the current time. See `send_arrow` about retention.
            format: "csv", "tsv", "jsonl", "json" (an array, or a sequence of objects), "parquet" or "text". By default,
                the suffix decides, and unknown ones are text.
            encoding: of the text, such as "cp1252" or "utf-16"; default: UTF-8.
            delimiter: the character between the fields of CSV; by default a comma, a semicolon, a tab or `|`.
            header_line: the line of CSV that has the names, from 1; default: the first one below any titles.
            columns: the names of the columns of CSV that has no header. With `header_line`, they replace that line.
            types: "text", "int", "float" or "json" for columns of CSV. The name "*" stands for all others. "text" keeps
                each field as it is, also an empty one.
            decimal: the decimal mark of CSV. The other mark may group thousands.
            date_order: whether `01/02/2012` is "day-first" or "month-first". With it, `00` to `68` are 2000 to 2068.
            null: a text that is null in every column of CSV, such as "NA" or "?".

        Raises:
            MisuseError: a file is ambiguous, or a row cannot become a record. The message names the file, the row
                (counted from 1, without the header and blank lines), and how many records were written.
            FileNotFoundError: no file matches.
        """
    def _record_bytes_max(self) -> int: ...
    def _step_aside(self, topic: str) -> None: ...
    def poll(self, timeout: Duration | None = 0.0) -> int:
        """Runs pending delivery callbacks, waiting up to `timeout` for the first; returns how many ran."""
    def flush(self, timeout: Duration | None = None) -> None:
        """Waits until every record is delivered or has failed, and its callback has returned.

        Inside a callback, it does not wait for callbacks on other threads.

        Raises:
            TimedOutError: some records are still in flight, or their callbacks still run, after `timeout`.
            BrokerError: records without a callback failed; the message says how many and why.
        """
    def transaction(self) -> AbstractContextManager[Producer]:
        """Runs a `with` block as a transaction; needs a `transactional_id`.

        >>> with headwater.Producer(broker, transactional_id="payments-1") as producer, producer.transaction():
        ...     producer.produce("debits", "ann -5")
        ...     producer.produce("credits", "bob +5")
        >>> broker.topics["credits"].count()
        1

        The transaction is committed at the end of the block, and aborted if the block raises. Consumers only see the
        records of committed transactions. To process each record exactly once, commit the consumer's offsets in the
        same transaction:

            producer = headwater.Producer(broker, transactional_id="billing-1")
            producer.init_transactions()
            consumer = headwater.Consumer(broker, "orders", group="billing", enable_auto_commit=False)
            while True:
                orders = consumer.poll()
                with producer.transaction():
                    producer.produce_many("bills", [bill(order) for order in orders])
                    producer.send_offsets_to_transaction(consumer.positions(), consumer)

        A rebalance ends this loop with an error. The guide to transactions shows a loop that continues.

        Raises:
            TransactionError: a record could not be delivered, and the whole transaction was aborted.
            BrokerError: if `fatal` is set, another producer has taken over the `transactional_id`.
            TimedOutError: the commit took too long; call `commit_transaction()` to continue it.
        """
    def init_transactions(self, timeout: Duration | None = None) -> None:
        """Takes over the `transactional_id` from an earlier producer and aborts the transaction it left open.

        `transaction()` calls this when needed. Call it first in programs that also consume: the open transaction of a
        crashed predecessor blocks its committed offsets, and with them the partitions, until it is aborted or times
        out.

        This call and the other transaction calls wait up to `max_block_ms` by default. After a `TimedOutError`, call
        them again to continue.
        """
    def begin_transaction(self) -> None:
        """Begins a transaction. A transactional producer can only produce within one."""
    def send_offsets_to_transaction(
        self,
        offsets: Mapping[_PartitionKey, int | OffsetAndMetadata],
        consumer: Consumer | GroupMetadata,
        timeout: Duration | None = None,
    ) -> None:
        """Commits offsets of a consumer's group together with the transaction.

        Args:
            offsets: usually `consumer.positions()`, the offsets after all records returned so far.
            consumer: a consumer with `enable_auto_commit=False`, or its `group_metadata` if it runs in another process.

        Raises:
            TransactionError: the group has rebalanced, or a topic was recreated after the consumer read it.
        """
    def commit_transaction(self, timeout: Duration | None = None) -> None:
        """Flushes and commits the transaction.

        Exceptions of delivery callbacks go to `sys.unraisablehook`, so an exception always means that the commit
        failed.

        Raises:
            TransactionError: a part of the transaction failed; call `abort_transaction()`.
        """
    def abort_transaction(self, timeout: Duration | None = None) -> None:
        """Aborts the transaction. Records that were not sent yet fail with a `TransactionError`."""
    def close(self, timeout: Duration | None = 120.0) -> None:
        """Flushes and closes the producer. Further calls do nothing.

        Raises:
            MisuseError: a transaction with records was still open. It was aborted.
        """
    @property
    def buffered_bytes(self) -> int:
        """Bytes of records that are neither delivered nor failed yet; at most `buffer_memory`."""
    def _use_asyncio(self) -> None: ...
    def _produce(
        self, topic: str, value: Any, key: Any, headers: Any, partition: Any, timestamp: Any, on_delivery: Any
    ) -> Operation | None: ...
    def _send(
        self, topic: str, value: Any, key: Any, headers: Any, partition: Any, timestamp: Any
    ) -> Operation | Delivery: ...
    def _end_block(self, commit: bool) -> None:
        """Ends the block of `transaction`. A failed commit is aborted."""
    def partitions_for(self, topic: str) -> list[int]:
        """The partition numbers of a topic."""
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None = None,
        _error: BaseException | None = None,
        _traceback: TracebackType | None = None,
    ) -> None: ...

@final
class RecordMetadata:
    """Where a delivered record is stored. `offset` is -1 with `acks=0`; `timestamp` is in milliseconds."""
    def __new__(cls, topic: str, partition: int, offset: int, timestamp: int) -> Self: ...
    @property
    def topic(self) -> str:
        """The name of the topic."""
    @property
    def partition(self) -> int:
        """The number of the partition."""
    @property
    def offset(self) -> int:
        """The position of the record in its partition, counted from 0."""
    @property
    def timestamp(self) -> int:
        """The time of the record, in milliseconds since the epoch."""
    def __hash__(self) -> int: ...
    def __eq__(self, other: object, /) -> bool: ...
    def _repr_html_(self) -> str: ...

@final
class Delivery:
    """The pending delivery of one record. Call `result`, or `await` it if it comes from `aio.Producer`."""
    def result(self, timeout: Duration | None = None) -> RecordMetadata:
        """Waits for the delivery and returns the record's metadata, or raises the error if it failed.

        Raises:
            MisuseError: it comes from `aio.Producer` and is not done, so the call would block the event loop.
        """
    def done(self) -> bool:
        """Whether the record is delivered or has failed."""
    @property
    def topic(self) -> str:
        """The name of the topic."""
    @property
    def partition(self) -> int:
        """The number of the partition."""
    def __await__(self) -> Generator[Any, None, RecordMetadata]: ...
    def _wait(self) -> Operation: ...

@final
class Operation:
    """What a method returns instead of waiting, after `_use_asyncio`. Internal, for `headwater.aio`."""
    def step(self, wakeups: Wakeups, number: int) -> Any:
        """Continues the call and returns its result; or returns `self`, and `wakeups` reports `number` later."""
    def cancel(self) -> None: ...

@final
class Wakeups:
    """Takes over a socket, and writes a byte to it when operations can continue. Internal, for `headwater.aio`."""
    def __new__(cls, socket: socket) -> Self: ...
    def drain(self) -> list[int]: ...

@final
class Record:
    """One consumed record. Its bytes objects are created when you read an attribute.

    Records with equal attributes are equal. They can be pickled and copied, if their key and value can.
    """
    def __new__(
        cls,
        topic: str,
        partition: int,
        offset: int,
        timestamp: int = -1,
        key: Any = None,
        value: Any = None,
        headers: _Headers | None = None,
        leader_epoch: int | None = None,
        timestamp_type: int = 0,
        delivery_count: int | None = None,
    ) -> Self: ...
    def __hash__(self) -> int: ...
    def __eq__(self, other: object, /) -> bool: ...
    @property
    def topic(self) -> str:
        """The name of the topic."""
    @property
    def partition(self) -> int:
        """The number of the partition."""
    @property
    def offset(self) -> int:
        """The position of the record in its partition, counted from 0."""
    @property
    def timestamp(self) -> int:
        """Milliseconds since the epoch; -1 if the record has none."""
    @property
    def leader_epoch(self) -> int | None:
        """The epoch of the leader that wrote the record. It increases with every change of leader."""
    @property
    def timestamp_type(self) -> int:
        """0: set by the producer (CreateTime); 1: set by the broker (LogAppendTime)."""
    @property
    def delivery_count(self) -> int | None:
        """How often a share group has delivered the record, starting at 1. None outside share groups."""
    @property
    def key(self) -> Any:
        """Bytes or None, or the result of the deserializer."""
    @property
    def value(self) -> Any:
        """Bytes or None (a tombstone), or the result of the deserializer."""
    @property
    def headers(self) -> list[tuple[str, bytes | None]]:
        """Pairs of name and value, in order and with duplicates."""
    def json(self) -> Any:
        """Parses the value as JSON. Returns None for a tombstone.

        >>> headwater.Record("orders", 0, 0, value=b'{"id": 7, "tip": NaN}').json()
        {'id': 7, 'tip': None}

        A bare `NaN`, which Python writes for a missing number, is None. Times and decimals stay strings and floats.

        Raises:
            MisuseError: the value is not JSON, or a `value_deserializer` has already converted it. This is a
                `ValueError`.
        """
    def _repr_html_(self) -> str: ...

@final
class Consumer:
    """Reads records, alone or as a member of a group. Only one thread may poll; other calls are thread-safe.

    >>> with headwater.Consumer(broker, "orders", group="billing") as consumer:
    ...     for record in consumer:
    ...         print(record.offset, record.json())
    ...         break
    0 {'id': 1, 'shop': 'north', 'amount': 9.5}

    Args:
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        topics: one topic or several.
        group: the consumer group. It continues at its committed offsets, and commits every 5 s. Without a group, all
            partitions are read and nothing is committed.
        auto_offset_reset: where to start without an offset, or with one that was deleted: "earliest" (the default),
            "latest", or "none" to fail. With "earliest", a `DataLossWarning` counts the records that were deleted
            unread.
        isolation_level: "read_committed" (the default) skips aborted records, and waits at an open transaction.
        key_deserializer, value_deserializer: functions that convert bytes to your objects.
        config: Kafka's consumer settings by name, with dots or underscores.
            This includes those for TLS and SASL, and `config_file`, the path of a `client.properties` file.
        settings: the same as keywords, such as `auto_offset_reset="latest"`. They override `config`. The signature
            names the most common ones; None leaves a setting out.

    Each `timeout` is a number of seconds, text such as `"30s"`, or a `timedelta`.

    With `group_protocol="consumer"` (KIP-848; Headwater, or Apache Kafka 4.0 and later), the broker assigns the
    partitions, and a rebalance pauses only those that move. The default is `"classic"`.

    Topics that do not exist are not created, unless `allow_auto_create_topics` is set. The consumer reads them as soon
    as they exist.

    If a `with` block raises, the records that the last `poll` or iteration returned are not committed, so the group
    receives them again.
    """
    def __new__(
        cls,
        cluster: ClusterLike,
        topics: str | Sequence[str] | None = None,
        *,
        group: str | None = None,
        key_deserializer: Callable[[bytes], Any] | None = None,
        value_deserializer: Callable[[bytes], Any] | None = None,
        auto_offset_reset: str | None = None,
        enable_auto_commit: bool | None = None,
        isolation_level: Literal["read_committed", "read_uncommitted"] | None = None,
        group_protocol: Literal["classic", "consumer"] | None = None,
        max_poll_interval_ms: int | None = None,
        session_timeout_ms: int | None = None,
        client_id: str | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> Self: ...
    def subscribe(
        self,
        topics: str | Sequence[str] | None = None,
        *,
        pattern: str | None = None,
        on_assign: _Listener | None = None,
        on_revoke: _Listener | None = None,
        on_lost: _Listener | None = None,
    ) -> None:
        """Subscribes to topics, or to all topics whose full name matches the regular expression `pattern`.

        `poll` calls the listeners: `on_assign` after partitions were assigned, `on_revoke` before they are revoked (the
        last chance to commit), and `on_lost` after they were lost (default: `on_revoke`).
        `close` calls one of the last two for the remaining partitions.
        """
    def unsubscribe(self) -> None:
        """Leaves the group and clears the assignment."""
    def assign(self, partitions: _Partitions) -> None:
        """Reads exactly these partitions, without group assignment."""
    def assignment(self) -> list[TopicPartition]:
        """The currently assigned partitions, sorted."""
    def _allow_absent_fields(self) -> None:
        """Stops `poll_arrow` from warning of misspelled fields. Internal, for `headwater.streams`."""
    def subscription(self) -> list[str]:
        """The subscribed topics, sorted."""
    def poll(self, timeout: Duration | None = None, *, max_records: int = 500) -> Records:
        """Returns up to `max_records` records, immediately if some are available.

        >>> with headwater.Consumer(broker, "orders") as consumer:
        ...     [record.offset for record in consumer.poll(timeout="1m")]
        [0, 1, 2]

        Otherwise waits up to `timeout` for the first one (None: forever) and then returns an empty list. Warns
        if there are no records because no broker is reachable or a topic does not exist.

        If a deserializer raises, the records before that one are returned first. The next call raises the exception,
        whose note says how to skip the record.
        """
    def poll_arrow(
        self,
        timeout: Duration | None = None,
        *,
        max_records: int | None = None,
        columns: Sequence[str] | None = None,
        include_metadata: bool | None = None,
        value_format: DataFormat | None = "auto",
        value_schema: Schema | None = None,
        key_format: DataFormat | None = None,
        key_schema: Schema | None = None,
        envelope: Envelope | None = "auto",
        csv_delimiter: str | None = None,
        schema_registry: str | Mapping[str, Any] | None = None,
        bad_rows: Literal["fail", "column"] | None = None,
    ) -> ArrowBatch:
        """Like `poll`, but returns Arrow data with at most 65,536 rows. Commits and groups work as with `poll`.

        >>> with headwater.Consumer(broker, ["orders"]) as consumer:
        ...     batch = consumer.poll_arrow(timeout=30, columns=["id", "shop"])
        >>> len(batch)
        3

        The options and the columns are those of `headwater.scan`, except that a batch always has `__key`, `__headers`
        and `__tombstone`, and that keys and values without a format are bytes. The first values of each topic decide
        its format, and topics with different formats come in different batches.

        Without a `value_schema`, the schema grows with
        the records: a batch can have new columns and wider types than the one before, and a note reports each change.
        A field that was always null so far has Arrow's null type. Pass a schema, or `value_format="bytes"`, if your
        program depends on the columns.

        Raises:
            MisuseError: the format is ambiguous; the next poll returns the same records.
            CorruptRecordError: a value does not match and `bad_rows` is "fail", or it is a tombstone and `columns`
                lacks `__tombstone`; the next poll returns the same records.
        """
    def until_end(self) -> Iterator[Record]:
        """Iterates over the records that exist when the loop starts, and then ends.

        >>> with headwater.Consumer(broker, "orders") as consumer:
        ...     [record.offset for record in consumer.until_end()]
        [0, 1, 2]

        They include those that this process has produced but not flushed. Only the partitions of this consumer
        matter, except for paused ones. A later loop continues with the next record. Warns if the loop ends at an open
        transaction.

        Raises:
            BrokerError: a topic does not exist.
            ConnectionFailedError, TimedOutError: the cluster has not answered for `default_api_timeout_ms` (60 s).
        """
    @staticmethod
    def _loop_ends() -> object: ...
    def _next_before_end(self, ends: object) -> Record | None: ...
    def until_idle(self, timeout: Duration = 1) -> Iterator[Record]:
        """Like `until_end`, but also returns new records, and ends when none has arrived for `timeout`.

        The time for connecting and for joining the group does not count. A missing topic is an error after `timeout`.
        """
    def _next_unless_idle(self, timeout: Duration) -> Record | None: ...
    def __iter__(self) -> Iterator[Record]: ...
    def __next__(self) -> Record: ...
    def _use_asyncio(self, is_callback_running: Callable[[], bool]) -> None: ...
    def _callback_ended(self) -> None: ...
    def _revoke_all(self, has_failed: bool) -> None:
        """The first step of `close`: ends polling, and calls the listener."""
    def _leave(self, timeout: Duration, has_failed: bool) -> None:
        """The second step of `close`: commits, and leaves the group."""
    def _next_ready(self) -> Record | None:
        """Returns the next record that was read ahead; None if there is none, or other tasks should run first."""
    def position(self, partition: _Partition, *, timeout: Duration | None = None) -> int:
        """Returns the offset of the next record that `poll` will return; waits until it is known.

        In this and the other offset methods, `timeout` overrides `default_api_timeout_ms`.

        Raises:
            TimedOutError: the position is still unknown after the timeout.
        """
    def positions(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """The known positions, as `commit` would commit them. Never waits."""
    def _history(self) -> tuple[int, dict[int, str]]:
        """The number of reconnects, and by partition of the only topic the last record polled since the last call."""
    def seek(self, partition: _Partition, offset: int) -> None:
        """Continues reading at `offset`."""
    def seek_to_beginning(self, partitions: _Partitions | None = None) -> None:
        """Continues at the first retained record; by default in all assigned partitions."""
    def seek_to_end(self, partitions: _Partitions | None = None) -> None:
        """Continues after the last record; by default in all assigned partitions."""
    def pause(self, partitions: _Partitions) -> None:
        """Stops returning records of these partitions until `resume`. The consumer stays in its group."""
    def resume(self, partitions: _Partitions) -> None:
        """Resumes paused partitions."""
    def paused(self) -> list[TopicPartition]:
        """The paused partitions, sorted."""
    def commit(
        self, offsets: Mapping[_PartitionKey, int | OffsetAndMetadata] | None = None, *, timeout: Duration | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Commits these offsets, by default those after the last returned records. Returns the committed offsets.

        >>> with headwater.Consumer(broker, "orders", group="billing") as consumer:
        ...     records = consumer.poll(max_records=2)
        ...     consumer.commit()["orders", 0].offset
        2

        Raises:
            OffsetError: an offset belongs to a topic that was recreated since. The other offsets are committed.
        """
    def committed(
        self, partitions: _Partitions, *, timeout: Duration | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """The committed offsets of the group; None for partitions without one."""
    def offsets_for_times(
        self, times: Mapping[_PartitionKey, int | datetime], *, timeout: Duration | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """For each partition, the first record at or after a time (a datetime, or ms); None if there is none."""
    def beginning_offsets(
        self, partitions: _Partitions, *, timeout: Duration | None = None
    ) -> dict[TopicPartition, int]:
        """The first retained offset of each partition."""
    def end_offsets(self, partitions: _Partitions, *, timeout: Duration | None = None) -> dict[TopicPartition, int]:
        """The offset after the last visible record of each partition."""
    def lag(self, partition: _Partition) -> int | None:
        """The number of records between the position and the last known end; None while either is unknown."""
    def high_watermark(self, partition: _Partition) -> int | None:
        """The partition's high watermark as of the last fetch; None before the first fetch."""
    def partitions_for(self, topic: str) -> list[int] | None:
        """The partition numbers of a topic; None if it does not exist."""
    @property
    def member_id(self) -> str | None:
        """This consumer's member id in its group; None while it is not a member."""
    @property
    def membership(self) -> GroupMembership | None:
        """Member id and group generation, read together; None while the consumer is not a member."""
    @property
    def group_metadata(self) -> GroupMetadata:
        """For `send_offsets_to_transaction` of a producer in another process; valid until the next rebalance."""
    def close(self, timeout: Duration | None = 30.0) -> None:
        """Calls `on_revoke`, commits if auto-commit is on, and leaves the group. Further calls do nothing.

        While the calling thread or task handles an exception, in `except` or `finally`, this acts like a `with` block
        that raises: the records of the last `poll` or iteration are not committed.

        A consumer that is garbage-collected without this call leaves the group as well, but commits nothing.
        """
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None = None,
        _error: BaseException | None = None,
        _traceback: TracebackType | None = None,
    ) -> None: ...

@final
class ShareConsumer:
    """Takes records from a queue: a share group (KIP-932) gives each record to one worker at a time.

    >>> with headwater.ShareConsumer(broker, "orders", group="workers") as queue:
    ...     for record in queue:
    ...         print(record.offset, queue.accept(record))
    ...         break
    0 True

    A record is finished only by `accept` or `reject`. Until then, its lock is renewed in the background (KIP-1222). It
    is released if its loop ends, the consumer closes, the process dies, or the program drops the record. After
    `share.delivery.count.limit` deliveries, 5 by default, the group gives up on it. A group that this class starts
    waits 1, 4, 16 and 64 seconds between them, and then writes the record to the topic `dlq.GROUP`. These defaults,
    and everything else that Headwater adds to Kafka's share groups, are experimental. Such a group also skips the
    records of aborted transactions.

    A loop holds one record at a time, and raises `MisuseError` if it continues without an acknowledgement. Several
    threads can each run their own loop; all methods are thread-safe.

    Args:
        cluster: a `Broker`, or the address of Headwater or of Apache Kafka 4.2 or later.
        topics: one topic or several. Those that do not exist are read as soon as they exist.
        group: the share group; required unless `config` has `group.id`. A new group starts with the records that are
            waiting, unless `auto_offset_reset` or the group's `share.auto.offset.reset` says otherwise.
        key_deserializer, value_deserializer: functions that convert bytes to your objects.
        config: Kafka's client settings by name, as for `Consumer`. Locks, the delivery limit, dead letters and the
            isolation level are configs of the group, which `Admin.alter_group_config` changes.
        settings: the same as keywords. They override `config`.

    Each `timeout` is a number of seconds, text such as `"30s"`, or a `timedelta`.
    """
    def __new__(
        cls,
        cluster: ClusterLike,
        topics: str | Sequence[str],
        *,
        group: str | None = None,
        key_deserializer: Callable[[bytes], Any] | None = None,
        value_deserializer: Callable[[bytes], Any] | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> Self: ...
    def poll(self, timeout: Duration | None = None, *, max_records: int = 1) -> Records:
        """Locks and returns up to `max_records` records (KIP-1206). Ask only for as many as you can start.

        Waits up to `timeout` for the first one (None: forever), but long enough to ask each broker once, and then
        returns an empty list. Records of earlier polls stay locked. Warns if no broker is reachable or a topic does
        not exist.

        A record whose last delivery follows a crash or an expired lock is alone: it is only returned while the consumer
        holds no others, and no poll returns another one until it is acknowledged.

        If a deserializer raises, so does this call. That record is released, and the next call returns the others.
        """
    def accept(self, records: Record | Iterable[Record]) -> bool:
        """Marks records as done, and waits for the broker. Repeating the call is harmless.

        Returns:
            True if the broker has confirmed all of them, so that they are not delivered again. False, with a
                `LockLostWarning`, if a lock or the response was lost. Another worker may then repeat the work.

        Raises:
            MisuseError: a record was already released or rejected, or is not an object that this consumer returned.
        """
    def release(self, records: Record | Iterable[Record]) -> bool:
        """Gives records back for a later attempt, unless this was their last delivery. Otherwise like `accept`."""
    def reject(self, records: Record | Iterable[Record]) -> bool:
        """Gives up on records, which go to the group's dead-letter topic if it has one. Otherwise like `accept`."""
    def holds(self, record: Record) -> bool:
        """Whether the record still needs an acknowledgement, and its lock is not known to be lost. Never waits."""
    def subscription(self) -> list[str]:
        """The subscribed topics, sorted."""
    @property
    def member_id(self) -> str:
        """The id of this member in its group."""
    def close(self, timeout: Duration | None = 30.0) -> None:
        """Releases the unfinished records and leaves the group. Waiting polls and loops raise `ClosedError`."""
    def __iter__(self) -> Iterator[Record]: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None = None,
        _error: BaseException | None = None,
        _traceback: TracebackType | None = None,
    ) -> None: ...
    def _abandon(self, record: Record) -> bool:
        """Releases a record that has no acknowledgement, without waiting. Returns whether it was held."""
    def _use_asyncio(self) -> None: ...

@final
class Admin:
    """Manages topics, settings, groups, offsets, users, ACLs and quotas of a cluster.

    >>> with headwater.Admin(broker) as admin:
    ...     admin.list_topics()
    ['orders']

    Args:
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        config: Kafka's admin settings by name, with dots or underscores.
            This includes those for TLS and SASL, and `config_file`, the path of a `client.properties` file.
        settings: the same as keywords, such as `request_timeout_ms=5000`. They override `config`.

    Each `timeout` is a number of seconds, text such as `"30s"`, or a `timedelta`.
    """
    def __new__(cls, cluster: ClusterLike, *, config: Mapping[str, Any] | None = None, **settings: Any) -> Self: ...
    def create_topic(
        self,
        topic: str,
        *,
        partitions: int | None = None,
        replication_factor: int | None = None,
        assignment: Mapping[int, Sequence[int]] | None = None,
        topic_config: Mapping[str, Any] | None = None,
        exist_ok: bool = False,
        validate_only: bool = False,
    ) -> None:
        """Creates a topic and waits until its partitions have leaders. Counts default to the broker's settings.

        >>> admin = headwater.Admin(broker)
        >>> admin.create_topic("prices", partitions=3, topic_config={"cleanup.policy": "compact"})
        >>> len(admin.describe_topic("prices").partitions)
        3

        Args:
            assignment: node ids of the replicas of each partition, the preferred leader first; replaces `partitions`
                and `replication_factor`.
            topic_config: settings of the topic by their Kafka names, such as `{"cleanup.policy": "compact"}`.
            exist_ok: do not raise if the topic exists. It keeps its records, partitions and settings.
            validate_only: only check whether the topic could be created.
        """
    def delete_topics(self, topics: str | Sequence[str]) -> None:
        """Deletes topics and their records."""
    def list_topics(self, *, internal: bool = False) -> list[str]:
        """The names of all topics, sorted."""
    def describe_topic(self, topic: str) -> TopicDescription:
        """The partitions, leaders and replicas of a topic."""
    def create_partitions(
        self,
        topic: str,
        count: int,
        *,
        assignment: Sequence[Sequence[int]] | None = None,
        validate_only: bool = False,
    ) -> None:
        """Increases a topic's partitions to `count`.

        Args:
            assignment: node ids of the replicas of each new partition.
            validate_only: only check whether the partitions could be added.
        """
    def delete_records(self, records: str | Mapping[_PartitionKey, int]) -> dict[TopicPartition, int]:
        """Empties a topic, or deletes the records before some offsets. Returns the new first offsets.

        >>> headwater.Admin(broker).delete_records("orders")
        {TopicPartition(topic='orders', partition=0): 3}

        The topic keeps its partitions and settings, and new records continue its offsets.

        Args:
            records: a topic, or for each partition the first offset to keep; -1 keeps none.

        Raises:
            BrokerError: the topic does not exist, or its `cleanup.policy` is only `compact`.
        """
    def describe_topic_config(self, topic: str) -> dict[str, ConfigValue]:
        """All settings of a topic."""
    def describe_broker_config(self, node: int | None = None) -> dict[str, ConfigValue]:
        """All settings of a broker; by default of the controller."""
    def describe_group_config(self, group: str) -> dict[str, ConfigValue]:
        """All settings of a group, which does not have to exist yet. Apache Kafka has them since version 4.0."""
    def alter_topic_config(
        self,
        topic: str,
        changes: Mapping[str, Any] | None = None,
        *,
        append: Mapping[str, Any] | None = None,
        subtract: Mapping[str, Any] | None = None,
        validate_only: bool = False,
    ) -> None:
        """Changes the given settings of a topic and keeps the others.

        Args:
            changes: new values; None resets a setting to its default. An unknown name is a `BrokerError`.
            append: items to add to settings that are lists.
            subtract: items to remove from settings that are lists.
            validate_only: only check whether the changes are valid.
        """
    def alter_broker_config(
        self,
        changes: Mapping[str, Any] | None = None,
        *,
        node: int | None = None,
        append: Mapping[str, Any] | None = None,
        subtract: Mapping[str, Any] | None = None,
        validate_only: bool = False,
    ) -> None:
        """Changes settings of a broker, or of all brokers without `node`. Arguments as in `alter_topic_config`."""
    def alter_group_config(
        self,
        group: str,
        changes: Mapping[str, Any] | None = None,
        *,
        append: Mapping[str, Any] | None = None,
        subtract: Mapping[str, Any] | None = None,
        validate_only: bool = False,
    ) -> None:
        """Changes settings of a group, if the brokers support them. Arguments as in `alter_topic_config`."""
    def describe_cluster(self) -> ClusterDescription:
        """The cluster id, the controller and the brokers."""
    def list_groups(self) -> GroupListings:
        """All groups."""
    def lag(self, group: str) -> GroupLag:
        """The lag of a group: one row per partition with a committed offset or an assigned member.

        >>> admin = headwater.Admin(broker)
        >>> admin.alter_group_offsets("billing", {("orders", 0): 1})
        >>> admin.lag("billing").total
        2
        """
    def redrive(self, group: str) -> RedriveResult:
        """Sends the dead letters of a share group back to that group, which delivers their records again.

        Other readers of the topics see no change, and workers can keep running. Each letter is sent back once, so it is
        safe to repeat the call. Apache Kafka does not support this.

        Experimental: it may change in any release.
        """
    def describe_group(self, group: str) -> GroupDescription:
        """A group of any type, and its members."""
    def delete_groups(self, groups: str | Sequence[str]) -> None:
        """Deletes groups that have no members."""
    def remove_group_members(
        self,
        group: str,
        members: str | Sequence[str] | None = None,
        *,
        instances: str | Sequence[str] | None = None,
        reason: str = "removed by an administrator",
    ) -> None:
        """Removes members from a group; their partitions are reassigned immediately.

        Use it for members that no longer run, especially static members, whose partitions otherwise stay unread for
        `session_timeout_ms` (KIP-345). A member that still runs joins the group again.

        Args:
            members: member ids, as returned by `describe_group`.
            instances: names of static members (`group_instance_id`).
            reason: written to the broker's log.

        Raises:
            BrokerError: some are not members (`UNKNOWN_MEMBER_ID`); the others were removed.
        """
    def list_group_offsets(
        self, group: str, partitions: _Partitions | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """The committed offsets of a group, by default for all partitions. For a share group, its start offsets."""
    def alter_group_offsets(self, group: str, offsets: Mapping[_PartitionKey, int | OffsetAndMetadata]) -> None:
        """Sets committed offsets of a group without members. A missing group is created as a classic one.

        A share group gets them as start offsets, and delivers all later records again.
        """
    def delete_group_offsets(self, group: str, partitions: _Partitions) -> None:
        """Deletes committed offsets of a group. Its members must not be subscribed to these topics.

        A share group must have no members, and `partitions` must contain all partitions of their topics.
        """
    def list_offsets(
        self,
        partitions: _Partitions,
        *,
        at: _OffsetSpec = "latest",
        isolation_level: _Isolation = "read_uncommitted",
        timeout: Duration | None = None,
    ) -> dict[TopicPartition, int | None]:
        """Looks up offsets of partitions; None if there is no such record.

        >>> headwater.Admin(broker).list_offsets([("orders", 0)])
        {TopicPartition(topic='orders', partition=0): 3}

        Args:
            at: "earliest" or "latest" for the ends of the partition, "max_timestamp" for the record with the largest
                timestamp, or a time for the first record from then on: a datetime with a time zone, a date, or text
                such as "2013-07-01T10:15Z" or "@MILLISECONDS". A number is rejected, because it looks like an offset.
            isolation_level: with "read_committed", a partition ends before its first open transaction.
            timeout: overrides `default_api_timeout_ms`.
        """
    def create_acls(self, acls: Acl | Iterable[Acl]) -> None:
        """Creates ACLs, such as `Acl("alice", "read", "topic", "flights")`. One that exists is not an error.

        Brokers apply changes of ACLs, users and quotas a moment after the call has returned.

        Raises:
            MisuseError: an ACL would never apply, such as one for `user:alice` or for the host `localhost`.
        """
    def describe_acls(self, matching: AclFilter | Acl | None = None) -> list[Acl]:
        """The ACLs that match a filter, sorted; by default all."""
    def delete_acls(self, matching: AclFilter | Acl | Iterable[AclFilter | Acl]) -> list[Acl]:
        """Deletes the ACLs that match any of the filters, and returns them. `AclFilter()` matches all."""
    def describe_scram_credentials(self, users: str | Sequence[str] | None = None) -> dict[str, dict[str, int]]:
        """The SCRAM mechanisms of users, each with its iteration count; by default of all users.

        Raises:
            BrokerError: a user does not exist (`RESOURCE_NOT_FOUND`).
        """
    def set_scram_credentials(
        self,
        user: str,
        password: str | bytes,
        *,
        mechanisms: str | Sequence[str] | None = None,
        iterations: int = 4096,
        salt: bytes | None = None,
    ) -> None:
        """Creates a user or changes the password. Only a salted hash is sent to the cluster.

        Args:
            mechanisms: "SCRAM-SHA-256", "SCRAM-SHA-512", or by default both. Other mechanisms keep their password.
            iterations: 4096 to 16384. More make it slower to guess the password, and to log in.
            salt: random by default.
        """
    def delete_scram_credentials(self, user: str, *, mechanisms: str | Sequence[str] | None = None) -> None:
        """Deletes a user, or only the credentials for some mechanisms. The user's ACLs and quotas remain."""
    def describe_client_quotas(self, entity: Mapping[str, str | None] | None = None) -> list[ClientQuotas]:
        """The quotas of the entities that include `entity`, such as `{"user": "alice"}`; by default all."""
    def alter_client_quotas(
        self, entity: Mapping[str, str | None], changes: Mapping[str, float | None], *, validate_only: bool = False
    ) -> None:
        """Changes the given quotas of an entity and keeps the others. Each broker applies them separately.

        Args:
            entity: a dict with "user", "client-id", both, or "ip". The name None is the default, which applies to
                each name without such a quota.
            changes: limits for "producer_byte_rate", "consumer_byte_rate", "controller_mutation_rate" and
                "request_percentage", or for the "connection_creation_rate" of an IP address; None removes one.
            validate_only: only check whether the changes are valid.
        """
    def describe_features(self, node: int | None = None) -> dict[str, FeatureLevel]:
        """The features of the cluster, as one node reports them; by default any."""
    def _recovered_at(self, topic: str) -> int | None:
        """Returns the time of the exact recovery point at which a copy was promoted, if it was."""
    def _origins(self, topic: str) -> list[tuple[str, dict[int, int], bool]]:
        """The fields of `_runtime.checkpoints.Origin`."""
    def update_features(
        self,
        levels: Mapping[str, int],
        *,
        downgrade: Literal["safe", "unsafe"] | None = None,
        validate_only: bool = False,
    ) -> None:
        """Sets the levels of features, which every node must support.

        Args:
            downgrade: "safe" allows lower levels if no metadata is lost, "unsafe" in any case.
            validate_only: only check whether the levels could be set.
        """
    def close(self) -> None:
        """Closes all connections."""
    def _use_asyncio(self) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        _kind: type[BaseException] | None = None,
        _error: BaseException | None = None,
        _traceback: TracebackType | None = None,
    ) -> None: ...

@final
class Loss:
    """Records that a reader has lost. Internal, for `headwater._runtime.checkpoints`."""
    def __new__(cls, kind: str, message: str, partition: int | None = None) -> Self: ...
    @property
    def kind(self) -> Literal["deleted", "truncated", "recreated", "not-copied", "compacted"]: ...
    @property
    def message(self) -> str: ...
    @property
    def partition(self) -> int | None:
        """None for a loss of the whole topic."""
    @property
    def deleted(self) -> tuple[int, int, int] | None:
        """The partition, the first offset and the end of a deletion."""

def accept_losses(losses: Sequence[Loss], on_data_loss: str) -> str | None:
    """Returns the warning about the losses, or raises a `DataLossError` for those that are not accepted. Internal."""

@final
class Inference:
    """The fields and record types that a plan has inferred, and whether they cover all its records. Internal."""
    def __new__(cls, text: str) -> Self:
        """Reads the result of `to_text`."""
    @property
    def records(self) -> int: ...
    @property
    def bad_records(self) -> int: ...
    @property
    def record_types(self) -> list[str]: ...
    @property
    def has_schemas(self) -> bool: ...
    @property
    def declared_parts(self) -> list[str]:
        """Those of `"value"` and `"key"` whose types come from schemas, and not from plain JSON."""
    @property
    def chosen_fields(self) -> list[str]:
        """The paths of the fields whose types a partial `value_schema` has fixed, such as `address.zip`."""
    @property
    def has_data_keys(self) -> bool:
        """Whether the top-level keys of plain JSON are on their way to the limit of fields."""
    @property
    def misfits(self) -> list[str]:
        """Up to 8 fields with values that do not fit the columns of `Plan.for_table`."""
    def without_counts(self) -> Inference:
        """Returns a copy that only tells whether there were bad records, so it changes only when the columns do."""
    def only_of(self, columns: Sequence[str]) -> Inference:
        """Returns a copy without the fields that these columns leave out, whose names can be data."""
    def without(self, paths: Sequence[Sequence[str]]) -> Inference:
        """Returns a copy without the fields at these paths."""
    def to_text(self) -> str: ...

@disjoint_base
class Plan:
    """The records and the columns that a scan reads from a topic. Immutable and picklable. Internal.

    It looks up its offsets, recognizes its formats and infers its columns when they are first needed. Derived plans
    keep all three.

    Args:
        needs: "state" or "history" if `losses` should say whether compaction has removed tombstones, or also earlier
            versions, after the checkpoint in `start`.
        is_exact: for a reader whose columns are fixed in advance. Nothing is recognized, a `value_schema` of change
            events does not get `__op` and `__source_ts_ms`, and the record's own columns do not depend on the records.
    """
    def __new__(
        cls,
        topic: str,
        cluster: ClusterOrFiles,
        options: ReadOptions,
        *,
        needs: str | None = None,
        is_exact: bool = False,
    ) -> Self: ...
    @property
    def topic(self) -> str: ...
    @property
    def options(self) -> ReadOptions:
        """The options that the first plan was created with."""
    @property
    def selection(self) -> list[str] | None:
        """The names in `columns`, or in the last `select`."""
    @property
    def formats(self) -> Formats:
        """The first use recognizes what the options leave open."""
    @property
    def offset_limits(self) -> tuple[int | str | Offsets | None, int | str | Offsets | None]:
        """The offsets in `start` and in `end`, as they were given."""
    @property
    def times(self) -> tuple[int | None, int | None]:
        """The times in `start` and in `end`, in ms."""
    @property
    def ranges(self) -> dict[int, tuple[int, int]]:
        """The first offset and the end of each partition, in the order of reading."""
    @property
    def start_offsets(self) -> Offsets: ...
    @property
    def end_offsets(self) -> Offsets:
        """Where a next scan starts. The first use looks up the last records."""
    @property
    def losses(self) -> list[Loss]:
        """What `on_data_loss` has accepted. The caller must report it."""
    @property
    def shortfalls(self) -> list[str]:
        """Why the ranges end early, for example at an open transaction. The caller must report it."""
    @property
    def has_columns(self) -> bool:
        """Resolves the formats, and returns whether the columns are known without reading more records."""
    @property
    def columns(self) -> list[str]: ...
    @property
    def value_schema(self) -> InferredSchema | None: ...
    @property
    def key_schema(self) -> InferredSchema | None: ...
    @property
    def inference(self) -> Inference | None:
        """What inference has seen; None if the plan infers nothing."""
    def prepare(self, columns: Sequence[str] | None = None, *, keeps_all: bool = False) -> None:
        """Infers the columns, and decodes these on its way. The next read of this or a derived plan gets their rows.

        The names may be unknown, and their case is ignored. Without `keeps_all`, the rows take at most 256 MiB.
        """
    @property
    def unused_columns(self) -> list[str]:
        """Those of `key` and `headers` that no record has."""
    def has_key_schemas(self) -> bool:
        """Asks the registry whether it has the subject of the topic's keys."""
    def check_filter(self, *, reads: bool = True) -> None:
        """Raises a `MisuseError` if no record has a field of the filter. Without `reads`, only tested ones count."""
    def overtaken_partitions(self) -> list[int]:
        """Finds the compacted partitions whose later records may have replaced some of those of the plan."""
    def after(self, inference: Inference | None) -> Plan:
        """Returns a plan whose columns also fit the records of an earlier inference. It does not print them.

        Timestamps of plain JSON have microseconds, because exported tables and Spark lack nanoseconds.
        """
    def select(self, columns: Sequence[str] | None) -> Plan:
        """Returns a plan with these columns, and the same types."""
    def narrow(
        self,
        ranges: Mapping[int, tuple[int, int]],
        times: tuple[int | None, int | None] = ...,
        keys: Iterable[bytes | None] | None = None,
        newest: int | None = None,
    ) -> Plan:
        """Returns a plan for the records within these ranges and times that have these keys, with the same types.

        With `newest`, only that many with the largest timestamps remain, and their ties. The result has no `losses` or
        `shortfalls`.
        """
    def restrict(
        self,
        ranges: Mapping[int, tuple[int, int]],
        times: tuple[int | None, int | None] = ...,
        keys: Iterable[bytes | None] | None = None,
        newest: int | None = None,
    ) -> Plan:
        """Like `narrow`, but unless this plan has its types, they come from these records and a bounded sample."""
    def look(self, rows: int) -> Plan | None:
        """Returns at least the first rows, with types that fit them and a bounded sample of the other records.

        Returns None if this plan is no more work: it is small, has no more rows, or has its types already.
        """
    def sample(self) -> Plan | None:
        """Like `look(0)`, but this plan still gives the warnings of the sample."""
    def without_values(self, columns: Sequence[str]) -> Plan | None:
        """Returns these columns of the record without inferring the values; None if that saves no work."""
    def changes(self) -> Plan:
        """Returns the same records with all their columns, decoded so that they can be applied to a table."""
    def wrapping_if_needed(self) -> Plan:
        """Reads JSON values as the field `value` if most are not objects. Inference passes this on to later reads."""
    def batches(self) -> TableReader: ...
    def stream(self, requested_schema: object | None, failures: list[Exception]) -> object:
        """Returns the rows as an Arrow C stream. If that fails, it appends the exception to `failures`."""
    def __arrow_c_schema__(self) -> object: ...

@final
class ExportPlan(Plan):
    """A plan with the formats that a table has stored. It recognizes nothing by itself. Internal."""
    def __new__(
        cls,
        topic: str,
        cluster: ClusterOrFiles,
        options: ReadOptions,
        *,
        needs: str | None = None,
        wraps_values: bool = False,
        keeps_encodings: bool = False,
    ) -> Self: ...
    def recognize(self, *, keeps_mixed: bool = False) -> Formats:
        """Recognizes what the options leave open, from a sample of the records.

        If the plan has no values, the whole topic and its subject decide. Raises a `MisuseError` if they are ambiguous.
        With `keeps_mixed`, a mixture of JSON and other values is left undecoded instead.
        """
    def time_of_source(self) -> tuple[int, int] | None:
        """Returns the bounds of the true time in ms, according to the cluster or else to the last records."""
    def first_record_type(self) -> str | None:
        """Reads the type of the first values if the fields are given. Otherwise `inference` has all types."""
    def select(self, columns: Sequence[str] | None) -> ExportPlan: ...
    def changes(self) -> ExportPlan: ...
    def for_table(
        self, inference: Inference | None, stored: TableColumns, columns: Sequence[str], fixed: Sequence[str]
    ) -> ExportPlan:
        """Like `after`, but the `columns` of a table only get types that keep their values. Other values are bad.

        The numbers in the `fixed` columns do not widen. The keys and headers in `stored` count like those of records.
        """
    def with_bad_rows(self, batches: Iterator[TableRows]) -> ExportPlan:
        """Continues the inference of `for_table` with the records in `__value_raw` and `__key_raw` of these rows."""
    def retyping(self, stored: TableColumns, hidden: Sequence[str], is_current: bool) -> Retyping:
        """Returns the conversion of a table to the types of this plan, without its `hidden` columns."""
    def batches(self, *, with_records: bool = False) -> TableReader:
        """Reads the rows, optionally with the columns that `split_bad` needs."""

@final
class Formats:
    """How the keys and values of a topic are read. Internal."""
    @property
    def value_format(self) -> str: ...
    @property
    def key_format(self) -> str: ...
    @property
    def envelope(self) -> str:
        """Is "auto" if the values have none to open."""
    @property
    def wraps_values(self) -> bool:
        """Whether values that are not objects become the field `value`."""
    @property
    def description(self) -> str | None:
        """What `ExportPlan.recognize` has found, for the user; None if the options say so already."""
    @property
    def is_final(self) -> bool:
        """False if the topic has no values or schema yet, so that the formats are only a default."""

@final
class InferredSchema:
    """Fields and their types, from `infer_schema`, `Scan.value_schema` or `Scan.key_schema`. It can be pickled.

    Pass it as `value_schema`, or to anything that reads Arrow schemas, such as `pyarrow.schema`. As a
    `value_schema` it remains a guess: a value that would have changed a type is bad, and a new field is left out with
    one `RuntimeWarning`. `str()` returns it as a DDL string; pass that to read just these fields and ignore others.
    """
    @property
    def names(self) -> list[str]:
        """The names of the fields."""
    @property
    def records(self) -> int:
        """The number of records that it was inferred from; 0 for a schema that was given."""
    @property
    def record_types(self) -> list[str]:
        """The full names of up to 64 record types, sorted. With more than one, a scan has the column `__type`."""
    @property
    def bad_records(self) -> int:
        """The number of these that inference has found bad, without tombstones. Of Avro and Protobuf with a
        registered schema, it only checks the id."""
    @property
    def has_tombstones(self) -> bool:
        """Whether any of these was a tombstone. A scan then has the column `__tombstone`."""
    @classmethod
    def _parse(cls, text: str) -> InferredSchema: ...
    def _sorted(self) -> InferredSchema: ...
    def _in_zone(self, zone: str) -> InferredSchema: ...
    def __arrow_c_schema__(self) -> object: ...
    def _repr_html_(self) -> str: ...
    def __hash__(self) -> int: ...
    def __eq__(self, other: object, /) -> bool: ...
    def __ne__(self, other: object, /) -> bool: ...

@final
class ArrowBatch:
    """Records as Arrow, from `Consumer.poll_arrow`."""
    @property
    def num_rows(self) -> int:
        """The number of records."""
    def __len__(self) -> int: ...
    def _repr_html_(self) -> str: ...
    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object: ...
    def __arrow_c_array__(self, requested_schema: object | None = None) -> tuple[object, object]: ...
    def __arrow_c_schema__(self) -> object: ...

@final
class BackupSnapshot:
    """One state of a backup, as the `cluster` of `scan`, `sql`, `export` and `Topic`. Needs no broker.

    It does not change while the backup continues, and is readable until the backup's retention deletes its objects. It
    can be pickled. A pickle contains the `storage_options`.

    Args:
        location: a directory, or a URL with `s3://`, `gs://`, `az://` or `abfss://`.
        at: selects the last manifest up to this time: a datetime with a time zone, a date (midnight UTC), or text such
            as "2026-07-01T10:15Z". A number selects that manifest. Default: the latest one.
        storage_options: the settings of the object store, as in `scan`.

    Raises:
        MisuseError: there is no backup at `location`, or it has no such manifest.
        StorageError: the store refuses or does not answer, or a manifest is damaged or missing.
    """

    def __new__(
        cls,
        location: str | PathLike[str],
        *,
        at: date | str | int | None = None,
        storage_options: Mapping[str, Any] | None = None,
    ) -> Self: ...
    def __getnewargs_ex__(self) -> tuple[tuple[str], dict[str, Any]]: ...
    @property
    def location(self) -> str:
        """The absolute path or the URL of the backup."""

    @property
    def manifest(self) -> int:
        """The number of the manifest."""

    @property
    def time(self) -> datetime:
        """When the cluster was in this state, in UTC."""

    @property
    def topics(self) -> list[str]:
        """The sorted names of the topics, including deleted ones that the backup still has."""

def is_backup(cluster: ClusterOrFiles) -> bool:
    """Returns whether `cluster` is a snapshot, the URL of a bucket, or a directory with a backup. Internal."""

@final
class Connections:
    """An address whose plans share their connections, and the metadata of their topics. Internal."""
    def __new__(cls, address: str | Sequence[str]) -> Self: ...

@final
class ReaderGroup:
    """The group in which a reader with its own checkpoint shows its position. Internal.

    Its calls return warnings instead of raising errors, and skip what they have done already.
    """
    def __new__(cls, name: str, cluster: Any, config: Mapping[str, Any] | None) -> Self: ...
    @staticmethod
    def default_name(reader: str, location: str) -> str:
        """Returns a name that only depends on the kind of reader, and on the absolute location of its target."""
    @staticmethod
    def check_name(name: str, holds_retention: bool) -> None:
        """Raises a `MisuseError` if a group cannot have this name."""
    def commit(self, stored: dict[str, tuple[str | None, dict[int, int]]], is_last: bool) -> list[str]:
        """Commits the offsets of each topic that still has this id. Only the last call ends a pause after a failure."""
    @property
    def is_failing(self) -> bool:
        """Whether the last commit has failed."""
    def hold_retention(self, topics: dict[str, str | None], expects_more: bool) -> list[str]:
        """Adds the group to `retention.groups` of all topics of the reader, which are given with their ids."""

def selected_topics(existing: list[str], include: list[str], exclude: list[str]) -> list[str]:
    """Returns the topics that a backup with these names and patterns selects. A name need not exist. Internal."""

def topic_ends(
    topics: list[str], cluster: Any, config: Mapping[str, Any] | None, isolation_level: str | None
) -> dict[str, tuple[str | None, dict[int, int]] | Exception]:
    """Returns the id of each topic and the ends of its partitions, or why they are unknown. Internal."""

@final
class ClusterSnapshot:
    """Several topics that were looked up together. Internal.

    A plan that has it as its cluster, with the same `config`, needs no request to find its offsets.

    Args:
        topics: the partitions to look up; None for all of a topic.
    """
    def __new__(
        cls, connections: Connections, topics: dict[str, list[int] | None], config: Mapping[str, Any] | None
    ) -> Self: ...
    @property
    def topics(self) -> dict[str, tuple[str | None, dict[int, tuple[int, int]]]]:
        """The id of each topic that exists, and the first offset and the end of its partitions."""
    def offsets_for_times(self, times: dict[tuple[str, int], int]) -> dict[tuple[str, int], int | None]:
        """Asks for the first offset of each partition whose record has at least this timestamp, in ms."""
    def fetch_ahead(self, ranges: dict[tuple[str, int], tuple[int, int]]) -> None:
        """Fetches the first batches of these ranges together, for the plans that read from their starts."""

@final
class SchemaCache:
    """An argument `schema_registry` whose plans share the schemas that they have fetched. Internal.

    Without `keeps_own`, that only applies to a registry at a URL, which the client settings may name too.
    """
    def __new__(cls, schema_registry: _Registry | None, *, keeps_own: bool = True) -> Self: ...

@final
class SchemaComparison:
    """The registries of the source and the target of a copy. Each is given as a cluster and its options. Internal."""
    def __new__(cls, topic: str, to: str, source: tuple[Any, ReadOptions], target: tuple[Any, ReadOptions]) -> Self: ...
    def first_difference(self, rows: TableRows) -> tuple[str, str | None, str | None] | None:
        """Returns a schema id of these raw records that the registries lack or disagree on, and its schema in each."""

@final
class KeyOrder:
    """Finds a key whose raw records a merge of this many partitions would put into the wrong order. Internal."""
    def __new__(cls, partitions: int) -> Self: ...
    def is_at_risk(self, rows: TableRows) -> bool:
        """Adds records of one partition. Returns whether timestamps decrease and keys fit no partitioner."""
    def first_reversal(self, rows: TableRows) -> list[tuple[int, int]] | None:
        """Adds merged records. Returns the partition and the offset of a record, and of a later but older one."""

def span_of_records(rows: TableRows) -> tuple[int, int, int] | None:
    """Returns the partition of raw records, the offset after the last one, and the oldest timestamp in ms. Internal."""

def bytes_by_partition(rows: TableRows, partitioner: str, count: int) -> list[int]:
    """Returns the bytes of raw records that each partition gets. With the partitioner "" they keep theirs. Internal."""

def merge_records(batches: Sequence[TableRows]) -> tuple[TableRows, list[tuple[TableRows, TableRows]]]:
    """Merges raw records by timestamp until a batch ends. Also returns the taken and the rest of each. Internal."""

def selected_records(rows: TableRows, plan: Plan) -> TableRows:
    """Returns those of the raw records that match the `filter` and the `search` of a plan. Internal."""

def variants_from_json(rows: object) -> TableRows:
    """Returns the columns `value` and `metadata` of Spark's variants for the column `json`. Internal."""

def variants_to_json(rows: object) -> TableRows:
    """Returns the column `json` for the columns `value` and `metadata` of Spark's variants. Internal."""

def pinned(cluster: ClusterOrFiles, storage_options: Mapping[str, Any] | None = None) -> Any:
    """Returns what all plans of one query read: the latest snapshot of a backup, or `Connections`. Internal."""

def topic_names(cluster: Any, config: Mapping[str, Any] | None, isolation_level: str | None = None) -> list[str]:
    """Returns the names of the topics of a cluster or a stopped broker, without the internal ones. Internal."""

def has_registry_url(cluster: Any, config: Mapping[str, Any] | None) -> bool:
    """Returns whether the client settings, or a file that they name, have `schema.registry.url`. Internal."""

def first_rows(data: _ArrowData, count: int) -> list[tuple[str, list[bytes | str | None]]]:
    """Returns the first rows by column: bytes as they are, and other values as JSON text. Internal, for notebooks."""

def forget_inferences() -> None:
    """Makes the next inference read all records again. Internal, for benchmarks and tests."""

def partition_bounds(
    topic: str, cluster: ClusterOrFiles, config: Mapping[str, Any] | None
) -> list[tuple[int, int, int]]:
    """Returns number, first offset and end offset of each partition. Internal, for `headwater._topic`."""

def escape_formulas(csv: bytes) -> bytes:
    """Returns whole rows of CSV with an apostrophe before each text that a spreadsheet would run. Internal."""

def column_of_fields(rows: list[dict[str, Any]], name: str) -> tuple[list[Any], set[type]]:
    """Returns the value of a field in each row, or None, and the types of these values. Internal."""

def next_columns(rows: Iterator[tuple[Any, ...]], count_max: int, length_max: int) -> list[list[Any]]:
    """Returns the columns of the next rows, until their text and bytes are longer than `length_max`. Internal."""

def sha256_prefixes(parts: Sequence[tuple[list[str], int]]) -> list[bytes]:
    """Hashes the texts of each column, and joins that many bytes of the hashes in each row. Internal."""

def sqlite_fingerprints(increasing: list[Any], key: Sequence[list[Any]], columns: Sequence[list[Any]]) -> list[bytes]:
    """Returns the fingerprint of each row, as `connect/_sql/fingerprint.py` describes it. Internal."""

def json_objects(columns: Sequence[tuple[str, list[Any]]], dumps: Callable[[Any], str]) -> list[str]:
    """Returns each row as compact JSON. `dumps` encodes all but text, numbers and constants. Internal."""

def last_places(
    names: list[str], records: list[Record], source_ms: list[int | None], ops: list[str | None]
) -> tuple[list[str], list[str], int, bool]:
    """Returns the sorted names of the keys of some changes, and the `Place` of the last change of each as JSON.

    Also returns how many of these are deletions, and whether a key is in several partitions. Internal.
    """

def sql_type_of_text(text: str) -> str:
    """Returns PostgreSQL's type for a string of plain JSON. Internal."""

def wider_sql_type(column: str, new: str) -> str | None:
    """Returns the type that holds the values of a column and one of the type `new`, or None. Internal."""

def read_records(
    topic: str,
    cluster: ClusterOrFiles,
    ranges: Mapping[int, tuple[int, int]],
    limit: int,
    config: Mapping[str, Any] | None,
) -> dict[int, list[Record]]:
    """Returns the first `limit` records of each range of offsets. Internal, for `headwater._topic`."""

def replica_end_offset(folder: PathLike[str]) -> int | None:
    """Returns the end of the log in a replica's folder, or None if it has none. Internal, for `Cluster.status`."""

def duration_seconds(name: str, duration: Duration) -> float:
    """Converts the argument `name` to seconds. Internal, for `headwater._arguments.durations`."""

_DecodedRow: TypeAlias = tuple[dict[str, Any], dict[str, str], str | None, tuple[str, ...], str | None, int | None]

@final
class RowDecoder:
    """Decodes records for `headwater.connect.RowSink`. The consumer only provides the registry of its cluster."""

    def __new__(cls, consumer: Consumer, topic: str, options: ReadOptions) -> Self: ...
    @property
    def lineages(self) -> dict[str, str]:
        """Which fields of the keys and the values fill which columns, for `resume`."""
    def defaults(self) -> list[tuple[list[str], Any]]:
        """The path of each field of the values that gives older records a default, and that default."""
    def keep_encodings(self) -> None:
        """Leaves the values of a JSON Schema as Kafka Connect has encoded them. Call it before `resume`."""
    def resume(self, lineages: dict[str, str], columns: list[str], *, ignores_case: bool) -> None:
        """Makes renamed fields keep their columns in an existing table. Call it before the first record."""
    @staticmethod
    def has_schema_id(record: Record) -> bool:
        """Returns whether the value names a schema of a registry."""
    def value(self, record: Record, warn: Callable[[str], None]) -> tuple[_DecodedRow, int] | str | None:
        """The attributes of a `Row` after `record`, or the reason why the value is bad, or None if it is null.

        The number is about the memory of the row if the value was compressed, and else 0.
        """
    def key(self, record: Record, warn: Callable[[str], None]) -> tuple[_DecodedRow, int] | str | None:
        """The same for the key."""
    def values(
        self, records: list[Record], warn: Callable[[str], None], inflated_bytes_max: int
    ) -> tuple[list[list[Any]], list[int], list[int]]:
        """A list for each of these attributes, the indexes of null and bad values, and of records with headers.

        Null and bad values have empty rows. The lists end early once the compressed values have reached the limit.
        """
    def other_keys(
        self, records: list[Record], columns: Sequence[tuple[str, list[Any]]], warn: Callable[[str], None]
    ) -> list[int]:
        """The indexes of the keys that are not null, and do not have the same text as the values of these columns."""

@final
class RecordQueues:
    """A queue of records for each partition, from which a sink takes them by timestamp. Internal."""

    def __new__(cls) -> Self: ...
    def stop_at(self, goals: dict[int, int]) -> None:
        """Sets an offset for each partition, before which `take` returns once."""
    def add(self, records: list[Record]) -> None: ...
    def first_offset(self, partition: int) -> int | None: ...
    def take(self, batch: list[Record], count_max: int, bytes_max: int) -> tuple[int | None, int]:
        """Moves records until a queue is empty or at its goal, `batch` has `count_max`, or `bytes_max` have moved.

        Returns the partition of the last record, or None if there was none, and the bytes that have moved.
        """

@final
class TableColumns:
    """Columns from an Arrow schema or from `to_text`. Internal, for `headwater.lake`."""
    def __new__(cls, source: object = None) -> Self: ...
    @property
    def names(self) -> list[str]: ...
    def types(self) -> dict[tuple[str, ...], str]:
        """Returns the type names of the fields of all levels, by their path."""
    def to_text(self) -> str: ...
    def widen(self, records: object) -> TableColumns:
        """Returns the columns of a table that also holds records with this Arrow schema."""
    def distinct(self, earlier: TableColumns | None = None, taken: Sequence[str] | None = None) -> TableColumns:
        """Numbers the names that differ only in case, or are `taken`. The names of an `earlier` result stay."""
    def with_level(self, column: str, source: str, unit: str | None) -> TableColumns:
        """Adds the column that `TableRows.with_level` computes."""
    def with_metadata(self, metadata: dict[str, str]) -> TableColumns: ...
    def pandas_types(self, folders: TableColumns | None = None) -> str:
        """Returns the entry `pandas` for the footer of a Parquet file, whose folders stand for further columns."""
    def with_plain_types(self) -> TableColumns:
        """Returns the columns with strings instead of JSON, and numbers instead of stored durations."""
    def without_wide_decimals(self) -> TableColumns:
        """Returns the columns with `double` instead of decimals of over 38 digits."""
    def without_maps(self) -> TableColumns:
        """Returns the columns with lists of entries instead of maps."""
    def without(self, names: Sequence[str]) -> TableColumns: ...
    def __arrow_c_schema__(self) -> object: ...
    def __eq__(self, other: object, /) -> bool: ...

_BadRecord: TypeAlias = tuple[int, int, bytes | None, bytes | None, list[tuple[str, bytes | None]], str]

@final
class TableRows:
    """A batch of rows. Days are counted from 1970. Internal, for `headwater.lake`."""
    def __new__(cls, rows: object) -> Self: ...
    @property
    def nbytes(self) -> int: ...
    def convert(self, columns: TableColumns, constant: tuple[str, str] | None = None) -> TableRows:
        """Returns the rows with these columns. `constant` fills the column that it names with a text."""
    def renamed(self, columns: TableColumns) -> TableRows:
        """Returns the rows with the names of these columns, which match by position."""
    @property
    def columns(self) -> TableColumns: ...
    def count_bad(self) -> int: ...
    def first_misfit(self) -> tuple[int, int, str] | None:
        """Returns the partition, offset and reason of the first row that was decoded, but does not fit its columns."""
    def places_of_bad(self) -> list[tuple[int, int, int]]:
        """Returns the partition, the offset and the timestamp in ms of each record that `split_bad` returns."""
    def json_texts(self, column: str) -> list[bytes | None]:
        """Returns the values of a column as JSON."""
    def has_lookalikes(self) -> bool:
        """Returns whether a `variant` has a string such as "80", which a file cannot tell from another value."""
    def split_bad(self) -> tuple[TableRows, list[_BadRecord]]:
        """Returns the good rows, and the partition, offset, key, value, headers and error of each other one."""
    def with_level(self, column: str, source: str, unit: str | None) -> TableRows:
        """Adds a column with the hour, day, month or year of `source`; without a unit, a copy of it."""
    def with_constants(self, columns: TableColumns, values: Sequence[bool | int | str]) -> TableRows:
        """Adds or replaces these columns, with one value for each. A date is text."""
    def since(self, column: str, first_day: int) -> TableRows:
        """Leaves out the rows whose time is before this day."""
    def __len__(self) -> int: ...
    def __arrow_c_array__(self, _requested_schema: object = None, /) -> tuple[object, object]: ...

@final
class RowGroups:
    """Rows, grouped by their values in some columns. Groups are numbered from 0. Internal, for `headwater.lake`."""
    def __new__(cls, batches: Sequence[TableRows], columns: Sequence[str]) -> Self: ...
    def values(self, group: int) -> list[bool | int | str | None]:
        """Returns the value of a group in each of the columns. A date is text."""
    def rows(self, group: int) -> TableRows: ...
    def __len__(self) -> int: ...

def canonical_keys(keys: object, *, has_schemas: bool) -> TableRows:
    """Returns the column `key` for a table with one column: bytes that are equal for the keys of one row. Internal."""

def key_columns(keys: object, names: list[str], *, is_exact: bool, is_text: bool) -> TableRows:
    """Returns these fields of the keys in a table with one column, as text. An invalid one is null. Internal."""

def key_frames(keys: object, *, has_schemas: bool) -> TableRows:
    """Returns the bytes with which each result of `canonical_keys` still names its schema, or null. Internal."""

def key_partitions(keys: object, count: int) -> TableRows:
    """Returns the column `partition` for a table with one column: where the producer sends each key. Internal."""

def last_rows(rows: object) -> TableRows:
    """Takes keys, partitions and ranks. Replaces each rank with the index of its key's highest row. Internal."""

def unchanged_fields(rows: object) -> TableRows | None:
    """Marks the values that change events have left out, in the columns that have any. Internal."""

@final
class PlainColumn:
    """Booleans or integers, for any Arrow library or as a list. Internal."""
    def to_list(self) -> list[int]: ...
    def __arrow_c_array__(self, _requested_schema: object = None, /) -> tuple[object, object]: ...

def survive_truncations(
    changes: object, truncations: Sequence[tuple[int, int, int, int]]
) -> tuple[PlainColumn, int | None]:
    """Marks the changes that no truncation undoes. Internal, for `Order`, which describes the arguments.

    Also returns the index of a truncation with the same times as a remaining row of another partition.
    """

def order_changes(
    changes: object, partition_count: int
) -> tuple[PlainColumn, tuple[int, int, int, Literal["ordered", "backward", "tie"]] | None]:
    """Returns the indexes of the changes to apply, in their order. Internal, for `Order`, which describes the table.

    Also returns the most doubtful move of a key: the index of a change, the earlier and the later partition, and what
    their times say.
    """

@final
class FieldFilter:
    """Conditions on fields, as in the console. Internal, for `headwater.lake`."""
    def __new__(cls, text: str) -> Self: ...
    @property
    def conditions(self) -> list[tuple[list[str], str, str, bool]]:
        """The path, the operator and the operand of each, and whether the operand has quotes."""
    @property
    def required_paths(self) -> list[list[str]]:
        """The paths of the fields that have no `?`."""
    def matches(self, keys: Sequence[bytes | None], values: Sequence[bytes | None]) -> list[bool]:
        """Tests records whose keys and values are JSON or plain text."""

@final
class Migration:
    """What new schema versions change in the rows that were exported before them. Internal, for `headwater.lake`."""
    def __new__(cls, before: Inference | None, after: Inference | None) -> Self: ...
    def affects(self, columns: TableColumns) -> bool: ...
    def columns(self, columns: TableColumns) -> TableColumns:
        """Returns the same columns with their new types."""
    def rows(self, rows: TableRows) -> TableRows:
        """Returns the values that a scan would now return. The rows must have all their stored columns."""

@final
class Retyping:
    """Converts the rows of a table to the types of a plan. Internal, for `headwater.lake`."""
    @property
    def columns(self) -> TableColumns: ...
    def rows(self, rows: TableRows) -> TableRows:
        """Converts rows that have all their stored columns, and decodes the bad ones again."""

@final
class TableReader:
    """The batches of a scan, or of a Parquet file whose bytes `read(start, end)` returns. Internal."""
    def __new__(
        cls,
        size: int,
        read: Callable[[int, int], bytes],
        columns: TableColumns,
        rows_max: int,
        rows: tuple[int, int] | None,
    ) -> Self: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> TableRows: ...
    def advance(self) -> tuple[TableRows | None, list[Loss], list[str]]:
        """Returns the next rows or None, and the accepted losses and the warnings that `next` would issue."""

@final
class RecordFields:
    """Where the rows of files have their keys and timestamps. Internal, like the next four, for `headwater._files`."""
    def __new__(
        cls,
        key: str | list[str] | None,
        timestamp: str | None,
        date_order: str | None,
        bytes_max: int,
        bytes_setting: str,
    ) -> Self: ...
    def encode(self, rows: TableRows, rows_before: int) -> FileRecords:
        """Returns the records of typed rows."""
    def times(self, records: FileRecords, name: str) -> list[int | None]:
        """Returns the times in a field, in milliseconds since 1970."""

@final
class FileRecords:
    """The records of some rows of a file."""
    def __len__(self) -> int: ...
    @property
    def nbytes(self) -> int:
        """The size of the values."""
    def row(self, index: int) -> int:
        """Returns the number that a row has in its file, from 1."""
    def record(self, index: int) -> tuple[bytes, bytes | None, int | None]:
        """Returns the value, the key and the timestamp."""
    def problems(self) -> dict[int, HeadwaterError]:
        """Returns what is wrong with the bad rows, by ascending index."""
    def slice(self, start: int, count: int, bytes_max: int | None = None) -> FileRecords: ...
    def table(self, header: tuple[str, str] | None = None) -> TableRows:
        """Returns the columns `value`, `key` and `timestamp`, and with a header also `headers`."""

@final
class TextSplitter:
    """Splits one file of JSON or text into records."""
    def __new__(cls, format: str, fields: RecordFields) -> Self: ...
    def feed(self, data: bytes) -> FileRecords:
        """Returns the rows that end in these bytes. No bytes mark the end of the file."""

_CsvHeader: TypeAlias = tuple[list[str], list[bool], str, bool, list[str]]

@final
class CsvTypes:
    """Chooses the types of CSV columns from all their text fields, and converts these."""
    def __new__(cls, types: dict[str, str], decimal: str | None, null: str | None, fields: RecordFields) -> Self: ...
    def survey(self, header: _CsvHeader, rows: TableRows) -> tuple[int, str] | None:
        """Adds rows. Returns the index and the problem of the first one that has too few or too many fields."""
    def check(self, header: _CsvHeader) -> None:
        """Raises `MisuseError` if a column is ambiguous."""
    def encode(self, header: _CsvHeader, rows: TableRows, rows_before: int) -> FileRecords: ...

@final
class ParquetRows:
    """The batches of any Parquet file, whose bytes `read(start, end)` returns."""
    def __new__(cls, size: int, read: Callable[[int, int], bytes], rows_max: int) -> Self: ...
    @property
    def total(self) -> int: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> TableRows: ...

@final
class TableFile:
    """A Parquet file being written. Internal, for `headwater.lake`."""
    def __new__(
        cls, path: str | PathLike[str], columns: TableColumns, zstd_level: int, threads: int | None = None
    ) -> Self: ...
    def write(self, rows: TableRows) -> int:
        """Appends rows, and returns the estimated size of the file in bytes."""
    def end_row_group(self) -> None:
        """Ends the row group, which frees its memory."""
    def finish(self) -> int:
        """Writes the footer, syncs the file, and returns its size in bytes."""

@final
class CopyJob:
    """A running job of the copier. Internal, for `headwater.copies`."""
    def poll(self) -> str | None:
        """Waits briefly for the end, and then returns the result as JSON, once. It is null after an interruption."""
    def progress(self) -> str:
        """Returns the progress as JSON."""
    def check_stopped(self) -> None:
        """Raises the error of the first partition that has stopped, if there is one."""
    def take_warnings(self) -> list[str]:
        """Returns the warnings since the last call."""
    def request_goal(self) -> int:
        """Asks a following job to catch up, and returns the argument for `has_reached`."""
    def has_reached(self, goal: int) -> bool:
        """Returns whether the job has caught up."""
    def stop(self) -> None:
        """Asks the job to end soon."""

def start_copy(arguments: dict[str, Any], follows: bool) -> CopyJob:
    """Starts a clone or a mirror. Internal, for `headwater.copies`."""

def start_promotion(arguments: dict[str, Any]) -> CopyJob:
    """Starts a promotion. Internal, for `headwater.copies`."""

def start_backup(arguments: dict[str, Any], follows: bool) -> CopyJob:
    """Starts a backup. Internal, for `headwater.copies`."""

def start_backup_check(arguments: dict[str, Any]) -> CopyJob:
    """Starts the check of a backup. Internal, for `headwater.copies`."""

def start_backup_description(arguments: dict[str, Any]) -> CopyJob:
    """Starts to read what a backup holds. Internal, for `headwater.copies`."""

def start_restore(arguments: dict[str, Any]) -> CopyJob:
    """Starts a restore. Internal, for `headwater.copies`."""

def mirror_status(arguments: dict[str, Any]) -> str:
    """Returns the state of mirrors as JSON. Internal, for `headwater.copies`."""

def unlock_topics(arguments: dict[str, Any]) -> list[str]:
    """Makes read-only topics writable. Internal, for `headwater.copies`."""

def connection_settings(cluster: ClusterLike, **config: Any) -> list[tuple[str, str]]:
    """Returns the connection settings in the file that a client with these arguments would read. Internal."""

def consumer_settings(config_file: str) -> list[tuple[str, str]]:
    """Returns the settings that a consumer would take from a file. Internal, for Kafka's scripts in the image."""

def manifest_file(columns: TableColumns, text: str) -> bytes:
    """Returns a Parquet file without rows that has `text` in its footer. Internal, for `headwater.lake`."""

def manifest_text(file: bytes) -> str | None:
    """Returns the text in such a file, or None if the file is damaged. Internal, for `headwater.lake`."""

def provide(load: Callable[[str], object]) -> None:
    """Sets the function that returns the Python module for a role. Internal, for `headwater._provided`."""

def set_stop_check(check: Callable[[], object] | None) -> None:
    """Sets a function that the waits of this thread call regularly, and that ends them by raising. Internal."""

def is_bucket_url(location: str) -> bool:
    """Returns whether a location has the scheme of an object store. Internal."""

@final
class BucketClient:
    """Makes single requests below the URL of a bucket. Internal, for `headwater.lake`."""

    def __new__(cls, location: str, options: Mapping[str, Any] | None) -> Self: ...
    def unused_tag(self) -> str:
        """Returns a tag of the right form that no object has."""

    def download(self, key: str, start: int, end: int | None) -> tuple[bytes, int, str]:
        """Returns `content[start:end]`, the size and the tag of an object. A positive `start` needs an `end`."""

    def names(self, folder: str, start: str) -> list[str]:
        """Returns the objects and folders in a folder whose names begin with `start`."""

    def paths(self, folder: str) -> list[str]:
        """Returns the keys at any depth below a folder."""

    def create(self, key: str, content: bytes) -> None:
        """Writes a new object, or raises `FileExistsError`."""

    def replace(self, key: str, content: bytes, tag: str | None) -> None:
        """Writes an object. Raises `FileExistsError` if it lacks the given tag."""

    def upload(self, key: str, local: str | PathLike[str]) -> None:
        """Writes an object with the content of a file."""

    def copy(self, key: str, to: str) -> None:
        """Copies an object, or raises `FileNotFoundError`."""

    def delete(self, key: str) -> None:
        """Deletes an object if it exists."""

def exchange_paths(one: str | PathLike[str], other: str | PathLike[str]) -> None:
    """Exchanges two paths atomically. Internal, for `headwater.lake`."""

@final
class FileLock:
    """The lock that a broker has on its data directory. Raises `StorageError`. Internal, for `Cluster`."""
    def __new__(cls, path: str | PathLike[str]) -> Self: ...
    def release(self) -> None:
        """Releases the lock, unless this is a forked child."""

@final
class FolderLock:
    """A lock on a folder that creates no file in it. Errors are an `OSError`. Internal, for `headwater.lake`."""
    @staticmethod
    def try_acquire(path: str | PathLike[str]) -> FolderLock | None:
        """Returns None if this or another process has the lock."""
    def is_at(self, path: str | PathLike[str]) -> bool:
        """Returns whether the path leads to the locked folder, and not to one that has replaced it."""
    def release(self) -> None:
        """Releases the lock, unless this is a forked child."""

def write_file(path: str | PathLike[str], content: bytes) -> None:
    """Replaces the content of a file atomically and durably, through the file `PATH.tmp`. Internal."""

def sync_path(path: str | PathLike[str]) -> None:
    """Makes the content of a file, or the names in a directory, durable. Internal."""

def is_held_code(code: int, paths: Sequence[str | PathLike[str]]) -> bool:
    """Returns whether an error code of the system means that another program has one of the files open. Internal."""

def is_linux() -> bool:
    """Returns whether the features that only Linux has are used. Internal."""

def volume_kind(path: str | PathLike[str]) -> Literal["disk", "shared"] | None:
    """Returns whether a directory is on a device of this machine, or others may mount it. None: unknown. Internal."""

def local_time_zone() -> str | None:
    """Returns the name of this machine's time zone, such as `Europe/Berlin`, or None if it has none."""

def run_cli(arguments: Sequence[str]) -> int | tuple[str, str]:
    """Runs the `headwater` command and returns its exit code."""
