"""Live views in marimo: in its kernel, and in a real browser.

With `HEADWATER_TEST_PICTURES=DIR`, it saves a screenshot there.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import expect
from support.browser import TIMEOUT_MS, answers, launch, save_tall_screenshot, says_live
from support.server import free_port
from support.waiting import until
from websockets.sync.client import connect

PICTURES = os.environ.get("HEADWATER_TEST_PICTURES")
CELLS = {
    "setup": """
import headwater, marimo as mo, pyarrow as pa
broker = headwater.Broker()
headwater.Admin(broker).create_topic("orders", partitions=3)
orders = pa.table({"customer": [f"customer-{n % 12}" for n in range(5000)], "price": range(5000)})
replays = []
""",
    "watch": """
mo.output.append(mo.md("A title"))
replays.append(headwater.replay(orders, broker, "orders", rate=5, key="customer"))
view = broker.topics["orders"].watch()
view
""",
    "elsewhere": "view",
    "chart": """
_query = "SELECT customer, sum(price) AS revenue FROM orders GROUP BY 1 ORDER BY 1 LIMIT 3"
_table = headwater.watch_sql(_query, broker, chart=lambda rows: rows.df())
_chart = headwater.watch_sql(_query, broker, chart=lambda rows, axes: rows.df().plot.barh(x="customer", ax=axes))
""",
    "attack": """
_markup = "<img src=x onerror='window.attacked = true'>"
headwater.Producer(broker).send("other", '{"a": "%s"}' % _markup, key=_markup).result()
headwater.sql("FROM other", broker)
other = broker.topics["other"].watch()
""",
    # It names `view`, so that it runs after that cell.
    "running": """
for _replay in replays[:-1]:
    _replay.wait()
f"running: {[each.is_running for each in replays]}, {view.is_running}"
""",
    "stop": "other.stop() if len(replays) > 1 else None",
}


@contextmanager
def marimo(folder: Path, command: str, cells: list[str]) -> Iterator[str]:
    """Runs `marimo edit` or `marimo run` for a notebook with these of `CELLS`, and yields its address."""
    code = [f"@app.cell\ndef _():\n{textwrap.indent(CELLS[name].strip(), '    ')}\n    return\n" for name in cells]
    (folder / "views.py").write_text("\n".join(["import marimo\napp = marimo.App()\n", *code]))
    (folder / ".marimo.toml").write_text("[runtime]\nauto_instantiate = true\n")
    port = free_port()
    options = ["--headless", "--no-token", "--host=127.0.0.1", f"--port={port}"]
    environment = os.environ | dict.fromkeys(["XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME"], str(folder))
    environment["MARIMO_SERVER_SKIP_UPDATE_CHECK"] = "1"
    arguments = [sys.executable, "-m", "marimo", command, "views.py", *options]
    with subprocess.Popen(arguments, cwd=folder, env=environment, stdin=subprocess.DEVNULL) as server:
        try:
            until(lambda: answers(f"http://127.0.0.1:{port}/health"), "marimo does not answer")
            yield f"127.0.0.1:{port}"
        finally:
            server.terminate()


def test_an_app_gets_new_pictures(tmp_path: Path) -> None:
    with (
        marimo(tmp_path, "run", ["setup", "watch"]) as address,
        connect(f"ws://{address}/ws?session_id=s_test", proxy=None) as session,
    ):
        # Only a later picture has a tenth record, and it must keep the other outputs of the cell.
        pattern = re.compile(r"A title.*Replay to orders.*3 partitions, \d\d+ offsets.*no update since", re.S)
        while not pattern.search(message := session.recv(TIMEOUT_MS / 1000)):
            assert "Traceback" not in message


@pytest.mark.slow
@pytest.mark.external
def test_views_in_the_editor(tmp_path: Path) -> None:
    with marimo(tmp_path, "edit", list(CELLS)) as address, launch() as browser:
        page = browser.new_page(viewport={"width": 1100, "height": 800})
        page.set_default_timeout(TIMEOUT_MS)
        page.goto(f"http://{address}")
        cells = {name: page.locator(".marimo-cell").nth(number) for number, name in enumerate(CELLS)}
        outputs = {name: cell.locator(".output-area") for name, cell in cells.items()}

        def run(name: str) -> None:
            cells[name].locator(".cm-content").press("Control+Enter")

        def moves(name: str) -> None:
            offsets = outputs[name].get_by_text(re.compile(r"\d+ offsets"))
            count = re.findall(r"\d+ offsets", offsets.inner_text())[0]
            expect(offsets).not_to_contain_text(count)

        moves("watch")
        moves("elsewhere")
        expect(outputs["watch"]).to_contain_text(re.compile("A title.*Replay to orders.*…11", re.S))
        expect(outputs["chart"].locator("table")).to_contain_text("customer-10")
        chart = outputs["chart"].locator("img")
        expect(chart).not_to_have_attribute("src", chart.get_attribute("src") or "")
        expect(outputs["attack"]).to_contain_text("<img src=x onerror=")
        # By now, the first animation has run out.
        expect(outputs["watch"]).to_contain_text(re.compile(r"([5-9]\d|\d{3}) offsets"))
        until(lambda: says_live(outputs["attack"]), "an idle view does not say that it is live")
        if PICTURES:
            save_tall_screenshot(page, Path(PICTURES, "marimo.png"))

        run("watch")
        expect(outputs["running"]).to_contain_text("running: [False, True]")
        run("stop")
        expect(outputs["attack"]).to_contain_text("■ stopped")
        assert page.evaluate("window.attacked") is None
        assert page.locator(".stderr").all_inner_texts() == []

        page.reload()
        moves("watch")
