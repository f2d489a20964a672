"""Handlers of the admin calls for the features of a cluster."""

from enum import IntEnum
from typing import Any, Literal

from headwater.kafka.client import Client, Ignored, not_in_headwater
from headwater.kafka.structs import expect_type, parse_enum

UpdateFeatureType = IntEnum("UpdateFeatureType", "UNKNOWN UPGRADE SAFE_DOWNGRADE UNSAFE_DOWNGRADE", start=0)

_DOWNGRADES: dict[str, Literal["safe", "unsafe"] | None] = {
    "UPGRADE": None,
    "SAFE_DOWNGRADE": "safe",
    "UNSAFE_DOWNGRADE": "unsafe",
}


def describe_features(self: Client, send_request_to_controller: bool = False) -> dict[str, dict[str, Any]]:
    """Returns the ranges `supported` and `finalized`, and `finalized_epoch`, by feature."""
    node = self._admin.describe_cluster().controller_id if send_request_to_controller else None
    found: dict[str, dict[str, Any]] = {}
    for name, feature in self._admin.describe_features(node).items():
        found[name] = {"supported": feature.supported} if feature.supported else {}
        if feature.level:
            found[name] |= {"finalized": (feature.level, feature.level), "finalized_epoch": feature.epoch}
    return found


def update_features(
    self: Client, feature_updates: dict[str, Any], validate_only: bool = False, timeout_ms: Ignored = 60000
) -> dict[str, str]:
    """Sets the levels of features, each a level or `(UpdateFeatureType, level)`. Returns "OK" by feature."""
    expect_type(dict, "a dict of features", feature_updates)
    updates = {name: to if isinstance(to, tuple) else ("UPGRADE", to) for name, to in feature_updates.items()}
    kinds = {parse_enum(UpdateFeatureType, kind).name for kind, _ in updates.values()}
    if len(kinds) > 1 or "UNKNOWN" in kinds:
        not_in_headwater("several or unknown upgrade types in one call", "call update_features for each type")
    for kind in kinds:
        levels = {name: int(level) for name, (_, level) in updates.items()}
        self._admin.update_features(levels, downgrade=_DOWNGRADES[kind], validate_only=validate_only)
    return dict.fromkeys(updates, "OK")
