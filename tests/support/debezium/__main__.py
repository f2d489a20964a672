"""Writes the recordings."""

import json
import tempfile
from pathlib import Path

from support.debezium import RECORDING, avro, flattened, record
from support.services import Postgres

with tempfile.TemporaryDirectory() as folder, Postgres() as postgres:
    records = record(Path(folder), postgres.create_database("shop"), schemas=True)
    avro.RECORDING.write_text(avro.record(Path(folder, "avro"), postgres.create_database("avro")))
current = {}
for line in records:
    line["schemas"] = {}
    for part in ("key", "value"):
        if line[part] is not None:
            schema = line[part]["schema"]
            line[part] = line[part]["payload"]
            if current.get(part) != schema:
                current[part] = line["schemas"][part] = schema
RECORDING.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in records))
with tempfile.TemporaryDirectory() as folder:
    flattened.RECORDING.write_text(flattened.record(Path(folder)))
