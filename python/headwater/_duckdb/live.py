"""`headwater.watch_sql`: the result of a query, or a chart of it, that follows its topics."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Mapping, Sequence
from os import PathLike
from typing import Any, Unpack

from headwater._arguments.durations import Duration, seconds
from headwater._clients.read_options import ReadOptions, TableOptions, accepts
from headwater._clients.types import ClusterLike
from headwater._display import html, notebook, record_tables
from headwater._duckdb.script import words
from headwater._duckdb.session import sql
from headwater._headwater import Plan, SchemaCache, has_registry_url, is_backup, pinned, topic_names
from headwater._live.charts import draw_chart
from headwater._live.view import TIMEOUT_MS, LiveView, Picture
from headwater._runtime.clients import Clients
from headwater.errors import MisuseError, QueryError

SHOWN_ROWS = 20
# A query that reads a clock or a file has new results without new records. So every query runs again after this
# many seconds, or after this multiple of its duration if that is longer.
IDLE_SECONDS = 2.0
IDLE_FACTOR = 20
NUMBERS = re.compile(r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL\([\d, ]*\)")


@accepts(TableOptions)
def watch_sql(
    query: str,
    cluster: ClusterLike,
    *,
    chart: Callable[..., Any] | None = None,
    interval: Duration = 1,
    tables: Mapping[str, Any] | None = None,
    params: Sequence[Any] | Mapping[str, Any] | None = None,
    lake: str | PathLike[str] | Sequence[str | PathLike[str]] | None = None,
    sample: int | None = None,
    grace: Duration | None = None,
    **options: Unpack[TableOptions],
) -> LiveView:
    """Shows the result of a query below a notebook's cell, and runs it again when its topics get new records.

    Experimental: it may change in any release.

    Each run reads the topics as `headwater.sql` does. After a run, the view rests at least four times as long as
    that took, so a slow query refreshes less often. Without new records, it runs every two seconds, or rests 20 times
    as long as it took, so `ago` and `now` move on. It waits for topics that do not exist yet, or are empty.

    Args:
        query, cluster, tables, params, lake, sample, grace, options: as in `headwater.sql`.
        chart: a function that makes a picture from the result, which is a relation as `headwater.sql` returns it. With
            a second parameter, it gets new axes of Matplotlib to draw on: `lambda rows, axes: rows.df().plot(ax=axes)`.
            Otherwise it returns anything that a notebook displays. Default: a table of the first 20 rows.
        interval: the shortest time between two runs, in seconds or as text such as "5s".

    Raises:
        QueryError: the first run fails, although its topics have records. Later errors appear in the view.
    """
    if chart is not None and not callable(chart):
        raise MisuseError(
            f"`chart` expects a function, got {type(chart).__name__}", hint="write `lambda rows, axes: …`"
        )
    if not isinstance(query, str):
        raise MisuseError(f"`query` expects SQL, got {query!r}", hint="the query comes first, then the cluster")
    arguments = {"tables": tables, "params": params, "lake": lake, "sample": sample, "grace": grace, **options}
    registry = options.get("schema_registry")
    # A topic in `tables` can belong to another cluster, which does not share the registry of the client settings.
    is_in_settings = not tables and not is_backup(cluster) and has_registry_url(cluster, options.get("config"))
    if registry is not None or is_in_settings:
        # Otherwise each run would connect to the registry, and fetch the same schemas again.
        arguments["schema_registry"] = SchemaCache(registry)
    rest = seconds("interval", interval, 0.1)
    watched = _Query(query, cluster, chart, arguments)
    return LiveView(watched.draw, rest, is_due=watched.is_due)._start()


def _has_no_records(ranges: Mapping[int, tuple[int, int]]) -> bool:
    return all(start == end for start, end in ranges.values())


class _Query:
    def __init__(self, text: str, cluster: Any, chart: Callable[..., Any] | None, options: dict[str, Any]) -> None:
        self._text = text
        self._cluster = pinned(cluster, options.get("storage_options"))
        self._chart = chart
        self._options = options
        config = {"default_api_timeout_ms": TIMEOUT_MS, **(options.get("config") or {})}
        self._config = Clients(cluster, config).for_scans
        # Look for marimo now, because only the thread of the cell can detect it.
        self._marimo = notebook.marimo()
        # The id and the offsets of each topic at the last look.
        self._offsets = self._look_up()
        self._due_at = 0.0
        self._took = 0.0

    def is_due(self) -> bool:
        before = self._offsets
        self._offsets = self._look_up()
        return self._offsets != before or time.monotonic() >= self._due_at

    def draw(self) -> Picture:
        began = time.monotonic()
        picture = self._run()
        ended = time.monotonic()
        # One slow run does not count, such as the first, which imports libraries.
        usual = min(self._took, ended - began)
        self._took = ended - began
        self._due_at = ended + max(IDLE_SECONDS, IDLE_FACTOR * usual)
        return picture

    def _run(self) -> Picture:
        began = time.monotonic()
        try:
            result = sql(self._text, self._cluster, **self._options)
        except QueryError as error:
            # Records may have arrived since the query, or have been deleted since the last look.
            topics = [*self._offsets.values(), *self._look_up().values()]
            self._offsets = {}
            is_empty = any(_has_no_records(ranges) for _, ranges in topics)
            if not ((is_empty and "Binder Error" in error.message) or "Table with name" in error.message):
                raise
            text = f"waiting for records; so far: {error}"
            return Picture(f"<div>{html.dim(text)}</div>", text)
        return self._drawn(result, time.monotonic() - began)

    def _look_up(self) -> dict[str, Any]:
        mentioned: set[str] = set()
        for word in words(self._text.lower()):
            mentioned.update([word, *word.split(".")])
        names = [name for name in topic_names(self._cluster, self._config) if name.lower() in mentioned]
        options = ReadOptions(value_format="bytes", config=self._config)
        plans = {name: Plan(name, self._cluster, options) for name in names}
        return {name: (plan.start_offsets.topic_id, plan.ranges) for name, plan in plans.items()}

    def _drawn(self, result: Any, took: float) -> Picture:
        count = len(result)
        # Let DuckDB convert the values, because it has a text for each of its types.
        rows = result.limit(SHOWN_ROWS).project("COLUMNS(*)::VARCHAR").fetchall()
        columns: record_tables.Columns = []
        for at, (name, kind) in enumerate(zip(result.columns, result.types, strict=True)):
            values = [row[at] for row in rows]
            if NUMBERS.fullmatch(str(kind)):
                values = [record_tables.NumberText(value) if value else value for value in values]
            columns.append((name, values))
        lines = []
        for row in [result.columns, *rows]:
            lines.append("  ".join(html.shortened(str(value), 40) for value in row))
        text = "\n".join(lines)
        when = f"as of {time.strftime('%H:%M:%S')}, in {took:.2f} s"
        if self._chart is None:
            title = html.heading("Query with", html.counted(count, "row"), when)
            note = f"showing the first {SHOWN_ROWS}" if count > SHOWN_ROWS else ""
            return Picture(record_tables.arrow_table(title, columns, note), text)
        if not count:
            return Picture(f"<div>{html.dim('no rows yet')}</div>", text)
        return draw_chart(self._chart, result, text, self._marimo)
