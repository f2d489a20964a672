"""Runs, checks and resets pipelines."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Any

from headwater._arguments.mistakes import explained
from headwater._clients.types import ClusterLike
from headwater._headwater import wait_for_own_records
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._runtime.clients import Clients
from headwater._runtime.redaction import Redactor
from headwater._runtime.runnable import Runnable
from headwater._runtime.waits import watched
from headwater.connect._config import validate
from headwater.connect._connector import Connector, Context, PipelineError, Sink, Source
from headwater.connect._lake import LakeSink, run_lake
from headwater.connect._runner.delivery import run_sink
from headwater.connect._runner.identity import IDENTITY, Identity
from headwater.connect._runner.status import Statuses, log
from headwater.connect._runner.topics import Cluster, put
from headwater.connect._runner.transfer import run_source, transactional_id
from headwater.connect._runner.worker import TEXT_LENGTH_MAX, PipelineWorker
from headwater.errors import ConfigError, HeadwaterError

# Also part of the name of a replication slot, which has at most 63 bytes.
_NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,49}")


def _transfer(connector: Connector) -> Callable[[PipelineWorker], None]:
    if isinstance(connector, Source):
        return partial(run_source, connector)
    if isinstance(connector, Sink):
        return partial(run_sink, connector)
    assert isinstance(connector, LakeSink)
    return partial(run_lake, connector)


def _validated(pipelines: Mapping[str, Connector]) -> dict[str, Connector]:
    if not isinstance(pipelines, Mapping) or not pipelines:
        raise ConfigError(
            "the first argument must map the name of at least one pipeline to its connector",
            hint='pass `{"name": connector}` or `connect.load("pipelines.toml")`, and then the cluster',
        )
    for name, connector in pipelines.items():
        if not _NAME.fullmatch(name):
            raise ConfigError(
                f"invalid pipeline name `{name}`", hint="use up to 50 lowercase letters, digits, `-` and `_`"
            )
        if not isinstance(connector, Source | Sink | LakeSink):
            raise ConfigError(f"pipeline `{name}` must be a `Source` or a `Sink`")
        validate(connector)
        if not isinstance(connector, Source) and connector.group is not None and not connector.group.strip():
            raise ConfigError(f"pipeline `{name}`: `group` must not be empty")
        if connector.dead_letters == getattr(connector, "topic", ""):
            raise ConfigError(f"pipeline `{name}`: `dead_letters` must differ from `topic`")
    copies = {name: copy.copy(connector) for name, connector in pipelines.items()}
    for connector in copies.values():
        connector._make_paths_absolute()
    return copies


class Runner(Runnable[PipelineWorker, Statuses]):
    """Runs pipelines, each in its own thread, and takes them over from any other runner.

    >>> sink = headwater.connect.SqlSink(topic="orders", url="sqlite:///shop.db", table="orders")
    >>> headwater.connect.Runner({"orders": sink}, broker).catch_up()["orders"].records
    3

    Experimental: it may change in any release.

    `catch_up` waits for the sources first, and then for the sinks. A pipeline that fails or is taken over does not stop
    the others. `catch_up`, `run` and `stop` raise a `PipelineError` for it when they end.

    Args:
        pipelines: connectors by name. A pipeline continues at the position that is stored under its name.
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        config: connection settings, such as those for TLS and SASL, or `config_file`. Also settings that only
            affect speed, such as `compression_type`. Only the connection settings of a file are used.

    Raises:
        ConfigError: a name or a setting is invalid.
    """

    @explained
    def __init__(
        self, pipelines: Mapping[str, Connector], cluster: ClusterLike, *, config: Mapping[str, Any] | None = None
    ) -> None:
        super().__init__("pipelines")
        self._pipelines = _validated(pipelines)
        self._cluster = cluster
        self._config = config

    def _create_workers(self) -> list[PipelineWorker]:
        workers = [
            PipelineWorker(Cluster(self._cluster, self._config), name, connector, _transfer(connector))
            for name, connector in _validated(self._pipelines).items()
        ]
        return sorted(workers, key=lambda worker: not isinstance(worker.connector, Source))

    def _wait_for_own_records(self) -> None:
        topics = [each.topic for each in _validated(self._pipelines).values() if isinstance(each, Sink | LakeSink)]
        wait_for_own_records(topics, self._cluster, Clients(self._cluster, self._config).for_scans)

    @property
    def progress(self) -> Statuses:
        """The status of each pipeline in the current or last run. The lag of sinks is updated once a second."""
        return Statuses({worker.name: worker.current_status() for worker in self._workers})

    def _failure(self, failed: Sequence[PipelineWorker]) -> PipelineError:
        # The original errors may contain secrets, so only their redacted text is passed on.
        errors = {worker.name: _redacted(worker.error, worker.redact) for worker in failed if worker.error}
        messages = [f"pipeline `{name}`: {error.message[:TEXT_LENGTH_MAX]}" for name, error in errors.items()]
        hints = []
        for name, error in errors.items():
            if error.hint:
                hints.append(f"`{name}`: {error.hint}" if len(errors) > 1 else error.hint)
        return PipelineError("\n".join(messages), hint="\n".join(hints))

    def _repr_html_(self) -> str:
        return self.progress._repr_html_()


def _redacted(error: BaseException, redact: Redactor) -> PipelineError:
    if isinstance(error, HeadwaterError):
        return PipelineError(redact(error.message), hint=redact(error.hint or ""))
    return PipelineError(redact.error(error))


def _problem(
    action: Callable[[Cluster, str, Connector], None], cluster: Cluster, name: str, connector: Connector
) -> PipelineError | None:
    """Calls `action` unless the name belongs to another pipeline. Returns any error, without secrets."""

    def run() -> None:
        if cluster.has(cluster.status_topic(name)):
            Identity(name, connector).check_status(cluster.read(cluster.status_topic(name), log.warning))
        action(cluster, name, connector)

    try:
        watched(name, run, log)
    except Exception as error:
        return _redacted(error, Redactor(vars(connector)))
    return None


def check(
    pipelines: Mapping[str, Connector], cluster: ClusterLike, *, config: Mapping[str, Any] | None = None
) -> dict[str, str | None]:
    """Tests settings and connections without moving data. Returns the problem of each pipeline, or None.

    Logs a warning if a sink would wait for a topic that neither exists nor is named by one of these pipelines.

    Raises:
        HeadwaterError: a setting is invalid, or the cluster is not reachable.
    """
    pipelines = _validated(pipelines)
    with closing(Cluster(cluster, config)) as opened:
        topics: set[str | None] = set(watched("check", opened.topics, log))
        errors = {name: _problem(_check, opened, name, connector) for name, connector in pipelines.items()}
    problems = {name: str(error) if error else None for name, error in errors.items()}
    for name, connector in pipelines.items():
        topics.add(connector.dead_letters)
        if isinstance(connector, Source):
            topics.update(connector._known_topics(name))
    for name, connector in pipelines.items():
        if isinstance(connector, Sink | LakeSink) and connector.topic not in topics:
            topic = Redactor(vars(connector))(connector.topic)
            log.warning("%s: the topic `%s` does not exist, so the sink would wait for it", name, topic)
    return problems


def _check(cluster: Cluster, name: str, connector: Connector) -> None:
    redact = Redactor(vars(connector))
    check_on_data_loss(getattr(connector, "on_data_loss", "fail"))
    connector.check(Context(name, {}, lambda text: log.warning("%s: %s", name, redact(text)), cluster.admin))


def reset(pipelines: Mapping[str, Connector], cluster: ClusterLike, *, config: Mapping[str, Any] | None = None) -> None:
    """Stops pipelines wherever they run, and removes their position, status, replication slot and MQTT session.

    The data that they have moved stays, so the next run moves it a second time.

    Raises:
        PipelineError: the name belongs to a different pipeline, also one of another cluster, or
            the position cannot be removed.
    """
    pipelines = _validated(pipelines)
    with closing(Cluster(cluster, config)) as opened:
        for name, connector in pipelines.items():
            if problem := _problem(_reset, opened, name, connector):
                raise problem.reworded(f"cannot reset `{name}`: {problem.message}")


def _reset(cluster: Cluster, name: str, connector: Connector) -> None:
    status = cluster.status_topic(name)
    topic = cluster.position_topic(name)
    cluster.create(status)
    cluster.write(status, {"owner": None})
    with cluster.clients.producer(transactional_id=transactional_id(name)) as producer, producer.transaction():
        position: dict[str, Any] = cluster.read(topic, log.warning) if cluster.has(topic) else {}
        Identity(name, connector).check(position.get(IDENTITY))
        connector.reset(Context(name, position, log.warning, cluster.admin))
        put(producer, topic, dict.fromkeys(position))
    cluster.write(status, dict.fromkeys(("status", "owner identity", IDENTITY)))
