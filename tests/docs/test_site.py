"""What the strict build of the site does not check: `llms.txt`, and the pages that are not on the site."""

from __future__ import annotations

import re
import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import REPOSITORY

FOR_CONTRIBUTORS = [
    REPOSITORY / "ARCHITECTURE.md",
    REPOSITORY / "CONTRIBUTING.md",
    *sorted((REPOSITORY / "tools/docs/contributing").glob("*.md")),
]


def anchors(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)", page.read_text("utf-8"), re.M)
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", FOR_CONTRIBUTORS, ids=lambda page: page.name)
def test_the_links_of_a_page_for_contributors(page: Path) -> None:
    for path, anchor in re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", page.read_text("utf-8")):
        target = page.parent / path if path else page
        assert target.exists()
        assert not anchor or anchor in anchors(target), f"{path}#{anchor}"


def page_item(path: str, markdown: str) -> SimpleNamespace:
    file = SimpleNamespace(src_uri=path)
    return SimpleNamespace(title="Label", is_page=True, children=None, file=file, markdown=markdown)


def section_item(title: str, *children: SimpleNamespace) -> SimpleNamespace:
    return SimpleNamespace(title=title, is_page=False, children=children)


@pytest.mark.parametrize("url", [None, "https://example.org/docs/"])
def test_llms_txt_lists_the_pages_and_publishes_their_markdown(tmp_path: Path, url: str | None) -> None:
    guide = page_item("sql.md", "# Query topics\n\n**`headwater.sql()`** reads\n[topics](api.md). It needs DuckDB.\n")
    api = page_item("api.md", "# API\n\n::: headwater.sql\n    options:\n      members: true\n\nText.\n")
    tabs = [
        page_item("index.md", "# Home\n"),
        section_item("Guides", section_item("Analyse data", guide), api),
        section_item("Explanations", page_item("why.md", "# Why\n\nThree reasons:\n\n- one\n")),
    ]
    hook = runpy.run_path(str(REPOSITORY / "tools/docs/llms.py"))
    hook["on_nav"](SimpleNamespace(items=tabs))
    hook["on_post_build"](SimpleNamespace(site_dir=tmp_path, site_url=url, site_name="Name", site_description="A log"))

    assert (tmp_path / "llms.txt").read_text().split("\n\n") == [
        "# Name",
        "> A log",
        "## Guides",
        f"- [Query topics]({url or ''}sql.md): `headwater.sql()` reads topics\n- [API]({url or ''}api.md)",
        "## Optional",
        f"- [Why]({url or ''}why.md): Three reasons\n",
    ]
    assert (tmp_path / "sql.md").read_text() == guide.markdown
    assert (tmp_path / "api.md").read_text() == "# API\n\n- [`headwater.sql`](api.html#headwater.sql)\n\nText.\n"
