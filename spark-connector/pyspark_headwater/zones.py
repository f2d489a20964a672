"""The time zone of the Spark session. As in `from_json`, it applies to times in JSON values without a zone."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pyarrow as pa
from pyspark import TaskContext

__all__ = ["driver_zone", "in_zone", "session_zone"]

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
    local = os.environ.get("TZ", "").removeprefix(":")
    return local or str(Path("/etc/localtime").resolve()).partition("/zoneinfo/")[2] or "UTC"


def session_zone(default: str) -> str:
    """Returns the time zone of the session that started the current task, as named by Arrow.

    Args:
        default: the result of `driver_zone` on the driver.
    """
    task = TaskContext.get()
    # Spark sends the session's settings with every task, but only explicitly set ones.
    settings = (lambda name: None) if task is None else task.getLocalProperty
    jvm_zone = re.search(r"-Duser\.timezone=([^\s'\"]+)", settings("spark.driver.extraJavaOptions") or "")
    return arrow_zone_name(settings("spark.sql.session.timeZone") or (jvm_zone[1] if jvm_zone else default))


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
