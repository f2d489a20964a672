"""Tables under test, read with the libraries of other people, and the S3 server."""

from __future__ import annotations

import io
import json
import os
import time
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import unquote
from urllib.request import urlopen

import deltalake
import duckdb
import fastavro
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq
from headwater import lake
from headwater.lake._tables.commit import Commit
from pyarrow.fs import S3FileSystem
from pyiceberg.table import StaticTable

from support import REPOSITORY
from support.services import Service

FORMATS = ["parquet", "iceberg", "delta"]
S3_SERVER = REPOSITORY / ".cache" / "minio" / "bin" / "minio"
HEADERS = [("h", b"v")]
DAY_MS = 86_400_000
MARCH_1_MS = 1_772_323_200_000
# Values that need care in the name of a folder.
AWKWARD_TEXTS = [
    "a/b",
    "..",
    "../../x",
    "a=b",
    "50%",
    "%2F",
    "a b+c ",
    'C:\\*?"<>|#[]',
    "x\n",
    "NULL",
    "Zürich 東京",
    "007",
]


def today() -> int:
    """Returns the current day for `Lake.send`."""
    return (time.time_ns() // 1_000_000 - MARCH_1_MS) // DAY_MS


def stored_bytes(folder: str | Path) -> bytes:
    """Returns the names and the contents of all files in a folder, and what their compression hides."""
    parts = []
    for path in Path(folder).rglob("*"):
        content = path.read_bytes() if path.is_file() else b""
        parts += [unquote(str(path)).encode(), content]
        if content.startswith(b"PAR1"):
            # With pyarrow 18, `read` fails for a file without rows.
            file = pq.ParquetFile(io.BytesIO(content))
            parts += [str(file.read_row_group(at).to_pylist()).encode() for at in range(file.num_row_groups)]
        elif content.startswith(b"Obj"):
            parts.append(str(list(fastavro.reader(io.BytesIO(content)))).encode())
    return b"\n".join(parts)


class Minio(Service):
    """An S3 server. `variables` select it."""

    stop_signal = "SIGKILL"

    def __init__(self) -> None:
        assert S3_SERVER.exists(), "MinIO is not installed: run `make s3-server`"
        super().__init__()
        address = f"127.0.0.1:{self.port}"
        user = "tester"
        password = "tester-secret"
        self.command = [str(S3_SERVER), "server", "data", "--address", address, "--certs-dir", "certs"]
        settings = {"ROOT_USER": user, "ROOT_PASSWORD": password, "BROWSER": "off", "UPDATE": "off"}
        own = {f"MINIO_{name}": value for name, value in settings.items()}
        self.options = {"cwd": self.folder, "env": own | {"HOME": str(self.folder)}}
        self.variables = {
            "AWS_ENDPOINT_URL": f"http://{address}",
            "AWS_ACCESS_KEY_ID": user,
            "AWS_SECRET_ACCESS_KEY": password,
            "AWS_DEFAULT_REGION": "us-east-1",
        }

    def probe(self) -> None:
        urlopen(f"http://127.0.0.1:{self.port}/minio/health/cluster").close()


@dataclass
class Lake:
    """A topic with two partitions, and its table."""

    target: Any
    topic: str
    to: str
    format: str
    sent: int = 0

    def create_topic(self) -> Lake:
        headwater.Admin(self.target).create_topic(self.topic, partitions=2, topic_config={"retention.ms": -1})
        return self

    def send(self, values: int | Iterable[dict[str, Any]], days: Iterable[int] = (0,)) -> None:
        """Sends values with a running number `n`, spread over the partitions and over `days` from 1 March 2026."""
        days = list(days)
        with headwater.Producer(self.target) as producer:
            for value in [{}] * values if isinstance(values, int) else values:
                text = json.dumps({"n": self.sent} | value)
                time_ms = MARCH_1_MS + days[self.sent % len(days)] * DAY_MS
                producer.produce(self.topic, text, partition=self.sent % 2, timestamp=time_ms, headers=HEADERS)
                self.sent += 1

    def exporter(self, **options: Any) -> lake.Exporter:
        return lake.Exporter(
            self.topic, self.target, self.to, **{"format": self.format, "value_format": "json"} | options
        )

    def export(self, before_commit: Callable[[], object] | None = None, **options: Any) -> lake.Progress:
        """Runs `before_commit` once, after the exporter has written its files."""
        append = Commit.append
        actions = [before_commit]

        def append_and_act(commit: Commit, batches: Any) -> None:
            append(commit, batches)
            if actions:
                actions.pop()()

        with patch.object(Commit, "append", append_and_act) if before_commit else nullcontext():
            return self.exporter(**options).catch_up()

    def scan(self, **options: Any) -> pa.Table:
        return pa.table(headwater.scan(self.topic, self.target, lake=self.to, **options)).sort_by("n")

    @property
    def is_local(self) -> bool:
        return not self.to.startswith("s3://")

    def iceberg(self) -> StaticTable:
        s3 = {} if self.is_local else {"s3.endpoint": os.environ["AWS_ENDPOINT_URL"], "s3.region": "us-east-1"}
        return StaticTable.from_metadata(self.to, s3)

    def read(self) -> pa.Table:
        """Reads the table with the usual reader of its format. DuckDB takes every `*.parquet`, also hidden ones."""
        if self.format == "iceberg":
            rows = self.iceberg().scan().to_arrow()
        elif self.format == "delta":
            table = deltalake.DeltaTable(self.to, storage_options={} if self.is_local else {"AWS_ALLOW_HTTP": "true"})
            rows = pl.DataFrame(deltalake.QueryBuilder().register("t", table).execute("SELECT * FROM t")).to_arrow()
        elif self.is_local:
            rows = pa.table(duckdb.sql(f"FROM '{self.to}/**/*.parquet'"))
        else:
            s3 = S3FileSystem(endpoint_override=os.environ["AWS_ENDPOINT_URL"], region="us-east-1")
            rows = ds.dataset(self.to.removeprefix("s3://"), filesystem=s3, partitioning="hive").to_table()
        return rows.sort_by("n")

    def polars(self) -> pl.LazyFrame:
        if self.format == "parquet":
            return pl.scan_parquet(self.to if self.is_local else f"{self.to}/")
        return pl.scan_iceberg(self.to) if self.format == "iceberg" else pl.scan_delta(self.to)

    def column(self, name: str = "n") -> list[Any]:
        return self.read()[name].to_pylist()

    def check_complete(self) -> None:
        assert self.column() == list(range(self.sent))
        if self.is_local or self.format == "parquet":
            assert sorted(self.polars().collect()["n"]) == list(range(self.sent))
