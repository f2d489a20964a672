"""The clients that a process keeps, so that a running query opens no connections.

The planner of a stream runs as long as its query, and Spark reuses its Python workers for many tasks. These can belong
to different users, so a client is only reused with the same settings and unchanged files. It ends with its process.
"""

from __future__ import annotations

import os
from collections.abc import Hashable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from pyspark import TaskContext

from pyspark_headwater.errors import import_headwater
from pyspark_headwater.kafka_settings import RETRY_FIRST_TOKEN
from pyspark_headwater.spark_version import is_sail

#: The most clients of each kind that a process keeps.
KEPT_MAX = 16

#: The producers that no task is using, each with its last action. The least recently used comes first.
_idle_producers: dict[Hashable, tuple[str | None, Any]] = {}


def connections(bootstrap: str, settings: Mapping[str, str]) -> Any:
    """Returns the argument `cluster` for the plans with these settings."""
    return _connections(bootstrap, _login(bootstrap, settings))


@lru_cache(maxsize=KEPT_MAX)
def _connections(bootstrap: str, _login: Hashable) -> Any:
    from headwater._integration import Connections

    return Connections(bootstrap)


@contextmanager
def producer(bootstrap: str, settings: Mapping[str, str], *, is_new: bool = False) -> Iterator[Any]:
    """Lends a producer, and waits for its records afterwards. After an error it is closed instead of being kept.

    A producer remembers partitions and schemas, and a topic may be recreated between two queries. So it only serves the
    tasks of one query.
    """
    run, action = _query()
    if run is not None:
        settings = {**RETRY_FIRST_TOKEN, **settings}
    key = bootstrap, _login(bootstrap, settings), run
    last_action, lent = _idle_producers.pop(key, (None, None))
    # Never reuse a producer in Sail, which does not tell a task to which query it belongs.
    if lent is None or is_new or last_action != action or is_sail():
        lent = import_headwater().Producer(bootstrap, **settings)
    with ExitStack() as after_error:
        yield after_error.enter_context(lent)
        lent.flush()
        after_error.pop_all()
    _idle_producers[key] = action, lent
    if len(_idle_producers) > KEPT_MAX:
        del _idle_producers[next(iter(_idle_producers))]


def _query() -> tuple[str | None, str | None]:
    """Returns the id of the current task's run of a stream, or else that of its action."""
    task = TaskContext.get()
    if task is None:
        return None, None
    if task.getLocalProperty("sql.streaming.queryId") is not None:
        return task.getLocalProperty("spark.jobGroup.id"), None
    return None, task.getLocalProperty("spark.sql.execution.id")


def schema_cache(plan_id: Hashable, registry: Mapping[str, str] | None) -> Any:
    """Returns the argument `schema_registry`, with the schemas that the earlier tasks of a query have fetched."""
    return _schema_cache(plan_id, tuple((registry or {}).items()))


@lru_cache(maxsize=KEPT_MAX)
def _schema_cache(_plan_id: Hashable, registry: tuple[tuple[str, str], ...]) -> Any:
    from headwater._integration import SchemaCache

    return SchemaCache(dict(registry) or None)


def _login(bootstrap: str, settings: Mapping[str, str]) -> Hashable:
    """Returns a value that is only equal for clients with the same credentials, in the same process."""
    from headwater._integration import connection_settings

    pairs = (*connection_settings(bootstrap, **settings), *sorted(settings.items()))
    paths = [value for name, value in pairs if name.endswith(("location", "file")) or value.startswith("file:")]
    return os.getpid(), pairs, tuple(_version(path.removeprefix("file:")) for path in paths)


def _version(path: str) -> Hashable:
    """Returns a value that changes with a file. The client reports a file that is missing."""
    with suppress(OSError, ValueError):
        status = Path(path).stat()
        return status.st_ino, status.st_mtime_ns, status.st_size
    return None
