"""The next commit of records, before any of it is written."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

from headwater._headwater import ExportPlan, Migration
from headwater.lake._state.rules import covers, field_paths
from headwater.lake._state.state import State
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.table import Table


@dataclass(frozen=True)
class PendingCommit:
    """The `records` that take a table from one state to the next, and what that means for its columns and files."""

    table: Table
    records: ExportPlan
    # The stored state with the options of this run, or the initial state of a new table.
    before: State
    after: State

    @cached_property
    def changed_columns(self) -> list[str]:
        """Describes the fields that are new or have another type."""
        old = self.before.columns.types()
        new = self.after.columns.types()
        return [f"{'.'.join(path)} {type}" for path, type in new.items() if old.get(path) != type]

    @cached_property
    def dropped_fields(self) -> list[str]:
        """The rules that remove stored fields."""
        rules = sorted(self.after.reading.rules.dropped)
        return [rule for rule in rules if any(covers(rule, path) for path in field_paths(self.before.fields))]

    def outdated_files(self) -> list[DataFile]:
        """Returns the files that the commit must write again: all or none."""
        table = self.table
        has_other_types = table.schema.retyped(self.after) if table.lists_files else self.changed_columns
        has_new_values = Migration(self.before.schema.inference, self.after.schema.inference).affects(self.after.fields)
        has_dropped_fields = self.dropped_fields and not self.before.is_provisional
        return table.files() if has_other_types or has_new_values or has_dropped_fields else []
