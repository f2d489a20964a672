"""Checks the log of a Delta table against the rules for writers in Delta's `PROTOCOL.md`.

It shares no code with the exporter. The comments name the sections of that document.
"""

from __future__ import annotations

import json
import re
import uuid
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from urllib.parse import unquote

import pyarrow as pa
import pyarrow.parquet as pq

# "Actions": the required and the optional fields of each.
FIELDS = {
    "metaData": (
        {"id": str, "format": dict, "schemaString": str, "partitionColumns": list, "configuration": dict},
        {"name": str, "description": str, "createdTime": int},
    ),
    "protocol": ({"minReaderVersion": int, "minWriterVersion": int}, {"readerFeatures": list, "writerFeatures": list}),
    "txn": ({"appId": str, "version": int}, {"lastUpdated": int}),
    "add": (
        {"path": str, "partitionValues": dict, "size": int, "modificationTime": int, "dataChange": bool},
        {"stats": str, "tags": dict, "deletionVector": dict},
    ),
    "remove": (
        {"path": str, "dataChange": bool},
        {"deletionTimestamp": int, "extendedFileMetadata": bool, "partitionValues": dict, "size": int}
        | {"stats": str, "tags": dict, "deletionVector": dict},
    ),
}
# "Primitive Types", and how Parquet stores them.
PRIMITIVES = {
    "string": pa.string(),
    "long": pa.int64(),
    "integer": pa.int32(),
    "short": pa.int16(),
    "byte": pa.int8(),
    "float": pa.float32(),
    "double": pa.float64(),
    "boolean": pa.bool_(),
    "binary": pa.binary(),
    "date": pa.date32(),
    "timestamp": pa.timestamp("us", "UTC"),
    "timestamp_ntz": pa.timestamp("us"),
}
# "Partition Value Serialization".
PARTITION_VALUES = {"string": r"(?s).+", "boolean": "true|false", "date": r"\d{4}-\d\d-\d\d"}
READER_FEATURES = {"columnMapping", "deletionVectors", "timestampNtz", "typeWidening", "variantType"}
RELATIVE_URI = r"([A-Za-z0-9_.~=/-]|%[0-9A-F]{2})+"


def entries(table: str) -> list[dict[str, list]]:
    """Returns the actions of each entry by their kind."""
    found = []
    for path in sorted(Path(table, "_delta_log").glob("*.json")):
        actions = {kind: [] for kind in (*FIELDS, "commitInfo")}
        for line in path.read_text().splitlines():
            ((kind, action),) = json.loads(line).items()
            actions[kind].append(action)
        found.append(actions)
    return found


def check_log(table: str) -> None:
    """Checks each entry that an export has written, and its data files."""
    files = {}
    metadata = protocol = None
    for entry in entries(table):
        (metadata,) = entry["metaData"] or [metadata]
        (protocol,) = entry["protocol"] or [protocol]
        if entry["commitInfo"][0].get("engineInfo", "").startswith("headwater/"):
            _check_fields(entry)
            _check_definition(metadata, protocol)
            _check_changes(entry, files)
            for added in entry["add"]:
                _check_file(table, added, metadata)
        for removed in entry["remove"]:
            del files[removed["path"]]
        files |= {added["path"]: added for added in entry["add"]}
        # "Consistency Between Table Metadata and Data Files".
        types = _arrow_type(json.loads(metadata["schemaString"]))
        for path in filter(Path.exists, (Path(table, unquote(path)) for path in files)):
            for column in pq.read_metadata(path).schema.to_arrow_schema():
                assert _plain_type(column.type) == types.field(column.name).type, column


def _check_fields(entry) -> None:
    for kind, (required, optional) in FIELDS.items():
        for action in entry[kind]:
            given = {name: type(value) for name, value in action.items() if value is not None}
            assert required.items() <= given.items() <= (required | optional).items(), action
            assert all(-(2**63) <= value < 2**63 for value in action.values() if type(value) is int)
    # "Delta Log Entries".
    keys = [each["appId"] for each in entry["txn"]] + [each["path"] for each in entry["add"] + entry["remove"]]
    assert len(keys) == len(set(keys))
    # Spark needs the time as soon as the table has `delta.setTransactionRetentionDuration`.
    assert all("lastUpdated" in each for each in entry["txn"])


def _check_definition(metadata, protocol) -> None:
    uuid.UUID(metadata["id"])
    assert metadata["format"] == {"provider": "parquet", "options": {}}
    assert all(type(value) is str for value in metadata["configuration"].values())
    columns = _arrow_type(json.loads(metadata["schemaString"]))
    assert set(metadata["partitionColumns"]) < {column.name for column in columns}
    # "Protocol Evolution" and "Table Features".
    assert ("readerFeatures" in protocol) == (protocol["minReaderVersion"] == 3)
    assert ("writerFeatures" in protocol) == (protocol["minWriterVersion"] == 7)
    reader = set(protocol.get("readerFeatures", ()))
    assert reader == set(protocol.get("writerFeatures", ())) & READER_FEATURES
    assert ("timestampNtz" in reader) == ("timestamp[us]" in str(columns))


def _check_changes(entry, files) -> None:
    """Checks "Add File and Remove File"."""
    changes = {each["dataChange"] for each in entry["add"] + entry["remove"]}
    assert len(changes) <= 1
    for removed in entry["remove"]:
        assert removed["extendedFileMetadata"]
        assert all(removed[name] == files[removed["path"]][name] for name in ("size", "partitionValues"))
    if changes == {False}:
        assert _rows(entry["add"]) == _rows(files[each["path"]] for each in entry["remove"])


def _rows(files) -> int:
    return sum(json.loads(file["stats"])["numRecords"] for file in files)


def _check_file(table, added, metadata) -> None:
    assert re.fullmatch(RELATIVE_URI, added["path"])
    path = Path(table, unquote(added["path"]))
    if not path.exists():
        # A retention has deleted it.
        assert any(added["path"] == each["path"] for entry in entries(table) for each in entry["remove"])
        return
    assert path.stat().st_size == added["size"]
    types = {each["name"]: each["type"] for each in json.loads(metadata["schemaString"])["fields"]}
    assert list(added["partitionValues"]) == metadata["partitionColumns"]
    for name, value in added["partitionValues"].items():
        assert value is None or re.fullmatch(PARTITION_VALUES.get(types[name], r"-?\d+"), value)

    # "Per-file Statistics".
    with pq.ParquetFile(path) as file:
        rows = file.read()
    statistics = json.loads(added["stats"], parse_constant=_not_json)
    assert statistics["numRecords"] == len(rows)
    assert not statistics["nullCount"].keys() & added["partitionValues"].keys()
    for name, count in statistics["nullCount"].items():
        assert count == rows[name].null_count
    for name, text in statistics["minValues"].items():
        values = rows[name].drop_null().to_pylist()
        low, high = (_value(bound, values[0]) for bound in (text, statistics["maxValues"][name]))
        assert all(low <= value <= high for value in values), name
        if statistics.get("tightBounds", True) and not isinstance(low, str):
            assert high == max(values)
            assert min(values) - low < timedelta(milliseconds=1) if type(low) is datetime else low == min(values)


def _not_json(word: str) -> None:
    raise AssertionError(f"`{word}` is not JSON")


def _value(bound, example):
    parse = {datetime: datetime.fromisoformat, date: date.fromisoformat, Decimal: Decimal}.get(type(example))
    return parse(bound) if parse else bound


def _arrow_type(delta) -> pa.DataType:
    """Reads "Schema Serialization Format"."""
    match delta:
        case {"type": "struct", "fields": fields}:
            assert all(each.keys() == {"name", "type", "nullable", "metadata"} for each in fields)
            assert len({each["name"].lower() for each in fields}) == len(fields)
            return pa.struct([(each["name"], _arrow_type(each["type"])) for each in fields])
        case {"type": "array", "elementType": element, "containsNull": bool()}:
            return pa.list_(_arrow_type(element))
        case {"type": "map", "keyType": key, "valueType": value, "valueContainsNull": bool()}:
            return pa.map_(_arrow_type(key), _arrow_type(value))
    digits = re.fullmatch(r"decimal\((\d+),\s*(\d+)\)", delta)
    return pa.decimal128(*map(int, digits.groups())) if digits else PRIMITIVES[delta]


def _plain_type(stored: pa.DataType) -> pa.DataType:
    """Removes what Delta's types do not say: the names of elements, and which fields are required."""
    if pa.types.is_struct(stored):
        return pa.struct([(each.name, _plain_type(each.type)) for each in stored])
    if pa.types.is_map(stored):
        return pa.map_(_plain_type(stored.key_type), _plain_type(stored.item_type))
    return pa.list_(_plain_type(stored.value_type)) if pa.types.is_list(stored) else stored
