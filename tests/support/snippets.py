"""Runs the code in Markdown pages and in examples/, and compares what it prints with what the text says.

In a page, these blocks run in order, with the same variables, in an empty directory:

- ```` ```python ````; a ```` ```text ```` block right after it is its expected output. With
  `title="NAME.py"` and a check of `__name__`, it runs as a script in a process of its own.
- ```` ```console ````: commands after `$ `, each followed by its expected output.

`...` in an expected output stands for any text. The addresses `localhost:9092` and `127.0.0.1:9092` are replaced with
that of a running server, and those with the port 8082 with its HTTP address. `localhost:19092` is a second cluster. A
command that ends with `&` runs in the background until the end of the page. Blocks in other languages (`sh`, `text`)
are not run.
"""

from __future__ import annotations

import ast
import contextlib
import doctest
import io
import logging
import os
import re
import runpy
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "examples"
SPARK_3_PAGE = ROOT / "docs/guides/spark-3.md"
SAIL_PAGE = ROOT / "docs/guides/sail.md"
COMMAND_SECONDS_MAX = 60

_BLOCK = re.compile(
    r"^(?P<indent> *)```(?P<language>\w+)(?P<options>[^\n]*)\n(?P<code>.*?)^(?P=indent)```\n?", re.M | re.S
)
_CHECKER = doctest.OutputChecker()


class Snippet(NamedTuple):
    """A block of code, its line in the page, and its expected output if there is one."""

    language: str
    code: str
    line: int
    output: str | None
    is_script: bool


def snippets(page: Path) -> list[Snippet]:
    """The blocks of a page that can run."""
    text = page.read_text("utf-8")
    blocks = list(_BLOCK.finditer(text))
    found = []
    for block, following in zip_longest(blocks, blocks[1:]):
        if block["language"] not in ("python", "console"):
            continue
        output = None
        if following and following["language"] == "text" and not text[block.end() : following.start()].strip():
            output = textwrap.dedent(following["code"])
        line = text.count("\n", 0, block.start("code"))
        is_script = '.py"' in block["options"] and "if __name__" in block["code"]
        found.append(Snippet(block["language"], textwrap.dedent(block["code"]), line, output, is_script))
    return found


def pages() -> list[Path]:
    """Every page with code that can run."""
    texts = [ROOT / "README.md", ROOT / "spark-connector/README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    return [page for page in texts if snippets(page)]


def needs_spark(file: Path) -> bool:
    """Whether a page or an example uses Spark; those run among the tests of Spark."""
    return re.search(r"pyspark|spark\.read", file.read_text()) is not None


def run_page(
    page: Path, bootstrap: str = "", variables: dict[str, Any] | None = None, http: str = "", second: str = ""
) -> None:
    """Runs all blocks of a page in the current directory, against the server at `bootstrap` if it needs one."""
    variables = {"__name__": "__main__", **(variables or {})}
    background: list[subprocess.Popen[bytes]] = []
    # A page shows how to turn the notes off, but other tests in this process expect them.
    notes = logging.getLogger("headwater.notes")
    level = notes.level or logging.INFO
    try:
        for snippet in snippets(page):
            code = re.sub(r"(localhost|127\.0\.0\.1):9092", bootstrap, snippet.code)
            code = re.sub(r"(localhost|127\.0\.0\.1):8082\b", http, code).replace("localhost:19092", second)
            where = f"{page.relative_to(ROOT)}:{snippet.line}"
            if snippet.language == "console":
                for command, expected in _commands(code):
                    compare(expected, _run_command(command, bootstrap, background), where)
                continue
            if snippet.is_script:
                Path("script.py").write_text(code)
                compare(snippet.output or "...", _run_command("python script.py", bootstrap, background), where)
                continue
            # Empty lines in front make tracebacks show the line of the page.
            compiled = compile("\n" * snippet.line + code, str(page), "exec")
            with contextlib.redirect_stdout(io.StringIO()) as printed:
                exec(compiled, variables)
            if snippet.output is not None:
                compare(snippet.output, printed.getvalue(), where)
    finally:
        notes.setLevel(level)
        for process in background:
            process.kill()
            process.wait()
        # A page may leave its replays running and its objects open, as an interactive session does.
        at_exit = sys.modules.get("headwater._clients.at_exit")
        for replay in list(at_exit.senders) if at_exit else ():
            replay.stop()
        for value in reversed(variables.values()):
            if type(value).__module__.startswith("headwater"):
                end = getattr(value, "close", None) or getattr(value, "stop", None)
                if end:
                    end()


def run_example(example: Path) -> None:
    """Runs a program of examples/ and compares its output with the part `Prints:` of its description."""
    description = ast.get_docstring(ast.parse(example.read_text())) or ""
    _, _, expected = description.partition("Prints:\n")
    assert expected, f"{example.name} does not say what it prints"
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        runpy.run_path(str(example), run_name="__main__")
    compare(textwrap.dedent(expected.strip("\n")) + "\n", printed.getvalue(), example.name)


def compare(expected: str, printed: str, where: str) -> None:
    """Fails unless the output is the expected one, ignoring whitespace."""
    flags = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    example = doctest.Example("", expected)
    same = _CHECKER.check_output(expected, printed, flags)
    assert same, f"{where}\n{_CHECKER.output_difference(example, printed, flags)}"


def _commands(code: str) -> Iterator[tuple[str, str]]:
    for part in re.split(r"^\$ ", code, flags=re.MULTILINE)[1:]:
        # A backslash continues a command on the next line.
        command = re.match(r"(?:.*\\\n)*.*\n?", part)
        assert command is not None
        yield command[0], part[command.end() :]


def _run_command(command: str, bootstrap: str, background: list[subprocess.Popen[bytes]]) -> str:
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    env = {**os.environ, "PATH": path, "HEADWATER_BOOTSTRAP": bootstrap, "PYTHONWARNINGS": "ignore"}
    if command.endswith(" &\n"):
        background.append(subprocess.Popen(["bash", "-c", "exec " + command.removesuffix(" &\n")], env=env))
        return ""
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", command],
        env=env,
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, f"{command}\n{done.stderr}"
    return done.stdout
