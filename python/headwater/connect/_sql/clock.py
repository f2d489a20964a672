"""Finds the values of a time column that the clock of the database has passed and will not show again.

A source that read a later value would skip all rows that are written until then. So the limit is the earliest time
that the clock can still show. That is the current time, except in the hour before local clocks go back: the limit then
stays at the start of the hour that will be repeated.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

from headwater.connect._sql.database import MARK, Database, quote, quote_table
from headwater.connect._sql.postgres import Postgres
from headwater.errors import ConfigError

# The groups are the separator and the offset.
TIME_TEXT = re.compile(r"\d{4}-\d\d-\d\d(?:([ T])\d\d:\d\d(?::\d\d(?:\.\d+)?)? ?(Z|[+-]\d\d:\d\d)?)?")
_PER_SECOND = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
# How far to look ahead for a change of the clocks. No zone sets them back by more than this.
_AHEAD_MINUTES = 180
_TIMESTAMPTZ = 1184
_TIMESTAMP = 1114
_DATE = 1082
_INTEGERS = (20, 23)


class Clock:
    """`zone` and `unit` are the settings `time_zone` and `time_unit` of the source."""

    def __init__(self, database: Database, table: str, column: str, zone: str | None, unit: str | None) -> None:
        self._database = database
        self._column = quote(column)
        self._zone = zone
        self._unit = unit
        self._type = database.columns(table)[column]
        # For a domain, this is the OID of its base type.
        self._oid = database.execute(f"select {self._column} from {quote_table(table)} limit 0").description[0][1]
        if not isinstance(database, Postgres):
            try:
                self._rules = ZoneInfo(zone) if zone else UTC
            except (LookupError, ValueError, OSError):
                raise ConfigError("unknown `time_zone`", hint='use a name such as "Europe/Berlin"') from None
        elif zone and self._oid not in (_TIMESTAMP, _DATE):
            raise ConfigError(f"`time_zone` needs a `timestamp` or `date` column, but `{column}` is `{self._type}`")
        if zone and unit:
            raise ConfigError("`time_zone` has no effect together with `time_unit`")

    def passed(self, examples: Iterable[Any]) -> tuple[str, list[Any]]:
        """Returns a condition for the rows that may be read now, and its parameters.

        SQLite has no type for times, so `examples` of the column's values tell whether it holds times.
        """
        database = self._database
        column = self._column
        if self._unit:
            sql = "select extract(epoch from clock_timestamp())"
            now = database.value(sql) if isinstance(database, Postgres) else time.time()
            # PostgreSQL also rounds the time when it stores it as an integer.
            limit = now * _PER_SECOND[self._unit]
            return f"{column} <= {MARK}", [round(limit) if self._oid in _INTEGERS else limit]
        if isinstance(database, Postgres):
            return self._in_postgres(database)
        if not any(isinstance(value, str) and TIME_TEXT.fullmatch(value) for value in examples):
            return "true", []
        now = time.time()
        coming = [now, *(now - now % 60 + 60 * minutes for minutes in range(1, _AHEAD_MINUTES))]
        local = min(datetime.fromtimestamp(each, self._rules).replace(tzinfo=None) for each in coming)
        limit = f"case when substr({column}, 12) glob '*[Z+-]*' then {MARK} else {MARK} end"
        utc = datetime.fromtimestamp(now, UTC)
        return f"julianday({column}) <= julianday({limit})", [utc.isoformat(), local.isoformat()]

    def _in_postgres(self, database: Postgres) -> tuple[str, list[Any]]:
        if self._oid not in (_TIMESTAMPTZ, _TIMESTAMP, _DATE):
            return "true", []
        # Our session uses UTC, and `reset_val` is the zone of the database. The cast rounds as an insert does.
        zone = f"coalesce({MARK}, (select reset_val from pg_settings where name = 'TimeZone'))"
        coming = "greatest(now(), date_trunc('minute', now()) + minutes * interval '1 minute')"
        sql = f"""select min({coming} at time zone {zone})::{self._type}::text
            from generate_series(0, {_AHEAD_MINUTES}) as minutes"""
        limit = database.value(sql, "UTC" if self._oid == _TIMESTAMPTZ else self._zone)
        return f"{self._column} <= {MARK}", [limit]
