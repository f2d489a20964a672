"""Which columns of the record an export stores, and how later keys and headers change them."""

import headwater
import pyarrow as pa
import pytest

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")

SCHEMAS = [{}, {"value_schema": "n long"}]
STORED = {"n", "__partition", "__offset", "__timestamp", "__action"}


def send(lake, key=None, headers=None):
    with headwater.Producer(lake.target) as producer:
        producer.produce(lake.topic, f'{{"n":{lake.sent}}}', key=key, headers=headers, partition=0)
    lake.sent += 1


def stored_names(lake):
    return {*lake.read().column_names} - {"record_topic"}


@pytest.mark.parametrize("options", SCHEMAS)
def test_later_keys_and_headers_add_and_widen_their_columns(local, options):
    send(local)
    local.export(**options)
    assert stored_names(local) == STORED
    assert local.scan().column_names == ["n"]

    send(local, "Tromsø")
    assert local.scan()["__key"].to_pylist() == [None, "Tromsø"]
    local.export()
    assert stored_names(local) == STORED | {"__key"}
    assert local.column("__key") == [None, "Tromsø"]

    keys = [None, "Tromsø".encode(), b"\xff"]
    send(local, b"\xff", {"trace": b"1"})
    assert local.scan().to_pylist() == headwater.scan(local.topic, local.target).to_arrow().to_pylist()
    local.export()
    assert stored_names(local) == STORED | {"__key", "__headers"}
    assert local.column("__key") == keys

    send(local, "Oslo")
    local.export(retype=True)
    assert local.column("__key") == [*keys, b"Oslo"]
    assert local.polars().sort("n").collect()["__key"].to_list() == [*keys, b"Oslo"]


def test_a_scan_of_a_table_has_metadata_on_request(directory):
    send(directory)
    directory.export()
    send(directory)
    rows = directory.scan(columns=["n", "__topic", "__offset", "__key", "__headers"]).to_pylist()
    assert rows == [{"n": n, "__topic": directory.topic, "__offset": n, "__key": None, "__headers": []} for n in (0, 1)]
    names = directory.scan(include_metadata=True).column_names
    assert names == ["n", "__topic", "__partition", "__offset", "__timestamp"]
    topics = headwater.scan(directory.topic, directory.target, lake=directory.to, columns=["__topic"]).to_arrow()
    assert topics["__topic"].to_pylist() == [directory.topic] * 2


def test_a_table_remembers_its_options_for_the_record(directory):
    send(directory)
    directory.export(include_metadata=True, key_format="bytes")
    send(directory, "Oslo")
    directory.export()
    assert stored_names(directory) == STORED | {"__topic", "__timestamp_type", "__key"}
    assert directory.column("__key") == [None, b"Oslo"]


def test_the_current_state_finds_its_rows_after_the_keys_have_become_bytes(local):
    for key in ("Tromsø", '{"a": 1, "b": 2}'):
        send(local, key)
    local.export(current_state=True)
    assert local.column("__key") == ["Tromsø", '{"a":1,"b":2}']
    for key in ('{"b":2,"a":1}', b"\xff"):
        send(local, key)
    local.export()
    assert local.column("__key") == ["Tromsø".encode(), b'{"a":1,"b":2}', b"\xff"]
    assert local.column() == [0, 2, 3]


def test_plain_text_is_stored_as_strings_until_a_value_is_binary(broker, topic, tmp_path):
    for value, expected in (("-3 °C", ["-3 °C"]), (b"\xff", ["-3 °C".encode(), b"\xff"])):
        with headwater.Producer(broker) as producer:
            producer.produce(topic, value, key="Oslo", partition=0)
        headwater.export(topic, broker, tmp_path / "table")
        rows = pa.table(headwater.scan(topic, broker, lake=tmp_path / "table")).sort_by("offset")
        assert (rows["key"][0].as_py(), rows["value"].to_pylist()) == ("Oslo", expected)


@pytest.mark.parametrize("name", ["__value_raw", "__value_error"])
def test_a_column_of_bad_rows_may_be_named_beside_all_fields(directory, name):
    options = {"columns": ["__fields", name], "value_format": "json"}
    expected = {"n", "__value_error", "__value_raw"}
    send(directory)
    scanned = headwater.scan(directory.topic, directory.target, bad_rows="column", **options).to_arrow()
    assert {*scanned.column_names} == expected
    directory.export(bad_rows="column", **options)
    # The table has stored `bad_rows`.
    send(directory)
    directory.export(**options)
    assert stored_names(directory) == expected
    assert directory.column("n") == [0, 1]
