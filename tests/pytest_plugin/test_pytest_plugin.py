"""The pytest plug-in and `headwater.testing`. `test_docs.py` runs the guide, which uses the registry and a cluster."""

import subprocess
import sys
import threading
import tomllib
from pathlib import Path

import headwater
import pytest
from headwater.testing import fresh_topic, wait_for_records

pytestmark = pytest.mark.strict_warnings

PROJECT = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())


def run_pytest(directory, code, *options):
    [plugin] = PROJECT["project"]["entry-points"]["pytest11"].values()
    assert plugin in PROJECT["tool"]["maturin"]["python-packages"]
    (directory / "test_it.py").write_text(code)
    (directory / "pytest.ini").touch()
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload"]
    done = subprocess.run(
        [*command, "-p", plugin, *options], cwd=directory, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_only_a_fixture_imports_headwater(tmp_path):
    code = """
import sys
def test(request):
    assert [name for name in sys.modules if "headwater" in name] == ["pytest_headwater"]
    assert not [name for name in request.fixturenames if "headwater" in name]
    request.getfixturevalue("headwater_topic")
    assert "headwater._headwater" in sys.modules
"""
    run_pytest(tmp_path, code)


@pytest.mark.parametrize(
    ("options", "brokers"),
    [
        ("", 1),
        ("-o headwater_broker_scope=function", 2),
        pytest.param("-p xdist.plugin -n 2 --dist each", 2, marks=pytest.mark.slow),
    ],
)
def test_scopes_settings_and_xdist(tmp_path, options, brokers):
    code = """
import pathlib, headwater, pytest
@pytest.fixture(scope="session")
def headwater_broker_config():
    return {"num.partitions": 2}
@pytest.mark.parametrize("number", range(2))
def test(headwater_broker, headwater_topic, number):
    assert headwater_broker.topics == [headwater_topic]
    assert len(headwater.Admin(headwater_broker).describe_topic(headwater_topic).partitions) == 2
    pathlib.Path(headwater_topic).write_text(headwater_broker.data)
"""
    run_pytest(tmp_path, code, *options.split())
    directories = {Path(file.read_text()) for file in tmp_path.glob("topic-*")}
    assert [directory.exists() for directory in directories] == [False] * brokers


def test_it_waits_for_a_new_topic_and_returns_surplus_records(broker):
    with headwater.Producer(broker) as producer:
        writer = threading.Timer(0.05, producer.produce_many, ["later", ["a"] * 999 + ["b"]])
        writer.start()
        [record] = wait_for_records("later", broker, where=lambda record: record.value == b"b", timeout=60)
        writer.join()
    assert record.offset == 999
    assert len(wait_for_records("later", broker)) == 1000


def test_a_timeout_is_explained(broker, headwater_topic):
    def explanation(topic=headwater_topic, **options):
        with pytest.raises(headwater.errors.TimedOutError) as raised:
            wait_for_records(topic, broker, timeout=0, **options)
        return str(raised.value)

    assert f"did you mean `{headwater_topic}`" in explanation(headwater_topic + "s")
    assert "was flushed" in explanation()
    with headwater.Producer(broker, transactional_id="explained") as producer, producer.transaction():
        producer.send(headwater_topic, "pear").result()
        assert "open transaction" in explanation()
    wait_for_records(headwater_topic, broker, timeout=60)
    assert "found 1 of 2" in explanation(count=2)
    rejected = explanation(where=lambda record: record.value == "pear")
    assert all(part in rejected for part in ("1 that `where` rejected", "value=b'pear'", "are bytes"))
    headwater.Admin(broker).delete_records({(headwater_topic, 0): -1})
    assert "were deleted" in explanation()


def test_a_test_may_delete_its_topic_or_stop_its_broker():
    with headwater.Broker() as broker, fresh_topic(broker) as kept:
        with fresh_topic(broker) as deleted:
            headwater.Admin(broker).delete_topics(deleted)
        assert broker.topics == [kept]
        broker.close()


def test_wrong_arguments_get_a_hint():
    with pytest.raises(headwater.errors.MisuseError, match="the topic comes first"):
        wait_for_records("localhost:1", "orders")
    with pytest.raises(headwater.errors.MisuseError, match="with fresh_topic"):
        wait_for_records(fresh_topic("localhost:1"), "localhost:1")


def test_the_timeout_expires_under_a_frozen_clock(broker, monkeypatch):
    # These are the clocks that freezegun replaces.
    for name in ("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"):
        monkeypatch.setattr(f"time.{name}", lambda: 0)
    with pytest.raises(TimeoutError, match="found 0 of 1"):
        wait_for_records("frozen", broker, timeout=0.05)
