"""Writes the recording."""

import json
import tempfile
from pathlib import Path

from services import Postgres

from debezium import RECORDING, record

with tempfile.TemporaryDirectory() as folder, Postgres() as postgres:
    records = record(Path(folder), postgres.create_database("shop"), schemas=True)
current = {}
for line in records:
    line["schemas"] = {}
    for part in ("key", "value"):
        if line[part] is not None:
            schema, line[part] = line[part]["schema"], line[part]["payload"]
            if current.get(part) != schema:
                current[part] = line["schemas"][part] = schema
RECORDING.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in records))
