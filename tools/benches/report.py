"""Runs the benchmarks of docs/explanations/performance.md on one release build, and writes its tables and plots.

    make bench NAME=report                                 everything; needs 60 to 100 idle minutes and 40 GB of disk
    make bench NAME=report BENCH_ARGS="--only mirror"      repeats some parts, for example after a failure
    python tools/benches/report.py --render                only draws the stored results again

Each part stores its results in tools/benches/data/, with the commit and the machine. A part that fails keeps its
earlier results, and the others continue. The page shows the rows that a user needs, and says where they come from.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from html import escape
from pathlib import Path
from statistics import median, mode
from typing import NamedTuple

from compare_apache_kafka import COLD, COLD_NOTE, REPOSITORY, machine
from produce_load import KAFKA_FSYNC
from results import VARIABLE, number

RESULTS = REPOSITORY / "tools/benches/data"
PAGE = REPOSITORY / "docs/explanations/performance.md"
PLOTS = REPOSITORY / "docs/assets/performance"


class Part(NamedTuple):
    """A table of the page: its script, and patterns for the titles of the rows that it shows and plots."""

    command: str
    shown: str = ""
    plotted: str | None = None


class Headline(NamedTuple):
    """A line of the summary: a pattern for the title of one row of a part, and what Headwater is compared with.

    Without `other`, the columns of the row are sizes, and the largest is compared with the smallest.
    """

    text: str
    part: str
    pattern: str
    other: str | None = None


KAFKA = "Apache Kafka"
KAFKA_TOOLS = "compare_apache_kafka.py --rounds 3 --warm-up-seconds 480"
PARTS = {
    "load": Part("produce_load.py --warm-up-seconds 120", "records/s|latency", "records/s"),
    "nisshi": Part("compare_nisshi.py"),
    "syncs": Part("syncs.py", "one writer: latency|48 writers: latency, syncs|one node, bulk: records/s"),
    "one-node": Part(f"{KAFKA_TOOLS} --size 0.4", "^(?!round).*records/s$|1000 B.*s/GB|^round.*average|start|memory"),
    "three-nodes": Part(f"{KAFKA_TOOLS} --size 0.2 --nodes 3 --only produce", "records/s|start|memory"),
    "nodes": Part("nodes.py", "^(?!a node: CPU)"),
    "storage": Part("storage.py", "^(?!after filling)"),
    "failover": Part(
        "compare_apache_kafka.py --rounds 2 --nodes 3 --only failures",
        "(librdkafka|of a leader, Java client): time without",
    ),
    "clients": Part(
        "compare_python_clients.py --records 2000000", "100 B:|100 B, flush fsync, 16 |dicts", "consume|produce"
    ),
    "decoding": Part("decoding.py --confluent-records 100000"),
    "files": Part("send_files.py", "^(336,776|100) rows"),
    "tables": Part("tables.py --rounds 3", "^flat JSON, 1 partition,|, 1 partition, GROUP BY"),
    "untidy": Part("tables.py --untidy --rounds 2", "^(varying order|labels of|mixed types|.*zstd).*GROUP BY"),
    "questions": Part("tables.py --questions"),
    "sending": Part("tables.py --rounds 5 --send"),
    "binary-formats": Part("binary_formats.py", "^flat.*from a file"),
    "tpch": Part("tpch_json.py"),
    "spark": Part(
        "spark.py --records 5000000 --value-bytes 100 --repeat 2 --servers headwater --sources headwater kafka"
    ),
    "mirror": Part("compare_mirror_maker.py"),
    "copy": Part("copy_records.py"),
    "backup": Part("backup.py"),
    "features": Part(
        "features.py --rounds 2",
        r"^(`sql\(\)`, 100:|`SqlSink`, upsert to SQLite, 100,000|a job with windows, 300|`restore`.*100:)",
    ),
}
SUMMARY = [
    Headline("[Start](#one-node), s", "one-node", "^start", KAFKA),
    Headline("[Memory](#one-node), MB", "one-node", "resident memory", KAFKA),
    Headline("[Small writes](#write-throughput-and-latency), records/s", "load", "^small.*records/s", KAFKA),
    Headline("[Large writes](#write-throughput-and-latency), records/s", "load", "^large.*records/s", KAFKA),
    Headline("[Latency of one write](#write-throughput-and-latency), ms", "load", "^one at a time.*median", KAFKA),
    Headline("[Pause when a leader is killed](#failover), s", "failover", "of a leader, Java", KAFKA),
    Headline("[Writes over slow links](#more-nodes), MB/s", "nodes", "^writes: MB/s"),
    Headline("[Appends](#more-data), MB/s", "storage", "^append"),
    Headline("[Start after a crash](#more-data), s", "storage", "^start"),
    Headline("[Python producer](#python-clients), records/s", "clients", "100 B, flush fsync, 16 ", "confluent-kafka"),
    Headline("[Python consumer](#python-clients), records/s", "clients", "^consume 100 B:", "confluent-kafka"),
    Headline("[SQL on JSON](#tables), s", "tables", "^flat JSON, 1 partition, GROUP BY", "DuckDB"),
]
#: The rows of the README's chart, by part.
OVERVIEW = {
    "one-node": "start|memory",
    "load": "records/s|one at a time.*99th",
    "tables": "^flat JSON, 1 p.*(BY|Arrow)",
}
OVERVIEW_CAPTIONS = {"one-node": "start, memory", "load": "writes", "tables": "tables"}
#: The columns that only help to optimize. The stored results have them, and the page does not.
DIAGNOSTICS = ("busy cores", "% on one thread", "disk, overwriting")
#: The contestants that need a warm-up.
JVMS = (KAFKA, KAFKA_FSYNC, "MirrorMaker 2")
#: These come first, in this order, so that servers with the same guarantee are neighbours.
COLORS = {"Headwater": "#00796b", KAFKA_FSYNC: "#616161", "Headwater, no fsync": "#80cbc4"}
PANEL_WIDTH = 440
LABEL_WIDTH = 140
BAR_WIDTH = 210
LINE_HEIGHT = 20


class Row(NamedTuple):
    """The arguments of `results.record`."""

    workload: str
    unit: str
    values: dict[str, list[float]]
    is_warm: bool

    @property
    def title(self) -> str:
        return f"{self.workload}: {self.unit}"

    def figure(self, name: str) -> str:
        """Returns the median."""
        return number(median(self.values[name])) + (COLD if name in JVMS and not self.is_warm else "")

    def cell(self, name: str) -> str:
        """Returns the median and the range."""
        if name not in self.values:
            return ""
        low = number(min(self.values[name]))
        high = number(max(self.values[name]))
        return self.figure(name) + (f" <small>({low} to {high})</small>" if low != high else "")


def measure(name: str, source: str) -> bool:
    """Runs a part, and stores its results if it succeeds."""
    command = PARTS[name].command
    script, *options = command.split()
    print(f"\n{name}: {command}", flush=True)
    with tempfile.NamedTemporaryFile("r") as file:
        program = [sys.executable, REPOSITORY / "tools/benches" / script, *options]
        if subprocess.call(program, env={**os.environ, VARIABLE: file.name}) or not (rows := file.read()):
            return False
    (RESULTS / f"{name}.jsonl").write_text(f"{json.dumps({'source': source, 'command': command})}\n{rows}")
    return True


def is_measured(name: str) -> bool:
    return (RESULTS / f"{name}.jsonl").exists()


def load(name: str, pattern: str) -> tuple[str, list[Row]]:
    """Returns where the results of a part come from, and the rows whose title matches."""
    header, *lines = map(json.loads, (RESULTS / f"{name}.jsonl").read_text().splitlines())
    for line in lines:
        line["values"] = {column: rounds for column, rounds in line["values"].items() if column not in DIAGNOSTICS}
    return header["source"], [row for line in lines if re.search(pattern, (row := Row(**line)).title)]


def contestants(rows: list[Row]) -> list[str]:
    """Returns the names of the columns: Headwater first, and sizes such as `12 nodes` by their number."""

    def order(name: str) -> tuple[int, float, str]:
        size = float(name.split(maxsplit=1)[0].replace(",", "")) if name[0].isdigit() else 0
        rank = list(COLORS).index(name) if name in COLORS else len(COLORS)
        return rank, size, name

    return sorted({name for row in rows for name in row.values}, key=order)


def notes(rows: list[Row]) -> list[str]:
    return [] if all(row.is_warm for row in rows) else [COLD_NOTE]


def table(rows: list[Row]) -> str:
    names = contestants(rows)
    lines = [["", *names], ["---", *["--:"] * len(names)], *([row.title, *map(row.cell, names)] for row in rows)]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def plot(rows: list[Row], captions: list[str]) -> str:
    """Returns an SVG image with a panel of bars for each row. Each panel has its own scale, which starts at zero."""
    shapes = []
    top = 28

    def text(x: float, y: float, content: str, style: str = "") -> None:
        shapes.append(f'<text x="{x:.0f}" y="{y}"{style}>{escape(content)}</text>')

    for first in range(0, len(rows), 2):
        pair = rows[first : first + 2]
        for column, row in enumerate(pair):
            left = 16 + column * PANEL_WIDTH
            longest = max(map(median, row.values.values()))
            text(left, top, row.workload[0].upper() + row.workload[1:], ' font-weight="bold"')
            text(left, top + 17, f"{row.unit} ({'more' if '/s' in row.unit else 'less'} is better)", ' fill="#555"')
            for line, name in enumerate(contestants([row]), start=2):
                x = left + LABEL_WIDTH
                y = top + line * LINE_HEIGHT
                width = max(1, BAR_WIDTH * median(row.values[name]) / longest)
                color = COLORS.get(name, "#9e9e9e")
                text(left, y, name)
                shapes.append(f'<rect x="{x}" y="{y - 12}" width="{width:.0f}" height="15" fill="{color}"/>')
                text(x + width + 6, y, row.figure(name))
        top += (max(len(row.values) for row in pair) + 3) * LINE_HEIGHT
    for caption in [*notes(rows), *captions]:
        text(16, top, caption, ' font-size="11" fill="#555"')
        top += 16
    size = f'width="{2 * PANEL_WIDTH}" height="{top}" viewBox="0 0 {2 * PANEL_WIDTH} {top}"'
    start = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
    return "\n".join([start, '<rect width="100%" height="100%" rx="6" fill="#fff"/>', *shapes, "</svg>\n"])


def overview() -> str:
    rows = []
    sources = {}
    for name, pattern in OVERVIEW.items():
        source, found = load(name, pattern)
        sources.setdefault(source, []).append(OVERVIEW_CAPTIONS[name])
        for row in found:
            values = {server: rounds for server, rounds in row.values.items() if not server.startswith("disk")}
            rows.append(row._replace(values=values, workload="produce, " * (name == "load") + row.workload))
    captions = [f"{', '.join(what).capitalize()}: " * (len(sources) > 1) + source for source, what in sources.items()]
    return plot(rows, captions)


def summary() -> list[str]:
    """Returns the paragraphs of the summary. It leaves out the parts that have no results."""
    lines = ["|  | Headwater | Compared with |", "| --- | --- | --- |"]
    rows = []
    for headline in SUMMARY:
        if not is_measured(headline.part):
            continue
        _, found = load(headline.part, headline.pattern)
        if len(found) != 1:
            raise ValueError(f"`{headline.pattern}` matches {len(found)} rows of `{headline.part}` instead of one")
        row = found[0]
        if headline.other:
            ours = row.figure("Headwater")
            theirs = f"{row.figure(headline.other)} for {headline.other}"
        else:
            smallest, *_, largest = contestants([row])
            ours = f"{row.figure(largest)} with {largest}"
            theirs = f"{row.figure(smallest)} with {smallest}"
        lines.append(f"| {headline.text} | {ours} | {theirs} |")
        rows.append(row)
    return ["\n".join(lines), *(f"<small>{note}</small>" for note in notes(rows))]


def with_block(page: str, name: str, paragraphs: list[str]) -> str:
    """Replaces the text between the two markers of a block."""
    begin = f"<!-- begin: {name} -->"
    end = f"<!-- end: {name} -->"
    return "\n\n".join([page[: page.index(begin)] + begin, *paragraphs, page[page.index(end) :]])


def render() -> dict[Path, str]:
    """Returns the content of the page and of each plot."""
    page = PAGE.read_text()
    files = {PLOTS / "overview.svg": overview()}
    usual_source = mode(load(name, "")[0] for name in PARTS if is_measured(name))
    page = with_block(page, "summary", [*summary(), f"<small>Unless a table names another: {usual_source}</small>"])
    for name, part in PARTS.items():
        if not is_measured(name):
            page = with_block(page, name, ["*No results have been recorded yet.*"])
            continue
        source, rows = load(name, part.shown)
        blocks = [table(rows)]
        if remarks := [source] * (source != usual_source) + notes(rows):
            blocks.append(f"<small>{' '.join(remarks)}</small>")
        if part.plotted:
            files[PLOTS / f"{name}.svg"] = plot([row for row in rows if re.search(part.plotted, row.title)], [source])
            blocks.insert(0, f"![The rates of the following table as bars](../assets/performance/{name}.svg)")
        page = with_block(page, name, blocks)
    return {**files, PAGE: page}


def describe_build() -> str:
    commit = subprocess.check_output(["git", "log", "-1", "--format=%h (%cs)"], cwd=REPOSITORY, text=True).strip()
    sources = ["rust", "python", "spark-connector", "Cargo.toml", "Cargo.lock"]
    changes = subprocess.check_output(["git", "status", "--porcelain", *sources], cwd=REPOSITORY)
    return f"Release build of commit {commit}{' with changes' if changes else ''}, on {machine(REPOSITORY)}."


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS), help="the parts to run")
    parser.add_argument("--render", dest="only", action="store_const", const=[], help="run no part")
    names = parser.parse_args().only
    source = describe_build() if names else ""
    failed = [name for name in names if not measure(name, source)]
    for path, content in render().items():
        path.write_text(content)
    if failed:
        sys.exit(f"error: some parts failed and keep their old results\nhint: add `--only {' '.join(failed)}`")


if __name__ == "__main__":
    main()
