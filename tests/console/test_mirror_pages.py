"""What operators see of a mirror: in `topic describe`, the REST API, the console and `doctor`."""

from __future__ import annotations

import json

import headwater as hw
import pytest
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.rest import Rest
from support.server import Server, headwater, headwater_json


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    """Has a copy that is `behind`, one that has `stopped`, and two of an open transaction: `open` and `promoted`."""
    with Server(tmp_path_factory.mktemp("target")) as server, hw.Broker() as source, hw.Admin(source) as admin:

        def clone(name, **options):
            hw.copies.clone("t", server.bootstrap, source=source, rename={"t": name}, progress=False, **options)

        admin.create_topic("t", partitions=1)
        with hw.Producer(source) as producer:
            producer.produce("t", "a")
        clone("stopped", read_only=True)
        with hw.Producer(source) as producer:
            producer.produce_many("t", ["b", "c"])
        clone("behind", read_only=True, end=1)
        admin.delete_records({("t", 0): 2})
        with pytest.raises(hw.HeadwaterError):
            clone("stopped", read_only=True)
        with hw.Producer(source, transactional_id="open") as producer, producer.transaction():
            producer.produce("t", "d")
            producer.flush()
            clone("open", read_only=True)
            clone("promoted")
        yield server


def test_describe_and_rest_show_the_state_and_the_lag(target):
    text = headwater("topic", "describe", "behind", "stopped", "promoted", "-b", target.bootstrap).stdout.decode()
    for expected in ("read-only mirror of t in", "lag 2, reported", "partition 0 has stopped", "copied from t in"):
        assert expected in text
    rest = Rest(target.http_url)
    listed = {topic["name"]: topic["mirror"] for topic in rest.get("topics")["topics"]}
    described = headwater_json("topic", "describe", "behind", "-b", target.bootstrap)[0]["mirror"]
    for mirror in (listed["behind"], rest.get("topics/behind")["mirror"], described):
        assert (mirror["state"], mirror["source_topic"], mirror["lag"]) == ("mirroring", "t", 2)
        assert mirror["report_age_ms"] >= 0
    assert [one["first_offset"] for one in listed["promoted"]["partitions"][0]["aborted"]] == [3]
    assert listed["stopped"]["lag"] is None
    assert rest.get(f"topics/{rest.topic()}")["mirror"] is None
    rejected = rest.send("POST", "topics/behind/records", {"records": [{"value": "x"}]})
    assert 400 <= rejected.status_code < 500
    assert "read-only mirror" in rejected.json()["message"]


def test_doctor_finds_the_stop_and_no_hanging_transaction(target):
    report = json.loads(headwater("doctor", "--json", "-b", target.bootstrap, check=False).stdout)
    kinds = {finding["kind"] for finding in report["findings"] if not finding["kind"].startswith("disk")}
    assert kinds == {"mirror_stopped", "copied_transaction"}


@pytest.mark.external
@pytest.mark.slow
def test_the_console_shows_the_source(target):
    with launch() as chromium, open_console(chromium, target.http_url) as console:
        console.go("topics")
        console.shows("Mirror stopped")
        console.go("topics/behind/source")
        console.shows("End of the source")
        expect(console.column(4)).to_have_text(["2"])
        expect(console.control("Produce record")).to_have_count(0)
        console.go("topics/stopped/source")
        console.shows("Partition 0 has stopped")
        console.check_accessibility()
        console.go("topics/promoted/source")
        console.shows("Aborted transactions")
        expect(console.control("Produce record")).to_have_count(1)
