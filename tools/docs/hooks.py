"""Prepares the pages for MkDocs: content from other files of the repository, and links to files outside of docs/.

- Some Markdown files outside of docs/ are pages of the site (`PAGES`).
- A line `<!-- generated: NAME -->` in a page is replaced with what the function `NAME` in `GENERATORS` returns.
- Wide tables of settings are folded into two columns: the name with its properties, and the text.
- A link to a file that is not a page becomes plain text, or a link to the repository if `repo_url` is set. A link to a
  file that does not exist is a warning, which fails the build.
"""

from __future__ import annotations

import ast
import json
import logging
import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import yaml
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[2]
log = logging.getLogger("mkdocs.hooks.headwater")

# Files outside of docs/ and the pages that they become.
PAGES = {
    "CHANGELOG.md": "changelog.md",
    "SECURITY.md": "threat-model.md",
    "notebooks/README.md": "course.md",
    "examples/README.md": "guides/examples.md",
}
SOURCES = {page: source for source, page in PAGES.items()}

# Pages without sidebars.
WIDE = {"index.md": ["navigation", "toc"]}
# Pages whose tables have a column for each property of a setting, too many to fit beside each other.
FOLDED = ["reference/configuration.md", "reference/spark-options.md"]
COLUMNS_MAX = 3

_LINK = re.compile(r"(?P<image>!?)\[(?P<text>[^\]]*)\]\((?P<target>[^)\s#]+)(?P<anchor>#[^)\s]*)?\)")
_CODE = re.compile(r"^(?P<fence>```+).*?^(?P=fence)\s*$", re.MULTILINE | re.DOTALL)
_TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)
_CELLS = re.compile(r"(?<!\\)\|")
_GENERATED = re.compile(r"^<!-- generated: (\w+) -->$", re.MULTILINE)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds the pages whose files lie outside of docs/."""
    for source, page in PAGES.items():
        files.append(File.generated(config, page, abs_src_path=str(ROOT / source)))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Fills in generated parts and turns links between files into links between pages."""
    markdown = _GENERATED.sub(lambda found: GENERATORS[found[1]](), markdown)
    here = page.file.src_uri
    if here in FOLDED:
        markdown = _TABLE.sub(fold, markdown)
        page.meta["search"] = {"boost": 4}
    page.meta.setdefault("hide", WIDE.get(here, []))
    source = PurePosixPath(SOURCES.get(here, f"docs/{here}"))

    def resolve(link: re.Match[str]) -> str:
        target = link["target"]
        anchor = link["anchor"] or ""
        if "://" in target or target.startswith("mailto:"):
            return link[0]
        path = os.path.normpath(source.parent / target)
        if PurePosixPath(path).match("examples/*.py") and (ROOT / path).exists():
            anchor = f"#{PurePosixPath(path).stem}"
            path = "examples/README.md"
        uri = PAGES.get(path, path.removeprefix("docs/") if path.startswith("docs/") else None)
        if uri is not None and files.get_file_from_path(uri):
            relative = os.path.relpath(uri, PurePosixPath(here).parent)
            return f"{link['image']}[{link['text']}]({relative}{anchor})"
        if not (ROOT / path).exists():
            log.warning("%s: broken link to %s", source, target)
        if config.repo_url:
            return f"[{link['text']}]({config.repo_url.rstrip('/')}/blob/main/{path}{anchor})"
        return link["text"] if path.rstrip("/") in link["text"] else f"{link['text']} (`{path}`)"

    # Skip links inside code blocks.
    parts = []
    end = 0
    for code in _CODE.finditer(markdown):
        parts += [_LINK.sub(resolve, markdown[end : code.start()]), code[0]]
        end = code.end()
    return "".join([*parts, _LINK.sub(resolve, markdown[end:])])


def fold(table: re.Match[str]) -> str:
    """Moves the columns between the first and the last below the name."""
    header, _, *rows = [_CELLS.split(line.strip())[1:-1] for line in table[0].splitlines()]
    if len(header) <= COLUMNS_MAX:
        return table[0]
    lines = [f"|{header[0]}|{header[-1]}|", "|---|---|"]
    for name, *properties, text in rows:
        pairs = zip(header[1:-1], properties, strict=True)
        below = [f"{title.strip()}: {value.strip()}" for title, value in pairs if value.strip()]
        lines.append(f"| {name.strip()}<br><small>{'<br>'.join(below)}</small> | {text.strip()} |")
    return "\n".join(lines) + "\n"


def command_line() -> str:
    """The help text of every command, from the snapshots that the tests compare with the real ones."""
    texts = {}
    for snapshot in (ROOT / "rust/headwater-cli/tests/it/snapshots").glob("it__help__*.snap"):
        command, text = re.search(r"^\$ (headwater[\w -]*) --help\n(.*)", snapshot.read_text(), re.M | re.S).groups()
        texts[command] = "\n".join(line.rstrip() for line in text.rstrip().split("\n"))
    if not texts:
        log.warning("no help texts found; did their snapshots move?")
    return "\n\n".join(f"## {command}\n\n```{{ .text .help }}\n{text}\n```" for command, text in sorted(texts.items()))


def protocol_versions() -> str:
    """The table of APIs and versions, generated from the broker's source."""
    table = (ROOT / "rust/headwater-broker/src/handlers/table.rs").read_text()
    schemas = (ROOT / "rust/headwater-protocol/schema/messages").glob("*.schema")
    numbers = dict(found for schema in schemas for found in re.findall(r"^api (\w+) key (\d+)", schema.read_text()))
    rows = re.findall(r"^ +(\w+) +(\d+)\.\.=(\d+) +\[", table, re.MULTILINE)
    if not rows:
        log.warning("no APIs found; did the format of the broker's API table change?")
    lines = [
        f"| {name} | {numbers.get(name, '')} | {first} | {last} |"
        for name, first, last in rows
        if int(numbers.get(name, 0)) < 9092  # The APIs of Kafka.
    ]
    return "\n".join(["| API | key | first version | last version |", "|---|---|---|---|", *lines])


def example_sources() -> str:
    """The programs of examples/ in the order of their list, each with its title and its source."""
    parts = []
    for name in re.findall(r"\]\((\w+\.py)\)", (ROOT / "examples/README.md").read_text()):
        text = (ROOT / "examples" / name).read_text()
        title = (ast.get_docstring(ast.parse(text)) or "").split("\n", 1)[0].rstrip(".")
        parts.append(f'## {title} {{ #{name[:-3]} }}\n\n```python title="examples/{name}"\n{text.rstrip()}\n```')
    return "\n\n".join(parts)


def rest_calls() -> str:
    """Every call in the OpenAPI document, with its query parameters and the fields of its body."""
    document = yaml.safe_load((ROOT / "rust/headwater-http/openapi.yaml").read_text())

    def resolved(part: dict) -> dict:
        *_, kind, name = part.get("$ref", "/").split("/")
        return document["components"][kind][name] if name else part

    def item(name: str, schema: dict, text: str) -> str:
        choices = ", ".join(f"`{choice}`" for choice in schema.get("enum", []))
        default = f"Default: `{json.dumps(schema['default'])}`." if "default" in schema else ""
        return f"- `{name}`: {text} {choices and f'One of {choices}.'} {default}".rstrip(": ")

    def fields(schema: dict, prefix: str = "") -> Iterator[str]:
        for name, field in resolved(schema).get("properties", {}).items():
            inner = list(fields(field.get("items", {}), f"{prefix}{name}[]."))
            yield from inner or [item(prefix + name, field, field.get("description", ""))]

    sections: dict[str, list[str]] = {}
    for path, calls in document["paths"].items():
        for method, call in ((method, call) for method, call in calls.items() if method != "parameters"):
            parts = sections.setdefault(call["tags"][0], [])
            parts += [f"### {call['summary']}", f"`{method.upper()} {path}`", call.get("description", "")]
            query = map(resolved, call.get("parameters", []))
            parts.append("\n".join(item(one["name"], one["schema"], one.get("description", "")) for one in query))
            if body := resolved(call.get("requestBody", {})):
                schema = next(iter(body["content"].values()))["schema"]
                parts += [f"The body is a JSON object. {body.get('description', '')}", "\n".join(fields(schema))]
    return "\n\n".join(part for tag, parts in sections.items() for part in [f"## {tag}", *parts])


GENERATORS = {
    "rest_calls": rest_calls,
    "command_line": command_line,
    "protocol_versions": protocol_versions,
    "example_sources": example_sources,
}
