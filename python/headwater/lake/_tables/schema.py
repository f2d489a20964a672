"""What one version of a table says about its columns."""

from __future__ import annotations

from dataclasses import dataclass

from headwater.lake._state.state import State


@dataclass(frozen=True)
class TableSchema:
    """These defaults suit a table whose metadata has no columns. Iceberg and Delta use `SharedSchema`."""

    # None if the table does not exist.
    state: State | None = None

    def adapted(self, state: State) -> State:
        """Returns a state with the names that the table already has for its new columns."""
        return state

    def declared_types(self, state: State) -> dict[str, str]:
        """Returns the types that someone else has given the new columns of a state, as `Schema.declared_types`."""
        return {}

    def retyped(self, state: State) -> list[str]:
        """Returns the columns whose type in the table's metadata a commit of `state` changes."""
        return []

    def has_other_type(self, column: str) -> bool:
        """Returns whether another program has given a column another type than it has in the state."""
        return False

    def column_names(self) -> list[str]:
        assert self.state is not None
        return self.state.all_columns.names

    def has_periods(self, state: State) -> bool:
        """Returns whether each period of `Partitioning.time_level` has separate files."""
        return state.partitioning.time_level is not None
