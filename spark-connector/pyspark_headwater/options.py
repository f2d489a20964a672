"""The options of the source and the sink, and their parsing. docs/reference/spark-options.md describes them."""

from __future__ import annotations

import re
from collections import UserDict
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Flag, auto
from pathlib import PureWindowsPath
from typing import Any

from pyspark_headwater.cores import THREADS_MAX
from pyspark_headwater.errors import OptionError, import_headwater, warn
from pyspark_headwater.formats import (
    FORMATS,
    METADATA_COLUMNS,
    OPTIONAL_COLUMNS,
    SIMPLE_FORMATS,
    VALUE_FORMATS,
    Decoding,
    key_type,
)
from pyspark_headwater.kafka_settings import PREFIX, SECURITY, SETTINGS, consumer_settings, producer_settings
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
from pyspark_headwater.secrets import REGISTRY, STORAGE, registry_settings, storage_options
from pyspark_headwater.subscription import Subscription, subscription


class Use(Flag):
    """The kinds of queries that an option applies to."""

    BATCH = auto()
    STREAM = auto()
    WRITE = auto()
    READ = BATCH | STREAM


#: The options that only typed reads have.
_NEED_A_FORMAT = (
    *("valueSchema", "valueSample", "badRows", "keyFormat", "keySchema", "schemaInference"),
    *("envelope", "csvDelimiter", "includeColumns", "includeMetadata", "timeZone"),
)
#: The options that a read with `lake` cannot follow, because its tables decide the types and the tasks.
_NOT_WITH_LAKE = (
    *("valueSchema", "keySchema", "valueSample", "timeZone", "minPartitions", "maxRecordsPerPartition"),
    *("startingOffsetsByTimestamp", "endingOffsetsByTimestamp"),
)
_NAMES = {
    Use.READ | Use.WRITE: (
        *("kafka.bootstrap.servers", "kafka.config.file", "includeHeaders", "valueFormat"),
        *(f"schemaRegistry.{name}" for name in ("url", "user", "password", "https.ca.location")),
        *("schemaRegistry.proxy.host", "schemaRegistry.proxy.port"),
    ),
    Use.READ: (
        *("subscribe", "subscribePattern", "assign", "failOnDataLoss", "groupIdPrefix", "kafka.group.id"),
        *("startingOffsets", "startingTimestamp", "startingOffsetsByTimestamp", "startingOffsetsByTimestampStrategy"),
        *("minPartitions", "maxRecordsPerPartition", "threads"),
        *("kafkaConsumer.pollTimeoutMs", "fetchOffset.numRetries", "fetchOffset.retryIntervalMs"),
        *_NEED_A_FORMAT,
    ),
    Use.BATCH: (
        *("endingOffsets", "endingTimestamp", "endingOffsetsByTimestamp", "grace"),
        *("backup", "backupAt", "lake", "catalog"),
    ),
    Use.STREAM: ("maxOffsetsPerTrigger", "minOffsetsPerTrigger", "maxTriggerDelay"),
    Use.WRITE: ("topic", "partitionColumn"),
}
#: The queries that each option applies to.
OPTIONS = {name: use for use, names in _NAMES.items() for name in names}

#: Options that Spark itself adds.
_SPARK_OPTIONS = {"checkpointlocation", "queryname"}
#: An unknown option with this similarity to a known one, from 0 to 1, counts as a misspelling.
_MISSPELLING_SIMILARITY = 0.85
#: The prefixes of the options that Headwater's clients check.
_PASSED_ON = (*(PREFIX + start for start in SECURITY), STORAGE, f"{REGISTRY}ssl.", f"{REGISTRY}bearer.auth.")


class Options(UserDict[str, str]):
    """Ignores the case of names. Spark does that by itself, but Sail and `load` do not."""

    def __setitem__(self, name: str, value: str) -> None:
        self.data[name.lower()] = value

    def __getitem__(self, name: str) -> str:
        return self.data[name.lower()]

    def __contains__(self, name: object) -> bool:
        return str(name).lower() in self.data


@dataclass(frozen=True)
class LakeOptions:
    """Where the exported tables of a batch are."""

    location: str
    catalog: str | None
    storage_options: Mapping[str, str] | None = field(repr=False)  # may hold keys

    @classmethod
    def parse(cls, options: Mapping[str, str]) -> LakeOptions | None:
        """Returns None without the option `lake`."""
        if "lake" not in options:
            if "catalog" in options:
                raise OptionError("option catalog needs the option lake")
            return None
        for name in _NOT_WITH_LAKE:
            if name in options:
                raise OptionError(f"options lake and {name} exclude each other")
        return cls(options["lake"], options.get("catalog"), storage_options(options) or None)


@dataclass(frozen=True)
class ReadOptions:
    """The validated options of a read. `None` means that an option was not given."""

    #: Empty for a backup.
    bootstrap: str
    #: The `headwater.copies.BackupSnapshot` of a backup.
    snapshot: Any
    lake: LakeOptions | None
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
    schema_inference: bool
    bad_rows: str | None
    decoding: Decoding

    @property
    def infers_values(self) -> bool:
        """Whether `valueSchema` leaves fields to inference."""
        from headwater._integration import is_partial

        return self.value_schema is None or is_partial(self.value_schema)

    @property
    def inferred_parts(self) -> list[str]:
        """Those of `"value"` and `"key"` whose types come from the records or from their registered schemas."""
        decoding = self.decoding
        parts = []
        has_value_types = decoding.value_definition or not self.infers_values
        if self.value_format not in (None, *SIMPLE_FORMATS) and not has_value_types:
            parts.append("value")
        has_key_types = decoding.key_definition or self.key_schema
        if decoding.key_format not in (None, *SIMPLE_FORMATS) and not has_key_types:
            parts.append("key")
        return parts

    @classmethod
    def parse(cls, options: Mapping[str, str], use: Use) -> ReadOptions:
        """Parses the options of a batch or streaming read.

        Args:
            use: `Use.BATCH`, `Use.STREAM`, or `Use.READ` if it is not known yet which of them.

        Raises:
            OptionError: an option is missing, not supported or has an invalid value.
        """
        # Spark imports this package even where headwater and pyarrow are missing.
        from headwater._integration import is_definition

        from pyspark_headwater.zones import checked_zone

        _check_use(options, use)
        strategy = _one_of(options, "startingOffsetsByTimestampStrategy", ("error", "latest"))
        default_start: Bound = Latest() if Use.STREAM in use else Earliest()
        definition = options["valueSchema"] if is_definition(options.get("valueSchema", "")) else None
        keys = options.get("keySchema", "")
        read = cls(
            bootstrap="" if "backup" in options else _bootstrap(options),
            snapshot=snapshot_of(options),
            lake=LakeOptions.parse(options),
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
            schema_inference=_flag(options, "schemaInference", default=False),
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
        minimum = self.min_offsets_per_trigger
        maximum = self.max_offsets_per_trigger
        if minimum is not None and maximum is not None and minimum > maximum:
            raise OptionError(
                f"option minOffsetsPerTrigger ({minimum}) must not exceed maxOffsetsPerTrigger ({maximum})"
            )
        for name in (*_NEED_A_FORMAT, "schemaRegistry.url"):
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
            OptionError: an option is missing, not supported or has an invalid value.
        """
        _check_use(options, Use.WRITE)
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


def check_names(options: Mapping[str, str]) -> None:
    """Warns of unknown options, which spark-sql-kafka ignores too.

    Raises:
        OptionError: one of them looks like a misspelling.
    """
    if "provider" in options:
        # Spark sets this option only for catalog tables. Without this check, the error would be about missing options.
        raise OptionError(
            "catalog tables are not supported, because Spark passes their options only when the table is created",
            hint="use CREATE TEMPORARY VIEW … USING headwater OPTIONS (…)",
        )
    spellings = {name.lower(): name for name in OPTIONS} | {PREFIX + name: PREFIX + name for name in SETTINGS}
    for name in map(str.lower, options):
        if name in spellings or name in _SPARK_OPTIONS or name.startswith(_PASSED_ON):
            continue
        # A setting without its prefix, such as `group.id`, is no typo: tutorials have them, and Spark ignores them.
        is_bare_setting = PREFIX + name in spellings
        import_headwater()
        from headwater._integration import nearest

        similar = nearest(name, spellings, similarity_min=_MISSPELLING_SIMILARITY)
        if similar and not is_bare_setting:
            raise OptionError(f"option {name} is unknown", hint=f"did you mean {spellings[similar]}?")
        warn(f"ignoring the unknown option {name}")


def _check_use(options: Mapping[str, str], use: Use) -> None:
    for name in ("backup", "lake"):
        if name in options and Use.BATCH not in use:
            raise OptionError(f"option {name} is for batch reads", hint="use it with `spark.read`")
    for name in _NAMES[Use.BATCH]:
        if name in options and use == Use.STREAM:
            raise OptionError(f"option {name} is for batch reads, because a stream has no end")


def snapshot_of(options: Mapping[str, str]) -> Any:
    """Returns the `headwater.copies.BackupSnapshot` that the options select; None without the option `backup`."""
    if "backup" not in options:
        if "backupAt" in options:
            raise OptionError("option backupAt needs the option backup")
        if storage_options(options) and "lake" not in options:
            raise OptionError("options storage.* need the option backup or lake")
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
    global_time = f"{side}Timestamp"
    times = f"{side}OffsetsByTimestamp"
    offsets = f"{side}Offsets"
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
