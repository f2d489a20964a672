"""Keeps two different pipelines from sharing a name, and with it a position.

The identity of a pipeline is its connector type and the settings that say where it reads and writes. Only digests are
stored, because settings may be secret. There are two copies. The one in the status topic can be read at any time, so a
runner checks it before it fences anyone. The one in the position topic is committed with the first position, so it
also decides between runners that start at the same moment.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

from headwater.connect._connector import Connector, PipelineError
from headwater.connect._runner.status import read_status

# The key in both topics. No file that a source reads has this name.
IDENTITY = "_identity"


def _digest(value: object) -> str:
    return hashlib.blake2b(json.dumps(value, sort_keys=True, default=str).encode(), digest_size=6).hexdigest()


class Identity:
    def __init__(self, name: str, connector: Connector) -> None:
        self._name, self._replaces = name, connector.replaces
        settings = {"type": type(connector).__name__, **connector.identity()}
        self.digests = {setting: _digest(value) for setting, value in settings.items()}

    def check(self, stored: object, other: str = "another pipeline") -> None:
        """Raises `PipelineError` if `stored` is the identity of a different pipeline."""
        if not isinstance(stored, dict) or stored == self.digests or _digest(stored) == self._replaces:
            return
        names = [name for name in self.digests | stored if stored.get(name) != self.digests.get(name)]
        listed = "`type`" if "type" in names else " and ".join(f"`{name}`" for name in names)
        raise PipelineError(
            f"the name `{self._name}` belongs to {other}, which has a different {listed}",
            hint="give this pipeline another name. If it is the same pipeline and its data has moved, "
            f'add the setting `replaces="{_digest(stored)}"` to continue or reset it',
        )

    def check_status(self, entries: Mapping[str, Any]) -> None:
        """Checks the status topic. A pipeline that ended before it stored anything, as after a typo, frees its name."""
        status = read_status(entries)
        stored = entries.get(IDENTITY) or (entries.get("owner identity") if status and status._is_alive else None)
        details = f" ({status.connector}, {status.state} on {status.runner})" if status else ""
        self.check(stored, f"another pipeline{details}")
