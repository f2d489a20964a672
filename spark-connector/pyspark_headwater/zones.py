"""The time zone of the Spark session. As in `from_json`, it applies to times in JSON values without a zone.

A Python source learns the settings of the session only from the properties of a task. Spark leaves them out if the
DataFrame is read as an RDD (`.rdd`, `foreach`, `toJSON`). The zone is then unknown, and is never guessed.

Nothing else has it (checked with Spark 4.2): the workers that run `load()` and plan the read get no time zone, and
under an RDD the settings of the task's Python runner have the zone of the executor's machine.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator

import pyarrow as pa
from pyspark import TaskContext

from pyspark_headwater.errors import OptionError, import_headwater

#: Java's short names (`ZoneId.SHORT_IDS`), which Spark accepts in addition to those of the IANA database.
_SHORT_NAMES = {
    "EST": "-05:00",
    "HST": "-10:00",
    "MST": "-07:00",
    "ACT": "Australia/Darwin",
    "AET": "Australia/Sydney",
    "AGT": "America/Argentina/Buenos_Aires",
    "ART": "Africa/Cairo",
    "AST": "America/Anchorage",
    "BET": "America/Sao_Paulo",
    "BST": "Asia/Dhaka",
    "CAT": "Africa/Harare",
    "CNT": "America/St_Johns",
    "CST": "America/Chicago",
    "CTT": "Asia/Shanghai",
    "EAT": "Africa/Addis_Ababa",
    "ECT": "Europe/Paris",
    "IET": "America/Indiana/Indianapolis",
    "IST": "Asia/Kolkata",
    "JST": "Asia/Tokyo",
    "MIT": "Pacific/Apia",
    "NET": "Asia/Yerevan",
    "NST": "Pacific/Auckland",
    "PLT": "Asia/Karachi",
    "PNT": "America/Phoenix",
    "PRT": "America/Puerto_Rico",
    "PST": "America/Los_Angeles",
    "SST": "Pacific/Guadalcanal",
    "VST": "Asia/Ho_Chi_Minh",
}
_OFFSET = re.compile(r"(?:UTC|GMT|UT)?([+-])(\d{1,2})(?::?(\d{1,2}))?(?::?(\d{2}))?")


def driver_zone() -> str:
    """Returns the local time zone, which is Spark's default for a session. Call it on the driver's machine."""
    from headwater._integration import local_time_zone

    variables = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "SPARK_SUBMIT_OPTS", "_JAVA_OPTIONS")
    local = _jvm_zone(map(os.environ.get, variables)) or os.environ.get("TZ", "").removeprefix(":")
    return local or local_time_zone() or "UTC"


def session_zone(default: str) -> str | None:
    """Returns the time zone of the session that started the current task, as named by Arrow; None if unknown.

    Args:
        default: the result of `driver_zone` on the driver.
    """
    task = TaskContext.get()
    if task is None or task.getLocalProperty("spark.sql.execution.id") is None:
        return None
    # The properties contain only the settings that were set explicitly.
    jvm_zone = _jvm_zone(task.getLocalProperty(f"spark.driver.{kind}JavaOptions") for kind in ("default", "extra"))
    return arrow_zone_name(task.getLocalProperty("spark.sql.session.timeZone") or jvm_zone or default)


def _jvm_zone(options: Iterable[str | None]) -> str | None:
    found = re.findall(r"-Duser\.timezone=['\"]?([^\s'\"]+)", " ".join(filter(None, options)))
    return found[-1] if found else None


def checked_zone(zone: str) -> str:
    """Returns Arrow's name for the option `timeZone`, or raises an `OptionError`."""
    headwater = import_headwater()
    name = arrow_zone_name(zone.strip())
    try:
        # A scan connects on first use, so this only checks the type.
        headwater.scan("-", "127.0.0.1:9092", value_format="json", value_schema={"at": pa.timestamp("us", name or "?")})
    except headwater.errors.MisuseError:
        raise OptionError(f'option timeZone expects a zone such as Asia/Tokyo or +09:00, got "{zone}"') from None
    return name


def arrow_zone_name(zone: str) -> str:
    """Converts a Java time zone name: `UTC+3` becomes `+03:00`."""
    offset = _OFFSET.fullmatch(zone)
    if offset is None:
        return _SHORT_NAMES.get(zone, zone)
    sign, hours, minutes, seconds = offset.groups(default="0")
    name = f"{sign}{int(hours):02}:{int(minutes):02}"
    return name if int(seconds) == 0 else f"{name}:{seconds}"


def in_zone(kind: pa.DataType, zone: str) -> pa.DataType:
    """Replaces UTC, the time zone of Spark's `timestamp`, in every timestamp type in `kind`."""

    def inside(field: pa.Field) -> pa.Field:
        return field.with_type(in_zone(field.type, zone))

    if pa.types.is_timestamp(kind) and kind.tz == "UTC":
        return pa.timestamp(kind.unit, zone)
    if pa.types.is_struct(kind):
        return pa.struct([inside(field) for field in kind])
    if pa.types.is_map(kind):
        return pa.map_(kind.key_type, inside(kind.item_field))
    if pa.types.is_list(kind):
        return pa.list_(inside(kind.value_field))
    return kind


def instants(table: pa.Table) -> list[pa.Array]:
    """Returns all timestamps of a table as numbers, including nested ones."""

    def inside(array: pa.Array) -> Iterator[pa.Array]:
        if pa.types.is_timestamp(array.type):
            yield array.cast(pa.int64())
        elif pa.types.is_struct(array.type):
            for child in array.flatten():
                yield from inside(child)
        elif pa.types.is_nested(array.type):
            yield from inside(array.values)

    found: list[pa.Array] = []
    for column in table.columns:
        found += inside(column.combine_chunks())
    return found
