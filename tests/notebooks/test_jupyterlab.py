"""Live views in JupyterLab, in a real browser.

With `HEADWATER_TEST_PICTURES=DIR`, it saves screenshots there, and the recordings of docs/assets.
"""

from __future__ import annotations

import io
import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import headwater
import nbformat
import pytest
from headwater._display import html
from headwater._live.monitor import TopicMonitor
from headwater._live.picture import draw
from playwright.sync_api import Locator, Page, expect
from support import REPOSITORY
from support.browser import TIMEOUT_MS, answers, launch, save_tall_screenshot, says_live
from support.server import free_port
from support.snippets import snippets
from support.waiting import until

pytestmark = pytest.mark.external

PICTURES = os.environ.get("HEADWATER_TEST_PICTURES")
[README_VIEW] = [each.code for each in snippets(REPOSITORY / "README.md") if ".watch()" in each.code]
SHOPS = ["oslo", "rome", "lima", "kyiv", "bonn", "pune"]
CELLS = {
    "nothing": "pass",
    "readme": f"import headwater, pandas as pd\nbroker = headwater.Broker()\n{README_VIEW}",
    "setup": """
import random, threading, time, headwater, pandas as pd
broker = headwater.Broker()
headwater.Admin(broker).create_topic("orders", partitions=3)
draw = random.Random(1)
shops = ["oslo", "rome", "lima", "kyiv", "bonn", "pune"]
items = ["tea", "bread", "apples", "cheese"]
rows = [(draw.choice(shops), draw.choice(items), draw.randrange(100, 2000) / 100) for _ in range(5000)]
orders = pd.DataFrame(rows, columns=["shop", "item", "price"])

def join():
    def work():
        settings = {"auto_offset_reset": "earliest", "auto_commit_interval_ms": 300, "heartbeat_interval_ms": 300}
        for _ in headwater.Consumer(broker, "orders", group="billing", **settings):
            time.sleep(0.22)
    threading.Thread(target=work, daemon=True).start()
""",
    "watch": 'headwater.replay(orders, broker, "orders", rate=5, key="shop")\nbroker.topics["orders"].watch()',
    "first": "join()",
    "second": "join()",
    "attack": """markup = "<img src=x onerror='window.attacked = true'>"
value = '{"%s": "%s", "price": "$5 or $6"}' % (markup, markup)
headwater.Producer(broker).send("other", value, key=markup).result()
broker.topics["other"].watch()""",
    "chart": """query = "SELECT item, sum(price) AS revenue FROM orders GROUP BY 1 ORDER BY 1"
headwater.watch_sql(query, broker)
headwater.watch_sql(query, broker, chart=lambda rows, axes: rows.df().plot.barh(x="item", ax=axes))""",
    "tables": 'display(broker.topics["orders"].head(3), broker.topics["orders"].scan())',
}


@contextmanager
def jupyterlab(folder: Path, theme: str) -> Iterator[str]:
    """Yields the address of a notebook with `CELLS`."""
    cells = [nbformat.v4.new_code_cell(code.strip(), id=name) for name, code in CELLS.items()]
    kernel = {"kernelspec": {"name": "python3", "display_name": "Python 3"}}
    nbformat.write(nbformat.v4.new_notebook(cells=cells, metadata=kernel), folder / "views.ipynb")
    settings = folder / ".settings/@jupyterlab"
    for name, content in {
        "apputils-extension/themes": {"theme": f"JupyterLab {theme.title()}"},
        "apputils-extension/notification": {"fetchNews": "false"},
        "notebook-extension/tracker": {"windowingMode": "none"},
    }.items():
        (path := settings / f"{name}.jupyterlab-settings").parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(content))
    port = free_port()
    names = ("JUPYTER_CONFIG_DIR", "JUPYTER_DATA_DIR", "JUPYTERLAB_WORKSPACES_DIR", "IPYTHONDIR")
    environment = os.environ | {name: str(folder / f".{name}") for name in names}
    environment |= {
        "JUPYTERLAB_SETTINGS_DIR": str(settings.parent),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    options = ["--allow-root", "--no-browser", "--ip=127.0.0.1", f"--port={port}", "--IdentityProvider.token=secret"]
    command = [sys.executable, "-m", "jupyterlab", *options, "--LabApp.extension_manager=readonly"]

    with subprocess.Popen(command, cwd=folder, env=environment, stderr=subprocess.DEVNULL) as server:
        try:
            until(lambda: answers(f"http://127.0.0.1:{port}/api"), "JupyterLab does not answer")
            yield f"http://127.0.0.1:{port}/doc/tree/views.ipynb?token=secret"
        finally:
            server.terminate()


def run(page: Page, name: str) -> Locator:
    """Runs a cell, and returns its outputs."""
    cell = page.locator(".jp-CodeCell").nth(list(CELLS).index(name))
    prompt = cell.locator(".jp-InputPrompt")
    before = prompt.inner_text()
    cell.locator(".cm-content").click()
    page.keyboard.press("Control+Enter")
    until(lambda: prompt.inner_text() not in (before, "[*]:"), f"the cell {name} does not end")
    return cell.locator(".jp-OutputArea-output")


def wait_for_kernel(page: Page) -> None:
    """Runs the first cell until that works. JupyterLab drops a run while it connects to the kernel."""
    # Before a kernel is chosen, a run would open a dialog that asks for one.
    page.locator("#jp-main-statusbar").get_by_text("Python 3 (ipykernel) | Idle").wait_for()
    cell = page.locator(".jp-CodeCell").first

    def has_run() -> bool:
        cell.locator(".cm-content").click()
        page.keyboard.press("Control+Enter")
        with suppress(AssertionError):
            expect(cell.locator(".jp-InputPrompt")).to_have_text(re.compile(r"\d"), timeout=5000)
            return True
        return False

    until(has_run, "the kernel does not answer")


def frames_of(shops: list[str], joins: tuple[int, ...] = ()) -> list[str]:
    """Returns the pictures of a topic that gets an order of each of `shops`, and a consumer at each frame of `joins`.

    They are drawn here step by step, because the pace of a browser depends on the load of its machine.
    """
    settings = {"group": "billing", "auto_offset_reset": "earliest", "heartbeat_interval_ms": 100}
    with headwater.Broker() as broker, headwater.Producer(broker) as producer, ExitStack() as stack:
        headwater.Admin(broker).create_topic("orders", partitions=3)
        monitor = stack.enter_context(closing(TopicMonitor("orders", broker, {}, None, None)))
        frames = []
        consumers = []
        began = time.monotonic()
        for frame, first in enumerate(range(0, len(shops), 2)):
            for amount, shop in enumerate(shops[first : first + 2], first):
                producer.send("orders", json.dumps({"shop": shop, "amount": amount}), key=shop).result()
            if frame in joins:
                consumers.append(stack.enter_context(headwater.Consumer(broker, "orders", **settings)))
            # One consumer falls behind, and two catch up.
            for consumer in consumers:
                if consumer.poll(timeout=0.02, max_records=min(len(consumers), 2)):
                    with suppress(headwater.HeadwaterError):
                        consumer.commit()
            frames.append(html.block(draw(monitor.poll()).html))
            time.sleep(max(began + 0.4 * (frame + 1) - time.monotonic(), 0))
    return frames


def save_recording(frames: list[str], screen: Locator, path: Path) -> None:
    """Plays the frames in an output that no longer changes."""
    from PIL import Image

    images = []
    for frame in frames:
        screen.evaluate("(screen, html) => screen.innerHTML = html", frame)
        images.append(Image.open(io.BytesIO(screen.screenshot())))
    size = tuple(map(max, zip(*(image.size for image in images), strict=True)))
    pages = [Image.new("RGB", size, "white") for _ in images]
    for page, image in zip(pages, images, strict=True):
        page.paste(image)
    first, *others = (page.quantize(128, Image.Quantize.FASTOCTREE, dither=Image.Dither.NONE) for page in pages)
    first.save(path, save_all=True, append_images=others, duration=400, loop=0, optimize=True)


@pytest.mark.parametrize("theme", ["light", pytest.param("dark", marks=pytest.mark.slow)])
def test_views(tmp_path: Path, theme: str) -> None:
    with jupyterlab(tmp_path, theme) as address, launch() as browser:
        page = browser.new_page(viewport={"width": 1100, "height": 800})
        page.set_default_timeout(TIMEOUT_MS)
        page.goto(address)
        wait_for_kernel(page)
        view = run(page, "readme").nth(2)
        expect(view).to_contain_text(re.compile("P0.*[a-z]{4}.*next.*P1.*[a-z]{4}.*next.*P2.*[a-z]{4}.*next"))

        run(page, "setup")
        outputs = run(page, "watch")
        # The replay and the topic each have a picture and a status.
        expect(outputs).to_have_count(4)
        run(page, "first")
        expect(view := outputs.nth(2)).to_contain_text("member 1 (P0 P1 P2)")
        run(page, "second")
        expect(view).to_contain_text("has rebalanced, and has 2 members")

        expect(attacked := run(page, "attack").first).to_contain_text("<img src=x onerror=")
        table = (charts := run(page, "chart")).first
        chart = charts.nth(2).locator("img")
        expect(table).to_contain_text("cheese")
        # Jupyter would draw the text between two dollar signs as a formula.
        expect(attacked).to_contain_text("$5 or $6")
        expect(chart).not_to_have_attribute("src", chart.get_attribute("src") or "")
        expect(run(page, "tables").last).to_contain_text("item")
        assert page.evaluate("window.attacked") is None
        assert page.locator("[data-mime-type='application/vnd.jupyter.stderr']").count() == 0
        if PICTURES:
            save_tall_screenshot(page, Path(PICTURES, f"{theme}.png"))

        expect(run(page, "watch")).to_have_count(4)
        until(lambda: says_live(outputs.last), "the view does not say that it is live")
        page.keyboard.press("Control+s")
        until(lambda: "The newest records" in (tmp_path / "views.ipynb").read_text(), "the picture is not saved")

        # The new page shows the saved picture, and gets no updates.
        page.reload()
        expect(view).to_contain_text("The newest records")
        expect(outputs.last.get_by_text("no update since")).to_be_visible()
        assert not says_live(outputs.last)
        if PICTURES:
            outputs.last.scroll_into_view_if_needed()
            page.screenshot(path=Path(PICTURES, f"{theme}-reloaded.png"))
        if PICTURES and theme == "light":
            save_recording(frames_of(SHOPS * 8), view, Path(PICTURES, "watch.gif"))
            shops = random.Random(1).choices(SHOPS, k=64)
            save_recording(frames_of(shops, joins=(2, 14)), view, Path(PICTURES, "watch-group.gif"))
