"""The Connect page of the console shows what real runners have reported."""

import headwater
import pytest
from headwater import connect
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.server import QUICK_GROUPS

pytestmark = pytest.mark.external


def test_pipelines_appear_with_their_errors_until_they_are_reset(tmp_path):
    (tmp_path / "log").write_text("a\nb\n")
    lines = {"lines": connect.LogSource(path=tmp_path / "log", topic="lines")}
    table = {"table": connect.SqlSink(url=f"sqlite:///{tmp_path}/db", topic="lines", table="t")}
    with (
        headwater.Broker(config=QUICK_GROUPS) as broker,
        launch() as browser,
        open_console(browser, broker.console()) as console,
    ):
        console.click("Connect", "link")
        console.shows("No pipelines")
        with pytest.raises(connect.PipelineError):
            connect.Runner(lines | table, broker).catch_up()
        with headwater.Producer(broker) as producer:
            producer.produce_many("_connect-lines.status", ["not JSON", "[]"] * 10, ["status"] * 20)
        console.page.reload()
        expect(console.column(3)).to_have_text(["Stopped", "Failed"])
        expect(console.column(4)).to_have_text(["2", "0"])
        expect(console.column(6)).to_have_text(["unknown", "unknown"])
        console.page.set_viewport_size({"width": 1280, "height": 720})
        assert console.control("Table of pipelines", "group").evaluate("box => box.scrollWidth <= box.clientWidth")
        console.shows("partition 0, offset 0")
        console.shows("another program wrote")
        console.check_accessibility()
        connect.reset(table, broker)
        console.page.reload()
        expect(console.column(1)).to_have_text(["lines"])
