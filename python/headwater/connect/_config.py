"""Reads pipelines from a TOML file. Errors name settings but never their values, which may be secret."""

from __future__ import annotations

import dataclasses
import os
import pkgutil
import re
import tomllib
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

from headwater._arguments.durations import Duration, seconds
from headwater._runtime.redaction import Expanded
from headwater.connect._connector import Connector
from headwater.connect._json import dumps
from headwater.errors import ConfigError, MisuseError

# Evaluating annotations takes milliseconds, and each run validates its connectors several times.
_hints: Callable[[type], dict[str, Any]] = lru_cache(get_type_hints)
_TYPES = {
    "postgres-source": "PostgresSource",
    "sql-source": "SqlSource",
    "file-source": "FileSource",
    "log-source": "LogSource",
    "mqtt-source": "MqttSource",
    "sql-sink": "SqlSink",
    "lake-sink": "LakeSink",
}
_KINDS = {
    str: "text",
    int: "a whole number",
    float: "a number",
    bool: "true or false",
    list: "a list",
    dict: "a table",
    os.PathLike: "a path",
}
_VARIABLE = re.compile(r"\$\{(\w+)\}")


def load(path: str | os.PathLike[str], *names: str) -> dict[str, Connector]:
    """Returns the pipelines of a TOML file, or those with these names.

    Each table is a pipeline, with a `type` such as `sql-sink` or `my_module:MyClass`, and the settings of that
    connector. `${NAME}` in a text is replaced with the environment variable.

    Raises:
        ConfigError: the file is invalid, a setting is unknown or missing, or a variable is not set.
    """
    tables = read_tables(path)
    pipelines = {}
    for name in names or tables:
        try:
            if not isinstance(tables.get(name), dict):
                raise ConfigError(f"expected a table `[{name}]`")
            pipelines[name] = _connector(_expand(tables[name]))
        except ConfigError as error:
            raise error.reworded(f"pipeline `{name}` in {path}: {error.message}") from None
    return pipelines


def read_tables(path: str | os.PathLike[str]) -> dict[str, Any]:
    try:
        return tomllib.loads(Path(path).read_text("utf-8-sig"))
    except ValueError as error:
        raise ConfigError(f"{path} is not valid TOML: {error}") from None


def _expand(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _expand(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_expand(item) for item in value]
    if not isinstance(value, str):
        return value
    names = _VARIABLE.findall(value)
    if not names:
        return value
    if missing := [name for name in names if name not in os.environ]:
        raise ConfigError(f"the environment variable `{missing[0]}` is not set")
    expanded = Expanded(_VARIABLE.sub(lambda found: os.environ[found[1]], value))
    expanded.inserted = tuple(os.environ[name] for name in names)
    return expanded


def _connector(settings: dict[str, Any]) -> Connector:
    kind = str(settings.pop("type", ""))
    if kind not in _TYPES and ":" not in kind:
        raise ConfigError(f"`type` must be one of {', '.join(_TYPES)}, or `module:Class`")
    try:
        found = pkgutil.resolve_name(f"headwater.connect:{_TYPES[kind]}" if kind in _TYPES else kind)
    except (ImportError, AttributeError, ValueError) as error:
        raise ConfigError(f"cannot import the connector: {error}") from None
    if not (isinstance(found, type) and issubclass(found, Connector)):
        raise ConfigError("`type` must name a subclass of `Source` or `Sink`")
    fields = {field.name: field for field in dataclasses.fields(found)}
    if unknown := [name for name in settings if name not in fields]:
        raise ConfigError(f"unknown setting `{unknown[0]}`", hint=f"the settings are {', '.join(sorted(fields))}")
    for name, field in fields.items():
        is_required = field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
        if is_required and name not in settings:
            raise ConfigError(f"the setting `{name}` is missing")
    connector = found(**settings)
    validate(connector)
    return connector


def validate(connector: Connector) -> None:
    """Checks the settings of a connector against their annotations."""
    try:
        hints = _hints(type(connector))
    except NameError:
        # The annotations of a user's class may name types that only a type checker imports.
        return
    for field in dataclasses.fields(connector):
        if hints[field.name] == Duration:
            try:
                seconds(field.name, getattr(connector, field.name))
            except MisuseError:
                raise ConfigError(f'the setting `{field.name}` must be a duration such as "30s", or seconds') from None
        elif field.init and not fits(getattr(connector, field.name, None), hints[field.name]):
            raise ConfigError(f"the setting `{field.name}` must be {_described(hints[field.name])}")


def _described(hint: Any) -> str:
    origin = get_origin(hint) or hint
    arguments = get_args(hint)
    if origin in (Union, UnionType):
        return " or ".join(_described(argument) for argument in arguments if argument is not type(None))
    if origin is Literal:
        return " or ".join(map(dumps, arguments))
    if origin in (list, dict) and arguments and arguments[-1] is not Any:
        return f"{_KINDS[origin]} in which each value is {_described(arguments[-1])}"
    return _KINDS.get(origin, f"`{getattr(origin, '__name__', origin)}`")


def fits(value: Any, hint: Any) -> bool:
    origin = get_origin(hint) or hint
    arguments = get_args(hint)
    if origin in (Union, UnionType):
        return any(fits(value, argument) for argument in arguments)
    if origin is Literal:
        return value in arguments
    if origin in (list, dict) and arguments and isinstance(value, origin):
        items = value.values() if origin is dict else value
        return all(fits(item, arguments[-1]) for item in items)
    if origin is float:
        return isinstance(value, int | float)
    is_checked = origin in (str, int, bool, list, dict, os.PathLike, type(None))
    return not is_checked or isinstance(value, origin)
