"""The statistics of a new file in a Delta table, by which readers skip it."""

from __future__ import annotations

import json
import math
import sys
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headwater.lake._formats.shared.bounds import Bounds, footer_bounds
from headwater.lake._tables.files import NewFile

BOUND_LENGTH_MAX = 64
STATISTICS_PROPERTY = "delta.dataSkippingStatsColumns"


def file_statistics(file: NewFile, schema: pa.Schema, properties: Mapping[str, str]) -> str:
    """Returns the statistics of the columns in `STATISTICS_PROPERTY`, which the owner of the table can change."""
    names = {name.strip(" `") for name in properties.get(STATISTICS_PROPERTY, "").split(",")}
    found = {name: bounds for name, bounds in footer_bounds(file, schema).items() if name in names}
    for field in schema:
        if field.name in names - found.keys() and not (pa.types.is_nested(field.type) or field.type == pa.binary()):
            found[field.name] = _computed_bounds(file, field)
    lows = {}
    highs = {}
    are_tight = True
    for name, (low, high, _) in found.items():
        type = schema.field(name).type
        # JSON has no infinite numbers.
        if all(each is not None and (not isinstance(each, float) or math.isfinite(each)) for each in (low, high)):
            lows[name] = _bound(low, type, is_upper=False)
            highs[name] = _bound(high, type, is_upper=True)
            # Tight bounds round a time down to milliseconds, and deltalake would then skip rows.
            are_tight &= not (pa.types.is_timestamp(type) and high % 1000)
    nulls = {name: bounds.null_count for name, bounds in found.items()}
    statistics = {"numRecords": file.rows, "minValues": lows, "maxValues": highs, "nullCount": nulls}
    return json.dumps(statistics if are_tight else statistics | {"tightBounds": False})


def _computed_bounds(file: NewFile, field: pa.Field) -> Bounds:
    with pq.ParquetFile(file.local) as local:
        values = local.read([field.name])[0]
    if pa.types.is_temporal(field.type):
        values = values.cast(pa.int32() if field.type == pa.date32() else pa.int64())
    low, high = pc.min_max(values).as_py().values()
    # `min_max` skips NaN, which Spark sorts above all numbers.
    has_nan = pa.types.is_floating(field.type) and pc.any(pc.is_nan(values)).as_py()
    return Bounds(low, math.nan if has_nan else high, values.null_count)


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
