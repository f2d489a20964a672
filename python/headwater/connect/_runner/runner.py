"""Starts, checks and resets pipelines."""

from __future__ import annotations

import copy
import re
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from typing import Any

from headwater._runtime.clients import Target
from headwater.connect._config import validate
from headwater.connect._connector import Connector, PipelineError, Sink, Source
from headwater.connect._lake import LakeSink, run_lake
from headwater.connect._postgres.source import PostgresSource
from headwater.connect._runner.status import Statuses
from headwater.connect._runner.topics import OWNERS, STATUS, Cluster, positions_topic, put
from headwater.connect._runner.transfer import run_sink, run_source, transactional_id
from headwater.connect._runner.worker import Worker, log
from headwater.connect._secrets import Redactor
from headwater.errors import ConfigError, TimedOutError

# Also part of the name of a replication slot, which has at most 63 bytes.
_NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,49}")
_RETRIES_UNTIL_CAUGHT_UP = 8
_WAIT_SECONDS = 0.02


def _attempt(connector: Connector) -> Callable[[Worker], None]:
    if isinstance(connector, Source):
        return partial(run_source, connector)
    if isinstance(connector, Sink):
        return partial(run_sink, connector)
    assert isinstance(connector, LakeSink)
    return partial(run_lake, connector)


def _validated(pipelines: Mapping[str, Connector]) -> dict[str, Connector]:
    if not isinstance(pipelines, Mapping) or not pipelines:
        raise ConfigError("expected at least one pipeline, as a name with its connector")
    for name, connector in pipelines.items():
        if not _NAME.fullmatch(name):
            raise ConfigError(f"invalid pipeline name `{name}`: use up to 50 lowercase letters, digits, `-` and `_`")
        if not isinstance(connector, Source | Sink | LakeSink):
            raise ConfigError(f"pipeline `{name}` must be a `Source` or a `Sink`")
        validate(connector)
        if connector.dead_letter == getattr(connector, "topic", ""):
            raise ConfigError(f"pipeline `{name}`: `dead_letter` must differ from `topic`")
    return {name: copy.copy(connector) for name, connector in pipelines.items()}


class Runner:
    """Pipelines that run in background threads; see `start`. The end of a `with` block stops them."""

    def __init__(self, cluster: Cluster, pipelines: Mapping[str, Connector]) -> None:
        self._cluster = cluster
        self._workers = [Worker(cluster, name, each, _attempt(each)) for name, each in pipelines.items()]
        for worker in self._workers:
            worker.thread.start()

    @property
    def status(self) -> Statuses:
        """The current status of these pipelines. The lag of sinks is updated once a second."""
        return Statuses({worker.name: copy.copy(worker.status) for worker in self._workers})

    def catch_up(self, timeout: float | None = None) -> Statuses:
        """Waits until the sources, and then the sinks, have moved all data that exists now.

        Raises:
            PipelineError: a pipeline has failed or was taken over.
            TimedOutError: they have not caught up after `timeout` seconds. They continue.
        """
        started = time.monotonic()
        for sources in (True, False):
            workers = [worker for worker in self._workers if isinstance(worker.connector, Source) == sources]
            for worker, wanted in [(worker, worker.request_round()) for worker in workers]:
                while worker.rounds < wanted and worker.thread.is_alive():
                    if timeout is not None and time.monotonic() - started > timeout:
                        raise TimedOutError(f"`{worker.name}` has not caught up after {timeout} s\n{self.status}")
                    time.sleep(_WAIT_SECONDS)
        self._raise_failures()
        return self.status

    def wait(self) -> None:
        """Waits until all pipelines have ended. One that fails does not stop the others.

        Raises:
            PipelineError: a pipeline has failed or was taken over.
        """
        self._join()
        self._raise_failures()

    def stop(self) -> None:
        """Stops the pipelines after their current batch, and waits for that."""
        for worker in self._workers:
            worker.stop()
        self._join()
        self._cluster.close()

    def _join(self) -> None:
        # Ctrl-C during `Thread.join` can mark a running thread as ended.
        while any(worker.thread.is_alive() for worker in self._workers):
            time.sleep(_WAIT_SECONDS)

    def _raise_failures(self) -> None:
        if failed := [each for each in self.status.values() if each.state in ("failed", "fenced")]:
            raise PipelineError("\n".join(f"pipeline `{each.name}`: {each.error}" for each in failed))

    def _repr_html_(self) -> str:
        return self.status._repr_html_()

    def __enter__(self) -> Runner:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.stop()
        if kind is None:
            self._raise_failures()


def start(target: Target, pipelines: Mapping[str, Connector], *, config: Mapping[str, Any] | None = None) -> Runner:
    """Starts pipelines in the background, and takes them over from any other runner.

    Args:
        target: a `Broker`, or the address of any Kafka-compatible cluster.
        pipelines: connectors by name. A pipeline continues at the position that is stored under its name.
        config: connection settings, such as those for TLS and SASL, or `config_file`. Also settings that only
            affect speed, such as `compression_type`. Only the connection settings of a file are used.

    Raises:
        ConfigError: a name or a setting is invalid.
    """
    pipelines = _validated(pipelines)
    return Runner(Cluster(target, config), pipelines)


def run(
    target: Target,
    pipelines: Mapping[str, Connector],
    *,
    until_caught_up: bool = False,
    config: Mapping[str, Any] | None = None,
) -> Statuses:
    """Runs pipelines until Ctrl-C, or until they have moved the data that exists now. Arguments as in `start`.

    Raises:
        PipelineError: a pipeline has failed or was taken over. The others run to their end first.
        KeyboardInterrupt: Ctrl-C came before the pipelines had caught up, with `until_caught_up`.
    """
    pipelines = _validated(pipelines)
    for connector in pipelines.values():
        if until_caught_up and connector.retries is None:
            connector.retries = _RETRIES_UNTIL_CAUGHT_UP
    with Runner(Cluster(target, config), pipelines) as runner:
        if until_caught_up:
            runner.catch_up()
        else:
            with suppress(KeyboardInterrupt):
                runner.wait()
    return runner.status


def _problem(connector: Connector, action: Callable[[str], None], name: str) -> str | None:
    try:
        action(name)
    except Exception as error:
        return Redactor(vars(connector)).error(error)
    return None


def check(
    target: Target, pipelines: Mapping[str, Connector], *, config: Mapping[str, Any] | None = None
) -> dict[str, str | None]:
    """Tests settings and connections without moving data. Returns the problem of each pipeline, or None.

    Logs a warning if a sink would wait for a topic that neither exists nor is named by one of these pipelines.

    Raises:
        HeadwaterError: a setting is invalid, or the cluster is not reachable.
    """
    pipelines = _validated(pipelines)
    with closing(Cluster(target, config)) as cluster:
        topics: set[str | None] = set(cluster.admin.list_topics(internal=True))
    for name, connector in pipelines.items():
        topics.add(connector.dead_letter)
        if isinstance(connector, PostgresSource):
            topics.update(connector._topics(name))
        elif isinstance(connector, Source):
            topics.add(getattr(connector, "topic", None))
    for name, connector in pipelines.items():
        if isinstance(connector, Sink | LakeSink) and connector.topic not in topics:
            topic = Redactor(vars(connector))(connector.topic)
            log.warning("%s: the topic `%s` does not exist, so the sink would wait for it", name, topic)
    return {name: _problem(connector, connector.check, name) for name, connector in pipelines.items()}


def reset(target: Target, pipelines: Mapping[str, Connector], *, config: Mapping[str, Any] | None = None) -> None:
    """Stops pipelines wherever they run, and removes their position, status, replication slot and MQTT session.

    The data that they have moved stays, so the next run moves it a second time.

    Raises:
        PipelineError: the position in the other system cannot be removed.
    """
    with closing(Cluster(target, config)) as cluster:
        for name, connector in _validated(pipelines).items():
            cluster.write(OWNERS, {name: None})
            with cluster.clients.producer(transactional_id=transactional_id(name)) as producer, producer.transaction():
                if problem := _problem(connector, connector.reset, name):
                    raise PipelineError(f"cannot reset `{name}`: {problem}")
                if cluster.has(topic := positions_topic(name)):
                    put(producer, topic, dict.fromkeys(cluster.read(topic)))
            cluster.write(STATUS, {name: None})
