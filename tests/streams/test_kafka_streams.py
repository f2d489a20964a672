"""Windows and joins give the same records as in Kafka Streams, for flights that are out of order."""

from __future__ import annotations

from pathlib import Path

import headwater
import polars as pl
import pytest
from headwater import streams
from support.java import java_process
from support.server import QUICK_GROUPS
from support.stream_jobs import assert_same_rows, create, flights_and_weather, read, send

WINDOW = "origin string, window_start timestamp, n long"
PAIR = "id long, temp double"
RESULTS = {"tumbling": WINDOW, "hopping": WINDOW, "inner": PAIR, "left": PAIR, "table": "id long, name string"}


def run_job(broker: headwater.Broker) -> streams.Progress:
    job = streams.Job("python", broker, batch_size=500)
    flights = job.stream("flights", "id long", key="origin")
    weather = job.stream("weather", "temp double", key="origin")
    flights.window("1h", grace="30m").agg(n=streams.count()).to("tumbling")
    flights.window("1h", every="25m", grace="30m").agg(n=streams.count()).to("hopping")
    for how in ("inner", "left"):
        flights.join(weather, within="15m", grace="3d", how=how).to(how)
    flights.join_table(job.table("airports", "name string", key="origin"), how="left").to("table")
    return job.catch_up()


@pytest.mark.slow
def test_the_same_results_as_kafka_streams(tmp_path: Path) -> None:
    flights, weather = flights_and_weather(2)
    airports = pl.DataFrame({"origin": ["EWR", "JFK"], "name": ["Newark", "Kennedy"], "t": [1, 1]})
    inputs = {"flights": flights, "weather": weather, "airports": airports}
    with headwater.Broker(config={**QUICK_GROUPS, "log.retention.ms": -1}) as broker:
        create(broker, **dict.fromkeys([*inputs, *(f"java-{name}" for name in RESULTS)], 1))
        for topic, rows in inputs.items():
            # A much later record closes the windows.
            last = rows[-1].with_columns(origin=pl.lit(topic), t=pl.col("t") + 30 * 86_400_000)
            send(broker, topic, pl.concat([rows, last]), key="origin", timestamp="t")
        assert run_job(broker).late > 100
        source = str(Path(__file__).with_name("WindowsAndJoins.java"))
        admin = headwater.Admin(broker)
        total = sum(len(rows) + 1 for rows in inputs.values())
        with java_process(tmp_path / "log", source, broker.bootstrap_servers, str(tmp_path / "state")) as java:
            java.until(lambda: sum(at.offset for at in admin.list_group_offsets("java").values()) == total)
        for name, schema in RESULTS.items():
            assert_same_rows(read(broker, name, schema), read(broker, f"java-{name}", schema))
