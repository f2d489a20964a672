"""Warnings point at the user's line, whatever lies between it and the code that warns."""

from __future__ import annotations

import asyncio
import inspect
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import headwater
import headwater.aio
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest


def send_mixed(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"a": 1}', partition=0)
        producer.produce(topic, '{"a": {"b": 2}}', partition=0)


READS: dict[str, Callable[[str, headwater.Broker, Path], object]] = {
    "scan": lambda topic, broker, _: headwater.scan(topic, broker).to_pandas(),
    "Polars": lambda topic, broker, _: pl.DataFrame(headwater.scan(topic, broker)),
    "pandas": lambda topic, broker, _: pd.Series([topic]).apply(headwater.scan, args=(broker,)).apply(pa.table),
    "SQL": lambda topic, broker, _: headwater.sql(f'SELECT a FROM "{topic}"', broker),
    "export": lambda topic, broker, folder: headwater.export(topic, broker, folder, progress=False),
}


@pytest.mark.parametrize("name", READS)
def test_a_read_warns_at_the_line_of_its_caller(
    broker: headwater.Broker, topic: str, tmp_path: Path, name: str
) -> None:
    send_mixed(broker, topic)
    with pytest.warns(RuntimeWarning) as caught:
        READS[name](topic, broker, tmp_path / "table")
    assert {(each.filename, each.lineno) for each in caught} == {(__file__, READS[name].__code__.co_firstlineno)}


def test_a_wrapped_client_warns_at_the_line_of_its_caller(broker: headwater.Broker) -> None:
    settings = {"security.protocol": "PLAINTEXT", "ssl.cafile": "ca.crt"}

    async def create() -> None:
        await headwater.aio.Producer(broker, config=settings).close()

    with pytest.warns(UserWarning, match="has no effect") as caught:
        asyncio.run(create())
    assert (caught[0].filename, caught[0].lineno) == (__file__, inspect.getsourcelines(create)[1] + 1)


PROGRAM = """\
import threading
from headwater._process.user_warnings import warn
for _ in range(2):
    warn("a")
    thread = threading.Thread(target=warn, args=["b"])
    thread.start()
    thread.join()
warn("a")
"""


def test_a_text_is_shown_once_for_each_line_and_once_for_other_threads() -> None:
    shown = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True).stderr
    assert [line for line in shown.splitlines() if "Warning" in line] == [
        "<string>:4: RuntimeWarning: a",
        "<headwater>:0: RuntimeWarning: b",
        "<string>:8: RuntimeWarning: a",
    ]
