"""The parts of an error are data, whatever characters its values contain."""

from __future__ import annotations

import pickle
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from headwater import errors


@pytest.mark.parametrize("name", ["a; b", "a (b", 'a"b', "a`b", "a\nhint: b", "`bad_rows`"])
def test_a_value_does_not_change_the_hint_or_the_arguments(name: str, tmp_path: Path) -> None:
    with pytest.raises(errors.StorageError) as caught:
        pa.table(headwater.scan("orders", tmp_path / name))
    assert name in caught.value.message
    assert caught.value.hint == "expected the data directory of a broker, or a backup"
    assert caught.value.arguments == {}


def test_a_hint_passes_through_all_layers(tmp_path: Path) -> None:
    store = tmp_path / "a`; (.pem"
    store.write_text("no certificate")
    with pytest.raises(errors.ConfigError) as caught:
        headwater.Admin("127.0.0.1:1", security_protocol="SSL", ssl_ca_location=str(store))
    assert caught.value.hint == "expected PEM, or a file in the format PKCS12 or JKS"


@pytest.mark.parametrize(
    ("setting", "kind"), [("linger_ms", "config"), ("lingr_ms", "misspelled_setting"), ("xyzxyz", "unknown_setting")]
)
def test_kinds_of_invalid_settings(setting: str, kind: str) -> None:
    with pytest.raises(errors.ConfigError) as caught:
        headwater.Producer("127.0.0.1:1", config={setting: "soon"})
    assert caught.value.kind == kind


@pytest.mark.parametrize("name", [name for name in errors.__all__ if name.endswith("Error")])
def test_copies_keep_all_parts(name: str) -> None:
    error = getattr(errors, name)("a\nhint: b", "CODE", True, hint="set `c`", arguments={"c": None})
    assert (error.message, error.hint) == ("a\nhint: b", "set `c`")
    for copy in (pickle.loads(pickle.dumps(error)), error.reworded()):
        assert (type(copy), vars(copy), str(copy)) == (type(error), vars(error), str(error))
    assert str(error.reworded("d")) == "d\nhint: set `c`"


def test_errors_about_large_records_say_where_they_are(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path) as broker:
        with headwater.Producer(broker, compression_type="none") as producer:
            with pytest.raises(errors.MisuseError, match="topic orders"):
                producer.produce("orders", bytes(2_000_000))
            producer.produce("orders", bytes(900_000), partition=0)
        config = {"headwater.receive.bytes.max": 100_000, "auto.offset.reset": "earliest"}
        with headwater.Consumer(broker, config=config) as consumer:
            consumer.assign([("orders", 0)])
            with pytest.raises(errors.BrokerError, match="a fetch of orders-0"):
                consumer.poll(timeout=60)
