"""Drives the web console in the system's Chromium, or in the one that `HEADWATER_TEST_CHROMIUM` names."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, build_opener

from playwright.sync_api import Browser, ConsoleMessage, Locator, Page, expect, sync_playwright

from support import REPOSITORY

AXE = REPOSITORY / ".cache/axe.min.js"
# Only ends a test that hangs.
TIMEOUT_MS = 120_000
WIDE = {"width": 1440, "height": 900}
NARROW = {"width": 375, "height": 740}
LOOKS = {"light": ("light", WIDE), "dark": ("dark", WIDE), "narrow": ("light", NARROW)}


@contextmanager
def launch() -> Iterator[Browser]:
    """Starts a browser in which every `*.test` name is this machine.

    Playwright runs an event loop that would break tests of asyncio, so a browser must not outlive its module.
    """
    executable = shutil.which(os.environ.get("HEADWATER_TEST_CHROMIUM", "chromium"))
    assert executable, "Chromium is missing; install it, or set HEADWATER_TEST_CHROMIUM"
    arguments = ["--disable-gpu", "--no-proxy-server", "--host-resolver-rules=MAP *.test 127.0.0.1"]
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=executable, args=arguments)


def answers(url: str) -> bool:
    with suppress(OSError), build_opener(ProxyHandler({})).open(url):
        return True
    return False


def save_tall_screenshot(page: Page, path: Path) -> None:
    """Notebooks scroll inside the page, and a window that is always this tall would make a test slow."""
    size = page.viewport_size
    page.set_viewport_size({"width": size["width"], "height": 3000})
    page.evaluate("document.querySelectorAll('*').forEach(each => each.scrollTop = 0)")
    page.screenshot(path=path)
    page.set_viewport_size(size)


def says_live(output: Locator) -> bool:
    """Returns whether the reader of a live view sees "live" instead of the time of its last update."""
    return output.get_by_text("no update since").last.evaluate("""line => {
        const [stale, live] = [getComputedStyle(line), getComputedStyle(line, "::before")];
        return stale.visibility == "hidden" && live.visibility == "visible" && live.content.includes("live");
    }""")


@contextmanager
def open_console(browser: Browser, link: str) -> Iterator[Console]:
    """Opens `link` with an empty profile. Fails at the end after a script error or a request to another host."""
    with browser.new_context(
        viewport=WIDE,
        locale="en-US",
        timezone_id="Europe/Oslo",
        reduced_motion="reduce",
        ignore_https_errors=True,
        permissions=["clipboard-read", "clipboard-write"],
    ) as context:
        context.set_default_timeout(TIMEOUT_MS)
        console = Console(context.new_page())
        console.page.goto(link)
        yield console
        assert console.errors == []
        assert {urlsplit(url).netloc for url in console.requests} - {""} == {urlsplit(link).netloc}


class Console:
    """A tab with the console. Its methods act in the topmost dialog if one is open."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.errors: list[str] = []
        self.requests: list[str] = []
        self.top = page.locator("body, dialog[open]").last
        self.rows = self.top.locator("tbody tr")
        page.on("pageerror", lambda error: self.errors.append(f"{error.message} {error.stack}"))
        page.on("console", self._log)
        page.on("request", lambda request: self.requests.append(request.url))

    def _log(self, message: ConsoleMessage) -> None:
        # The browser also logs the failed calls that the console handles.
        if message.type == "error" and "/api/v1/" not in message.location["url"]:
            self.errors.append(message.text)

    def go(self, route: str) -> None:
        """Opens a route, and returns when the previous page has gone."""
        self.page.evaluate(
            "route => { history.pushState(null, '', route); dispatchEvent(new Event('hashchange')) }", f"#/{route}"
        )

    def look(self, name: str) -> None:
        scheme, viewport = LOOKS[name]
        self.page.emulate_media(color_scheme=scheme)
        self.page.set_viewport_size(viewport)

    def control(self, name: str, role: str = "button") -> Locator:
        return self.top.get_by_role(role, name=name, exact=True)

    def click(self, name: str, role: str = "button") -> None:
        self.control(name, role).click()

    def fill(self, fields: Mapping[str, str]) -> None:
        for label, value in fields.items():
            field = self.top.get_by_label(label, exact=True)
            if field.evaluate("field => field.tagName") == "SELECT":
                field.select_option(label=value)
            else:
                field.fill(value)

    def submit(self, opener: str, fields: Mapping[str, str], button: str) -> None:
        """Opens a dialog, sends its form, and waits until that has succeeded."""
        self.click(opener)
        self.fill(fields)
        self.click(button)
        # Unlike a count, the texts show the error of the form.
        expect(self.page.locator("dialog form")).to_have_text([])

    def shows(self, text: str) -> None:
        expect(self.top).to_contain_text(text)

    def column(self, number: int) -> Locator:
        return self.rows.locator(f"td:nth-child({number})")

    def figure(self, label: str) -> Locator:
        return self.page.locator(f".figures dt:text-is('{label}') + dd")

    def copy_as_python(self) -> str:
        self.click("Copy as Python")
        self.click("Copy")
        self.shows("Copied")
        return self.page.evaluate("navigator.clipboard.readText()")

    def download(self, fields: Mapping[str, str]) -> Path:
        with self.page.expect_download() as download:
            self.submit("Download", fields, "Download")
        return download.value.path()

    def check_accessibility(self) -> None:
        """Runs axe-core, and checks that only tables scroll sideways."""
        expect(self.page.locator(".loading")).to_have_count(0)
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE.read_text(encoding="utf-8"))
        violations = self.page.evaluate("""async () => {
            const { violations } = await axe.run({ preload: false, resultTypes: ["violations"] });
            return violations.map(({ id, nodes: [node] }) => `${id}: ${node.html} ${node.failureSummary}`);
        }""")
        assert not violations, "\n".join([self.page.url, *violations])
        assert self.top.evaluate("top => top.scrollWidth <= top.clientWidth"), self.page.url
