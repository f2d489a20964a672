"""Finds the table of a topic in the argument `lake`, which is one table, or a folder or a namespace of tables."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from headwater._process.extras import require
from headwater.errors import MisuseError
from headwater.lake._formats.detection import Location, has_table, open_existing, open_table
from headwater.lake._formats.locations import table_of_topic, topic_of_table
from headwater.lake._messages import warn
from headwater.lake._stores.store import StorageOptions
from headwater.lake._stores.urls import store_at


def warn_of_missing_table(topic: str) -> None:
    warn(
        f"`lake` has no table for `{topic}`, so this only has the records that the topic still holds",
        hint="if its table is not named after it, pass the location of that table",
        arguments={"lake": None},
    )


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
        if catalog is None:
            self.location = store_at(self.location, storage_options).location
            self._is_one_table = has_table(store_at(self.location, storage_options))
        else:
            self._is_one_table = "." in self.location and self._stored_topic(self.location) is not None
        # The topic of each entry of a folder or a namespace, by location. It is None if the name has a hash.
        self._entries = {} if self._is_one_table else self._list()
        if not (self._is_one_table or any(map(self._may_have_table, self._entries))):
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

    def _stored_topic(self, location: str) -> str | None:
        """Loads a table. Returns None if it has no commit."""
        state = open_table(location, None, self._catalog, self._storage_options).state
        return state.topic if state else None

    def tables(self) -> list[str]:
        """Returns the locations that may have a table, also without a commit."""
        return [self.location] if self._is_one_table else list(filter(self._may_have_table, self._entries))

    def table_of(self, topic: str) -> str | None:
        """Returns the location of a topic's table; None if it has none, or none with a commit."""
        if self._is_one_table:
            return self.location
        location = self._location_of(topic)
        exists = location in self._entries and self._may_have_table(location) and self._stored_topic(location)
        return location if exists else None

    def _location_of(self, topic: str) -> str:
        return table_of_topic(self.location, topic, in_catalog=self._catalog is not None)

    def topics(self, existing: Collection[str]) -> set[str]:
        """Returns the topics that may have a table. The names of the `existing` topics save opening their tables."""
        if self._is_one_table:
            _, state = open_existing(self.location, self._catalog, self._storage_options)
            return {state.topic}
        found = {topic for topic in existing if self._location_of(topic) in self._entries}
        for entry in self._entries.keys() - set(map(self._location_of, found)):
            with suppress(MisuseError):
                if self._may_have_table(entry) and (topic := self._entries[entry] or self._stored_topic(entry)):
                    found.add(topic)
        return found
