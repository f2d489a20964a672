"""Explains common mistakes: wrong names, and arguments that are clearly meant for something else.

Every client imports this module, so what only an error needs is imported late.
"""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, ParamSpec, TypeVar

from headwater._arguments.spelling import nearest
from headwater._headwater import Admin, Broker
from headwater.errors import MisuseError

P = ParamSpec("P")
T = TypeVar("T")

_ADDRESSES = re.compile(r"(\w+://)?([\w.-]*|\[[\da-f:]+]):\d{2,5}(,.*)?|localhost|9092|\d+(\.\d+){3}", re.I)


def explained(function: Callable[P, T]) -> Callable[P, T]:
    """Replaces the `TypeError` of arguments that do not fit the signature with an error that says what to write."""

    @functools.wraps(function)
    def call(*args: P.args, **keywords: P.kwargs) -> T:
        __tracebackhide__ = True
        try:
            return function(*args, **keywords)
        except TypeError:
            if error := wrong_arguments(function, len(args), keywords):
                raise error from None
            raise

    return call


def wrong_arguments(function: Callable[..., Any], count: int, keywords: Collection[str]) -> MisuseError | None:
    """Returns the error for a call with `count` positional arguments and these keywords, or None if they fit."""
    import inspect

    name = re.sub(r"\.__init__$", "", function.__qualname__)
    parameters = list(inspect.signature(function).parameters.values())
    if parameters and parameters[0].name == "self":
        parameters = parameters[1:]
        count -= 1
    kinds = {each.kind for each in parameters}
    positional = [each for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD]
    named = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
    known = [*(each.name for each in positional), *named]
    required = [each for each in parameters if each.name in known and each.default is each.empty]
    missing = [each.name for each in required if each not in positional[:count] and each.name not in keywords]
    unknown = [each for each in keywords if each not in known]

    if unknown and inspect.Parameter.VAR_KEYWORD not in kinds:
        similar = _similar(unknown[0], known)
        hint = f"did you mean `{similar}`?" if similar else f"its arguments are {_listed(known) or 'none'}"
        return MisuseError(f"`{name}` has no argument `{unknown[0]}`", hint=hint)
    if count > len(positional) and inspect.Parameter.VAR_POSITIONAL not in kinds:
        taken = f"only {_listed([each.name for each in positional])}" if positional else "no argument"
        message = f"`{name}` takes {taken} by position"
        return MisuseError(message, hint=f"give the other arguments by name: {_listed(named)}" if named else None)
    if missing:
        form = ", ".join(each.name if each in positional else f"{each.name}=…" for each in required)
        hint = f"write `{name}({form})`"
        if "cluster" in missing:
            hint += ', where `cluster` is a `Broker` or an address such as "localhost:9092"'
        return MisuseError(f"`{name}` needs the argument `{missing[0]}`", hint=hint)
    return None


def check_client(
    client: type, cluster: object, topics: object, extra: Sequence[object], settings: Mapping[str, Any] | None
) -> None:
    """Refuses the ways in which other libraries create a client. `extra` has the surplus positional arguments."""
    name = client.__name__
    settings = settings or {}
    rest = ', "orders"' if name.endswith("Consumer") else ""
    if isinstance(cluster, Mapping):
        address = cluster.get("bootstrap.servers", "localhost:9092")
        raise MisuseError(
            f"`{name}` expects a `Broker` or an address first, got a mapping",
            hint=f'write `{name}("{address}"{rest}, config={{…}})`, with the other settings in `config`',
        )
    if cluster is None:
        address = settings.get("bootstrap_servers", "localhost:9092")
        raise MisuseError(
            f"`{name}` needs the argument `cluster`",
            hint=f"pass a `Broker` or an address first, as in `{name}({address!r}{rest})`".replace("'", '"'),
        )
    if isinstance(topics, Broker) or (isinstance(topics, str) and ":" in topics and not _is_cluster(cluster)):
        raise MisuseError(
            f"`topics` expects the names of topics, got {topics!r}",
            hint=f"a client takes the cluster first: `{name}(broker{rest})`",
        )
    if "topic" in settings:
        hint = f"write `{name}(broker{rest})`" if rest else "each call of this client names its topic"
        raise MisuseError(f"`{name}` has no argument `topic`", hint=hint)
    if not extra:
        return
    expected = 2 if rest else 1
    if error := wrong_arguments(client, expected + len(extra), settings):
        raise error


def _is_cluster(given: object) -> bool:
    return not isinstance(given, str) or ":" in given


def check_directory(kind: str, data: object) -> None:
    """Refuses an address, a port or a URL in the place of the data directory of a `Broker` or a `Cluster`."""
    if data is None:
        return
    if not isinstance(data, str | os.PathLike | int):
        raise MisuseError(f"`{kind}` expects a directory for its data, got {type(data).__name__}")
    text = f"localhost:{data}" if isinstance(data, int) else os.fspath(data)
    if os.path.isdir(text):  # noqa: PTH112 (pathlib is slow to import)
        return
    if isinstance(data, int) or _ADDRESSES.fullmatch(text):
        address = text.rpartition("://")[2]
        if address == "9092":
            address = "localhost:9092"
        elif ":" not in address:
            address += ":9092"
        given = f"the port {data}" if isinstance(data, int) else f"the address {text!r}"
        raise MisuseError(
            f"`{kind}` expects a directory for its data, got {given}",
            hint=f'`Broker(listen="{address}")` starts a broker there; to use one that already runs, '
            f'pass the address to the clients, as in `Producer("{address}")`',
        )
    if re.match(r"\w{2,}://", text):
        raise MisuseError(f"`{kind}` expects a local directory for its data, got the URL {text!r}")


def unknown_attribute(kind: type, name: str) -> AttributeError:
    """Returns the error for an attribute that a `Broker` or a `Cluster` lacks."""
    message = f"'{kind.__name__}' object has no attribute '{name}'"
    cluster = "broker" if kind is Broker else "cluster.bootstrap_servers"
    if name in ("start", "stop"):
        message += "\nhint: it runs from its creation until `close()`"
    elif name in ("producer", "consumer", "admin"):
        message += f"\nhint: write `headwater.{name.title()}({cluster})`"
    elif not name.startswith("_") and hasattr(Admin, name):
        message += f"\nhint: write `headwater.Admin({cluster}).{name}`"
    return AttributeError(message)


def unknown_name(name: str, names: Sequence[str], modules: Sequence[str]) -> AttributeError:
    """Returns the error for `headwater.NAME`. It says which of `modules` has the name, or a similar one."""
    message = f"module 'headwater' has no attribute '{name}'"
    if name.startswith("_"):
        return AttributeError(message)
    places = {each: f"headwater.{each}" for each in [*names, *modules]}
    for module in modules:
        places = {each: f"headwater.{module}.{each}" for each in _public_names(module)} | places
    similar = _similar(name, places)
    return AttributeError(f"{message}\nhint: did you mean `{places[similar]}`?" if similar else message)


def _public_names(module: str) -> list[str]:
    """Reads `__all__` from the source, because an import can take long, or need a library."""
    import ast
    from importlib.util import find_spec
    from pathlib import Path

    spec: Any = find_spec(f"headwater.{module}")
    try:
        source = Path(spec.origin).read_text(encoding="utf-8")
    except (OSError, ValueError):
        # A frozen program has no sources.
        return []
    listed = re.search(r"^__all__ = (\[.*?])", source, re.M | re.S)
    return ast.literal_eval(listed[1]) if listed else []


def _similar(name: str, known: Collection[str]) -> str | None:
    """Returns the known name with nearly the same letters, or else the first one that has `name` at one of its ends."""
    longer = (each for each in known if each.endswith(name) or each.startswith(name))
    return nearest(name, known) or next(longer, None)


def _listed(names: Sequence[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)
