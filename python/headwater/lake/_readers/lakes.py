"""Finds the table of a topic in the argument `lake`, which is one table, or a folder or a namespace of tables."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from headwater._process.extras import require
from headwater.errors import MisuseError
from headwater.lake._formats.detection import Location, has_table, open_existing, open_table
from headwater.lake._formats.locations import table_of_topic, topic_of_table
from headwater.lake._messages import warn
from headwater.lake._stores.store import StorageOptions
from headwater.lake._stores.urls import store_at
from headwater.lake._tables.table import Table


def warn_of_missing_table(topic: str) -> None:
    warn(
        f"`lake` has no table for `{topic}`, so this only has the records that the topic still holds",
        hint="if its table is not named after it, pass the location of that table",
        arguments={"lake": None},
    )


@dataclass(frozen=True, repr=False)
class TableHandle:
    """Loads a table on first use. A pickle only has the location, so each process loads it again."""

    location: str
    catalog: Any
    storage_options: StorageOptions
    # The table, if the caller has just loaded it.
    loaded: Table | None = None

    @cached_property
    def table(self) -> Table:
        return self.loaded or open_existing(self.location, self.catalog, self.storage_options)[0]

    @property
    def topic(self) -> str:
        assert self.table.state is not None
        return self.table.state.topic

    def unloaded(self) -> TableHandle:
        return replace(self, loaded=None)

    def __reduce__(self) -> tuple[Any, ...]:
        return TableHandle, (self.location, self.catalog, self.storage_options)


class Lake:
    """The tables that a location has now.

    A location without any table is a `MisuseError`, because a typo must not hide the history of a topic.
    """

    def __init__(self, location: Location, catalog: Any, storage_options: StorageOptions) -> None:
        if not isinstance(location, str | os.PathLike):
            raise MisuseError(f"`lake` expects a location, got {type(location).__name__}", arguments={"lake": None})
        self._catalog = catalog
        self._storage_options = storage_options
        self.location = os.fspath(location)
        # None for a folder or a namespace.
        self._only_table: TableHandle | None = None
        if catalog is None:
            store = store_at(self.location, storage_options)
            self.location = store.location
            if has_table(store):
                self._only_table = TableHandle(self.location, None, storage_options)
        elif "." in self.location:
            self._only_table = self._load(self.location)
        # The topic of each entry of a folder or a namespace, by location. It is None if the name has a hash.
        self._entries = {} if self._only_table else self._list()
        if not (self._only_table or any(map(self._may_have_table, self._entries))):
            raise MisuseError(f"there is no table at `{self.location}`", hint="`headwater.export` creates it")

    def _list(self) -> dict[str, str | None]:
        if self._catalog is None:
            prefix = f"{self.location.removesuffix('/')}/"
            names = store_at(self.location, self._storage_options).names("")
        else:
            require("pyiceberg", "iceberg")
            from headwater.lake._formats.iceberg.catalogs import open_catalog, table_names

            prefix = f"{self.location}."
            names = table_names(open_catalog(self._catalog, self._storage_options), self.location)
        named = {prefix + name: topic_of_table(name, in_catalog=self._catalog is not None) for name in sorted(names)}
        # Leave out the names that an export never gives, such as `lost+found`.
        return {entry: topic for entry, topic in named.items() if topic is None or self._location_of(topic) == entry}

    def _may_have_table(self, entry: str) -> bool:
        """Rules out the files and folders of other programs. Loading each table of a catalog would take too long."""
        with suppress(MisuseError):
            return self._catalog is not None or has_table(store_at(entry, self._storage_options))
        return False

    def _load(self, location: str) -> TableHandle | None:
        """Returns None if the table has no commit."""
        table = open_table(location, None, self._catalog, self._storage_options)
        return TableHandle(location, self._catalog, self._storage_options, table) if table.state else None

    def _stored_topic(self, location: str) -> str | None:
        handle = self._load(location)
        return handle.topic if handle else None

    def tables(self) -> list[str]:
        """Returns the locations that may have a table, also without a commit."""
        return [self.location] if self._only_table else list(filter(self._may_have_table, self._entries))

    def table_of(self, topic: str) -> str | None:
        """Returns the location of a topic's table; None if it has none, or none with a commit."""
        handle = self.handle_of(topic)
        return handle.location if handle else None

    def handle_of(self, topic: str) -> TableHandle | None:
        """Like `table_of`, but keeps the version that this lake has loaded. The caller must read it at once."""
        if self._only_table:
            return self._only_table
        location = self._location_of(topic)
        return self._load(location) if location in self._entries and self._may_have_table(location) else None

    def _location_of(self, topic: str) -> str:
        return table_of_topic(self.location, topic, in_catalog=self._catalog is not None)

    def topics(self, existing: Collection[str]) -> set[str]:
        """Returns the topics that may have a table. The names of the `existing` topics save opening their tables."""
        if self._only_table:
            return {self._only_table.topic}
        found = {topic for topic in existing if self._location_of(topic) in self._entries}
        for entry in self._entries.keys() - set(map(self._location_of, found)):
            with suppress(MisuseError):
                if self._may_have_table(entry) and (topic := self._entries[entry] or self._stored_topic(entry)):
                    found.add(topic)
        return found
