"""The options of all readers of tables. `headwater.scan` documents them.

`ReadOptions` declares them, and carries them down to Rust (`read_options.rs` in `headwater-python`). The typed dicts
are generated from it. A public function names one of these in `Unpack`, for type checkers, and in `accepts`, for help
texts and Tab completion.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from enum import IntEnum
from os import PathLike
from types import EllipsisType
from typing import Any, Literal, ParamSpec, Protocol, TypeAlias, TypedDict, TypeVar

from headwater._arguments.durations import Duration
from headwater._arguments.mistakes import explained
from headwater._arguments.schemas import is_avro
from headwater._arguments.spelling import nearest
from headwater._clients.types import Position
from headwater.errors import MisuseError

_Parameters = ParamSpec("_Parameters")
_Result = TypeVar("_Result")

# The columns that say where and when a record was stored. `include_metadata` adds them to a decoded table.
METADATA = ("__topic", "__partition", "__offset", "__timestamp", "__timestamp_type")


class ArrowSchema(Protocol):
    def __arrow_c_schema__(self) -> object: ...


DataFormat: TypeAlias = Literal[
    "auto", "bytes", "json", "avro", "protobuf", "json-schema", "csv",
    "string", "short", "int", "long", "float", "double",
]  # fmt: skip
Envelope: TypeAlias = Literal["auto", "none", "connect", "debezium"]
# What "auto" means to a reader that maintains a current state: each record shows whether it is a change event.
CHANGES = "changes"
# The `value_format` of values that have none. Unlike with "bytes", a scan or an export shows them as text if it can.
NO_FORMAT = "no format"
_Fields: TypeAlias = str | ArrowSchema | Mapping[Any, str | ArrowSchema | EllipsisType]
_SchemaFile: TypeAlias = str | PathLike[str] | dict[str, Any]
Schema: TypeAlias = _Fields | _SchemaFile | tuple[_SchemaFile, _Fields]


class Reader(IntEnum):
    """The kinds of readers. Each also takes the options of those before it."""

    JOB = 1
    POLL = 2
    LAKE_SINK = 3
    EXPORT = 4
    SCAN = 5


def _option(
    first_reader: Reader,
    default: str | None = None,
    *,
    public_type: str | None = None,
    is_text: bool = False,
    is_secret: bool = False,
) -> Any:
    """Declares a field of `ReadOptions`.

    Args:
        first_reader: the first kind of reader that takes the option.
        public_type: what users can pass, if that differs from the type of the field.
        is_text: whether `headwater sql --topic-option` can set it.
        is_secret: whether the value can contain credentials, so that no `repr` may show it.
    """
    metadata = {"first_reader": first_reader, "public_type": public_type, "is_text": is_text}
    return field(default=default, repr=not is_secret, metadata=metadata)


@dataclass(frozen=True, kw_only=True, repr=False)
class ReadOptions:
    """What the user has asked for, in the order of the signatures. Rust checks the values when a `Plan` is created."""

    columns: Sequence[str] | None = _option(Reader.POLL)
    include_metadata: bool | None = _option(Reader.POLL)
    start: Position | None = _option(Reader.LAKE_SINK, is_text=True)
    end: Position | None = _option(Reader.EXPORT, is_text=True)
    grace: Duration | None = _option(Reader.SCAN, is_text=True)
    partitions: Sequence[int] | None = _option(Reader.LAKE_SINK)
    filter: str | None = _option(Reader.SCAN, is_text=True)
    search: str | None = _option(Reader.SCAN, is_text=True)
    search_in: str | None = _option(
        Reader.SCAN, public_type="Literal['all', 'key', 'value', 'headers'] | None", is_text=True
    )
    current_state: bool | None = _option(Reader.LAKE_SINK)
    value_format: str = _option(Reader.JOB, "auto", public_type="DataFormat | None", is_text=True)
    value_schema: Any = _option(Reader.POLL, public_type="Schema | None", is_text=True)
    key_format: str | None = _option(Reader.JOB, public_type="DataFormat | None", is_text=True)
    key_schema: Any = _option(Reader.POLL, public_type="Schema | None", is_text=True)
    envelope: str = _option(Reader.JOB, "auto", public_type="Envelope | None", is_text=True)
    csv_delimiter: str | None = _option(Reader.JOB, is_text=True)
    schema_registry: Any = _option(
        Reader.JOB, public_type="str | Mapping[str, Any] | None", is_text=True, is_secret=True
    )
    bad_rows: str | None = _option(Reader.POLL, public_type="Literal['fail', 'column'] | None", is_text=True)
    sample: int | None = _option(Reader.SCAN)
    on_data_loss: str = _option(Reader.LAKE_SINK, "fail", public_type="str | None")
    on_unknown_order: str = _option(Reader.LAKE_SINK, "fail", public_type="Literal['fail', 'warn'] | None")
    isolation_level: str | None = _option(
        Reader.LAKE_SINK, public_type="Literal['read_committed', 'read_uncommitted'] | None"
    )
    lake: Any = _option(Reader.SCAN, public_type="str | PathLike[str] | None")
    catalog: Any = _option(Reader.LAKE_SINK, is_secret=True)
    storage_options: Mapping[str, Any] | None = _option(Reader.LAKE_SINK, is_secret=True)
    batch_size: int | None = _option(Reader.LAKE_SINK)
    threads: int | None = _option(Reader.LAKE_SINK)
    config: Mapping[str, Any] | None = _option(Reader.EXPORT, is_secret=True)

    def __post_init__(self) -> None:
        if not isinstance(self.current_state, bool | None):
            raise MisuseError("`current_state` must be True or False", arguments={"current_state": None})
        check_on_unknown_order(self.on_unknown_order)
        if self.current_state and (self.filter or self.search):
            name = "filter" if self.filter else "search"
            raise MisuseError(
                f"`{name}` cannot select the records of the current state, because it would miss changes and deletions",
                hint="filter the rows of the result",
                arguments={name: None},
            )
        if isinstance(self.columns, str):
            raise MisuseError(f"`columns` expects a list of names, got {self.columns!r}", hint="write `[NAME, …]`")

    @classmethod
    def of(cls, keywords: Mapping[str, Any]) -> ReadOptions:
        """Reads the keyword arguments of a public function, where None means the default."""
        options = cls(**{name: value for name, value in keywords.items() if value is not None})
        if not (options.include_metadata and options.columns is not None):
            return options
        missing = [name for name in METADATA if name not in options.columns]
        return replace(options, columns=[*options.columns, *missing])

    @classmethod
    def of_poll(cls, **keywords: Any) -> ReadOptions:
        """Like `of`, for `Consumer.poll_arrow`, which cannot have the decorator `accepts`."""
        known = {"timeout", "max_records", *PollOptions.__annotations__}
        if unknown := keywords.keys() - known:
            raise _unknown_option(min(unknown), known, "Consumer.poll_arrow")
        return cls.of(keywords)

    def for_pinned_records(self) -> ReadOptions:
        """Returns the options that the pickle of a `Plan` needs. Its records are fixed, and it reads no table."""
        return replace(self, start=None, end=None, partitions=None, lake=None, catalog=None, storage_options=None)


# `make fix` writes the following from `ReadOptions`.
class FormatOptions(TypedDict, total=False):
    value_format: DataFormat | None
    key_format: DataFormat | None
    envelope: Envelope | None
    csv_delimiter: str | None
    schema_registry: str | Mapping[str, Any] | None


class PollOptions(FormatOptions, total=False):
    columns: Sequence[str] | None
    include_metadata: bool | None
    value_schema: Schema | None
    key_schema: Schema | None
    bad_rows: Literal["fail", "column"] | None


class TableOptions(PollOptions, total=False):
    start: Position | None
    end: Position | None
    partitions: Sequence[int] | None
    current_state: bool | None
    on_data_loss: str | None
    on_unknown_order: Literal["fail", "warn"] | None
    isolation_level: Literal["read_committed", "read_uncommitted"] | None
    catalog: Any
    storage_options: Mapping[str, Any] | None
    batch_size: int | None
    threads: int | None
    config: Mapping[str, Any] | None


class ScanOptions(TableOptions, total=False):
    grace: Duration | None
    filter: str | None
    search: str | None
    search_in: Literal["all", "key", "value", "headers"] | None
    sample: int | None
    lake: str | PathLike[str] | None


# End of what `make fix` writes.


def check_on_unknown_order(given: object) -> None:
    """Raises a `MisuseError` if this is not a value of the option."""
    if given not in ("fail", "warn"):
        raise MisuseError(
            f"`on_unknown_order` expects `fail` or `warn`, got {given!r}", arguments={"on_unknown_order": None}
        )


def check_key_schema(schema: object) -> None:
    """Rejects a `key_schema` for the current state if it can make two keys equal, by dropping or rounding a field.

    Like chosen types, a `.proto` file skips the fields that it lacks. With an Avro schema, such a key is bad. `string`
    has the opposite fault: it makes two keys of an object whose fields come in another order.
    """
    is_exact_type = isinstance(schema, str) and schema in ("int", "long")
    if not (schema is None or is_exact_type or is_avro(schema)):
        raise MisuseError(
            "the current state only accepts an Avro schema, `int` or `long` as `key_schema`, because otherwise "
            "different keys could become one row, or one key two rows",
            hint="leave it out to infer all fields of the keys, or also leave out `key_format` to compare their bytes; "
            "if an exported table has this schema, read its topic instead",
            arguments={"key_schema": None, "key_format": None},
        )


def accepts(options: Any) -> Callable[[Callable[_Parameters, _Result]], Callable[_Parameters, _Result]]:
    """Shows the keys of the typed dict `options` in place of a function's `**options`, and rejects other names."""

    def decorate(function: Callable[_Parameters, _Result]) -> Callable[_Parameters, _Result]:
        signature = inspect.signature(function)
        *own, _ = signature.parameters.values()
        parameters = [*own, *_parameters(options)]
        names = {parameter.name for parameter in parameters}

        @functools.wraps(function)
        def checked(*args: _Parameters.args, **keywords: _Parameters.kwargs) -> _Result:
            if unknown := keywords.keys() - names:
                raise _unknown_option(min(unknown), names, function.__qualname__.removesuffix(".__init__"))
            return function(*args, **keywords)

        checked.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
        return explained(checked)

    return decorate


def _parameters(options: Any) -> list[inspect.Parameter]:
    types = {name: hint.__forward_arg__ for name, hint in options.__annotations__.items()}
    return [
        inspect.Parameter(each.name, inspect.Parameter.KEYWORD_ONLY, default=each.default, annotation=types[each.name])
        for each in fields(ReadOptions)
        if each.name in types
    ]


# Hints for option names that users know from other libraries.
_HINTS_FOR_FOREIGN_NAMES = {
    "schema": "write `value_schema`",
    "format": "write `value_format`",
    **dict.fromkeys(["sep", "separator", "delimiter"], "write `csv_delimiter`"),
    "raw": 'write `value_format="bytes"`',
    **dict.fromkeys(
        ["limit", "n", "nrows", "n_rows"],
        "`end=10` reads the first 10 offsets of each partition, and `start=-10` the last 10",
    ),
    "latest": "`current_state=True` returns the last row of each key",
    "follow": "`headwater.lake.Exporter(...).run()`, a `Consumer` and `headwater.streams` follow a topic",
}


def _unknown_option(name: str, known: set[str], function: str) -> MisuseError:
    if name in _HINTS_FOR_FOREIGN_NAMES:
        hint = _HINTS_FOR_FOREIGN_NAMES[name]
    elif name in ScanOptions.__annotations__:
        hint = "it only applies to other readers, such as `headwater.scan`"
    elif similar := nearest(name, known):
        hint = f"did you mean `{similar}`?"
    else:
        hint = f"the help of `{function}` lists the options"
    return MisuseError(f"unknown option `{name}`", hint=hint)
