"""Without options, SQL, the tables of a `Topic` and exports recognize the same formats, and treat bad records alike."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pytest
import requests
from headwater import connect
from support.server import HEADWATER, QUICK_GROUPS

Read = Callable[..., pl.DataFrame]
ROW = b'{"n": 1}'
SOURCE = {"connector": "postgresql", "ts_ms": 1}
EVENT = json.dumps({"op": "c", "before": None, "after": {"n": 1}, "source": SOURCE})


@pytest.fixture(scope="module")
def headwater_broker_config() -> dict[str, object]:
    return dict(QUICK_GROUPS)


@pytest.fixture(params=["sql", "lazy", "scan", "to_arrow", "to_pandas", "to_polars", "export", "sink"])
def read(request: pytest.FixtureRequest, broker: headwater.Broker, topic: str, tmp_path: Path) -> Read:
    def read(**options: Any) -> pl.DataFrame:
        if request.param == "sql":
            return headwater.sql(f'FROM "{topic}"', broker, **options).pl()
        if request.param == "lazy":
            return headwater.Topic(topic, broker).lazy(**options).collect()
        if request.param == "scan":
            return headwater.Topic(topic, broker).scan(**options).lazy().collect()
        if request.param.startswith("to_"):
            return pl.DataFrame(getattr(headwater.Topic(topic, broker), request.param)(**options))
        if request.param == "export":
            headwater.export(topic, broker, tmp_path, **options)
        else:
            settings = {"raw": True} if options == {"value_format": "bytes"} else {"options": options}
            connect.Runner({topic: connect.LakeSink(topic=topic, to=tmp_path, **settings)}, broker).catch_up()
        return pl.read_parquet(tmp_path)

    return read


def send(broker: headwater.Broker, topic: str, values: Any) -> None:
    with headwater.Producer(broker) as producer:
        if isinstance(values, pl.DataFrame):
            producer.send_arrow(topic, values, value_format="avro")
        else:
            producer.produce_many(topic, values, partition=0)


@pytest.mark.filterwarnings("ignore:records that cannot be decoded")
@pytest.mark.parametrize(
    ("values", "options", "expected"),
    [
        pytest.param([ROW], {}, {"n": [1]}, id="json"),
        pytest.param(pl.DataFrame({"n": [1]}), {}, {"n": [1]}, id="avro"),
        pytest.param([EVENT], {}, {"n": [1], "__op": ["c"]}, id="debezium"),
        pytest.param(["text"], {}, {"value": [b"text"]}, id="text"),
        pytest.param([ROW], {"value_format": "bytes"}, {"value": [ROW]}, id="raw"),
        pytest.param([ROW], {"value_schema": "n string"}, {"n": ["1"]}, id="schema"),
        pytest.param([ROW] * 19 + ["{"], {}, {"n": [1] * 19 + [None], "__value_raw": [None] * 19 + [b"{"]}, id="bad"),
        pytest.param([ROW, "{"], {"value_schema": "n long"}, "offset 1 is bad", id="bad with a schema"),
        pytest.param([ROW, "text"], {}, "cannot tell the format", id="ambiguous"),
    ],
)
def test_readers_agree(*, broker: Any, topic: str, read: Read, values: Any, options: Any, expected: Any) -> None:
    send(broker, topic, values)
    if isinstance(expected, str):
        with pytest.raises(headwater.HeadwaterError, match=expected):
            read(**options)
    else:
        assert read(**options).select(list(expected)).to_dict(as_series=False) == expected


@pytest.mark.parametrize(
    ("flags", "column", "value"),
    [([], "n", 1), (["--value-format=bytes"], "value", ROW), (["--value-schema", "n string"], "n", "1")],
)
def test_commands_agree(*, broker: Any, topic: str, tmp_path: Path, flags: Any, column: str, value: Any) -> None:
    send(broker, topic, [ROW])
    for command, subject in [("sql", f'FROM "{topic}"'), ("export", topic)]:
        to = tmp_path / f"{command}.parquet"
        subprocess.run([*HEADWATER, command, subject, "--to", to, "-b", broker.bootstrap_servers, *flags], check=True)
        assert pl.read_parquet(to)[column].to_list() == [value]


@pytest.mark.parametrize("format", ["parquet", "iceberg", "delta"])
@pytest.mark.parametrize("value", [EVENT, "text"], ids=["debezium", "text"])
def test_the_first_records_decide(broker: Any, topic: str, tmp_path: Path, format: str, value: str) -> None:
    early, late = str(tmp_path / "early"), str(tmp_path / "late")
    headwater.export(topic, broker, early, format=format)
    send(broker, topic, [value])
    before = pl.DataFrame(headwater.scan(topic, broker, lake=early))
    for to in (early, late):
        headwater.export(topic, broker, to, format=format)
    scan = getattr(pl, f"scan_{format}")
    for to in (early, late):
        # Polars adds the column of a directory's folder.
        assert scan(to).collect().drop("record_topic", strict=False).to_dicts() == before.to_dicts()


def test_a_table_keeps_its_format_and_later_bad_records(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, [ROW])
    headwater.export(topic, broker, tmp_path)
    send(broker, topic, ["text"])
    with pytest.raises(headwater.errors.MisuseError, match="has decoded values"):
        headwater.export(topic, broker, tmp_path, value_format="bytes")
    with pytest.warns(RuntimeWarning, match="cannot be decoded"):
        headwater.export(topic, broker, tmp_path)
    assert set(pl.read_parquet(tmp_path).select("n", "__value_raw").rows()) == {(1, None), (None, b"text")}


def test_recognized_avro_keeps_the_type_of_a_column(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, pl.DataFrame({"n": [1]}))
    headwater.export(topic, broker, tmp_path)
    requests.put(f"{broker.console().url}/config/{topic}-value", json={"compatibility": "NONE"}).raise_for_status()
    send(broker, topic, pl.DataFrame({"n": ["a"]}))
    with pytest.warns(RuntimeWarning, match="do not fit the table's columns"):
        headwater.export(topic, broker, tmp_path)
    assert set(pl.read_parquet(tmp_path)["n"]) == {1, None}
