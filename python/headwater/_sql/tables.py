"""Opens topics as scans, and chooses the schema with which a statement reads them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from os import PathLike
from pathlib import Path
from typing import Any

from headwater._headwater import Snapshot, TableColumns, pinned
from headwater._query.scan import Scan, recognized_scan, source_of
from headwater._runtime.clients import Clients
from headwater._scan.names import renamings
from headwater._scan.pushdown import Where
from headwater._scan.sampling import note, sampled, widened
from headwater._scan.source import Source
from headwater._sql.views import View
from headwater._topic import Topic
from headwater.errors import MisuseError
from headwater.lake._formats import open_existing

# SQL gives these names a constant value unless a column has them.
CONSTANTS = {"user", "current_user", "session_user", "current_role", "current_catalog", "current_schema"}


class Catalog:
    """The topics that a session can read.

    Attributes:
        scans: the scans and topics that the user has passed as `tables`.
        topic_options: options of `scan` for single topics.
    """

    def __init__(
        self, cluster: Any, scans: Mapping[str, Scan | Topic], lakes: Sequence[Any], options: dict[str, Any]
    ) -> None:
        if options.get("sample"):
            raise MisuseError("SQL has no option `sample`", hint="`value_schema` also saves the inference")
        iceberg_catalog = options.pop("catalog", None)
        self._cluster, self._options = pinned(cluster), options
        self.scans = scans
        self.topic_options: dict[str, dict[str, Any]] = {}
        for location in lakes:
            if (topic := open_existing(location, iceberg_catalog)[1].topic) in self.topic_options:
                raise MisuseError(f"`lake` has two tables of the topic `{topic}`", arguments={"lake": None})
            self.topic_options[topic] = {"lake": location, "catalog": iceberg_catalog}

    def topics(self) -> list[str]:
        if isinstance(self._cluster, Snapshot):
            return self._cluster.topics
        if isinstance(self._cluster, PathLike):
            found = (re.fullmatch(r"(.+)-\d+", folder.name) for folder in Path(self._cluster).iterdir())
            return sorted({match[1] for match in found if match and not match[1].startswith("__")})
        with Clients(self._cluster, self._options["config"]).admin() as admin:
            return admin.list_topics()

    def open(self, name: str) -> Scan:
        table = self.scans.get(name)
        if isinstance(table, Topic):
            return recognized_scan(table.name, table.cluster, self._options | {"config": table._config})
        return table or recognized_scan(name, self._cluster, self._options | self.topic_options.get(name, {}))


class Table:
    """The source behind a view during one statement. It is opened at its first use.

    Its schema may come from a sample, and become wider between the attempts. Its offsets stay the same.
    """

    def __init__(self, view: View, open_topic: Callable[[str], Scan], statement: str, *, may_sample: bool) -> None:
        self._may_sample = may_sample
        self.view, self._open_topic, self._statement = view, open_topic, statement
        self._source: Source | None = None
        self._was_widened = False
        self.renamings: list[str] = []

    @property
    def source(self) -> Source:
        from headwater._query import state

        if self._source is None:
            return self._use(state.current_state(self._whole) if self.view.is_state else self._sampled())
        return self._source

    @property
    def columns(self) -> TableColumns:
        """The columns of the source, with names that DuckDB can tell apart."""
        return TableColumns(self.source).distinct()

    @property
    def is_sample(self) -> bool:
        """Whether it is open, with a schema that may not fit all records."""
        return self._source is not None and not self.view.is_state and self._source is not self._whole

    def infer_from_more(self, selections: Iterable[Where]) -> None:
        """Widens the schema to fit the selected records, and the second time to fit all."""
        self._use(self._whole if self._was_widened else widened(self._whole, self.source, selections))
        self._was_widened = True

    def infer_from_all(self) -> None:
        self._use(self._whole)

    @property
    def _whole(self) -> Source:
        """The source of the topic that infers from all records."""
        name, *others = self.view.topics
        if others:
            raise MisuseError(
                f"SQL cannot tell the topics `{name}` and `{others[0]}` apart",
                hint=f'use one in its exact spelling, or rename one in Python: `tables={{"a": Topic("{name}", …)}}`',
            )
        whole = source_of(self._open_topic(name))
        whole.pin()
        return whole

    def _sampled(self) -> Source:
        """Avoids a sample if DuckDB could take a field that it lacks for a constant, or `userID` for `userId`."""
        sample = sampled(self._whole) if self._may_sample else self._whole
        if sample is self._whole:
            return sample
        words = re.findall(r"\w+", re.sub(r"'[^']*'", "", self._statement))
        names = {path[-1] for path in TableColumns(sample).types()}
        folded = set(map(str.lower, names))
        respelled = {word for word in words if word.lower() in folded} - names
        constants = CONSTANTS.intersection(map(str.lower, words)) - set(map(str.lower, sample.value_fields))
        if missing := constants | respelled:
            note(f"inferring the fields from all records, because the sample has no `{min(missing)}`")
            return self._whole
        return sample

    def _use(self, source: Source) -> Source:
        self._source = source
        before, self.renamings = self.renamings, renamings(TableColumns(source), self.columns)
        if self.renamings and self.renamings != before:
            note(f"SQL ignores case, so in {self.view.name}, {', '.join(self.renamings)}")
        return source
