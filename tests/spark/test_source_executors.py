"""What a job on several executors leaves in the driver's output and in the event log, from which the UI is built."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import headwater
import pytest
from support import TESTS


@pytest.mark.slow
@pytest.mark.every_spark
@pytest.mark.timeout(600)
def test_the_driver_shows_losses_but_no_secrets(bootstrap: str, topic: str, tmp_path: Path) -> None:
    (tmp_path / "events").mkdir()
    with headwater.Broker(secure=True) as registry:
        login = registry.client_settings()
        password = login["sasl_plain_password"]
        options = {
            **{"kafka.bootstrap.servers": bootstrap, "topic": topic, "subscribe": topic, "valueFormat": "avro"},
            "kafka.security.protocol": "PLAINTEXT",
            "kafka.sasl.jaas.config": f'PlainLoginModule required username="admin" password="{password}";',
            "schemaRegistry.url": registry.schema_registry_url.replace("://", f"://admin:{password}@"),
            "schemaRegistry.user": "admin",
            "schemaRegistry.password": password,
            "schemaRegistry.ssl.ca.location": login["ssl_cafile"],
        }
        job = [sys.executable, Path(__file__).with_name("job_on_executors.py"), tmp_path, json.dumps(options)]
        variables = os.environ | {"PYTHONPATH": os.pathsep.join([str(TESTS), os.environ["PYTHONPATH"]])}
        done = subprocess.run(job, env=variables, capture_output=True, text=True, check=False, timeout=580)
    assert "rows: 18 13" in done.stdout, done.stderr[-5000:]
    warnings = [line for line in done.stderr.splitlines() if "WARN headwater" in line and "has no effect" not in line]
    assert [line.partition("may have been lost: ")[2] for line in warnings] == [
        f"{topic}-1: offsets 5 to 6 were deleted, the partition starts at 7",
        f"option startingOffsets: {topic}-1 has no offset 3, it holds 7 to 10",
    ]
    events = "".join(file.read_text() for file in (tmp_path / "events").rglob("events_*"))
    assert "headwater" in events
    assert "schemaregistry.url" in done.stdout.lower()
    assert [line for line in (done.stdout + done.stderr + events).splitlines() if password in line] == []
