"""The console's tail and downloads while a leader fails, in front of Headwater and of Apache Kafka."""

from __future__ import annotations

import json
import random
from concurrent.futures import ThreadPoolExecutor

import headwater
import pandas as pd
import pytest
from playwright.sync_api import expect
from support.apache_kafka import Kafka
from support.browser import Console, launch, open_console
from support.rest import console as console_process
from support.server import QUICK_GROUPS
from support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

# Far more than the buffers between a broker and the browser hold.
LARGE_RECORDS = 600
LARGE_BYTES = 100_000


@pytest.fixture(scope="module")
def chromium():
    with launch() as browser:
        yield browser


@pytest.fixture(params=["headwater", "kafka"])
def cluster(request, tmp_path):
    """The address of three nodes, and a function that kills one."""
    if request.param == "headwater":
        with headwater.Cluster(config=QUICK_GROUPS) as cluster:
            yield cluster.bootstrap_servers, cluster.kill
        return
    kafka = Kafka(tmp_path, 3)
    try:
        yield kafka.start(), kafka.kill
    finally:
        kafka.run("stop")


def write(address, topic, numbers, padding=lambda: ""):
    with headwater.Producer(address) as producer:
        for n in numbers:
            producer.produce(topic, json.dumps({"n": n, "odd": n % 2, "padding": padding()}), partition=n % 3)


def test_no_record_is_lost_or_repeated(chromium, cluster):
    address, kill = cluster
    with (
        headwater.Admin(address) as admin,
        console_process("-b", address) as (url, _),
        open_console(chromium, f"{url}/") as console,
    ):
        for topic in ("orders", "large"):
            admin.create_topic(topic, partitions=3, replication_factor=3)
        draw = random.Random(1)
        write(address, "large", range(LARGE_RECORDS), lambda: draw.randbytes(LARGE_BYTES // 2).hex())
        write(address, "orders", range(-3, 0))
        console.go("topics/orders?start=latest&filter=odd+%3D+1")
        expect(console.page.locator(".tail .badge")).to_have_text("Live")
        write(address, "orders", range(300))
        console.shows("150 records received")

        # The last partition of the download has not been read when its leader dies.
        victim = admin.describe_topic("large").partitions[2].leader
        assert victim in [one.leader for one in admin.describe_topic("orders").partitions]
        tab = Console(console.page.context.new_page())
        tab.page.goto(f"{url}/#/topics/large?start=earliest&filter=odd+%3D+1")
        tab.click("Download")
        tab.fill({"Format": "JSON Lines"})
        with tab.page.expect_download(timeout=0) as download, ThreadPoolExecutor() as pool:
            with tab.page.expect_response("**/records.jsonl*", timeout=0):
                tab.click("Download")
            killing = pool.submit(kill, victim)
            write(address, "orders", range(300, 600))
            killing.result()
        assert sorted(pd.read_json(download.value.path(), lines=True)["n"]) == list(range(1, LARGE_RECORDS, 2))
        assert tab.errors == []
        tab.page.close()

        until(lambda: victim not in [one.leader for one in admin.describe_topic("orders").partitions])
        write(address, "orders", range(600, 900))
        console.shows("450 records received")
        expected = list(range(1, 900, 2))
        assert sorted(pd.read_parquet(console.download({}))["n"]) == expected
        variables = {}
        exec(console.copy_as_python(), variables)
        assert sorted(variables["records"]["n"]) == expected
