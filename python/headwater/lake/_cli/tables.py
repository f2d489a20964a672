"""`headwater lake`. `rust/headwater-cli/src/commands/lake.rs` has the arguments."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import asdict
from datetime import datetime
from json import dumps
from typing import Any

from headwater._display.html import counted
from headwater._process.commands import FAILED
from headwater._terminal import printable
from headwater.lake._cli import DEFAULT_CONFIG
from headwater.lake._erase.erase import Erasure, erase
from headwater.lake._messages import listed
from headwater.lake._status import TableStatus, status


def main(*, action: str, **arguments: Any) -> int:
    return _erase(**arguments) if action == "erase" else _status(**arguments)


def _erase(*, location: str, filter: str, json: bool, **options: Any) -> int:
    done = erase(location, filter, **options)
    verb = "would erase" if options["dry_run"] else "erased"
    summary = f"{verb} {counted(done.rows, 'row')} in {counted(done.files, 'file')}"
    print(dumps(asdict(done), indent=2) if json else summary)
    for note in _notes(done):
        print(f"note: {note}", file=sys.stderr)
    return 0


def _notes(done: Erasure) -> Iterator[str]:
    """Says where erased rows can remain."""
    if done.has_history:
        yield "earlier versions of the table keep such rows; `--purge` deletes these versions"
    yield (
        "the topic is unchanged, so `export --overwrite`, a rollback of the table, and records that are not yet "
        "exported can bring such rows back"
    )


def _status(
    *,
    location: str,
    cluster: str,
    config: dict[str, Any],
    json: bool,
    complete_until: int | None = None,
    **options: Any,
) -> int:
    tables = status(location, cluster, config=DEFAULT_CONFIG | config, **options)
    print(dumps(list(map(asdict, tables)), indent=2, default=datetime.isoformat) if json else _as_text(tables))
    if complete_until is None:
        return 0
    behind = [
        each.topic or each.location
        for each in tables
        if each.complete_until is None or each.complete_until.timestamp() < complete_until / 1000
    ]
    if behind or not tables:
        print(
            printable(f"error: not complete until that time: {listed(behind) or 'there is no table'}"), file=sys.stderr
        )
        return FAILED
    return 0


def _as_text(tables: list[TableStatus]) -> str:
    def cell(value: int | datetime | None) -> str:
        if isinstance(value, datetime):
            return f"{value:%Y-%m-%dT%H:%M:%SZ}"
        return "-" if value is None else f"{value:,}"

    rows = [["TOPIC", "ROWS", "BAD ROWS", "LAG", "LAST COMMIT", "COMPLETE UNTIL"]]
    errors = []
    has_repeats = len({each.topic for each in tables}) < len(tables)
    for each in tables:
        name = each.topic if each.topic and not has_repeats else each.location
        rows.append([name, *map(cell, [each.rows, each.bad_rows, each.lag, each.last_commit, each.complete_until])])
        if each.error:
            since = f" since {cell(each.error_time)}" if each.error_time else ""
            errors.append(f"\n{name}: failed{since}: {each.error}")
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    return printable("\n".join(lines + errors))
