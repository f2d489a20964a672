"""The options that an export stores, so that a later one can continue it."""

from __future__ import annotations

import json
from typing import Any

# Options that may hold secrets, or that do not affect the rows.
NOT_STORED = ("config", "batch_size")
# Stands for an option that has no JSON form or is secret, which every export must therefore pass.
REQUIRED = {"required": True}


def to_json(options: dict[str, Any]) -> str:
    given = {name: value for name, value in options.items() if value is not None and name not in NOT_STORED}
    return json.dumps({name: value if _is_storable(name, value) else REQUIRED for name, value in given.items()})


def _is_storable(name: str, value: object) -> bool:
    try:
        json.dumps(value)
    except TypeError:
        return False
    # It cannot be left out either: the ids would be looked up in the cluster's registry, which has other schemas.
    return name != "schema_registry"
