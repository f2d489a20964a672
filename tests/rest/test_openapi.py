"""schemathesis sends valid and invalid requests from the OpenAPI document, and checks the answers against it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from support.rest import Rest
from support.server import QUICK_GROUPS, Server

CHECKS = "not_a_server_error,content_type_conformance,response_schema_conformance,negative_data_rejection"
SETTINGS = {
    **QUICK_GROUPS,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
# Most calls need a topic and a group that exist. These values also keep the run short.
CONFIGURATION = """
[parameters]
"path.topic" = "orders"
"path.group" = "billing"
"query.duration" = "0s"
"query.observe" = "0s"

[[operations]]
include-operation-id = ["deleteTopic", "deleteGroup", "addPartitions"]
parameters = { "path.topic" = "missing", "path.group" = "missing" }
"""


@pytest.mark.parametrize(
    "effort",
    ["--phases=fuzzing --max-examples=3", pytest.param("--phases=fuzzing --max-examples=30", marks=pytest.mark.slow)],
)
def test_the_server_follows_its_document(tmp_path: Path, effort: str) -> None:
    (tmp_path / "schemathesis.toml").write_text(CONFIGURATION)
    with Server(tmp_path / "data", *(f"{name}={value}" for name, value in SETTINGS.items())) as server:
        rest = Rest(server.http_url)
        rest.call("POST", "topics", {"name": "orders"})
        rest.produce("orders", "text", {"key_base64": "/w==", "value": None, "headers": {"a": "b"}})
        rest.call("POST", "groups/billing/reset", {"topic": "orders", "to": "earliest"})
        options = (
            f"--url={rest.url} --checks={CHECKS} {effort} --seed=1 --request-timeout=100 --suppress-health-check=all"
        )
        command = [Path(sys.executable).with_name("schemathesis"), "run", f"{rest.url}/openapi.yaml", *options.split()]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "panicked" not in server.log_text()
