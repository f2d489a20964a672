"""`Producer.send_file`, `replay` and `headwater produce` with files of each format."""

import asyncio
import gzip
import json
import random
import signal
import socket
from datetime import UTC, date, datetime
from decimal import Decimal

import duckdb
import headwater
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater._files import cli, reader, sending
from headwater._headwater import ParquetRows
from headwater.errors import ConnectionFailedError, MisuseError, TimedOutError
from headwater.testing import fresh_topic
from support import server

ROWS = [{"name": "Köln", "at": "2012-01-02T10:00:00Z", "n": 1}, {"name": None, "at": "2012-01-03T00:00:00Z", "n": 2}]
TIMESTAMPS = [1325498400000, 1325548800000]
LINES = "".join(json.dumps(row) + "\n" for row in ROWS)


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def topic(broker):
    with fresh_topic(broker, partitions=1) as name:
        yield name


@pytest.fixture
def write(tmp_path):
    def write(name, content):
        (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return name

    return write


@pytest.fixture
def records(broker, topic):
    return lambda: sorted(broker.topics[topic].head(1000), key=lambda record: record.offset)


@pytest.fixture
def send(broker, topic, records):
    """Sends files, and returns the new records."""

    def send(files, **options):
        with headwater.Producer(broker) as producer:
            count = producer.send_file(topic, files, **options)
        return records()[-count:] if count else []

    return send


def parquet(table):
    sink = pa.BufferOutputStream()
    pq.write_table(table, sink)
    return sink.getvalue().to_pybytes()


FILES = {
    "a.csv": "name,at,n\nKöln,2012-01-02T10:00:00Z,1\n,2012-01-03T00:00:00Z,2\n",
    "a.TSV": "name\tat\tn\nKöln\t2012-01-02T10:00:00Z\t1\n\t2012-01-03T00:00:00Z\t2\n",
    "a.jsonl": "\ufeff" + LINES.replace("\n", "\r\n \r\n"),
    "lines.json": LINES.strip(),
    "array.json": json.dumps(ROWS, indent=2),
    "objects.json": "".join(json.dumps(row, indent=2) for row in ROWS),
    "a.log": LINES,
    "a.parquet": parquet(pa.Table.from_pylist(ROWS)),
}


@pytest.mark.parametrize("suffix", ["", ".gz", ".zst"])
@pytest.mark.parametrize("name", FILES)
def test_each_row_becomes_a_record(send, write, monkeypatch, name, suffix):
    # Rows end in other pieces than they begin in.
    monkeypatch.setattr(reader, "PIECE_BYTES", 7)
    content = FILES[name].encode() if isinstance(FILES[name], str) else FILES[name]
    if suffix:
        content = pa.compress(content, {".gz": "gzip", ".zst": "zstd"}[suffix], asbytes=True)
    sent = send(write(name + suffix, content), key="name", timestamp="at")
    assert [record.json() for record in sent] == ROWS
    assert [record.key for record in sent] == ["Köln".encode(), None]
    assert [record.timestamp for record in sent] == TIMESTAMPS


def test_json_keeps_its_numbers(send, write):
    value = '{"a":1.10,"b":123456789012345678901234567890,"c":1E400,"d":[0.1000000000000000055]}'
    for name, text in {"a.json": f"[ {value} ]", "a.jsonl": value}.items():
        assert send(write(name, text))[0].value.decode() == value
    assert send(write("python.jsonl", '{"a": NaN}'))[0].value == b'{"a":null}'


def test_text_stays_text(send, write):
    text = "  one, two\r\n\n[3\nKöln"
    expected = [b"  one, two", b"[3", "Köln".encode()]
    assert [record.value for record in send(write("app.log.1.gz", gzip.compress(text.encode())))] == expected
    with pytest.raises(MisuseError, match=r"(?s)row 3: the text is not UTF-8.*`encoding="):
        send(write("a.txt", text.encode("cp1252")))
    assert [record.value for record in send("a.txt", encoding="cp1252")] == expected


def test_parquet_gives_the_records_of_send_arrow(broker, topic, send, records, write):
    table = pa.table(
        {
            "id": [b"\0\xff"],
            "day": [date(2020, 1, 2)],
            "at": pa.array([datetime(2020, 1, 2, tzinfo=UTC)], pa.timestamp("ns", "Europe/Oslo")),
            "price": [Decimal("1.10")],
            "took": pa.array([90], pa.duration("s")),
            "kind": pa.array(["a"]).dictionary_encode(),
            "nested": [{"list": [1.5, None]}],
        }
    )
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, table, key="id", timestamp="at")
    send(write("a.parquet", parquet(table)), key="id", timestamp="at")
    first, second = [(record.key, record.value, record.timestamp) for record in records()]
    assert first == second


def test_parquet_of_other_programs(send):
    uuid = "123e4567-e89b-12d3-a456-426614174000"
    duckdb.connect().sql(f"SELECT '{uuid}'::UUID AS id, '[1]'::JSON AS more").write_parquet("duck.parquet")
    assert send("duck.parquet")[0].json() == {"id": uuid, "more": [1]}
    pd.DataFrame({"n": [1, 2, 3]}, index=[7, 3, 4]).to_parquet("frame.parquet.gzip")
    assert send("frame.parquet.gzip")[0].json() == {"n": 1}


def test_parquet_is_read_by_pages_not_by_row_groups():
    sink = pa.BufferOutputStream()
    table = pa.table({"n": [random.Random(number).randbytes(100) for number in range(5000)]})
    pq.write_table(table, sink, data_page_size=10_000, write_batch_size=10, use_dictionary=False)
    file = sink.getvalue().to_pybytes()
    sizes = []

    def read(start, end):
        sizes.append(end - start)
        if sum(sizes) > len(file) / 2:
            raise OSError("the disk is gone")
        return file[start:end]

    batches = ParquetRows(len(file), read, 100)
    assert len(next(batches)) == 100
    assert sum(sizes) < len(file) / 10
    with pytest.raises(OSError, match="the disk is gone"):
        list(batches)


def test_a_table_equals_that_of_pandas(broker, topic, send, write):
    write("a.csv", 'name,mpg,cylinders,sold\n"ford, t",18.5,8,True\nfiat,NA,4,False\nNO,1e1,6,True\n')
    send("a.csv")
    pd.testing.assert_frame_equal(broker.topics[topic].to_pandas(), pd.read_csv("a.csv"), check_dtype=False)


def test_keys_and_timestamps(send, write):
    times = [1325498400, 1325498400000, "2012-01-02 11:00+01:00", "2012-01-02 10:00", "2.1.2012 10:00"]
    write("a.json", json.dumps([{"user": {"id": 7}, "at": at} for at in times]))
    sent = send("a.json", key="user.id", timestamp="at")
    assert [(record.key, record.timestamp) for record in sent] == [(b"7", TIMESTAMPS[0])] * len(times)
    with pytest.raises(MisuseError, match=r"(?s)row 1: there is no field `id`.*the row has `user`, `at`"):
        send("a.json", key="id")
    for at, problem in {
        "1969-12-31": "before 1970",
        2012: "not a time",
        "1/1/12": "`date_order=",
        "1/2/2012": "`date_order=",
    }.items():
        with pytest.raises(MisuseError, match=problem):
            send(write("b.json", json.dumps({"at": at})), timestamp="at")
    assert send("b.json", timestamp="at", date_order="month-first")[0].timestamp == 1325462400000


def test_a_date_without_hyphens_is_a_timestamp(send, write):
    assert send(write("a.csv", "day,n\n20120103,1\n"), timestamp="day")[0].timestamp == TIMESTAMPS[1]
    for day, problem in {19580329: "before 1970", 20121301: "not a time", 31120101: "not a time"}.items():
        with pytest.raises(MisuseError, match=problem):
            send(write("a.json", json.dumps({"day": day})), timestamp="day")


@pytest.mark.parametrize("encoding", [None, "utf-16"])
def test_a_table_that_excel_saved_as_text_needs_its_format(send, write, encoding):
    write("a.txt", FILES["a.TSV"].replace("\n", "\r\n").encode(encoding or "utf-8"))
    with pytest.raises(MisuseError, match=r'(?s)may be a table.*nothing was written.*`format="tsv"`.*`format="text"`'):
        send("a.txt", encoding=encoding)
    assert [record.json() for record in send("a.txt", format="tsv", encoding=encoding)] == ROWS
    assert len(send("a.txt", format="text", encoding=encoding)) == 3


def test_other_text_with_tabs_stays_text(send, write):
    for name, text in {"a.log": "a\tb\nc\td\n", "a.txt": "a\tb\nc\n", "b.txt": "\ta\n\tb\n"}.items():
        assert [record.value.decode() for record in send(write(name, text))] == text.splitlines()


def test_patterns_and_lists(send, write):
    for name in ("b.txt", "a.txt", ".hidden.txt", "c.log"):
        write(name, name)
    assert [record.value for record in send(["c.log", "*.txt"])] == [b"c.log", b"a.txt", b"b.txt"]
    with pytest.raises(FileNotFoundError, match=r"\*\.csv"):
        send(["a.txt", "*.csv"])


@pytest.mark.parametrize(
    ("name", "content", "problem"),
    [
        ("a.jsonl", '{"a": 1}\n{"a": \n', "row 2: invalid JSON"),
        ("a.jsonl", json.dumps(ROWS, indent=2), '`format="json"`'),
        ("a.json", "[1]\n[2]\n", '`format="jsonl"`'),
        ("a.json", '[{"a": 1} {"a": 2}]', "row 2: invalid JSON: expected `,`"),
        ("a.json", '[{"a": ', "the file ends within a value"),
        ("a.txt", "a\n" + "x" * 1_100_000, "row 2: the record is larger than `max.request.size`"),
        ("a.parquet", "a,b\n1,2\n", "Parquet"),
        # The footer's own count of rows is 0.
        ("a.parquet", parquet(pa.table({"n": [1]})).replace(b"\x16\x02\x19\x1c", b"\x16\x00\x19\x1c", 1), "no rows"),
        ("a.xlsx", "PK", "CSV UTF-8"),
    ],
    ids=range(9),
)
def test_a_file_that_cannot_be_read(send, write, records, *, name, content, problem):
    with pytest.raises(MisuseError, match=problem) as raised:
        send(write(name, content))
    assert raised.value.message.startswith(f"`{name}`")
    written = len(records())
    assert raised.value.message.endswith(["(nothing was written)", "(1 record was written)"][written])


def test_an_ambiguous_file_stops_before_the_first_record_of_any_file(send, write, records):
    with pytest.raises(MisuseError, match=r"`b\.csv`: the column `day`.*nothing was written"):
        send([write("a.jsonl", LINES), write("b.csv", "day\n01/02/2012\n")])
    assert records() == []


def test_a_later_failure_counts_the_written_records(send, write, records):
    with pytest.raises(MisuseError, match=r"`b\.jsonl`, row 1.*the first 2 records were written"):
        send([write("a.jsonl", LINES), write("b.jsonl", "{")])
    assert len(records()) == 2


def test_wrong_arguments(send, write):
    write("a.csv", "a\n1\n")
    for options, problem in [
        ({"encodng": "utf-8"}, "did you mean `encoding`"),
        ({"encoding": "klingon"}, "`encoding` expects"),
        ({"format": "xml"}, "`format` expects"),
        ({"types": {"a": str}}, "`types` expects"),
        ({"decimal": ";"}, "`decimal` expects"),
        ({"key": ["a"]}, "`key` expects"),
    ]:
        with pytest.raises(MisuseError, match=problem):
            send("a.csv", **options)
    for files, problem in {".": "is a directory", "https://example.invalid/a.csv": "not a local file"}.items():
        with pytest.raises(MisuseError, match=problem):
            send(files)
    with pytest.raises(MisuseError, match="an empty list"):
        send([])


def test_swapped_arguments(broker, write):
    with headwater.Producer(broker) as producer, pytest.raises(FileNotFoundError, match="the topic comes first"):
        producer.send_file(write("a.csv", "a\n1\n"), "cars")


def test_asyncio(broker, topic, write, records):
    async def main():
        async with headwater.aio.Producer(broker) as producer:
            assert await producer.send_file(topic, write("a.csv", FILES["a.csv"]), timestamp="at") == 2
            with pytest.raises(MisuseError, match="the first 2 records were written"):
                await producer.send_file(topic, ["a.csv", write("b.jsonl", "{")])

    asyncio.run(main())
    assert [record.json() for record in records()] == ROWS * 2
    assert [record.timestamp for record in records()[:2]] == TIMESTAMPS


def test_replay(broker, topic, write, records):
    files = [write(name, FILES[name]) for name in ("a.csv", "a.parquet", "array.json")]
    with headwater.replay(files, broker, topic, time="at", key="n") as slow:
        assert (slow.sent, slow.total) == (1, 6)
    assert headwater.replay(files, broker, topic, time="at", speed=10**7, key="n").wait() == 6
    assert [record.key for record in records()] == [b"1", *[b"1", b"2"] * 3]
    write("b.csv", "day\n01/02/2012\n")
    with pytest.raises(MisuseError, match="date_order"):
        headwater.replay("b.csv", broker, topic)
    headwater.replay("b.csv", broker, topic, file_options={"date_order": "day-first"}).wait()
    assert records()[-1].json() == {"day": "2012-02-01"}
    with pytest.raises(MisuseError, match="files do not take `value`"):
        headwater.replay("a.csv", broker, topic, value="n")


def test_the_command(broker, topic, write, records):
    command = ["produce", topic, "-b", broker.bootstrap_servers, write("a.dat", "id!at\n7!02/01/2012 10:00\n")]
    command += ["--key", "id", "--timestamp", "at", "-D", "!", "--types", "id=text"]
    assert b"`--date-order day-first`" in server.headwater(*command, check=False).stderr
    done = server.headwater(*command, "--date-order", "day-first")
    assert done.stderr.decode().strip() == f"produced 1 record to `{topic}`"
    (record,) = records()
    assert (record.key, record.timestamp, record.json()["id"]) == (b"7", TIMESTAMPS[0], "7")


def run_command(address, topic, files):
    return cli.main(topic=topic, files=files, connection={"cluster": address, "config": {}}, settings={}, quiet=True)


def test_the_command_does_not_wait_long_for_a_missing_broker(write, monkeypatch):
    timeouts = []

    def impatient_admin(cluster, config):
        timeouts.append(config["default.api.timeout.ms"])
        return headwater.Admin(cluster, config={"default.api.timeout.ms": 200})

    monkeypatch.setattr(cli, "Admin", impatient_admin)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises((ConnectionFailedError, TimedOutError), match="`headwater start`"):
            run_command(f"127.0.0.1:{closed.getsockname()[1]}", "t", [write("a.jsonl", LINES)])
    assert timeouts == [4000]


def test_ctrl_c_within_a_batch_gives_the_exact_count(broker, topic, write, records, *, monkeypatch, capsys):
    class Interrupting:
        """Is unpacked as the arguments of `send_arrow`."""

        keys = sending.COLUMNS.keys

        def __getitem__(self, name):
            if name == "value":
                signal.raise_signal(signal.SIGINT)
            return name

    monkeypatch.setattr(sending, "COLUMNS", Interrupting())
    with pytest.raises(KeyboardInterrupt):
        run_command(broker.bootstrap_servers, topic, [write("a.jsonl", LINES), write("b.jsonl", LINES)])
    assert f"interrupted after 2 records to `{topic}`" in capsys.readouterr().err
    assert len(records()) == 2


def test_stdin_takes_only_lines(broker, topic, records):
    command = ["produce", topic, "-b", broker.bootstrap_servers]
    for content, file in [
        (gzip.compress(b"a\n"), "FILE.gz"),
        (FILES["a.parquet"], "FILE.parquet"),
        ("\n" + FILES["array.json"], "FILE.json"),
    ]:
        done = server.headwater(*command, stdin=content, check=False)
        assert done.returncode == 1
        assert f"`headwater produce {topic} {file}`" in done.stderr.decode()
    server.headwater(*command, stdin="[1]\n\n \r\n[2]\n")
    server.headwater(*command, "--keep-blank-lines", stdin="\n")
    assert [record.value for record in records()] == [b"[1]", b"[2]", b""]
