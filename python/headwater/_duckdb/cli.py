"""`headwater sql`. `rust/headwater-cli/src/commands/sql.rs` has the arguments."""

from __future__ import annotations

import contextlib
import importlib
import io
import os
import shutil
import signal
import sys
import tempfile
from dataclasses import fields
from pathlib import Path
from typing import Any

from headwater._clients.read_options import ReadOptions
from headwater._display.notebook import note
from headwater._duckdb.query import RESULT
from headwater._duckdb.script import split_script, statements
from headwater._duckdb.session import Session
from headwater._headwater import TableRows, escape_formulas, sync_path
from headwater._process.commands import cluster_to_read, print_error
from headwater._process.platforms import END_OF_INPUT
from headwater._sources.names import RAW
from headwater._terminal import printable
from headwater.errors import HeadwaterError, MisuseError, StorageError

SUFFIXES = {".csv": "csv", ".json": "json", ".jsonl": "json", ".ndjson": "json", ".parquet": "parquet"}
TOPIC_OPTIONS = [option.name for option in fields(ReadOptions) if option.metadata["is_text"]]
TABLE_ROWS_MAX = 100
# The typical width of a column of a topic, with its border.
COLUMN_WIDTH = 16
CSV_PIECE_BYTES = 1 << 20
HELP = f"""\
SHOW TABLES;                             list the topics
DESCRIBE orders;                         show the columns of a topic
SELECT * FROM "page-views" LIMIT 10;     read records; names with dots or dashes need double quotes
SELECT * FROM current_state('orders');   read the last row of each key
COPY (SELECT …) TO 'file.csv';           write a file
End each statement with `;`. Ctrl-C cancels it, and {END_OF_INPUT} exits."""


def main(
    *,
    cluster: str,
    config: dict[str, Any],
    lake: list[str],
    topic_option: list[tuple[str, str]],
    query: str | None = None,
    format: str | None = None,
    to: str | None = None,
    exact_text: bool = False,
    json: bool = False,
    data: str | None = None,
    backup: str | None = None,
    at: str | None = None,
    **options: Any,
) -> int:
    has_prompt = query is None and sys.stdin.isatty()
    if not format:
        format = SUFFIXES.get(Path(to).suffix.lower(), "table") if to else "table"
    if to and has_prompt:
        raise MisuseError("`--to` needs a query", hint="at the prompt, use `COPY (SELECT …) TO 'file.csv';`")
    if to and format == "table":
        raise MisuseError(
            f"cannot tell which file format to write to `{to}`",
            hint="end the name with .csv, .json or .parquet, or choose one of these with `--format`",
        )
    if format == "parquet" and not to and sys.stdout.isatty():
        raise MisuseError("Parquet cannot be shown in a terminal", hint="add `--to FILE`")
    # Kafka's default of one minute is too long at a terminal.
    options |= {"config": {"default.api.timeout.ms": 15_000} | config}
    session = Session(cluster_to_read(cluster, data, backup, at, options), {}, lake, ReadOptions.of(options))
    for name, value in topic_option:
        _set_topic_option(session, name, value)
    if has_prompt:
        _prompt(session, format, exact_text, json)
        return 0
    script = statements(sys.stdin.read() if query is None else query)
    is_one_file = to or format == "parquet"
    try:
        for number, statement in enumerate(script, 1):
            result = session.run(statement)
            if is_one_file and number < len(script):
                continue
            if result is not None:
                _write(session, result, format, exact_text, to)
            elif is_one_file:
                raise MisuseError("the last statement has no result to write")
    except BrokenPipeError:
        # The reader, such as `head`, has enough. Python would report the pipe again when it exits.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0


def _set_topic_option(session: Session, given: str, value: str) -> None:
    topic, _, name = given.partition(":")
    name = name.replace("-", "_")
    if name not in TOPIC_OPTIONS:
        raise MisuseError(
            f"`--topic-option` expects TOPIC:OPTION=VALUE, got `{given}`",
            hint=f"the options are {', '.join(TOPIC_OPTIONS).replace('_', '-')}",
        )
    if topic not in session.topics():
        raise MisuseError(f"`--topic-option` names the topic `{topic}`, which does not exist")
    session.topic_options.setdefault(topic, {})[name] = value


def _write(session: Session, result: Any, format: str, exact_text: bool, to: str | None = None) -> None:
    if format == "table":
        if result.columns == ["explain_key", "explain_value"]:
            print(*(printable(plan) for _, plan in result.fetchall()), sep="\n")
        else:
            width = shutil.get_terminal_size().columns if sys.stdout.isatty() else 10_000
            is_narrow = sys.stdout.isatty() and width < COLUMN_WIDTH * len(result.columns)
            if is_narrow and {*RAW} - {RAW.key, RAW.headers} <= {*result.columns}:
                # Leave out the minor columns. Otherwise DuckDB would hide those in the middle.
                names = (RAW.topic, RAW.timestamp, RAW.timestamp_type, RAW.headers)
                minor = ", ".join(name for name in names if name in result.columns)
                note(f"the terminal is too narrow for {minor}; select them by name")
                result = result.project(f"* EXCLUDE ({minor})")
            with contextlib.redirect_stdout(io.StringIO()) as table:
                result.show(max_rows=TABLE_ROWS_MAX, max_width=width)
            print(printable(table.getvalue()), end="")
        sys.stdout.flush()
        return
    # A file gets its name when it is complete. Others, such as /dev/null, must not be replaced.
    path = Path(to).resolve() if to else None
    is_file = path is not None and (path.is_file() or not path.exists())
    if path and not path.parent.is_dir():
        raise StorageError(f"cannot write the result: there is no directory {path.parent}")
    parent = path.parent if path and is_file else None
    settings = f"FORMAT {format}"
    if format == "parquet":
        types = TableRows(result.limit(0)).columns.pandas_types().replace("'", "''")
        settings += f", KV_METADATA {{pandas: '{types}'}}"
    with tempfile.TemporaryDirectory(prefix=".headwater-sql-", dir=parent) as folder:
        written = Path(folder, "rows")
        try:
            session.connection.execute(f"COPY {RESULT} TO ? ({settings})", [str(written)])
        except session.engine.Error as error:
            raise StorageError(f"cannot write the result: {error}") from None
        except RuntimeError as error:
            raise error.__cause__ or error from None
        if format == "csv" and not exact_text:
            written = _without_formulas(written)
        if path and is_file:
            sync_path(written)
            written.replace(path)
            return
        if not path and sys.stdout.isatty():
            with written.open(encoding="utf-8") as lines:
                sys.stdout.writelines(map(printable, lines))
            return
        with (
            written.open("rb") as rows,
            path.open("wb") if path else contextlib.nullcontext(sys.stdout.buffer) as output,
        ):
            shutil.copyfileobj(rows, output)
            output.flush()


def _without_formulas(csv: Path) -> Path:
    """Writes a copy beside a CSV file, in which a spreadsheet runs no text."""
    copy = csv.with_name("escaped")
    try:
        with csv.open("rb") as rows, copy.open("wb") as output:
            while piece := bytearray(rows.read(CSV_PIECE_BYTES) + rows.readline()):
                # A line break between quotes does not end a row.
                quotes = piece.count(b'"')
                while quotes % 2 and (line := rows.readline()):
                    quotes += line.count(b'"')
                    piece += line
                output.write(escape_formulas(bytes(piece)))
    except OSError as error:
        raise StorageError(f"cannot write the result: {error}") from None
    return copy


def _prompt(session: Session, format: str, exact_text: bool, json: bool) -> None:
    with contextlib.suppress(ImportError):
        # Gives `input` editing and a history.
        importlib.import_module("readline")
    # Unlike Ctrl-C, this must end the program.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    count = len(session.topics())
    greeting = f"End each statement with `;`. `SHOW TABLES;` lists the topics ({count}). {END_OF_INPUT} exits."
    print(greeting, file=sys.stderr)
    unfinished = ""
    while True:
        try:
            line = input("...> " if unfinished else "sql> ")
            word = line.strip(" .;\\").lower()
            if not unfinished and word in ("exit", "quit", "q"):
                return
            # Other SQL shells have commands like `.tables` and `\d`.
            if not unfinished and (word in ("help", "?") or line.startswith((".", "\\"))):
                print(HELP, file=sys.stderr)
                continue
            complete, unfinished = split_script(f"{unfinished}{line}\n")
            for statement in complete:
                result = session.run(statement)
                if result is not None:
                    _write(session, result, format, exact_text)
        except EOFError:
            print(file=sys.stderr)
            return
        except KeyboardInterrupt:
            unfinished = ""
            print("\ninterrupted", file=sys.stderr)
        except HeadwaterError as error:
            unfinished = ""
            print_error(error, json)
