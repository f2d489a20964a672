"""`headwater sql` and the demo in folders with the files of others."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from headwater import demo
from support import server
from support.foreign_files import ForeignFiles


def test_sql_replaces_only_its_output(broker: headwater.Broker, tmp_path: Path) -> None:
    (folder := tmp_path / "work").mkdir()
    (output := folder / "result.csv").write_text("old")
    (foreign := ForeignFiles()).plant(folder)
    for name in ("result.csv.tmp", "result.tmp", "tmp_result.csv", "rows", ".headwater-sql-notes/rows"):
        foreign.add(folder, name)
    before = set(folder.iterdir())
    server.headwater("sql", "SELECT 1 AS n", "-b", broker.bootstrap_servers, "-o", str(output))
    assert output.read_text().split() == ["n", "1"]
    assert set(folder.iterdir()) == before
    foreign.check()


def test_sql_takes_no_folder_of_the_user_for_a_topic(tmp_path: Path) -> None:
    with headwater.Broker(data := tmp_path / "data") as broker, headwater.Producer(broker) as producer:
        producer.produce("orders", '{"n": 1}')
    (foreign := ForeignFiles()).plant(data)
    assert headwater.sql("SHOW TABLES", data).fetchall() == [("orders",)]
    foreign.check()


@pytest.mark.long
def test_the_demo_runs_twice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flights = demo.read_csv()[:500]
    monkeypatch.setattr(demo, "read_csv", lambda: flights)
    # It would affect the other tests of this process.
    monkeypatch.setattr("gc.freeze", lambda: None)
    foreign = ForeignFiles()
    data = tmp_path / "data"
    for name in ("broker/notes.txt", "flights/notes.txt"):
        foreign.add(data, name)
    for _ in range(2):
        foreign.plant(data)
        demo.run(data)
        foreign.check()


def test_the_demo_keeps_an_export_of_the_user(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    headwater.export(topic, broker, tmp_path / demo.TOPIC, value_format="bytes")
    (foreign := ForeignFiles()).keep(tmp_path / demo.TOPIC)
    with pytest.raises(SystemExit, match="choose another folder"):
        demo.run(tmp_path)
    foreign.check()
