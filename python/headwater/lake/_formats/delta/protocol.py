"""The protocol of a Delta table: which features the exporter supports, and which its columns need."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from itertools import chain
from typing import Any

from headwater.errors import MisuseError
from headwater.lake._formats.delta.actions import Metadata, Protocol
from headwater.lake._formats.shared.schema_change import JsonType

MAPPING = "columnMapping"
NAIVE_TIMESTAMP = re.compile(r'"(type|elementType|keyType|valueType)"\s*:\s*"timestamp_ntz"')
# The features of the protocol that the versions 2 to 6 of writers add.
FEATURES_BY_VERSION = [
    ["appendOnly", "invariants"],
    ["checkConstraints"],
    ["changeDataFeed", "generatedColumns"],
    [MAPPING],
    ["identityColumns"],
]
# The features that this writer supports, unless `ENFORCED_PROPERTY` finds that the table uses them.
WRITER_FEATURES = {
    *chain.from_iterable(FEATURES_BY_VERSION),
    *("allowColumnDefaults", "deletionVectors", "domainMetadata", "inCommitTimestamp", "timestampNtz"),
    *("typeWidening", "vacuumProtocolCheck", "variantType"),
}
# The properties of a table or of a column, as `NAME=VALUE`, that a writer would have to enforce or compute.
ENFORCED_PROPERTY = re.compile(
    r"delta\.(constraints\.|invariants=|generationExpression=|identity\.|columnMapping\.mode=(name|id)"
    r"|enableInCommitTimestamps=true)|CURRENT_DEFAULT=",
    re.I,
)


def check_features(table_name: str, protocol: Protocol, metadata: Metadata) -> None:
    """Raises a `MisuseError` if a table asks its writers for something that the exporter cannot do."""
    if unknown := {*protocol.get("writerFeatures", ())} - WRITER_FEATURES:
        raise MisuseError(
            f"the table `{table_name}` has the feature `{min(unknown)}`, which the exporter lacks",
            hint="remove it with `ALTER TABLE … DROP FEATURE`, or export to another table",
        )
    schema = json.loads(metadata.get("schemaString", "{}"))
    properties = [*metadata.get("configuration", {}).items(), *_column_properties(schema)]
    enforced = [name for name, value in properties if ENFORCED_PROPERTY.match(f"{name}={value}")]
    if enforced:
        raise MisuseError(
            f"the table `{table_name}` has `{enforced[0]}`, which the exporter cannot apply to its rows",
            hint="remove it, or export to another table",
        )


def _column_properties(type: JsonType) -> Iterator[tuple[str, Any]]:
    if isinstance(type, dict):
        yield from type.get("metadata", {}).items()
        for child in [*type.get("fields", ()), *(type.get(key) for key in ("type", "elementType", "valueType"))]:
            yield from _column_properties(child)


def needed_protocol(old: Protocol, metadata: Metadata) -> Protocol:
    """Returns the protocol that the columns need. A table keeps its other features."""
    old = old or {"minReaderVersion": 1, "minWriterVersion": 2}
    if not NAIVE_TIMESTAMP.search(metadata["schemaString"]) or "timestampNtz" in old.get("writerFeatures", ()):
        return old
    implied = chain.from_iterable(FEATURES_BY_VERSION[: old["minWriterVersion"] - 1])
    # Column mapping is a feature of readers too, so both versions must imply it.
    writer = old.get("writerFeatures", [name for name in implied if name != MAPPING or old["minReaderVersion"] > 1])
    reader = old.get("readerFeatures", [MAPPING] if MAPPING in writer else [])
    return {
        "minReaderVersion": 3,
        "minWriterVersion": 7,
        "readerFeatures": [*reader, "timestampNtz"],
        "writerFeatures": [*writer, "timestampNtz"],
    }
