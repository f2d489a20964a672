"""Publishes the site for language models, by the convention of https://llmstxt.org.

`llms.txt` lists the pages in the order of the navigation. Each page is also published as Markdown beside its HTML, so
the links between pages keep working. That Markdown is the result of `hooks.py`, with the generated parts filled in.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

# The tests run without MkDocs.
if TYPE_CHECKING:
    from mkdocs.config.defaults import MkDocsConfig
    from mkdocs.structure import StructureItem
    from mkdocs.structure.nav import Navigation
    from mkdocs.structure.pages import Page

# The convention's name for the section that a reader with little room can skip, and the tabs that go into it.
OPTIONAL = "Optional"
OPTIONAL_TABS = ("Explanations", "Project")

_LINK = re.compile(r"\[([^\]]*)\][(\[][^)\]]*[)\]]")
_FIRST_SENTENCE = re.compile(r"^# .*\n\n(?![#|<!-]|:::|```)((?s:.+?))(?:[.:](?=\s)|\n\n)", re.MULTILINE)
_API_OBJECT = re.compile(r"^::: (\S+)(?:\n +\S.*)*", re.MULTILINE)

_tabs: list[StructureItem] = []


def on_nav(nav: Navigation, **_: object) -> None:
    """Keeps the navigation, whose pages have no content yet."""
    _tabs[:] = nav.items


def on_post_build(config: MkDocsConfig) -> None:
    """Writes `llms.txt` and the Markdown of each page."""
    site = Path(config.site_dir)
    sections: dict[str, list[str]] = {}
    for tab in _tabs:
        for page in pages_of(tab):
            path = page.file.src_uri
            (site / path).write_text(with_api_links(page.markdown, path), "utf-8")
            # The summary replaces the home page.
            if tab is not page:
                link = f"- [{title(page.markdown) or page.title}]({config.site_url or ''}{path})"
                entry = ": ".join(filter(None, [link, first_sentence(page.markdown)]))
                sections.setdefault(OPTIONAL if tab.title in OPTIONAL_TABS else tab.title, []).append(entry)
    parts = [f"# {config.site_name}", f"> {config.site_description}"]
    parts += ["\n".join([f"## {name}", "", *entries]) for name, entries in sections.items()]
    (site / "llms.txt").write_text("\n\n".join(parts) + "\n", "utf-8")


def pages_of(item: StructureItem) -> Iterator[Page]:
    if item.is_page:
        yield item
    for child in item.children or []:
        yield from pages_of(child)


def title(markdown: str) -> str:
    """Returns the page's own heading, which is clearer out of context than its label in the navigation."""
    found = re.match(r"# (.*)", markdown)
    return found[1] if found else ""


def first_sentence(markdown: str) -> str:
    """Returns the sentence after the title without its links, or nothing if the page does not begin with prose."""
    found = _FIRST_SENTENCE.match(_LINK.sub(r"\1", markdown).replace("**", ""))
    return " ".join(found[1].split()) if found else ""


def with_api_links(markdown: str, path: str) -> str:
    """Replaces the directives of mkdocstrings, which only renders HTML, with links to that HTML."""
    html = PurePosixPath(path).with_suffix(".html").name
    return _API_OBJECT.sub(rf"- [`\1`]({html}#\1)", markdown)
