"""The read options `filter` and `search`, which select records before they are decoded."""

import pickle

import headwater
import pyarrow as pa
import pytest
from headwater.errors import CorruptRecordError, MisuseError

pytestmark = pytest.mark.strict_warnings


@pytest.fixture(scope="module")
def mixed(broker, shared_topic):
    topic = shared_topic()
    with headwater.Producer(broker) as producer:
        records = [
            ("ann", {"kind": "order", "id": 1, "to": {"city": "München"}}, []),
            ("bob", {"kind": "click", "id": "x", "page": "/ann"}, []),
            ("cy", "not JSON", [("trace", b"ANN")]),
            ("ann", None, []),
            ("dee", {"kind": "order", "id": 2, "to": {"city": "Oslo"}}, []),
        ]
        for key, value, headers in records:
            producer.produce(topic, value, key=key, headers=headers, partition=0)
    return topic


def offsets(topic, cluster, **options):
    return headwater.scan(topic, cluster, value_format="bytes", **options).to_arrow()["offset"].to_pylist()


def test_other_records_give_no_columns_types_or_bad_rows(broker, mixed):
    assert headwater.scan(mixed, broker, bad_rows="column").count() == 5
    orders = headwater.scan(mixed, broker, filter="kind = order")
    assert orders.to_arrow().to_pylist() == [
        {"kind": "order", "id": 1, "to": {"city": "München"}, "__key": "ann"},
        {"kind": "order", "id": 2, "to": {"city": "Oslo"}, "__key": "dee"},
    ]
    assert (orders.count(), orders.end_offsets[0]) == (2, 5)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"filter": "to.city = Oslo and id >= 2"}, [4]),
        ({"filter": "__key = ann"}, [0, 3]),
        ({"filter": " ", "search": ""}, [0, 1, 2, 3, 4]),
        ({"search": "MÜNCHEN"}, [0]),
        ({"search": "ann"}, [0, 1, 2, 3]),
        ({"search": "ann", "search_in": "key"}, [0, 3]),
        ({"search": "ann", "search_in": "value"}, [1]),
        ({"search": "ann", "search_in": "headers"}, [2]),
        ({"search": "ann", "filter": "kind = click"}, [1]),
        ({"filter": "kind = order", "start": {0: 1}}, [4]),
    ],
)
def test_a_raw_scan_selects_records(target, mixed, options, expected):
    assert offsets(mixed, target, **options) == expected


def test_texts_that_are_the_same_number_are_not_equal(broker, topic):
    texts = ["0E0", "0E8", "0", "12e345", "99e999", "1" * 40, "1" * 39 + "2", "1.1", "1.10"]
    with headwater.Producer(broker) as producer:
        for text in texts:
            producer.produce(topic, {"id": text}, key=text, partition=0)
    for offset, text in enumerate(texts):
        assert offsets(topic, broker, filter=f"id = {text}") == [offset]
        assert offsets(topic, broker, filter=f'__key = "{text}"') == [offset]
        assert offsets(topic, broker, filter=f"__key = {text}") == [offset]
    assert len(offsets(topic, broker, filter="id != 0E0")) == len(texts) - 1
    for field in ("id", "__key"):
        assert offsets(topic, broker, filter=f"{field} > 1 and {field} < 1.2") == [7, 8]


@pytest.mark.parametrize("field", ["kindd", "to.citty", "to.city.name", "__key.id", "__offset", '"a b"'])
def test_a_field_that_no_record_has_is_refused(broker, mixed, field):
    with pytest.raises(MisuseError, match=rf"tests the field `{field}`.*\nhint: .*`{field}\?`"):
        headwater.scan(mixed, broker, filter=f"kind = order and {field} != 1").to_arrow()
    assert offsets(mixed, broker, filter=f"kind = order and {field}? = 1") == []


def test_a_field_may_be_rare_or_null_or_in_a_list(broker, topic):
    values = [{"rare": None, "items": [{}, {"n": 1}], "valid?": True}, {"id": 1}]
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, values, partition=0)
    for text in ("rare != null", "items.n = 1", "items.0.n = 1", "items.5 = 1"):
        assert offsets(topic, broker, filter=text, start={0: 1}) == []
    assert offsets(topic, broker, filter="valid? = true") == [0]


@pytest.mark.parametrize("text", ["city = New York", "n = 1 or n = 2"])
def test_text_after_a_condition_is_named(broker, mixed, text):
    with pytest.raises(MisuseError, match=r"(York|or n = 2)` after a complete condition"):
        offsets(mixed, broker, filter=text)


def test_a_bad_number_is_not_called_bad_json(broker, mixed):
    with pytest.warns(RuntimeWarning, match="records that cannot be decoded: 1"):
        headwater.scan(mixed, broker, value_format="short", filter="__key = cy").to_arrow()


def test_a_pickled_scan_and_a_query_keep_the_filter(broker, mixed):
    scan = headwater.scan(mixed, broker.bootstrap_servers, filter="kind = click")
    assert pickle.loads(pickle.dumps(scan)).to_arrow()["page"].to_pylist() == ["/ann"]
    assert headwater.sql("SELECT page FROM clicks", broker, tables={"clicks": scan}).fetchall() == [("/ann",)]


def test_a_filter_reads_avro_on_all_threads(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"id": range(30_000)}), value_format="avro")
    for threads in (1, 4):
        found = headwater.scan(topic, broker, filter="id >= 29998", threads=threads).to_arrow()
        assert sorted(found["id"].to_pylist()) == [29_998, 29_999]
    assert len(offsets(topic, broker, filter="id < 3")) == 3


def test_an_export_treats_what_its_filter_cannot_read_as_a_bad_record(broker, topic, tmp_path):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"n": 1}', '{"n": 1, "x', '{"n": 2}'] + ['{"n": 1}'] * 7, partition=0)

    def export(name, filter="n = 1", **options):
        done = headwater.export(topic, broker, tmp_path / name, filter=filter, progress=False, **options)
        return done.records, done.bad_rows, done.dead_letters

    with pytest.raises(CorruptRecordError, match=r"offset 1 .* not valid JSON\nhint: `dead_letters`"):
        export("stopped")
    assert export("stopped", dead_letters=f"{topic}-dead") == (8, 0, 1)
    assert export("kept", bad_rows="column") == (9, 1, 0)
    assert export("skipped", filter="n? = 1 and later? = null") == (8, 0, 0)
    with pytest.raises(CorruptRecordError, match="not valid JSON"), pytest.warns(RuntimeWarning, match="no effect"):
        export("bytes", value_format="bytes", dead_letters=f"{topic}-dead")
    assert export("bytes", value_format="bytes", bad_rows="column") == (9, 0, 0)


def test_a_filter_reads_csv_by_its_schema(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ["1,Oslo", "20,Rome"])
    scan = headwater.scan(topic, broker, value_format="csv", value_schema="id long, city string", filter="id > 3")
    assert scan.to_arrow().to_pylist() == [{"id": 20, "city": "Rome"}]


def test_a_record_with_an_unknown_schema_may_match(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [b"\0\0\0\x77\x77\2", b'{"id": 1}'], partition=0)
    with pytest.raises(CorruptRecordError, match="the filter cannot read it: unknown schema id 30583"):
        offsets(topic, broker, filter="id = 1")
    assert headwater.scan(topic, broker, filter="id = 1", value_format="json", bad_rows="column").count() == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"filter": "id"}, "`filter` expects =, !="),
        ({"filter": "id > 1,5"}, "`filter` has a comma in the number `1,5`"),
        ({"filter": "city = “Oslo”"}, "`filter` has a curly quote"),
        ({"search": "x", "search_in": "body"}, "expects `all`, `key`, `value` or `headers`"),
        ({"filter": "id = 1", "current_state": True}, "would miss changes and deletions"),
        ({"search": "x", "lake": "lake"}, "cannot be combined with `lake`"),
    ],
)
def test_mistakes_are_refused(broker, mixed, options, message):
    with pytest.raises(MisuseError, match=message):
        headwater.scan(mixed, broker, **options)
