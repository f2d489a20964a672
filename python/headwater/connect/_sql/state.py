"""The state of a SQL sink, which is one row of `headwater_positions` beside its table.

The state is only replaced if it is still the one that this runner read, so two runners never write the same batch.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from headwater.connect._connector import PipelineError, check_format
from headwater.connect._json import dumps, loads
from headwater.connect._sql.database import MARK, POSITIONS, Database, marks, quote_table
from headwater.errors import TransactionError


@dataclass
class State:
    """What a sink commits together with its rows.

    Attributes:
        table: the table that it writes to.
        position: where the runner continues; empty before the first commit.
        columns: the columns that the pipeline has ever written.
        created: those of them whose types the pipeline has chosen.
        lineages: which fields of the schemas fill which columns. Only the decoder reads this.
        record_types: up to two record types of the topic. The second one adds the column `__type`.
        has_rows: whether the table had rows after the last batch.
        key_kinds: the Python type of the values of each key column, unless they are text.
        other_key: the first record whose key did not name its row, if there was one.
        truncations: the fields of the last `Truncation` of each partition, if the topic has several.
        has_written: whether the pipeline has written a row.
        has_plain_rows: whether a record had no schema.
        defaults: the paths of the fields whose defaults the stored rows have.
        time_forms: in SQLite, the form of the first timestamp in each column of text.
        single_partition_times: the latest `Place.times` of an upsert while the topic had one partition.
        deleted_keys: how many deletions `headwater_keys` has got since they were last dropped.
        keeps_encodings: whether the values of a JSON Schema stay as Kafka Connect has encoded them. An earlier release
            stored them like that, and its state lacks this field.
    """

    table: str
    position: Mapping[str, Any] = field(default_factory=dict)
    columns: list[str] = field(default_factory=list)
    created: list[str] = field(default_factory=list)
    lineages: dict[str, str] = field(default_factory=dict)
    record_types: list[str] = field(default_factory=list)
    has_rows: bool = False
    key_kinds: dict[str, str] = field(default_factory=dict)
    other_key: str | None = None
    truncations: list[list[int]] = field(default_factory=list)
    has_written: bool = False
    has_plain_rows: bool = False
    defaults: list[list[str]] = field(default_factory=list)
    time_forms: dict[str, str] = field(default_factory=dict)
    single_partition_times: list[int] = field(default_factory=list)
    deleted_keys: int = 0
    keeps_encodings: bool = True


def beside(table: str, name: str) -> str:
    """Returns the full name of a table in the same schema as `table`."""
    schema, dot, _ = table.rpartition(".")
    return f"{schema}{dot}{name}"


class StateStore:
    """Reads and replaces the state of one pipeline."""

    def __init__(self, database: Database, pipeline: str, table: str) -> None:
        self._database = database
        self._pipeline = pipeline
        self._table = table
        self._positions = beside(table, POSITIONS)
        self._text = dumps(vars(State(table, keeps_encodings=False)))

    @property
    def state(self) -> State:
        """A copy of the state that was last loaded or committed."""
        return State(**loads(self._text))

    def create_table(self) -> None:
        self._database.create(self._positions, "pipeline text primary key, state text")

    def create_row(self) -> None:
        sql = f"insert into {quote_table(self._positions)} values ({marks(2)}) on conflict do nothing"
        self._database.execute(sql, self._pipeline, self._text)

    def load(self, *, allows_other_table: bool) -> State:
        """Returns the stored state, or an empty one."""
        if self._database.columns(self._positions):
            sql = f"select state from {quote_table(self._positions)} where pipeline = {MARK}"
            for (text,) in self._database.execute(sql, self._pipeline):
                check_format(loads(text).get("position", {}).get("format"))
                self._text = text
        state = self.state
        if state.position and state.table != self._table and not allows_other_table:
            raise PipelineError(
                f"the position of `{self._pipeline}` in `{POSITIONS}` belongs to another table, `{state.table}`",
                hint="give this pipeline another name",
            )
        return state

    def begin(self) -> State:
        """Begins a transaction, and returns a copy of the state."""
        self._database.begin()
        # This locks out other runners before the table is touched.
        self._replace(self._text)
        state = self.state
        state.table = self._table
        return state

    @contextmanager
    def transaction(self) -> Iterator[State]:
        """Commits what the block does to the state and to the database."""
        state = self.begin()
        yield state
        text = dumps(vars(state))
        self._replace(text)
        self._database.execute("commit")
        self._text = text

    def _replace(self, text: str) -> None:
        sql = f"update {quote_table(self._positions)} set state = {MARK} where pipeline = {MARK} and state = {MARK}"
        if self._database.execute(sql, text, self._pipeline, self._text).rowcount != 1:
            raise TransactionError("another runner has changed the position in the database")
