"""Refuses arguments that would work, but are clearly meant for something else."""

from __future__ import annotations

import os
import re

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
