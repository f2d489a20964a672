"""Commits the output of a step, and finds the records that a topic rejects.

An error of the producer does not name its record. The writer finds it by sending halves of the output in transactions
that it aborts. Checking records beforehand would slow every step, and could only guess at the broker's rules.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import polars as pl

from headwater._clients.types import GroupMetadata, OffsetAndMetadata
from headwater._runtime.dead_letters import REJECTED_HINT, is_rejected_record
from headwater.errors import HeadwaterError, MisuseError
from headwater.streams._errors import StateError
from headwater.streams._operators.node import RAW, RAW_KEY, REASON, Output, record_error
from headwater.streams._operators.rows import ORIGIN
from headwater.streams._runner.dead_letters import DeadLetters
from headwater.streams._runner.topics import RECORD_BYTES_MAX, Settings

# The limit for each topic and task in one step. It is low because finding a record takes several transactions.
_REJECTED_RECORDS_MAX = 100

Positions = Mapping[tuple[str, int], OffsetAndMetadata]


def _is_about_a_record(error: HeadwaterError) -> bool:
    return not error.fatal and (isinstance(error, MisuseError) or is_rejected_record(error))


class Writer:
    """The transactional producer of an instance. `results` has the encoding of each topic that `to` writes."""

    def __init__(self, settings: Settings, instance: str, results: Mapping[str, Mapping[str, Any]]) -> None:
        self._results = results
        self.dead_letters = DeadLetters(settings)
        self.producer = settings.clients.producer(
            transactional_id=instance,
            transaction_timeout_ms=settings.timeout_ms,
            max_request_size=RECORD_BYTES_MAX,
        )

    def commit(self, output: Output, positions: Positions, member: GroupMetadata) -> None:
        """Commits records and offsets. A rejected record becomes a dead letter, or raises an error."""
        dead = output.dead_letters or ""
        letters = [(dead, self.dead_letters.build(rows)) for rows in output.rejected]
        try:
            self._commit(output.records + letters, positions, member)
            return
        except HeadwaterError as error:
            if not _is_about_a_record(error):
                raise
        accepted = [(topic, self._acceptable(topic, records, output)) for topic, records in output.records]
        letters = [(dead, self._acceptable_letters(dead, rows)) for rows in output.rejected]
        self._commit(accepted + letters, positions, member)

    def _commit(self, batches: list[tuple[str, pl.DataFrame]], positions: Positions, member: GroupMetadata) -> None:
        with self.producer.transaction():
            self._send(batches)
            # The order matters. The group accepts the offsets only from the current owner of the tasks. By then the
            # records are in the changelog, so the next owner sees the open transaction and waits for its outcome.
            self.producer.send_offsets_to_transaction(positions, member)

    def _send(self, batches: list[tuple[str, pl.DataFrame]]) -> None:
        for topic, records in batches:
            if len(records):
                columns: dict[str, Any] = {name: name for name in records.columns if name not in ORIGIN}
                try:
                    self.producer.send_arrow(topic, records[list(columns)], **columns, **self._results.get(topic, {}))
                except MisuseError as error:
                    # This concerns the columns, so setting records aside would send all output to the dead letters.
                    if error.kind == "unusable_schema":
                        hint = "adapt the columns with `select`, or write to another topic"
                        message = f"the output `{topic}` cannot take these columns: {error.message}"
                        raise MisuseError(message, fatal=True, hint=hint) from error
                    raise
        self.producer.flush()

    def _acceptable(self, topic: str, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Returns the records that the topic accepts, and reports the others."""
        is_internal = ORIGIN[0] not in records
        numbers, rejected = self._rejected(topic, records, only_first=is_internal or output.dead_letters is None)
        if not numbers:
            return records
        if is_internal:
            hint = (
                "in a stream, `filter` such rows before `key_by`, `agg` and `join`; or leave the large columns out of "
                "the schema, and reset the job"
            )
            raise StateError(rejected[REASON][0], hint=hint)
        output.reject(rejected.rename({"key": RAW_KEY, "value": RAW}))
        if topic in self._results:
            output.counts["written"] -= len(rejected)
        return records.filter(~pl.int_range(pl.len()).is_in(numbers))

    def _acceptable_letters(self, topic: str, rows: pl.DataFrame) -> pl.DataFrame:
        """Returns the dead letters of these rows. One that the topic rejects is made smaller, up to twice."""
        too_large: list[set[int]] = []
        while True:
            letters = self.dead_letters.build(rows, *too_large)
            is_smallest = len(too_large) == 2
            numbers, rejected = self._rejected(topic, letters, only_first=is_smallest)
            if not numbers:
                return letters
            if is_smallest:
                raise record_error(rejected, REJECTED_HINT)
            too_large.append(set(numbers))

    def _rejected(self, topic: str, records: pl.DataFrame, *, only_first: bool) -> tuple[list[int], pl.DataFrame]:
        """Returns the numbers of the records that the topic rejects, and these records with a `REASON`."""
        limit = _REJECTED_RECORDS_MAX
        wanted = 1 if only_first else limit + 1
        reasons = dict(islice(self._rejections(topic, records, 0), wanted))
        rejected = records[list(reasons), :].with_columns(pl.Series(REASON, list(reasons.values()), pl.String))
        if len(reasons) > limit:
            hint = f"the topic rejects more than {limit} records of one batch; change its settings, or filter them out"
            raise record_error(rejected, hint)
        return list(reasons), rejected

    def _rejections(self, topic: str, records: pl.DataFrame, first: int) -> Iterator[tuple[int, str]]:
        """Yields the numbers of the rejected records, counted from `first`, and the reasons."""
        error = self._try(topic, records)
        if error and len(records) > 1:
            half = len(records) // 2
            yield from self._rejections(topic, records[:half], first)
            yield from self._rejections(topic, records[half:], first + half)
        elif error:
            reason = f"{error.message} ({error.hint})" if error.hint else error.message
            yield first, f"cannot write the record with the key {records['key'][0]!r:.100} to `{topic}`: {reason}"

    def _try(self, topic: str, records: pl.DataFrame) -> HeadwaterError | None:
        self.producer.begin_transaction()
        try:
            self._send([(topic, records)])
        except HeadwaterError as error:
            if not _is_about_a_record(error):
                raise
            return error
        finally:
            self.producer.abort_transaction()
        return None
