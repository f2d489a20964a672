"""Keeps two different pipelines from sharing a name, and with it a position.

The identity of a pipeline is its connector type and the settings that say where it reads and writes. Only digests are
stored, because settings may be secret. There are two copies. The one in the status topic can be read at any time, so a
runner checks it before it fences anyone. The one in the position topic is committed with the first position, so it
also decides between runners that start at the same moment.

A path or `localhost` names other data on each machine. So a runner must also be on the same machine as the last one, or
see the same storage: the same file on a shared volume, or the same PostgreSQL server. Checking only the machine would
reject every new container. Checking only the storage would reject a file that was restored from a backup.
"""

from __future__ import annotations

import hashlib
import json
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from headwater._process.platforms import machine_id
from headwater.connect._connector import Connector, PipelineError
from headwater.connect._runner.status import read_status

# The key in both topics. A file source uses the names of files as keys, but ignores those that start with `_`.
IDENTITY = "_identity"
_MACHINE = "_machine"
_STORAGE = "_storage"


def _digest(value: object) -> str:
    return hashlib.blake2b(json.dumps(value, sort_keys=True, default=str).encode(), digest_size=6).hexdigest()


def _machine() -> object:
    # Host names such as `ubuntu` are not unique.
    with suppress(OSError):
        return socket.gethostname(), machine_id()
    return socket.gethostname()


def _settings(stored: Mapping[str, Any]) -> dict[str, Any]:
    return {name: digest for name, digest in stored.items() if name not in (_MACHINE, _STORAGE)}


class Identity:
    def __init__(self, name: str, connector: Connector) -> None:
        self._name = name
        self._connector = connector
        settings = {"type": type(connector).__name__, **connector.identity(), _MACHINE: _machine()}
        self.digests = {setting: _digest(value) for setting, value in settings.items()}

    def _storage(self) -> str | None:
        if _STORAGE not in self.digests and (storage := self._connector._storage()) is not None:
            self.digests = self.digests | {_STORAGE: _digest(storage)}
        return self.digests.get(_STORAGE)

    def complete(self) -> dict[str, str]:
        """Adds the storage to `digests` if it exists by now, and returns them."""
        # The connector gets the same error when it starts, and reports it.
        with suppress(Exception):
            self._storage()
        return self.digests

    def has_settings(self, stored: object) -> bool:
        return isinstance(stored, dict) and _settings(stored) == _settings(self.digests)

    def check(self, stored: object, other: str = "another pipeline") -> None:
        """Raises `PipelineError` if `stored` is the identity of a different pipeline."""
        if not isinstance(stored, dict):
            return
        token = _digest(_settings(stored))
        if token == self._connector.replaces:
            return
        names = [name for name in _settings(self.digests | stored) if stored.get(name) != self.digests.get(name)]
        if "type" in names:
            problem = "has a different `type`"
        elif names:
            problem = "has a different " + " and ".join(f"`{name}`" for name in names)
        elif stored.get(_MACHINE) != self.digests[_MACHINE] and stored.get(_STORAGE, "") != self._storage():
            problem = "uses the same path or address on another machine, where it may name other data"
        else:
            return
        raise PipelineError(
            f"the name `{self._name}` belongs to {other}, which {problem}",
            hint="give this pipeline another name. If it is the same pipeline and its data has moved, "
            f'add the setting `replaces="{token}"` to continue or reset it',
        )

    def check_status(self, entries: Mapping[str, Any]) -> None:
        """Checks the status topic. A pipeline that ended before it stored anything, as after a typo, frees its name."""
        status = read_status(entries)
        stored = entries.get(IDENTITY) or None
        if stored is None and status and status._is_alive:
            stored = entries.get("owner identity")
        details = f" ({status.connector}, {status.state} on {status.runner})" if status else ""
        self.check(stored, f"another pipeline{details}")
