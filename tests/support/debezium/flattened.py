"""The recorded events after Debezium's `ExtractNewRecordState` and Kafka Connect's `JsonConverter`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from support.debezium import HERE, plugin, recorded
from support.java import KAFKA_HOME, java

RECORDING = HERE / "recording-flattened.jsonl"
_TRANSFORMS = {
    "defaults": {},
    "rewrite": {"delete.tombstone.handling.mode": "rewrite"},
    "rewrite-with-fields": {
        "delete.tombstone.handling.mode": "rewrite-with-tombstone",
        "add.fields": "op,source.ts_ms",
    },
}
SETTINGS = {
    f"{name}-{'with' if schemas == 'true' else 'without'}-schemas": {"schemas.enable": schemas, **transform}
    for name, transform in _TRANSFORMS.items()
    for schemas in ("true", "false")
}
# The other columns only make the recording longer.
_COLUMNS = ("id", "name", "added")


def _narrowed(value: dict[str, Any]) -> dict[str, Any]:
    schema, payload = json.loads(json.dumps([value["schema"], value["payload"]]))
    for field in schema["fields"]:
        if field["field"] in ("before", "after"):
            field["fields"] = [column for column in field["fields"] if column["field"] in _COLUMNS]
            row = payload[field["field"]]
            payload[field["field"]] = row and {name: row[name] for name in row if name in _COLUMNS}
    return {"schema": schema, "payload": payload}


def record(folder: Path) -> str:
    """Returns a new recording: a line with the name of the settings, the key and the value of each record."""
    events = folder / "events"
    lines = (
        f"{json.dumps(each['key'])}\t{json.dumps(_narrowed(each['value'])) if each['value'] else ''}\n"
        for each in recorded(schemas=True)
    )
    events.write_text("".join(lines))
    runs = [";".join(f"{name}={value}" for name, value in settings.items()) for settings in SETTINGS.values()]
    libraries = f"{KAFKA_HOME}/lib/*:{plugin('source')}/lib/*"
    output = java("-cp", libraries, str(HERE / "Flatten.java"), str(events), *runs)
    records = [line.split("\t") for line in output.splitlines() if line.count("\t") == 2]
    return "".join(json.dumps([list(SETTINGS)[int(run)], key, value or None]) + "\n" for run, key, value in records)


def replay(settings: str) -> list[tuple[str, str | None]]:
    """Returns the keys and the values, exactly as they were written."""
    lines = map(json.loads, RECORDING.read_text().splitlines())
    return [(key, value) for name, key, value in lines if name == settings]
