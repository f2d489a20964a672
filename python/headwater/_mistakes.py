"""Explains common mistakes: wrong names, and arguments that are clearly meant for something else."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import Any

from headwater.errors import MisuseError

_ADDRESSES = re.compile(r"(\w+://)?([\w.-]*|\[[\da-f:]+]):\d{2,5}(,.*)?|localhost|9092|\d+(\.\d+){3}", re.I)


def check_directory(kind: str, data: str | os.PathLike[str] | None) -> None:
    """Refuses an address or a URL in the place of the data directory of a `Broker` or a `Cluster`."""
    if data is None or os.path.isdir(text := os.fspath(data)):  # noqa: PTH112 (pathlib is slow to import)
        return
    if _ADDRESSES.fullmatch(text):
        address = text.rpartition("://")[2]
        address = "localhost:9092" if address == "9092" else address if ":" in address else f"{address}:9092"
        raise MisuseError(
            f"`{kind}` expects a directory for its data, got the address {text!r}",
            hint=f'`Broker(listen="{address}")` starts a broker there; to use one that already runs, '
            f'pass the address to the clients, as in `Producer("{address}")`',
        )
    if re.match(r"\w{2,}://", text):
        raise MisuseError(f"`{kind}` expects a local directory for its data, got the URL {text!r}")


def unknown_name(name: str, names: Sequence[str], modules: Sequence[str]) -> AttributeError:
    """Returns the error for `headwater.NAME`. It says which of `modules` has the name, or a similar one."""
    message = f"module 'headwater' has no attribute '{name}'"
    if name.startswith("_"):
        return AttributeError(message)
    from difflib import get_close_matches

    places = {each: f"headwater.{each}" for each in [*names, *modules]}
    for module in modules:
        places = {each: f"headwater.{module}.{each}" for each in _public_names(module)} | places
    longer = [each for each in places if each.endswith(name)]
    similar = [name] if name in places else get_close_matches(name, places, 1, 0.8) or longer
    return AttributeError(f"{message}\nhint: did you mean `{places[similar[0]]}`?" if similar else message)


def _public_names(module: str) -> list[str]:
    """Reads `__all__` from the source, because an import can take long, or need a library."""
    import ast
    from importlib.util import find_spec

    spec: Any = find_spec(f"headwater.{module}")
    listed = re.search(r"^__all__ = (\[.*?])", spec.loader.get_source(spec.name) or "", re.M | re.S)
    return ast.literal_eval(listed[1]) if listed else []
