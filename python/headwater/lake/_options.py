"""The options of an export. `headwater.export` documents them.

`WriteOptions` declares those that a scan lacks. `ExportOptions` and the settings of `LakeSink` are generated from it.
"""

from __future__ import annotations

import inspect
import math
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from numbers import Integral, Real
from typing import Any, TypeVar

from headwater._arguments.durations import Duration, seconds
from headwater._clients.read_options import ReadOptions, TableOptions, accepts
from headwater._clients.types import ClusterOrFiles
from headwater._headwater import ReaderGroup, SchemaCache, is_backup
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._runtime.clients import Clients
from headwater.errors import MisuseError
from headwater.lake._formats.detection import Location
from headwater.lake._rules.options import Rule, parse_rules
from headwater.lake._state.partitioning import Partitioning, parse_partition_by
from headwater.lake._tables.file_writer import Encoding
from headwater.lake._tables.table import Format

_Function = TypeVar("_Function", bound=Callable[..., Any])

_DAY_SECONDS = 86_400
ORDER_HINT = "pass the topic, the cluster, and then the directory"
_NOT_FOR_SINKS = {"is_for_sinks": False}


@dataclass(frozen=True, kw_only=True)
class WriteOptions:
    """What the user has asked for, in the order of the signatures."""

    exclude: str | Collection[str] = field(default=(), metadata=_NOT_FOR_SINKS)
    format: Format | None = None
    partition_by: str | Sequence[str] | None = None
    original_values: bool = False
    drop: str | Sequence[str] | None = None
    hash: str | Sequence[str] | None = None
    keep: str | Sequence[str] | None = None
    filter: str | Sequence[str] | None = None
    overwrite: bool = field(default=False, metadata=_NOT_FOR_SINKS)
    retype: bool = field(default=False, metadata=_NOT_FOR_SINKS)
    dead_letters: str | None = field(default=None, metadata=_NOT_FOR_SINKS)
    group: str | None = None
    hold_retention: bool = field(default=False, metadata=_NOT_FOR_SINKS)
    commit_records: int | None = None
    merge: bool | None = None
    retention: Duration | None = None
    zstd_level: int = 1


# `make fix` writes the following from `WriteOptions`.
class ExportOptions(TableOptions, total=False):
    exclude: str | Collection[str]
    format: Format | None
    partition_by: str | Sequence[str] | None
    original_values: bool
    drop: str | Sequence[str] | None
    hash: str | Sequence[str] | None
    keep: str | Sequence[str] | None
    filter: str | Sequence[str] | None
    overwrite: bool
    retype: bool
    dead_letters: str | None
    group: str | None
    hold_retention: bool
    commit_records: int | None
    merge: bool | None
    retention: Duration | None
    zstd_level: int


# End of what `make fix` writes.


def accepts_export_options(function: _Function) -> _Function:
    """Like `accepts`, for `ExportOptions`."""
    signature = inspect.signature(function)
    *own, rest = signature.parameters.values()
    keyword = inspect.Parameter.KEYWORD_ONLY
    declared = [
        inspect.Parameter(each.name, keyword, default=each.default, annotation=each.type)
        for each in fields(WriteOptions)
    ]
    function.__signature__ = signature.replace(parameters=[*own, *declared, rest])  # type: ignore[attr-defined]
    return accepts(TableOptions)(function)  # type: ignore[return-value]


@dataclass(frozen=True, repr=False)
class Settings:
    """The checked arguments of an export. It has no `repr`, because several fields may contain passwords."""

    cluster: ClusterOrFiles
    to: Location
    read: ReadOptions
    write: WriteOptions
    clients: Clients
    # Without this cache, each commit would connect to the registry, and fetch the same schemas again.
    schemas: SchemaCache
    partitioning: Partitioning
    rules: list[Rule]
    retention_seconds: float | None
    # Whether the table is one of those in a folder or a namespace, whose options cannot suit each topic.
    is_one_of_many: bool = False

    @staticmethod
    def of(cluster: ClusterOrFiles, to: Location, keywords: Mapping[str, Any]) -> Settings:
        """Reads the keyword arguments of a public function, where None means the default."""
        own = {each.name for each in fields(WriteOptions)}
        read = ReadOptions.of({name: value for name, value in keywords.items() if name not in own})
        write = WriteOptions(**{name: value for name, value in keywords.items() if name in own and value is not None})
        _check_target(to, read)
        _check_options(read, write, is_offline=_is_offline(cluster))
        clients = Clients(cluster, read.config)  # type: ignore[arg-type]
        return Settings(
            cluster=cluster,
            to=to,
            read=replace(read, config=clients.for_scans),
            write=write,
            clients=clients,
            schemas=SchemaCache(read.schema_registry, keeps_own=False),
            partitioning=parse_partition_by(write.partition_by),
            rules=[
                *parse_rules("drop", write.drop),
                *parse_rules("hash", write.hash),
                *parse_rules("keep", write.keep),
                *parse_rules("filter", write.filter),
            ],
            retention_seconds=None if write.retention is None else seconds("retention", write.retention, _DAY_SECONDS),
        )

    @property
    def is_offline(self) -> bool:
        return _is_offline(self.cluster)

    @property
    def encoding(self) -> Encoding:
        return Encoding(self.write.zstd_level, self.read.threads)


def _is_offline(cluster: ClusterOrFiles) -> bool:
    return isinstance(cluster, os.PathLike) or is_backup(cluster)


def _check_target(to: object, read: ReadOptions) -> None:
    if not isinstance(to, str | os.PathLike):
        raise MisuseError("`to` has the wrong type", hint=ORDER_HINT)
    if read.catalog is None and os.fspath(to).lower().endswith((".csv", ".json", ".jsonl")):
        raise MisuseError(
            f"an export writes a directory of Parquet files, but `{to}` is the name of a text file",
            hint="SQL writes such a file: `headwater sql QUERY --to FILE`, or `COPY (QUERY) TO 'FILE'` in Python",
        )


def check_zstd_level(level: object) -> None:
    if not isinstance(level, Integral) or level not in range(1, 23):
        raise option_error("zstd_level", "must be a number from 1 to 22")


def option_error(name: str, problem: str, *mentioned: str) -> MisuseError:
    return MisuseError(f"`{name}` {problem}", arguments=dict.fromkeys([name, *mentioned]))


def _is_count(value: object) -> bool:
    return isinstance(value, Real) and 1 <= float(value) < math.inf


def _check_options(read: ReadOptions, write: WriteOptions, *, is_offline: bool) -> None:
    if write.commit_records is not None and not _is_count(write.commit_records):
        raise option_error("commit_records", "must be at least 1, and a finite number")
    check_zstd_level(write.zstd_level)
    if write.retype and write.overwrite:
        raise option_error("retype", "does not apply together with `overwrite`", "overwrite")
    if write.dead_letters and read.bad_rows:
        raise option_error("bad_rows", "does not apply together with `dead_letters`", "dead_letters")
    if not isinstance(write.dead_letters, str | None):
        raise option_error("dead_letters", "must be the name of a topic")
    if not isinstance(write.group, str | None):
        raise option_error("group", "must be the name of a group")
    for name in ("dead_letters", "group", "hold_retention"):
        if is_offline and getattr(write, name):
            raise option_error(name, "needs a running broker")
    if write.hold_retention and read.end is not None:
        raise option_error("hold_retention", "would keep the records after `end` forever", "end")
    if write.hold_retention and read.partitions:
        raise option_error("hold_retention", "would keep the other `partitions` forever", "partitions")
    if write.group is not None:
        ReaderGroup.check_name(write.group, bool(write.hold_retention))
    check_on_data_loss(read.on_data_loss)
