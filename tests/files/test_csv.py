"""CSV files as people save them."""

import gzip
import json
import signal
import sys
from pathlib import Path

import headwater
import pytest
from headwater._files import csv_file, reader
from headwater._files.options import FileOptions
from headwater.errors import MissingLibraryError, MisuseError

CLEAN = "zip,city,day,rain,open\n01234,Köln,2012-01-02,1.5,true\n99999,Oslo,2012-01-13,,false\n"
RECORDS = [
    '{"zip":"01234","city":"Köln","day":"2012-01-02","rain":1.5,"open":true}',
    '{"zip":"99999","city":"Oslo","day":"2012-01-13","rain":null,"open":false}',
]
JOINED = CLEAN.replace("99999", "zip,city,day,rain,open\n99999")
GERMAN = "zip;city;day;rain;open\n01234;Köln;02.01.2012;1,5;TRUE\n99999;Oslo;13.01.2012;;FALSE\n"


@pytest.fixture
def read(tmp_path):
    """Returns the values of files with these contents."""

    def read(*contents, name="a.csv", **options):
        paths = [tmp_path / f"{number or ''}{name}" for number in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content.encode() if isinstance(content, str) else content)
        limit = 10**6, "max.request.size"
        with reader.Reader(paths, FileOptions(**options), key=None, timestamp=None, limit=limit) as files:
            files.survey()
            return [batch.record(at)[0].decode() for batch in files.batches() for at in range(len(batch))]

    return read


@pytest.fixture
def column(read):
    """Returns the JSON of each field of one column."""

    def column(*fields, separator=",", **options):
        text = f"x{separator}y\n" + "".join(f'"{field}"{separator}a\n' for field in fields)
        return [value.removeprefix('{"x":').removesuffix(',"y":"a"}') for value in read(text, **options)]

    return column


SAVED = {
    "clean": CLEAN,
    "bom and crlf": "\ufeff" + CLEAN.replace("\n", "\r\n"),
    "cr": CLEAN.replace("\n", "\r"),
    "mixed line ends": CLEAN.replace("\n", "\r\n", 2),
    "no last line end": CLEAN.strip(),
    "german": GERMAN,
    "german below a title": "Regen, Januar\n\n" + GERMAN,
    "tabs": CLEAN.replace(",", "\t"),
    "spaces": CLEAN.replace(",", ", "),
    "last comma": CLEAN.replace("\n", ",\n"),
    "last comma in rows": CLEAN.replace("e\n", "e,\n"),
    "empty rows": CLEAN.replace("\n", "\n,,\n  \n\n") + ",,,,,,,,\n",
    "NA": CLEAN.replace(",,", ",NA,"),
    "NULL": CLEAN.replace(",,", ",NULL,"),
    "title": "Rain\n\n" + CLEAN,
    "title of a sheet": "Rain,,,,\n,,,,\n" + CLEAN,
    "comments": "# Exported: 2012-02-01\n# Source: us\n" + CLEAN,
    "separator line": "sep=;\n" + GERMAN,
    "month first": CLEAN.replace("2012-01-02", "1/2/2012").replace("2012-01-13", "1/13/2012"),
    "day first": CLEAN.replace("2012-01-02", "02/01/2012").replace("2012-01-13", "13/01/2012"),
    "names of months": CLEAN.replace("2012-01-02", "Jan 2 2012").replace("2012-01-13", "13-Jan-2012"),
    "short years": CLEAN.replace("2012-01-02", "1/2/12").replace("2012-01-13", "1/13/12"),
    "short years and names": CLEAN.replace("2012-01-02", "02-Jan-12").replace("2012-01-13", "13-Jan-12"),
    "joined": JOINED,
    "joined with boms": JOINED.replace("zip", '\ufeff"zip"'),
    "joined with spaces": JOINED.replace(",", ", "),
    "gzip": gzip.compress(CLEAN.encode()),
}


@pytest.mark.parametrize("name", SAVED)
def test_a_saved_file_gives_the_records_of_the_clean_one(read, name):
    assert read(SAVED[name]) == RECORDS


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16"])
def test_another_encoding_must_be_named(read, encoding):
    with pytest.raises(MisuseError, match=r"(?s)a\.csv`: the text is not UTF-8.*`encoding="):
        read(CLEAN.encode(encoding))
    assert read(CLEAN.encode(encoding), encoding=encoding) == RECORDS


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (["1", " -2 ", "+3", ".5", "1e-3", "1.10", "inf"], ["1", "-2", "3", "0.5", "1e-3", "1.10", '"Infinity"']),
        (["12345678901234567890123", "0.1234567890123456789012"], None),
        (["1,234", "1,234.5"], ["1234", "1234.5"]),
        (["47.123", "8.500"], None),
        (["1", "01234"], ['"1"', '"01234"']),
        (["+4930123456"], ['"+4930123456"']),
        (["12e999"], ['"12e999"']),
        (["NO", "YES", "T"], ['"NO"', '"YES"', '"T"']),
        (["NA", "DE", ""], ['"NA"', '"DE"', "null"]),
        (["1.2.3", "1.2.10"], ['"1.2.3"', '"1.2.10"']),
        (["13/01/12", "01/02/99"], ['"2012-01-13"', '"1999-02-01"']),
        (["1/2/62", "n/b"], ['"1/2/62"', '"n/b"']),
        (["NULL", "Doe", "Null", "NA"], ["null", '"Doe"', '"Null"', '"NA"']),
        (["NULL", "DOE"], ['"NULL"', '"DOE"']),
        (["31.02.2012"], ['"31.02.2012"']),
        (["2012-01-02 08:26+01:00", "2012-01-02"], ['"2012-01-02T08:26:00+01:00"', '"2012-01-02"']),
        (["01/01/2012", "NA"], ['"2012-01-01"', "null"]),
        (["12/31/2010 8:26", "1/2/2011 12:05:09 AM"], ['"2010-12-31T08:26:00"', '"2011-01-02T00:05:09"']),
    ],
)
def test_types(column, fields, expected):
    assert column(*fields) == (expected or fields)


@pytest.mark.parametrize(
    ("field", "separator", "option", "results"),
    [
        ("01/02/2012", ",", "date_order", {"day-first": '"2012-02-01"', "month-first": '"2012-01-02"'}),
        ("1/2/12", ",", "date_order", {"day-first": '"2012-02-01"', "month-first": '"2012-01-02"'}),
        ("13/01/12", ",", "date_order", {"day-first": '"2012-01-13"'}),
        ("13.01.12", ";", "date_order", {"day-first": '"2012-01-13"'}),
        ("10-10-10", ",", "date_order", {"day-first": '"2010-10-10"'}),
        ("7/13/62", ",", "date_order", {"month-first": '"2062-07-13"'}),
        ("1,234", ",", "decimal", {".": "1234", ",": "1.234"}),
        ("1.234", ";", "decimal", {".": "1.234", ",": "1234"}),
        ("1,5", ",", "decimal", {".": '"1,5"', ",": "1.5"}),
    ],
)
def test_what_is_ambiguous_names_the_column_and_the_option(column, field, separator, option, results):
    with pytest.raises(MisuseError, match=f"(?s)column `x` has `{field}`.*`{option}="):
        column(field, separator=separator)
    for choice, result in results.items():
        assert column(field, separator=separator, **{option: choice}) == [result]


def test_the_marker_among_numbers_is_null_in_text_but_not_among_codes(read):
    assert read("mass,sex,land\nNA,NA,NA\n1,male,DE\n")[0] == '{"mass":null,"sex":null,"land":"NA"}'
    assert read("mass,name\nNA,NULL\n1,DOE\n")[0] == '{"mass":null,"name":"NULL"}'
    assert read("mass,name\n2,NA\n1,Doe\n")[0] == '{"mass":2,"name":"NA"}'


def test_other_columns_decide(read):
    assert read("a;b\n1.234;2,5\n") == ['{"a":1234,"b":2.5}']
    assert read("a,b\n01/02/2012,13/02/2012\n") == ['{"a":"2012-02-01","b":"2012-02-13"}']


@pytest.mark.parametrize("kept_bytes", [0, 10**9])
def test_the_last_row_and_the_last_file_decide(read, monkeypatch, kept_bytes):
    monkeypatch.setattr(reader, "KEPT_BYTES_MAX", kept_bytes)
    monkeypatch.setattr(csv_file, "_BATCH_ROWS_MAX", 2048)
    rows = "".join(f"{number},1,01/02/2012,x\n" for number in range(5000))
    values = read(f'n,zip,day,text\n{rows}1.5,2,13/02/2012,"a,b",\n', "zip,n\n01234,7\n")
    assert [json.loads(value)["n"] for value in values] == [*range(5000), 1.5, 7]
    assert values[0] == '{"n":0,"zip":"1","day":"2012-02-01","text":"x"}'
    assert json.loads(values[-2])["text"] == "a,b"


@pytest.mark.parametrize("text", [SAVED["mixed line ends"], SAVED["last comma in rows"], SAVED["gzip"]], ids=range(3))
def test_a_large_file_gives_the_same_records(read, monkeypatch, text):
    monkeypatch.setattr(csv_file, "_LARGE_CHARACTERS", 0)
    assert read(text) == RECORDS


def test_quotes_in_a_large_file(read, monkeypatch):
    monkeypatch.setattr(csv_file, "_LARGE_CHARACTERS", 0)
    assert read('a,b\n1,"x\ny"\n') == ['{"a":1,"b":"x\\ny"}']
    with pytest.raises(MisuseError, match="a quote is never closed"):
        read('a,b\n1,5" disk\n"x,1\n2,y\n')


def test_chosen_types_and_nulls(read):
    types = {"a": "int", "b": "float", "c": "json", "*": "text"}
    assert read('a,b,c,d,e\n007,1,"[1, 2]",5,\n', types=types) == ['{"a":7,"b":1.0,"c":[1,2],"d":"5","e":""}']
    assert read("a,b\n?,?\n1,x\n", null="?") == ['{"a":null,"b":null}', '{"a":1,"b":"x"}']
    with pytest.raises(MisuseError, match="row 1: the column `a` has `x`, which is not an integer"):
        read("a,b\nx,1\n", types={"a": "int"})
    with pytest.raises(MisuseError, match="unknown column `c`"):
        read("a,b\nx,1\n", types={"c": "int"})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", []),
        ("a,b\n", []),
        ("a,b\n#1,'x'\n2,y\n", [{"a": "#1", "b": "'x'"}, {"a": "2", "b": "y"}]),
        ("a;b\n1,5;2,5\n", [{"a": 1.5, "b": 2.5}]),
        ("Rain, daily\na;b\n1,5;2,5\n", [{"a": 1.5, "b": 2.5}]),
        ("net, EUR;b\n1,5;2\n", [{"net, EUR": 1.5, "b": 2}]),
        ("a,b\n1,x;y\n2,x;y\n", [{"a": 1, "b": "x;y"}, {"a": 2, "b": "x;y"}]),
        ("a,b\n1,x|y|z\n2,x|y|z\n", [{"a": 1, "b": "x|y|z"}, {"a": 2, "b": "x|y|z"}]),
        ('a,b\n1,"x\r\n""y"""\n2,5" disk\n', [{"a": 1, "b": 'x\r\n"y"'}, {"a": 2, "b": '5" disk'}]),
        ('a\tb\n"Al" Y\t1\n', [{"a": '"Al" Y', "b": 1}]),
        ('name\n"Doe, J"\nRoe\n', [{"name": "Doe, J"}, {"name": "Roe"}]),
        (",a,a\n0,1,2\n,a,a\n", [{"column1": 0, "a": 1, "a_2": 2}]),
        ("n\n1\nn\n2\n", [{"n": 1}, {"n": 2}]),
        ("word\nword\nwork\n", [{"word": "word"}, {"word": "work"}]),
        ("a,b\na,c\nb,b\n", [{"a": "a", "b": "c"}, {"a": "b", "b": "b"}]),
        ("0,1\n0,1\n1,0\n", [{"0": 0, "1": 1}, {"0": 1, "1": 0}]),
        ("land,1990,1991\nNO,1,2\n", [{"land": "NO", "1990": 1, "1991": 2}]),
    ],
)
def test_no_row_or_field_is_lost(read, text, expected):
    assert list(map(json.loads, read(text))) == expected


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("a,b\n1,2\n3\n4,5\n", "row 2: expected 2 fields, found 1"),
        ("a,b\n1,2\n4,5\n6,7,8\n", "row 3: expected 2 fields, found 3"),
        ("a,b\n1,2\n4,5\n6,7,,,,,,,,,,,,8\n", "row 3: expected 2 fields"),
        ('a,b\n1,2\n"x,1\n2,y\n', "a quote is never closed"),
        ('a,b\n1,5" disk\n"x,1\n2,y\n', "a quote is never closed"),
        ('a,b\n1,2\n2,"y', "a quote is never closed"),
        ('a,b\n1,"x"y\n2,3\n', "line 2.*a quote is misplaced"),
        ("a,b\n1,2\nb,a\n3,4\n", "a later header has the columns in another order: `b,a`"),
        (gzip.compress(CLEAN.encode())[:-12], "cut off"),
    ],
)
def test_a_damaged_file_stops(read, text, problem):
    with pytest.raises(MisuseError, match=problem):
        read(text)


def test_the_header_can_be_given(read):
    with pytest.raises(MisuseError, match=r"(?s)looks like data.*`columns`.*`header_line`"):
        read("5.1,setosa\n4.9,setosa\n")
    assert read("5.1,setosa\n", name="iris.data", columns=["x", "kind"]) == ['{"x":5.1,"kind":"setosa"}']
    assert read("made,today\n\nand,so\n\nx,5\n1,2\n", header_line=5) == ['{"x":1,"5":2}']
    assert read("x,y\n1,2\nx,y\n", header_line=1, columns=["a", "b"]) == ['{"a":1,"b":2}']


def test_a_name_is_no_pattern_for_duckdb(read, tmp_path):
    Path(tmp_path, "it's 1.csv").write_text("a\nwrong\n")
    assert read("a\nright\n", name="it's [1].csv") == ['{"a":"right"}']


def test_only_csv_needs_an_extra(broker, topic, tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "duckdb", None)
    for name, text in {"a.csv": "a\n1\n", "a.json": '[{"a": 1}]'}.items():
        (tmp_path / name).write_text(text)
    with headwater.Producer(broker) as producer:
        assert producer.send_file(topic, tmp_path / "a.json") == 1
        with pytest.raises(MissingLibraryError, match="extra `sql`"):
            producer.send_file(topic, tmp_path / "a.csv")


@pytest.mark.parametrize(
    "text", ["name\nSmith, John\nDoe, Jane\n", "url\na|b\nc|d\n", "a,b\nv,w,x,y,z\nk,l,m,n,o\n", "a,,\nx,y,z\nk,l,m\n"]
)
def test_a_header_that_may_be_a_title_is_not_skipped(read, text):
    with pytest.raises(MisuseError, match="is a title, or has the names of the columns"):
        read(text)


def test_a_title_is_known_by_an_empty_row_or_by_numbers_below_the_header(read):
    assert read("Staff\nname,age\nAnn,30\n") == ['{"name":"Ann","age":30}']
    for title in ("Staff\n\n", "Staff,\n,\n", "# Staff\n"):
        assert read(title + "name,city\nAnn,Oslo\n") == ['{"name":"Ann","city":"Oslo"}']
    assert read("name\nSmith, John\n", header_line=1, delimiter=";") == ['{"name":"Smith, John"}']


def test_a_header_line_after_the_end_is_refused(read):
    with pytest.raises(MisuseError, match="`header_line` is 9, but the file has no text"):
        read(CLEAN, header_line=9)


def test_columns_between_spaces_are_not_taken_for_one(read):
    with pytest.raises(MisuseError, match=r'(?s)`n gpa` is one column, or several.*`delimiter=" "`'):
        read("n gpa\n1 2.66\n2 2.89\n")
    assert read("n gpa\n1 2.66\n", delimiter=" ") == ['{"n":1,"gpa":2.66}']
    assert read("n gpa\n1 2.66\n", delimiter=",") == ['{"n gpa":"1 2.66"}']
    assert read("full name\nAnn Lee\n") == ['{"full name":"Ann Lee"}']
    assert read("start time\n2012-01-02 10:00\n") == ['{"start time":"2012-01-02T10:00:00"}']


@pytest.mark.unix("SIGVTALRM")
def test_ctrl_c_during_a_query_stays_an_interruption():
    earlier = signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt), csv_file._connected() as connection:  # noqa: PT012
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.2)
            connection.sql("SELECT sum(hash(range)) FROM range(100_000_000_000)").fetchall()
    finally:
        signal.signal(signal.SIGVTALRM, earlier)
