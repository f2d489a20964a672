"""`headwater.replay`: sends the rows of a table or of files at a given pace, in the background."""

from __future__ import annotations

import math
import operator
import sys
import threading
import time as clock
from array import array
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from datetime import UTC, date, datetime, timedelta
from functools import partial
from itertools import accumulate
from typing import Any, Literal, Self

from headwater._arguments.durations import Duration, seconds
from headwater._arguments.mistakes import explained
from headwater._clients import at_exit
from headwater._clients.types import ClusterLike
from headwater._dataframes import conversion
from headwater._display import html, notebook, status_line
from headwater._files.opening import is_paths
from headwater._files.paced import PacedFiles
from headwater._files.sending import COLUMNS, reader_for
from headwater._headwater import Producer, report_loss
from headwater._live.view import STOP_SECONDS, TIMEOUT_MS, BackgroundThread, CellDisplay, Picture
from headwater._process.extras import require
from headwater._runtime.waits import Stopped
from headwater.errors import HeadwaterError, MisuseError, TimedOutError

DEFAULT_RATE = 10
# Rows that are due within this time are sent together.
STEP_SECONDS = 0.02
STEP_ROWS_MAX = 50_000
PICTURE_SECONDS = 0.25
# A script that ends waits for a replay whose last row is due within this time.
EXIT_SECONDS_MAX = 60
# It gives up if a row that is due is not delivered within this time, as it does for a producer.
DELIVERY_SECONDS = 5


@explained
def replay(
    data: Any,
    cluster: ClusterLike,
    topic: str,
    *,
    rate: float | None = None,
    time: str | None = None,
    speed: float | None = None,
    key: str | None = None,
    value: str | None = None,
    headers: str | None = None,
    partition: str | None = None,
    timestamp: str | None = None,
    value_format: Literal["json", "avro"] | None = None,
    schema_registry: str | Mapping[str, Any] | None = None,
    file_options: Mapping[str, Any] | None = None,
    config: Mapping[str, Any] | None = None,
) -> Replay:
    """Sends the rows of a table or a file in order and at a given pace, in the background. Returns after the first.

    >>> frame = headwater.scan("orders", broker).to_polars()
    >>> headwater.replay(frame, broker, "live", rate=50, key="shop").wait()
    3

    Experimental: it may change in any release.

    A notebook shows the progress below the cell. Running that cell again stops this replay, and starts a new one at the
    first row. A script that ends waits for the remaining rows if they are due within a minute. If rows stay unsent and
    you have not called `stop`, it exits with status 1.

    Args:
        data: a DataFrame of pandas or Polars, an Arrow table, or anything else that `Producer.send_arrow` takes.
            Or files, as in `Producer.send_file`: all their rows are checked first, and read again when they are due.
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        topic: the topic that gets the rows.
        rate: rows per second; default: 10, unless you give `time`.
        time: a column with timestamps, dates, durations or ISO 8601 text. The rows are as far apart as their times.
            A row whose time is null, or earlier than one before it, follows at once, as a late event does.
        speed: how many times faster than `time` says; 3600 sends an hour each second. Default: 1.
        key, value, headers, partition, value_format, schema_registry: as in `Producer.send_arrow`; files take `key`.
        timestamp: the column with the timestamps of the records; default: `__timestamp`, or else the current time.
        file_options: the other arguments of `Producer.send_file`, such as `{"encoding": "cp1252"}`.
        config: settings of the `Producer`.

    Raises:
        MisuseError: an argument is invalid, or the first row cannot be sent.
    """
    if not isinstance(topic, str):
        raise MisuseError(
            f"`topic` expects the name of a topic, got {type(topic).__name__}",
            hint='the rows come first, then the cluster, then the topic: `replay(frame, broker, "flights")`',
        )
    if time is not None and rate is not None:
        raise MisuseError("`rate` and `time` both set the pace", hint="use `speed` to make `time` pass faster")
    if time is None and speed is not None:
        raise MisuseError("`speed` needs the column `time`", hint="`rate` sets the rows per second")
    if not isinstance(time, str | None):
        raise MisuseError(f"`time` expects the name of a column, got {type(time).__name__}")
    step_seconds = 1 / _positive("rate", DEFAULT_RATE if rate is None else rate)
    speed = _positive("speed", 1 if speed is None else speed)
    options: dict[str, Any] = {"value": value, "headers": headers, "partition": partition}
    options |= {"value_format": value_format, "schema_registry": schema_registry}
    with ExitStack() as on_error:
        producer = on_error.enter_context(Producer(cluster, config=config))
        if is_paths(data):
            if given := [name for name, each in options.items() if each is not None]:
                raise MisuseError(f"files do not take `{given[0]}`", hint="read the file as a DataFrame first")
            reader = reader_for(producer, data, **{"key": key, "timestamp": timestamp, **(file_options or {})})
            table = PacedFiles(reader, time)
            options = COLUMNS
        elif file_options:
            raise MisuseError(f"`file_options` is for files, but `data` is a {type(data).__name__}")
        else:
            table = _table(data)
            options |= {"key": key, "timestamp": timestamp}
        due: Callable[[int], float] = partial(operator.mul, step_seconds)
        if time is not None:
            due = _schedule(_times(table, time), time, speed).__getitem__
        on_error.pop_all()
    return Replay(topic, producer, table, due, options)._start(cluster)


class Replay:
    """A running `headwater.replay`. `stop` ends it after the rows that are on their way.

    Experimental: it may change in any release.

    If sending fails, it ends, and shows the error; `wait` raises it. As a context manager, it stops at the end of the
    block.
    """

    def __init__(
        self, topic: str, producer: Producer, table: Any, due: Callable[[int], float], options: dict[str, Any]
    ) -> None:
        self._topic = topic
        self._producer = producer
        self._table = table
        # Maps the index of a row to the seconds after which it is sent.
        self._due = due
        self._options = options
        self._sent_rows = 0
        self._error: Exception | None = None
        # Times of the monotonic clock.
        self._began = math.inf
        self._drawn_at = -math.inf
        self._step_began = 0.0
        self._step_lock = threading.RLock()
        self._thread = BackgroundThread()
        self._stopping = self._thread.stopping
        self._display = CellDisplay(self._stopping)

    @property
    def sent(self) -> int:
        """The number of rows that the cluster has acknowledged. After an error, it may have some more."""
        return self._sent_rows

    @property
    def total(self) -> int:
        """The number of rows of the table."""
        return len(self._table)

    @property
    def is_running(self) -> bool:
        """Whether it still sends rows in the background."""
        return self._thread.is_running

    def refresh(self) -> None:
        """Sends the rows that are due now and shows the progress. Raises the error if that fails."""
        with self._step_lock, notebook.quiet():
            began = clock.monotonic()
            if not self._stopping.is_set():
                self._send_due_rows()
            if self.sent == self.total:
                self._display.final_status = "✓ done"
                self._stopping.set()
            self._display.problem = ""
            self._display.refresh_seconds = clock.monotonic() - began
            self._show_progress()

    def stop(self) -> None:
        """Ends the replay after the rows that are on their way. Further calls do nothing."""
        self._thread.stop()
        self._show_progress()

    def wait(self, timeout: Duration | None = None) -> int:
        """Waits until all rows are sent, or the replay is stopped, and returns `sent`. A terminal shows the progress.

        Raises:
            TimedOutError: it is still running after `timeout`, and continues.
            HeadwaterError: a row could not be sent.
        """
        deadline = math.inf if timeout is None else clock.monotonic() + seconds("timeout", timeout)
        try:
            while not self._thread.ended.is_set():
                left = deadline - clock.monotonic()
                if left <= 0:
                    raise TimedOutError(f"the replay has sent {self.sent:,} of {self.total:,} rows, and continues")
                if not notebook.is_notebook():
                    status_line.terminal.show(f"{self._topic}: {self._progress()}")
                self._thread.ended.wait(min(left, PICTURE_SECONDS))
        finally:
            status_line.terminal.clear()
        if self._error:
            at_exit.senders.pop(self, None)
            raise self._error
        return self.sent

    def _start(self, cluster: ClusterLike) -> Self:
        """Sends the first row, whose error the caller gets, and then starts the thread."""
        try:
            self.refresh()
            self._display.open(self.stop)
        except BaseException:
            self._close()
            raise
        if notebook.shell() is None and notebook.marimo() is None and not hasattr(sys, "ps1"):
            at_exit.senders[self] = partial(self._finish_at_exit, cluster)
        self._thread.start(self._run, self._check_stop, self._finish)
        return self

    def _run(self) -> None:
        step_seconds = 0.0
        while not self._stopping.wait(self._pause_after(step_seconds)):
            began = clock.monotonic()
            try:
                self.refresh()
            except Exception as error:
                # Do not retry, because sending the rows again could repeat some of them.
                self._error = error
                self._display.problem = f"{type(error).__name__}: {error}"
                return
            step_seconds = clock.monotonic() - began

    def _finish(self) -> None:
        self._show_progress(is_last=True)
        self._close()
        if not self._error:
            at_exit.senders.pop(self, None)

    def _finish_at_exit(self, _cluster: ClusterLike) -> None:
        """Sends the remaining rows, or reports their loss. `_cluster` keeps a `Broker` of a function alive for that."""
        if self._stopping.is_set() and not self._error:
            return
        has_crashed = hasattr(sys, "last_value")
        if not has_crashed and self._seconds_until(self.total - 1) <= EXIT_SECONDS_MAX:
            with suppress(KeyboardInterrupt):
                self._wait_while_rows_arrive()
        self.stop()
        if self.sent < self.total:
            problem = f"the process ends, and the replay to `{self._topic}` has sent only {self._progress()}"
            hint = "hint: call wait() to send all rows, or stop() to end it early"
            report_loss(f"{problem}: {self._error}" if self._error else f"{problem}\n{hint}")

    def _wait_while_rows_arrive(self) -> None:
        before = -1
        while before < (sent := self.sent) < self.total:
            before = sent
            with suppress(Exception):
                self.wait(self._seconds_until(sent) + DELIVERY_SECONDS)

    def _send_due_rows(self) -> None:
        elapsed = max(clock.monotonic() - self._began, 0)
        end = min(self.total, self.sent + STEP_ROWS_MAX)
        count = bisect_right(range(self.sent, end), elapsed, key=self._due)
        if count:
            rows = self._table.slice(self.sent, count)
            self._send(rows)
            self._sent_rows += len(rows)
        # Connecting and creating the topic do not count, so that the replay does not begin with a burst.
        self._began = min(self._began, clock.monotonic())

    def _send(self, rows: Any) -> None:
        self._step_began = clock.monotonic()
        try:
            self._producer.send_arrow(self._topic, rows, **self._options)
            self._producer.flush()
        except HeadwaterError as error:
            if not self.sent:
                raise
            raise error.reworded(f"counting from row {self.sent} of the table, {error.message}") from None

    def _progress(self) -> str:
        return f"{self.sent:,} of {self.total:,} rows"

    def _seconds_until(self, row: int) -> float:
        return max(self._began + self._due(row) - clock.monotonic(), 0)

    def _pause_after(self, step_seconds: float) -> float:
        """Returns the seconds until the next step: when a row is due, but soon enough to keep the picture live."""
        until_next_row = self._seconds_until(self.sent) if self.sent < self.total else 0
        return min(max(until_next_row, STEP_SECONDS - step_seconds), PICTURE_SECONDS)

    def _check_stop(self) -> None:
        """Runs while a step waits. Lets it finish, so that `sent` is exact, unless the cluster does not answer."""
        waited = clock.monotonic() - self._step_began
        if self._stopping.is_set() and waited > STOP_SECONDS / 2:
            raise Stopped
        if waited > TIMEOUT_MS / 1000:
            self._display.problem = "the cluster does not acknowledge the rows; still trying"
            self._display.update()

    def _show_progress(self, *, is_last: bool = False) -> None:
        """Updates the display. While the replay runs, the picture changes at most once in `PICTURE_SECONDS`."""
        now = clock.monotonic()
        if self._stopping.is_set() or now >= self._drawn_at + PICTURE_SECONDS:
            self._drawn_at = now
            self._display.picture = self._picture()
        self._display.update(is_last=is_last)

    def _picture(self) -> Picture:
        sent = self.sent
        remaining = ""
        if sent < self.total and not self._stopping.is_set():
            remaining = f"{_duration(self._seconds_until(self.total - 1))} left"
            until_next_row = self._seconds_until(sent)
            if until_next_row > 3:
                remaining += f"; the next row follows in {_duration(until_next_row)}"
        bar = html.labelled_progress(f"Replay to {self._topic}", sent, self.total, remaining)
        return Picture(bar, f"Replay to {self._topic}: {self._progress()}")

    def _close(self) -> None:
        if isinstance(self._table, PacedFiles):
            self._table.close()
        # Only rows that do not count as sent can be left.
        with suppress(HeadwaterError):
            self._producer.close(0)

    def _ipython_display_(self) -> None:
        self._display.show()

    def _mime_(self) -> tuple[str, str]:
        return self._display.for_marimo()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return self._display.text()


def _duration(left: float) -> str:
    for unit, name in [(86_400, "days"), (3600, "h"), (60, "min")]:
        if left >= 2 * unit:
            return f"{left / unit:,.0f} {name}"
    return f"{left:,.0f} s"


def _positive(name: str, value: Any) -> float:
    if isinstance(value, bool | str) or not hasattr(value, "__float__") or not value > 0:
        raise MisuseError(f"`{name}` expects a number above 0, got {value!r}")
    return float(value)


def _table(data: Any) -> Any:
    """Returns an Arrow table or a DataFrame of Polars, which both have `slice`."""
    is_pandas = type(data).__module__.startswith("pandas")
    if is_pandas and not hasattr(data, "columns"):
        raise MisuseError("`data` expects a DataFrame, got a single column", hint="add `.to_frame()`")
    # Copy the frame. Otherwise Arrow would share its memory, which other cells can change meanwhile.
    if is_pandas:
        data = data.copy()
    elif hasattr(data, "clone"):
        data = data.clone()
    table, _ = conversion.to_send(data)
    if hasattr(table, "slice") and hasattr(table, "schema"):
        return table
    if not hasattr(table, "__arrow_c_stream__"):
        raise MisuseError(
            f"`data` expects a DataFrame or an Arrow table, got {type(data).__name__}",
            hint="`pandas.DataFrame(rows)` converts a list",
        )
    return require("pyarrow", "arrow").table(table)


def _times(table: Any, column: str) -> Sequence[float]:
    """Returns the time of each row in seconds, or -inf for null."""
    if isinstance(table, PacedFiles):
        return table.seconds
    names = getattr(table, "column_names", None) or table.columns
    if column not in names:
        raise MisuseError(f"`time` names the unknown column {column!r}", hint=f"the columns are: {', '.join(names)}")
    values = table[column].to_pylist() if hasattr(table, "column_names") else table[column].to_list()
    return [-math.inf if value is None else _seconds(value, column) for value in values]


def _schedule(times: Sequence[float], column: str, speed: float) -> Sequence[float]:
    """Returns after how many seconds each row is due."""
    latest = array("d", accumulate(times, max))
    first = next((each for each in times if each > -math.inf), 0.0)
    late = sum(-math.inf < time < latest_time for time, latest_time in zip(times, latest, strict=True))
    if late > len(times) / 2:
        notebook.note(
            f"{late:,} rows have an earlier `{column}` than a row before them, and follow it at once; sort by it"
        )
    return array("d", (max(each - first, 0) / speed for each in latest))


def _seconds(value: Any, column: str) -> float:
    try:
        value = datetime.fromisoformat(value) if isinstance(value, str) else value
    except ValueError:
        raise MisuseError(f"the column `{column}` has {value!r}, which is not a time in ISO 8601") from None
    if isinstance(value, datetime):
        instant = value if value.tzinfo else value.replace(tzinfo=UTC)
        return float(instant.timestamp())
    if isinstance(value, date):
        return value.toordinal() * 86_400.0
    if isinstance(value, timedelta):
        return value.total_seconds()
    raise MisuseError(
        f"the column `{column}` has {value!r}, which is not a time",
        hint='a number has no unit, so convert it first, for example with `pandas.to_datetime(numbers, unit="s")`',
    )
