"""Values keep their meaning by default: dates in pandas, empty text among numbers, and audit records."""

import datetime as dt
import json
from itertools import permutations

import headwater
import pandas as pd
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from headwater import streams
from headwater.errors import CorruptRecordError, MisuseError

pytestmark = pytest.mark.strict_warnings

DAY = "2024-05-01"
MIDNIGHT = "2024-05-01T00:00:00"
AUDIT = {"op": "u", "before": {"n": 1}, "after": {"n": 2}, "source": {"app": "crm"}, "user": "ann"}
SOURCE = {"version": "3.3.0.Final", "connector": "postgresql", "ts_ms": 5}
EVENT = {"before": None, "after": {"n": 2}, "source": SOURCE, "transaction": None, "op": "c"}


def fill(broker, topic, values):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, values, ["k"] * len(values), partition=0)


def fields(table):
    table = pa.table(table)
    return table.select([name for name in table.column_names if not name.startswith("__")]).to_pylist()


@pytest.fixture(params=["scan", "sql", "export", "poll", "job"])
def read(request, broker, topic, tmp_path):
    """Sends values, and returns their fields as one of the readers of tables sees them."""

    def read(values):
        fill(broker, topic, values)
        match request.param:
            case "scan":
                return fields(headwater.scan(topic, broker))
            case "sql":
                return fields(headwater.sql(f'FROM "{topic}" ORDER BY __offset', broker))
            case "export":
                headwater.export(topic, broker, tmp_path / "table")
                return fields(ds.dataset(tmp_path / "table").to_table())
            case "poll":
                with headwater.Consumer(broker, topic) as consumer:
                    return fields(consumer.poll_arrow(timeout=30))
        job = streams.Job(f"{topic}-job", broker)
        job.stream(topic, headwater.infer_schema(topic, broker)).to(f"{topic}-out")
        job.catch_up()
        return fields(headwater.scan(f"{topic}-out", broker))

    return read


def sent_on(broker, topic, frame):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-out", frame)
    return [record.json() for record in broker.topics[f"{topic}-out"].head()]


def test_pandas_gets_dates_as_from_sql(broker, topic):
    fill(broker, topic, [{"day": day} for day in (DAY, None, "0001-01-01", "9999-12-31")])
    days = broker.topics[topic].to_pandas().day
    assert (days == DAY).tolist() == [True, False, False, False]
    from_sql = headwater.sql(f'FROM "{topic}" ORDER BY __offset', broker).df().day
    pd.testing.assert_series_equal(days.dt.as_unit("us"), from_sql)


@pytest.mark.parametrize("as_index", [False, True])
def test_a_filtered_frame_sends_dates_and_timestamps_as_they_were(broker, topic, as_index):
    rows = [{"day": day, "at": MIDNIGHT, "inner": {"day": DAY}} for day in (DAY, "1969-12-31", None, "2024-05-02")]
    fill(broker, topic, rows)
    frame = headwater.scan(topic, broker).to_pandas()
    frame = frame[frame.day != "2024-05-02"]
    assert sent_on(broker, topic, frame.set_index("day") if as_index else frame) == rows[:3]


def test_dates_stay_with_their_column(broker, topic):
    fill(broker, topic, [{"day": DAY, "at": MIDNIGHT, "n": n} for n in (1, 2)])
    frame = headwater.scan(topic, broker, value_schema="at timestamp_ntz, ...").to_pandas()
    frame = frame.rename(columns={"day": "at", "at": "day"}).merge(pd.DataFrame({"n": [1, 2], "price": [3, 4]}))
    totals = pd.concat([frame, frame]).groupby(["at", "day"]).agg(total=("price", "sum"), last=("at", "max"))
    assert sent_on(broker, topic, totals) == [{"at": DAY, "day": MIDNIGHT, "total": 14, "last": DAY}]


def test_a_date_can_be_the_timestamp(broker, topic):
    fill(broker, topic, [{"day": "2012-01-03"}])
    frame = headwater.scan(topic, broker).to_pandas()
    with headwater.Producer(broker) as producer:
        for data in (frame, pa.table({"day": pa.array([dt.date(2012, 1, 3)], pa.date64())})):
            producer.send_arrow(f"{topic}-out", data, timestamp="day")
    sent = [(record.timestamp, record.json()) for record in broker.topics[f"{topic}-out"].head()]
    assert sent == [(1325548800000, {"day": "2012-01-03"})] * 2


def test_the_series_of_a_groupby_is_refused_with_the_call_that_works(broker, topic):
    fill(broker, topic, [{"day": DAY, "n": n} for n in (1, 2)])
    days = headwater.scan(topic, broker).to_pandas().groupby("day")
    with pytest.raises(MisuseError, match=r"(?s)a Series.*reset_index"):
        sent_on(broker, topic, days.n.sum())
    assert sent_on(broker, topic, days.n.sum().reset_index()) == [{"day": DAY, "n": 3}]


def test_a_date_that_gets_a_time_or_a_zone_is_sent_with_it(broker, topic):
    fill(broker, topic, [{"later": DAY, "noon": DAY, "zoned": DAY}])
    frame = headwater.scan(topic, broker).to_pandas()
    frame["later"] += pd.DateOffset(days=1)
    frame["noon"] += pd.Timedelta(hours=12)
    frame["zoned"] = frame["zoned"].dt.tz_localize("UTC")
    assert sent_on(broker, topic, frame) == [
        {"later": "2024-05-02", "noon": f"{DAY}T12:00:00", "zoned": f"{MIDNIGHT}Z"}
    ]


def test_empty_text_is_null_unless_it_is_among_text(read):
    # A value as it is sent and read, and what empty text beside it becomes.
    kinds = {
        "long": (9, 9, None),
        "double": (0.5, 0.5, None),
        "boolean": (True, True, None),
        "date": (DAY, dt.date(2024, 5, 1), None),
        "time": (MIDNIGHT, dt.datetime(2024, 5, 1), None),
        "text": ("x", "x", ""),
        "only": ("", "", ""),
    }

    def rows(cells):
        """Each field begins with empty text, and its twin ends with it."""
        flat = [
            {f"{name}{twin}": pair[(at + twin + 1) % 2] for name, pair in cells.items() for twin in (0, 1)}
            for at in (0, 1)
        ]
        lists = {f"{name}s": [empty, value, empty] for name, (value, empty) in cells.items()}
        return [row | {"nested": row} | lists for row in flat]

    sent = rows({name: (kind[0], "") for name, kind in kinds.items()})
    assert read(sent) == rows({name: kind[1:] for name, kind in kinds.items()})


def test_empty_text_stays_among_mixed_values(broker, topic):
    columns = list(permutations(["", 9, "x"]))
    fill(broker, topic, [{f"c{at}": cell for at, cell in enumerate(row)} for row in zip(*columns, strict=True)])
    with pytest.warns(RuntimeWarning, match="read as text"):
        rows = fields(headwater.scan(topic, broker))
    assert list(zip(*(row.values() for row in rows), strict=True)) == [tuple(map(str, cells)) for cells in columns]


@pytest.mark.parametrize("threads", [1, 4])
def test_long_runs_of_empty_text_change_no_type(broker, topic, threads):
    count = 20_000
    runs = [{"late": "", "early": 9, "text": ""}, {"late": 100, "early": "", "text": "x"}]
    fill(broker, topic, [json.dumps(row | {"pad": "x" * 100}) for row in runs for _ in range(count)])
    table = headwater.scan(topic, broker, threads=threads, columns=list(runs[0])).to_arrow()
    assert table.to_pydict() == {
        "late": [None] * count + [100] * count,
        "early": [9] * count + [None] * count,
        "text": [""] * count + ["x"] * count,
    }


def test_later_polls_have_numbers(broker, topic):
    fill(broker, topic, [{"price": ""}])
    with headwater.Consumer(broker, topic) as consumer:
        assert fields(consumer.poll_arrow(timeout=30)) == [{"price": ""}]
        for price, expected in [(9, 9), ("", None), (100, 100)]:
            fill(broker, topic, [{"price": price}])
            assert fields(consumer.poll_arrow(timeout=30)) == [{"price": expected}]


def test_an_inferred_schema_turns_no_later_number_into_text(broker, topic):
    fill(broker, topic, [{"price": 9, "note": ""}])
    schema = headwater.infer_schema(topic, broker)
    fill(broker, topic, [{"price": "", "note": note} for note in ("x", DAY)])
    rows = [{"price": 9, "note": ""}, {"price": None, "note": "x"}, {"price": None, "note": DAY}]
    assert fields(headwater.scan(topic, broker, value_schema=schema)) == rows
    fill(broker, topic, [{"note": 100}])
    with pytest.raises(CorruptRecordError, match="expected string, got 100"):
        headwater.scan(topic, broker, value_schema=schema).to_arrow()


@pytest.mark.parametrize("differences", [{}, {"op": "update", "source": "web"}, {"op": "d", "after": None}])
def test_an_audit_record_keeps_all_fields(read, differences):
    rows = [AUDIT, AUDIT | differences]
    if "source" in differences:
        del rows[0]
    assert read(rows) == rows


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_an_audit_record_is_an_ordinary_upsert(broker, topic, value_format):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.Table.from_pylist([AUDIT]), key="user", value_format=value_format)
    assert fields(headwater.scan(topic, broker)) == [AUDIT]
    assert fields(headwater.scan(topic, broker, envelope="debezium")) == [{"n": 2}]
    if value_format == "json":
        assert fields(headwater.scan(topic, broker, current_state=True)) == [AUDIT]


def test_all_fields_of_the_envelope_are_debeziums(broker, topic):
    fill(broker, topic, [EVENT | {"ts_ms": 1, "ts_us": 1000, "ts_ns": 1000_000}])
    assert fields(headwater.scan(topic, broker)) == [{"n": 2}]


def test_an_event_of_a_connector_with_an_added_field_needs_a_choice(broker, topic):
    fill(broker, topic, [EVENT | {"tenant": "a"}])
    with pytest.raises(MisuseError, match='envelope="debezium"'):
        headwater.scan(topic, broker).to_arrow()


@pytest.mark.filterwarnings("error")
def test_many_integer_columns_with_nulls_stay_exact_and_in_order(broker, topic):
    row = {f"c{at}": 2**60 + at if at % 2 else [{"day": DAY}] if at == 100 else "x" for at in range(400)}
    fill(broker, topic, [row, {"c0": "y"}])
    frame = headwater.scan(topic, broker).to_pandas()
    assert list(frame) == [*row, "__key"]
    assert frame["c399"].tolist() == [2**60 + 399, pd.NA]
