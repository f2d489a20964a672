"""The options of the source and the sink, and their parsing.

docs/reference/spark-options.md is generated from the table `OPTIONS`. Options that are not in the table are errors,
with the nearest name as a hint. (spark-sql-kafka silently ignores misspelt options.)
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, Flag, auto
from pathlib import PureWindowsPath
from typing import Any

from pyspark_headwater.cores import THREADS_MAX
from pyspark_headwater.errors import OptionError, import_headwater
from pyspark_headwater.formats import FORMATS, METADATA_COLUMNS, OPTIONAL_COLUMNS, VALUE_FORMATS, Decoding, key_type
from pyspark_headwater.kafka_settings import PREFIX, consumer_settings, producer_settings
from pyspark_headwater.offsets import (
    EARLIEST,
    LATEST,
    AtOffsets,
    AtTime,
    AtTimes,
    Bound,
    Earliest,
    Latest,
    partition_numbers,
)
from pyspark_headwater.planning import SHARED_TASK_RECORDS
from pyspark_headwater.secrets import REGISTRY, STORAGE, registry_settings, storage_options
from pyspark_headwater.subscription import Subscription, subscription


class Use(Flag):
    """The kinds of queries that an option applies to."""

    BATCH = auto()
    STREAM = auto()
    WRITE = auto()
    READ = BATCH | STREAM


class Relation(Enum):
    """How an option compares with the option of spark-sql-kafka."""

    SAME = "same"
    DIFFERENT = "different"
    REJECTED = "rejected"
    ADDED = "added"


@dataclass(frozen=True)
class Option:
    """A row of the table; `note` describes the difference, or why the option is rejected."""

    name: str
    use: Use
    default: str
    meaning: str
    relation: Relation = Relation.SAME
    note: str = ""


_NEGATIVE_TIME = (
    "Negative times are rejected; spark-sql-kafka passes them to the brokers, where -1 means the end of a partition "
    "and -2 its beginning."
)

_ONE_OF_THREE = "none; set exactly one of `subscribe`, `subscribePattern`, `assign`"

OPTIONS = (
    Option(
        "kafka.bootstrap.servers",
        Use.READ | Use.WRITE,
        "required, except with `backup`",
        "Addresses of brokers, `host:port` separated by commas.",
    ),
    Option(
        "backup",
        Use.BATCH,
        "none",
        "[Reads a backup](../guides/read-backups.md#spark) instead of a cluster: the URL of a bucket, or a directory "
        "on all machines. `kafka.isolation.level` then defaults to `read_committed`.",
        Relation.ADDED,
    ),
    Option(
        "backupAt",
        Use.BATCH,
        "the latest manifest at `load()`",
        "The state of the backup at a time, such as `2026-07-01T10:15Z`, or at the manifest with this number.",
        Relation.ADDED,
    ),
    Option(
        "storage.*",
        Use.BATCH,
        "the variables and the login of the cloud on each machine",
        "The [settings of the store](stores.md) of `backup`, such as `storage.account_name`. Write a key as "
        "`storage.secret.account_key`, so that Spark hides it.",
        Relation.ADDED,
    ),
    Option("subscribe", Use.READ, _ONE_OF_THREE, "Topics to read, separated by commas."),
    Option(
        "subscribePattern",
        Use.READ,
        _ONE_OF_THREE,
        "A Java regular expression. Reads all topics whose name contains a match (use `^…$` for whole names), except "
        "internal ones.",
        Relation.DIFFERENT,
        "Intersections and unions of character classes (`[a-z&&[^b]]`) and Unicode properties are not supported.",
    ),
    Option("assign", Use.READ, _ONE_OF_THREE, 'Partitions to read, `{"topic": [0, 1]}`.'),
    Option(
        "startingOffsets",
        Use.READ,
        "`earliest` in batch, `latest` in streams",
        'Where to start: `earliest`, `latest` (streams only), or `{"topic": {"0": 17, "1": -2}}` with an offset for '
        "every partition; -2 is the earliest and -1 the latest offset. A stream only uses it on its first start and "
        "then continues from its checkpoint. Partitions that are added later are read from their beginning. The "
        "`endOffset` of a progress report is a valid value.",
        Relation.DIFFERENT,
        "`latest` can begin [a few seconds before](#where-latest-begins) `start()`; in spark-sql-kafka it begins a "
        "moment after it.",
    ),
    Option(
        "endingOffsets",
        Use.BATCH,
        "`latest`",
        "Where to stop: `latest`, or an (exclusive) offset for every partition; -1 is the latest.",
    ),
    Option(
        "startingTimestamp",
        Use.READ,
        "none",
        "A batch reads the records with this timestamp or a later one, in milliseconds since 1970. A stream starts "
        "each partition at the first such record, and reads all records after it. Overrides "
        "`startingOffsetsByTimestamp` and `startingOffsets`.",
        Relation.DIFFERENT,
        f"In a batch, spark-sql-kafka also returns older records that follow the first match. {_NEGATIVE_TIME}",
    ),
    Option(
        "endingTimestamp",
        Use.BATCH,
        "none",
        "Read the records with an earlier timestamp. Overrides `endingOffsetsByTimestamp` and `endingOffsets`.",
        Relation.DIFFERENT,
        "Reads each partition to its end, unless you set `grace`; spark-sql-kafka stops at the first newer record, and "
        f"so misses late ones. {_NEGATIVE_TIME}",
    ),
    Option(
        "grace",
        Use.BATCH,
        "no limit",
        "How far a record may be behind the newest one before it in its partition, such as `5m`. A read with an ending "
        "time then stops once the records are this much newer than that time, and can miss those that came later.",
        Relation.ADDED,
    ),
    Option(
        "startingOffsetsByTimestamp",
        Use.READ,
        "none",
        'Like `startingTimestamp`, with a time for every partition: `{"topic": {"0": 1700000000000}}`. Overrides '
        "`startingOffsets`.",
        Relation.DIFFERENT,
        _NEGATIVE_TIME,
    ),
    Option(
        "endingOffsetsByTimestamp",
        Use.BATCH,
        "none",
        "Like `endingTimestamp`, with a time for every partition. Overrides `endingOffsets`.",
        Relation.DIFFERENT,
        _NEGATIVE_TIME,
    ),
    Option(
        "startingOffsetsByTimestampStrategy",
        Use.READ,
        "`error`",
        "What to do with a partition that has no record at or after the starting time: `error`, or `latest` to start "
        "at its end.",
    ),
    Option(
        "minPartitions",
        Use.READ,
        "none",
        "Minimum number of tasks. Partitions with many records are split into several tasks.",
        Relation.DIFFERENT,
        "Exact if there are enough records, while spark-sql-kafka only approximates it. Without it, partitions with "
        f"few records in a micro-batch share a task, up to {SHARED_TASK_RECORDS:,} records in total; in "
        "spark-sql-kafka each partition has its own task.",
    ),
    Option(
        "maxRecordsPerPartition",
        Use.READ,
        "none",
        "Maximum number of offsets that one task reads. Larger ranges are split into several tasks.",
        Relation.DIFFERENT,
        "Always applies; in batch reads, spark-sql-kafka ignores it unless `minPartitions` exceeds the number of "
        "partitions.",
    ),
    Option(
        "threads",
        Use.READ,
        "the cores of an executor divided by the number of tasks, but at least `spark.task.cpus`",
        "The threads that decompress and decode the records of one task, and that infer the fields on the driver "
        f"(there by default one for each core). Up to {THREADS_MAX}. The rows and their order do not depend on it.",
        Relation.ADDED,
    ),
    Option(
        "maxOffsetsPerTrigger",
        Use.STREAM,
        "none",
        "Maximum number of offsets per batch, shared in proportion to the partitions' backlogs, at least one each.",
        Relation.DIFFERENT,
        "0 is rejected; in spark-sql-kafka it reads nothing. Needs Spark 4.2; earlier versions do not pass the start "
        "of a batch to Python sources, so the option is rejected there.",
    ),
    Option(
        "minOffsetsPerTrigger",
        Use.STREAM,
        "none",
        "Wait until this many new offsets are available, but no longer than `maxTriggerDelay`.",
        Relation.DIFFERENT,
        "Needs Spark 4.2. Ignored with `Trigger.AvailableNow`, which never waits for new records.",
    ),
    Option(
        "maxTriggerDelay",
        Use.STREAM,
        "`15m`",
        "Maximum wait for `minOffsetsPerTrigger`, such as `30s` or `1h30m`. A number is milliseconds.",
        Relation.DIFFERENT,
        "Needs Spark 4.2.",
    ),
    Option(
        "failOnDataLoss",
        Use.READ,
        "`true`",
        "Whether a query fails if records were deleted before it read them (retention, a deleted topic, offsets out of "
        "range). With `false` it logs a warning with the offsets, and reads the remaining records.",
    ),
    Option(
        "includeHeaders",
        Use.READ | Use.WRITE,
        "`false`",
        "Whether reads return a column `headers`, which is null for records without headers. Writes always use a "
        "column `headers` if there is one.",
    ),
    Option(
        "groupIdPrefix",
        Use.READ,
        "`spark-kafka-source`",
        "Prefix of the consumer group's name.",
        Relation.DIFFERENT,
        "Accepted but ignored, because tasks do not join a group.",
    ),
    Option(
        "kafka.group.id",
        Use.READ,
        "none",
        "A stream [commits the offsets](#progress-and-lag) of its finished batches to this consumer group, so that its "
        "lag can be seen. Batch reads ignore it.",
        Relation.DIFFERENT,
        "The query does not join the group; spark-sql-kafka commits nothing.",
    ),
    Option(
        "kafkaConsumer.pollTimeoutMs",
        Use.READ,
        "`spark.network.timeout`",
        "How long a task waits for records.",
        Relation.DIFFERENT,
        "Accepted but ignored; `kafka.default.api.timeout.ms` limits how long a broker may be unreachable.",
    ),
    Option(
        "fetchOffset.numRetries",
        Use.READ,
        "`3`",
        "How often a stream tries to fetch the offsets of a batch. Each attempt can take "
        "`kafka.default.api.timeout.ms`.",
        Relation.DIFFERENT,
        "Batch reads, and new streams that have not reached their cluster yet, make one attempt.",
    ),
    Option(
        "fetchOffset.retryIntervalMs",
        Use.READ,
        "`1000`",
        "Wait between these attempts, in milliseconds.",
    ),
    Option(
        "topic",
        Use.WRITE,
        "none",
        "The topic of all rows. Overrides the column `topic`; required if there is no such column.",
    ),
    Option(
        "partitionColumn",
        Use.WRITE,
        "`partition` if there is no `valueFormat`",
        "The column with the partition of each row, such as `__partition`. Without one, the key chooses the partition.",
        Relation.ADDED,
    ),
    Option(
        "kafka.*",
        Use.READ | Use.WRITE,
        "Kafka's",
        "Settings of Kafka's consumer and producer, including those for [TLS and SASL](../guides/secured-clusters.md).",
        Relation.DIFFERENT,
        "Settings that only tune the Java client are ignored. Unknown settings and Kerberos are rejected.",
    ),
    Option(
        "kafka.config.file",
        Use.READ | Use.WRITE,
        "none",
        "Path of a `client.properties` file on the driver and every executor, which keeps passwords out of the job. "
        "Reads take only the settings of connections from it.",
        Relation.ADDED,
    ),
    Option(
        "kafka.auto.offset.reset, kafka.enable.auto.commit, kafka.interceptor.classes, kafka.key.deserializer, "
        "kafka.value.deserializer",
        Use.READ,
        "",
        "Rejected, as by spark-sql-kafka.",
        Relation.REJECTED,
        "Spark stores the offsets, and keys and values are binary.",
    ),
    Option(
        "kafka.key.serializer, kafka.value.serializer",
        Use.WRITE,
        "",
        "Rejected, as by spark-sql-kafka.",
        Relation.REJECTED,
        "Keys and values are strings or binary.",
    ),
    Option(
        "kafka.partitioner.class, kafka.interceptor.classes, kafka.transactional.id",
        Use.WRITE,
        "",
        "Rejected; spark-sql-kafka accepts them.",
        Relation.REJECTED,
        "They need Java classes or a transaction. Set the column `partition` to choose partitions.",
    ),
    Option(
        "valueFormat",
        Use.READ | Use.WRITE,
        "none",
        "`json`, `avro`, `protobuf`, `json-schema` or `auto`: reads replace the column `value` with one typed column "
        "per field; JSON that is not an object gives a typed column `value`. `csv` reads a line with the columns of "
        "`valueSchema`. `string`, `short`, `int`, `long`, `float` and `double` read what the serializers of Kafka "
        "write. Writes (`json` or `avro`) encode each column as a field. The [columns](#columns) of the record begin "
        "with `__`.",
        Relation.ADDED,
    ),
    Option(
        "valueSchema",
        Use.READ,
        "inferred",
        "The fields of the values, such as `carrier string, delay long`. With `, ...` at its end, the other "
        "fields are inferred. Without it and without `.schema(…)`, all are "
        "inferred at `load()`, from the registered schemas and [the selected records](#columns). A later field is left "
        "out, with a warning. For records without a registry: "
        "the text of an `.avsc` or `.proto` file, or its path on all machines.",
        Relation.ADDED,
    ),
    Option("keyFormat", Use.READ, "none", "Decodes the column `__key`, with the same formats.", Relation.ADDED),
    Option(
        "keySchema",
        Use.READ,
        "inferred",
        "Like `valueSchema`, for the keys. It can also be a single type, such as `long`.",
        Relation.ADDED,
    ),
    Option(
        "includeColumns",
        Use.READ,
        "`__type` if there are several record types",
        "[Optional columns](#columns) to add, separated by commas.",
        Relation.ADDED,
    ),
    Option(
        "includeMetadata",
        Use.READ,
        "`false`",
        "Whether a typed read has the topic, the partition, the offset and the time of each record.",
        Relation.ADDED,
    ),
    Option(
        "timeZone",
        Use.READ,
        "that of the session",
        "The zone of [times without a zone](#time-zones), such as `Asia/Tokyo`.",
        Relation.ADDED,
    ),
    Option(
        "envelope",
        Use.READ,
        "JSON that is encoded twice is opened",
        "`connect` or `debezium`: reads the row inside each value. `none` reads each value as it is.",
        Relation.ADDED,
    ),
    Option("csvDelimiter", Use.READ, "`,`", "The character between the fields of `csv`.", Relation.ADDED),
    Option(
        "schemaRegistry.url",
        Use.READ | Use.WRITE,
        "the registry of the cluster",
        "The URL of another schema registry. For reads, it can be `glue://REGION`.",
        Relation.ADDED,
    ),
    Option(
        "schemaRegistry.user, schemaRegistry.password",
        Use.READ | Use.WRITE,
        "none",
        "The login at that registry.",
        Relation.ADDED,
    ),
    Option(
        "schemaRegistry.bearer.auth.*, schemaRegistry.https.ca.location",
        Use.READ | Use.WRITE,
        "none",
        "A token for that registry, or [a source of tokens](security.md#schema-registries), instead of a password.",
        Relation.ADDED,
    ),
    Option(
        "schemaRegistry.proxy.host, schemaRegistry.proxy.port",
        Use.READ | Use.WRITE,
        "`HTTPS_PROXY` or `HTTP_PROXY`",
        "An HTTP proxy for that registry and the issuer of its tokens.",
        Relation.ADDED,
    ),
    Option(
        "schemaRegistry.ssl.*",
        Use.READ | Use.WRITE,
        "the system's CAs",
        "[TLS settings](security.md) for that registry, such as `schemaRegistry.ssl.ca.location` for its own "
        "CA. Files must exist on the driver and on every executor.",
        Relation.ADDED,
    ),
    Option(
        "valueSample",
        Use.READ,
        "all selected records",
        "The number of records of each topic to infer the fields from.",
        Relation.ADDED,
    ),
    Option(
        "badRows",
        Use.READ,
        "`column` if inference finds bad values or the schema has one of its columns, otherwise `fail`; a stream with "
        "inferred fields [continues with a warning](#columns)",
        "What to do with values that do not fit the schema: `fail` reports topic, partition and offset; `column` sets "
        "the bad fields to null, and keeps the value in a column `__value_raw`, with the reason in `__value_error`.",
        Relation.ADDED,
    ),
)

#: Options that Spark itself adds.
_SPARK_OPTIONS = {"checkpointlocation", "queryname"}
_KNOWN = {name.lower(): replace(option, name=name) for option in OPTIONS for name in option.name.split(", ")}
#: The prefixes of the options that Headwater's clients check.
_PASSED_ON = (PREFIX, STORAGE, f"{REGISTRY}ssl.", f"{REGISTRY}bearer.auth.")
_NEED_A_FORMAT = (
    *("valueSchema", "valueSample", "badRows", "keyFormat", "keySchema"),
    *("envelope", "csvDelimiter", "includeColumns", "includeMetadata", "timeZone", "schemaRegistry.url"),
)


@dataclass(frozen=True)
class ReadOptions:
    """The validated options of a read. `None` means that an option was not given."""

    #: Empty for a backup.
    bootstrap: str
    #: The `headwater.copies.BackupSnapshot` of a backup.
    snapshot: Any
    settings: dict[str, str] = field(repr=False)  # may hold passwords
    group: str | None
    subscription: Subscription
    start: Bound
    end: Bound
    grace_ms: int | None
    fail_on_data_loss: bool
    include_headers: bool
    min_partitions: int | None
    max_records_per_partition: int | None
    threads: int | None
    max_offsets_per_trigger: int | None
    min_offsets_per_trigger: int | None
    max_trigger_delay_ms: int
    offset_attempts: int
    offset_retry_ms: int
    value_format: str | None
    value_schema: str | None
    key_schema: str | None
    include_columns: tuple[str, ...]
    time_zone: str | None
    value_sample: int | None
    bad_rows: str | None
    decoding: Decoding

    @property
    def infers_values(self) -> bool:
        """Whether `valueSchema` leaves fields to inference."""
        from headwater._integration import is_partial

        return self.value_schema is None or is_partial(self.value_schema)

    @property
    def scan_settings(self) -> dict[str, str]:
        """The settings for `headwater.scan`, by default with the isolation level of spark-sql-kafka for a cluster."""
        return {"isolation_level": "read_committed" if self.snapshot else "read_uncommitted", **self.settings}

    @classmethod
    def parse(cls, options: Mapping[str, str], use: Use) -> ReadOptions:
        """Parses the options of a batch or streaming read.

        Args:
            use: `Use.BATCH`, `Use.STREAM`, or `Use.READ` if it is not known yet which of them.

        Raises:
            OptionError: an option is missing, unknown, not supported or has an invalid value.
        """
        # Spark imports this package even where headwater and pyarrow are missing.
        from headwater._integration import is_definition

        from pyspark_headwater.zones import checked_zone

        _check_known(options, use)
        strategy = _one_of(options, "startingOffsetsByTimestampStrategy", ("error", "latest"))
        default_start: Bound = Latest() if Use.STREAM in use else Earliest()
        definition = options["valueSchema"] if is_definition(options.get("valueSchema", "")) else None
        keys = options.get("keySchema", "")
        read = cls(
            bootstrap="" if "backup" in options else _bootstrap(options),
            snapshot=snapshot_of(options),
            settings=consumer_settings(options),
            group=options.get("kafka.group.id", "").strip() or None,
            subscription=subscription(options),
            start=_bound(options, "starting", default_start, fallback=strategy == "latest"),
            end=_bound(options, "ending", Latest(), fallback=True),
            grace_ms=_grace_ms(options),
            fail_on_data_loss=_flag(options, "failOnDataLoss", default=True),
            include_headers=_flag(options, "includeHeaders", default=False),
            min_partitions=_count(options, "minPartitions"),
            max_records_per_partition=_count(options, "maxRecordsPerPartition"),
            threads=_count(options, "threads"),
            max_offsets_per_trigger=_count(options, "maxOffsetsPerTrigger"),
            # 0 means no minimum, as in spark-sql-kafka.
            min_offsets_per_trigger=_count(options, "minOffsetsPerTrigger", minimum=0) or None,
            max_trigger_delay_ms=_duration_ms(options, "maxTriggerDelay", "15m"),
            offset_attempts=_count(options, "fetchOffset.numRetries", minimum=0, default=3),
            offset_retry_ms=_count(options, "fetchOffset.retryIntervalMs", minimum=0, default=1000),
            value_format=_one_of(options, "valueFormat", VALUE_FORMATS),
            value_schema=None if definition else options.get("valueSchema"),
            key_schema=key_type(keys) if keys and not is_definition(keys) else None,
            include_columns=_included_columns(options),
            time_zone=checked_zone(options["timeZone"]) if "timeZone" in options else None,
            value_sample=_count(options, "valueSample"),
            bad_rows=_one_of(options, "badRows", ("fail", "column")),
            decoding=Decoding(
                value_definition=definition,
                key_format=_one_of(options, "keyFormat", FORMATS),
                key_definition=keys if is_definition(keys) else None,
                envelope=_one_of(options, "envelope", ("none", "connect", "debezium")),
                csv_delimiter=options.get("csvDelimiter"),
                registry=registry_settings(options),
            ),
        )
        read._validate(options, use)
        return read

    def _validate(self, options: Mapping[str, str], use: Use) -> None:
        if (self.threads or 0) > THREADS_MAX:
            raise OptionError(f"option threads ({self.threads}) must not exceed {THREADS_MAX}")
        minimum, maximum = self.min_offsets_per_trigger, self.max_offsets_per_trigger
        if minimum is not None and maximum is not None and minimum > maximum:
            raise OptionError(
                f"option minOffsetsPerTrigger ({minimum}) must not exceed maxOffsetsPerTrigger ({maximum})"
            )
        for name in _NEED_A_FORMAT:
            if self.value_format is None and name in options:
                raise OptionError(f"option {name} needs valueFormat=json or another format")
        if "keySchema" in options and self.decoding.key_format is None:
            raise OptionError("option keySchema needs keyFormat=json or another format")
        if self.value_sample is not None and not self.infers_values:
            raise OptionError("option valueSample has no effect with valueSchema")
        if self.grace_ms is not None and not isinstance(self.end, (AtTime, AtTimes)):
            raise OptionError("option grace needs endingTimestamp or endingOffsetsByTimestamp")
        if use == Use.BATCH:
            self._validate_batch()

    def _validate_batch(self) -> None:
        if isinstance(self.start, Latest):
            raise OptionError(
                "option startingOffsets=latest leaves a batch nothing to read", hint="use it with `readStream`"
            )
        if isinstance(self.end, Earliest):
            raise OptionError("option endingOffsets=earliest leaves a batch nothing to read")
        _check_not_empty(self.start, LATEST)
        _check_not_empty(self.end, EARLIEST)
        if isinstance(self.start, AtTime) and isinstance(self.end, AtTime) and self.start.ms > self.end.ms:
            raise OptionError(f"option startingTimestamp ({self.start.ms}) is after endingTimestamp ({self.end.ms})")


@dataclass(frozen=True)
class WriteOptions:
    """The validated options of a write."""

    bootstrap: str
    settings: Mapping[str, str] = field(repr=False)  # may hold passwords
    topic: str | None
    partition_column: str | None
    value_format: str | None
    registry: dict[str, str] | None = field(repr=False)

    @classmethod
    def parse(cls, options: Mapping[str, str]) -> WriteOptions:
        """Parses the options of a write.

        Raises:
            OptionError: an option is missing, unknown, not supported or has an invalid value.
        """
        _check_known(options, Use.WRITE)
        _flag(options, "includeHeaders", default=False)
        topic = options.get("topic")
        return cls(
            bootstrap=_bootstrap(options),
            settings=producer_settings(options),
            topic=None if topic is None else topic.strip(),
            partition_column=options.get("partitionColumn"),
            value_format=_one_of(options, "valueFormat", ("json", "avro")),
            registry=registry_settings(options),
        )


def _included_columns(options: Mapping[str, str]) -> tuple[str, ...]:
    metadata = METADATA_COLUMNS if _flag(options, "includeMetadata", default=False) else ()
    return (*_some_of(options, "includeColumns", OPTIONAL_COLUMNS), *metadata)


def _check_known(options: Mapping[str, str], use: Use) -> None:
    if "provider" in {name.lower() for name in options}:
        # Spark sets this option only for catalog tables. Without this check, the error would be about missing options.
        raise OptionError(
            "catalog tables are not supported, because Spark passes their options only when the table is created",
            hint="use CREATE TEMPORARY VIEW … USING headwater OPTIONS (…)",
        )
    if "backup" in options and Use.BATCH not in use:
        raise OptionError("option backup is for batch reads", hint="use it with `spark.read`")
    for name in options:
        lower = name.lower()
        if lower in _SPARK_OPTIONS or lower.startswith(_PASSED_ON):
            continue
        if lower == "path":
            raise OptionError("set the topic with the option subscribe (reading) or topic (writing), not with a path")
        option = _KNOWN.get(lower)
        if option is None:
            similar = difflib.get_close_matches(lower, _KNOWN, n=1)
            hint = (
                f"did you mean {_KNOWN[similar[0]].name}?"
                if similar
                else "see docs/reference/spark-options.md for all options"
            )
            raise OptionError(f"option {name} is unknown", hint=hint)
        if use == Use.STREAM and use not in option.use and option.use & Use.BATCH:
            raise OptionError(f"option {option.name} is for batch reads, because a stream has no end")


def snapshot_of(options: Mapping[str, str]) -> Any:
    """Returns the `headwater.copies.BackupSnapshot` that the options select; None without the option `backup`."""
    if "backup" not in options:
        if "backupAt" in options:
            raise OptionError("option backupAt needs the option backup")
        if storage_options(options):
            raise OptionError("options storage.* need the option backup")
        return None
    if "kafka.bootstrap.servers" in options:
        raise OptionError("options backup and kafka.bootstrap.servers exclude each other")
    return import_headwater().copies.BackupSnapshot(
        options["backup"], at=options.get("backupAt"), storage_options=storage_options(options)
    )


def _bootstrap(options: Mapping[str, str]) -> str:
    bootstrap = options.get("kafka.bootstrap.servers", "").strip()
    if not bootstrap:
        raise OptionError("option kafka.bootstrap.servers is required, for example localhost:9092")
    if (
        bootstrap.startswith(("s3://", "gs://", "az://", "abfss://", "file://", "/", "."))
        or PureWindowsPath(bootstrap).is_absolute()
    ):
        raise OptionError("option kafka.bootstrap.servers expects host:port", hint="the option backup reads a backup")
    return bootstrap


def _bound(options: Mapping[str, str], side: str, default: Bound, *, fallback: bool) -> Bound:
    global_time, times, offsets = f"{side}Timestamp", f"{side}OffsetsByTimestamp", f"{side}Offsets"
    if global_time in options:
        text = options[global_time].strip()
        if not text.isdecimal():
            raise OptionError(f'option {global_time} expects milliseconds since 1970, got "{text}"')
        return AtTime(global_time, int(text), fallback)
    if times in options:
        return AtTimes(times, partition_numbers(times, options[times], minimum=0), fallback)
    text = options.get(offsets, "").strip()
    if not text and offsets not in options:
        return default
    if text.lower() == "earliest":
        return Earliest()
    if text.lower() == "latest":
        return Latest()
    return AtOffsets(offsets, partition_numbers(offsets, text, minimum=EARLIEST))


def _check_not_empty(bound: Bound, mark: int) -> None:
    if isinstance(bound, AtOffsets):
        for (topic, partition), offset in bound.offsets.items():
            if offset == mark:
                word = "latest" if mark == LATEST else "earliest"
                raise OptionError(
                    f"option {bound.option}: {mark} ({word}) leaves nothing of {topic}-{partition} to read"
                )


def _flag(options: Mapping[str, str], name: str, *, default: bool) -> bool:
    text = options.get(name)
    if text is None:
        return default
    if text.strip().lower() not in ("true", "false"):
        raise OptionError(f'option {name} expects true or false, got "{text}"')
    return text.strip().lower() == "true"


def _count(options: Mapping[str, str], name: str, *, minimum: int = 1, default: int | None = None) -> Any:
    text = options.get(name)
    if text is None:
        return default
    if not text.strip().isdecimal() or int(text) < minimum:
        raise OptionError(f'option {name} expects a whole number, {minimum} or more, got "{text}"')
    return int(text)


def _one_of(options: Mapping[str, str], name: str, allowed: tuple[str, ...]) -> str | None:
    text = options.get(name)
    if text is None:
        return None
    if text.strip().lower() not in allowed:
        raise OptionError(f'option {name} expects {" or ".join(allowed)}, got "{text}"')
    return text.strip().lower()


def _some_of(options: Mapping[str, str], name: str, allowed: tuple[str, ...]) -> tuple[str, ...]:
    spellings = {each.lower(): each for each in allowed}
    chosen = dict.fromkeys(options.get(name, "").lower().replace(",", " ").split())
    if not chosen.keys() <= spellings.keys():
        raise OptionError(f'option {name} expects some of {", ".join(allowed)}, got "{options[name]}"')
    return tuple(spellings[each] for each in chosen)


#: The units that only spark-sql-kafka has. There, a number without a unit is milliseconds.
_SPARK_UNITS_MS = {"": 1, "us": 0.001, "min": 60_000}


def _duration_ms(options: Mapping[str, str], name: str, default: str) -> int:
    from headwater._integration import milliseconds

    text = options.get(name, default)
    compact = text.lower().replace(" ", "")
    if found := re.fullmatch(r"(\d+(?:\.\d+)?)(|us|min)", compact):
        return int(float(found[1]) * _SPARK_UNITS_MS[found[2]])
    try:
        return milliseconds(name, compact)
    except ValueError:
        raise OptionError(f'option {name} expects a time with a unit, such as 30s or 15m, got "{text}"') from None


def _grace_ms(options: Mapping[str, str]) -> int | None:
    text = options.get("grace")
    if text is None:
        return None
    # A bare number would be seconds in `headwater.scan`, and milliseconds in the other options of Spark.
    if not text.strip()[-1:].isalpha():
        raise OptionError(f'option grace expects a time with a unit, such as 30s or 15m, got "{text}"')
    return _duration_ms(options, "grace", text)
