"""The program of `make demo`."""

import json

import pyarrow as pa
import pytest
from headwater import demo

pytestmark = pytest.mark.strict_warnings


def test_rows_become_json_objects():
    rows = [{"year": 2013, "carrier": "UA", "delay": -3}, {"year": 2013, "carrier": None, "delay": None}]
    values = demo.to_json(pa.Table.from_pylist(rows)).to_pylist()
    assert [json.loads(value) for value in values] == rows


@pytest.mark.long
def test_the_whole_demo_with_fewer_flights(tmp_path, monkeypatch, capsys):
    flights = demo.read_csv()[:5000]
    monkeypatch.setattr(demo, "read_csv", lambda: flights)
    # It would affect the other tests of this process.
    monkeypatch.setattr("gc.freeze", lambda: None)
    demo.run(tmp_path / "demo")
    assert "match the CSV" in capsys.readouterr().out


def test_different_summaries_end_the_demo():
    written = demo.Summary()
    seen = demo.Summary()
    written.add(demo.Flights([b"UA"], [b"{}"], [1]))
    seen.add(demo.Flights([b"UA"], [b"{}"], [2]))
    with pytest.raises(SystemExit, match="checksum"):
        seen.check("consume", written)
