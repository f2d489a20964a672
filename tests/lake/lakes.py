"""Tables under test, read with the libraries of other people, and the S3 server."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import deltalake
import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.dataset as ds
from headwater import lake
from pyarrow.fs import S3FileSystem
from pyiceberg.table import StaticTable

FORMATS = ["parquet", "iceberg", "delta"]
S3_SERVER = Path(__file__).parents[2] / ".cache" / "s3-server"
DAY_MS = 86_400_000
MARCH_1_MS = 1_772_323_200_000


@contextmanager
def s3_server() -> Iterator[dict[str, str]]:
    """Runs the server of `s3/main.go`, and yields the variables that select it."""
    with subprocess.Popen([S3_SERVER], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        yield {
            "AWS_ENDPOINT_URL": f"http://{server.stdout.readline().strip()}",
            "AWS_ACCESS_KEY_ID": "tester",
            "AWS_SECRET_ACCESS_KEY": "tester-secret",
            "AWS_DEFAULT_REGION": "us-east-1",
            # The server lacks the optional checksums of newer clients.
            "AWS_REQUEST_CHECKSUM_CALCULATION": "when_required",
            "AWS_RESPONSE_CHECKSUM_VALIDATION": "when_required",
        }


@dataclass
class Lake:
    """A topic with two partitions, and its table."""

    target: Any
    topic: str
    to: str
    format: str
    sent: int = 0

    def create_topic(self) -> Lake:
        headwater.Admin(self.target).create_topic(self.topic, partitions=2, config={"retention.ms": -1})
        return self

    def send(self, values: int | Iterable[dict[str, Any]], days: Iterable[int] = (0,)) -> None:
        """Sends values with a running number `n`, spread over the partitions and over `days` from 1 March 2026."""
        days = list(days)
        with headwater.Producer(self.target) as producer:
            for value in [{}] * values if isinstance(values, int) else values:
                text, time_ms = json.dumps({"n": self.sent} | value), MARCH_1_MS + days[self.sent % len(days)] * DAY_MS
                producer.produce(self.topic, text, partition=self.sent % 2, timestamp=time_ms, headers=[("h", b"v")])
                self.sent += 1

    def exporter(self, **options: Any) -> lake.Exporter:
        return lake.Exporter(
            self.topic, self.target, self.to, **{"format": self.format, "value_format": "json"} | options
        )

    def export(self, **options: Any) -> lake.Progress:
        return self.exporter(**options).run()

    def scan(self, **options: Any) -> pa.Table:
        return pa.table(lake.scan(self.topic, self.target, self.to, **options)).sort_by("n")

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
            return pl.scan_parquet(f"{self.to}/**/*.parquet", hive_partitioning=True)
        return pl.scan_iceberg(self.to) if self.format == "iceberg" else pl.scan_delta(self.to)

    def column(self, name: str = "n") -> list[Any]:
        return self.read()[name].to_pylist()

    def check_complete(self) -> None:
        assert self.column() == list(range(self.sent))
