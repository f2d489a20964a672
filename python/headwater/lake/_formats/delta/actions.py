"""Computes the parts of an entry in the log of a Delta table: the protocol, statistics, and packed last records."""

from __future__ import annotations

import json
import math
import re
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import chain
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headwater.errors import MisuseError
from headwater.lake._formats.shared.arrow import bounds
from headwater.lake._formats.shared.layout import JsonType
from headwater.lake._tables.files import NewFile

BOUND_LENGTH_MAX = 64
STATISTICS_PROPERTY = "delta.dataSkippingStatsColumns"
MAPPING = "columnMapping"
NAIVE_TIMESTAMP = re.compile(r'"(type|elementType|keyType|valueType)"\s*:\s*"timestamp_ntz"')
# The features of the protocol that the versions 2 to 6 of writers add.
FEATURES_BY_VERSION = [
    ["appendOnly", "invariants"],
    ["checkConstraints"],
    ["changeDataFeed", "generatedColumns"],
    [MAPPING],
    ["identityColumns"],
]
# The features that this writer supports, unless `RULES` finds that the table uses them.
WRITER_FEATURES = {
    *chain.from_iterable(FEATURES_BY_VERSION),
    *("allowColumnDefaults", "deletionVectors", "domainMetadata", "inCommitTimestamp", "timestampNtz"),
    *("typeWidening", "vacuumProtocolCheck", "variantType"),
}
# The properties of a table or of a column, as `NAME=VALUE`, that a writer would have to enforce or compute.
RULES = re.compile(
    r"delta\.(constraints\.|invariants=|generationExpression=|identity\.|columnMapping\.mode=(name|id)"
    r"|enableInCommitTimestamps=true)|CURRENT_DEFAULT=",
    re.I,
)
Action = dict[str, Any]


def packed_record(record: str | None, offset: int) -> dict[str, int]:
    """Packs a last record into the versions of two `txn` actions, where 0 means none.

    The first has the distance of the record from `offset`, and its checksum. The second has its trace.
    """
    if not record:
        return {":record": 0, ":trace": 0}
    last_offset, checksum, *traces = record.split("-")
    distance = offset - int(last_offset)
    is_packable = 0 < distance < 1 << 31
    return {
        ":record": distance << 32 | int(checksum, 16) if is_packable else 0,
        ":trace": int(traces[0], 16) if traces else 0,
    }


def unpacked_record(offset: int, record: int, trace: int | None) -> str:
    distance = record >> 32
    checksum = record & 0xFFFF_FFFF
    text = f"{offset - distance}-{checksum:08x}"
    return f"{text}-{trace:x}" if trace else text


def check_features(table_name: str, protocol: Action, metadata: Action) -> None:
    """Raises a `MisuseError` if a table asks its writers for something that the exporter cannot do."""
    if unknown := {*protocol.get("writerFeatures", ())} - WRITER_FEATURES:
        raise MisuseError(
            f"the table `{table_name}` has the feature `{min(unknown)}`, which the exporter lacks",
            hint="remove it with `ALTER TABLE … DROP FEATURE`, or export to another table",
        )
    schema = json.loads(metadata.get("schemaString", "{}"))
    properties = [*metadata.get("configuration", {}).items(), *_column_properties(schema)]
    rules = [name for name, value in properties if RULES.match(f"{name}={value}")]
    if rules:
        raise MisuseError(
            f"the table `{table_name}` has `{rules[0]}`, which the exporter cannot apply to its rows",
            hint="remove it, or export to another table",
        )


def _column_properties(type: JsonType) -> Iterator[tuple[str, Any]]:
    if isinstance(type, dict):
        yield from type.get("metadata", {}).items()
        for child in [*type.get("fields", ()), *(type.get(key) for key in ("type", "elementType", "valueType"))]:
            yield from _column_properties(child)


def needed_protocol(old: Action, metadata: Action) -> Action:
    """Returns the protocol that the columns need. A table keeps its other features."""
    old = old or {"minReaderVersion": 1, "minWriterVersion": 2}
    if not NAIVE_TIMESTAMP.search(metadata["schemaString"]) or "timestampNtz" in old.get("writerFeatures", ()):
        return old
    implied = chain.from_iterable(FEATURES_BY_VERSION[: old["minWriterVersion"] - 1])
    # Column mapping is a feature of readers too, so both versions must imply it.
    writer = old.get("writerFeatures", [name for name in implied if name != MAPPING or old["minReaderVersion"] > 1])
    reader = old.get("readerFeatures", [MAPPING] if MAPPING in writer else [])
    return {
        "minReaderVersion": 3,
        "minWriterVersion": 7,
        "readerFeatures": [*reader, "timestampNtz"],
        "writerFeatures": [*writer, "timestampNtz"],
    }


def file_statistics(file: NewFile, schema: pa.Schema, metadata: Action) -> str:
    """Returns the bounds of the columns that the table names, which its owner can change."""
    names = {name.strip(" `") for name in metadata["configuration"].get(STATISTICS_PROPERTY, "").split(",")}
    found: dict[str, list[Any]] = {field.name: rest for field, *rest in bounds(file, schema) if field.name in names}
    for field in schema:
        if field.name in names - found.keys() and not (pa.types.is_nested(field.type) or field.type == pa.binary()):
            with pq.ParquetFile(file.local) as local:
                values = local.read([field.name])[0]
            if pa.types.is_temporal(field.type):
                values = values.cast(pa.int32() if field.type == pa.date32() else pa.int64())
            low, high = pc.min_max(values).as_py().values()
            # `min_max` skips NaN, which Spark sorts above all numbers.
            has_nan = pa.types.is_floating(field.type) and pc.any(pc.is_nan(values)).as_py()
            found[field.name] = [low, math.nan if has_nan else high, values.null_count]
    lows = {}
    highs = {}
    nulls = {}
    are_tight = True
    for name, (low, high, null_count) in found.items():
        nulls[name] = null_count
        type = schema.field(name).type
        # JSON has no infinite numbers.
        if all(each is not None and (not isinstance(each, float) or math.isfinite(each)) for each in (low, high)):
            lows[name] = _bound(low, type, is_upper=False)
            highs[name] = _bound(high, type, is_upper=True)
            # Tight bounds round a time down to milliseconds, and deltalake would then skip rows.
            are_tight &= not (pa.types.is_timestamp(type) and high % 1000)
    statistics = {"numRecords": file.rows, "minValues": lows, "maxValues": highs, "nullCount": nulls}
    return json.dumps(statistics if are_tight else statistics | {"tightBounds": False})


def _bound(raw: Any, type: pa.DataType, *, is_upper: bool) -> Any:
    """Returns a bound in its JSON form. Dates and times come as integers."""
    if isinstance(raw, str):
        bound = raw[:BOUND_LENGTH_MAX]
        if is_upper and len(raw) > BOUND_LENGTH_MAX:
            # The highest character keeps a shortened bound above the value.
            bound += chr(sys.maxunicode)
        return bound
    if not pa.types.is_temporal(type):
        return f"{raw:f}" if pa.types.is_decimal(type) else raw
    # The text form only has milliseconds, and the years 1 to 9999.
    epoch = datetime(1970, 1, 1)
    rounding_micros = 999 if is_upper else 0
    since = timedelta(raw) if type == pa.date32() else timedelta(microseconds=raw + rounding_micros)
    moment = epoch + min(max(since, datetime.min - epoch), datetime.max - epoch)
    if type == pa.date32():
        return moment.date().isoformat()
    text = moment.isoformat(timespec="milliseconds")
    return f"{text}Z" if type.tz else text
