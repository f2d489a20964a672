"""No command in the repository can install a package called `headwater` from PyPI, where that name is not ours yet."""

import re

import pytest
from support import REPOSITORY

FOLDERS = [".ci", ".github", "deploy", "docs", "examples", "notebooks", "python", "rust", "spark-connector", "tools"]
SUFFIXES = {"", ".ipynb", ".md", ".mk", ".py", ".pyi", ".rs", ".sh", ".toml", ".txt", ".yaml", ".yml"}
GENERATED = {"target", "corpus", "artifacts", "__pycache__"}

INSTALLER = r'(?:pip3?"? (?:install|download|wheel)|(?:pipx|uv|poetry|uv tool) (?:add|install)|\$\(PIP\))'
COMMAND = re.compile(rf"{INSTALLER} ([^\n`&;|#]*)")
EXTRAS = r"(\[.*\])?"
BY_NAME = re.compile(rf"headwater([-_]spark)?{EXTRAS}([<>=~!].*)?", re.IGNORECASE)
CONNECTOR = re.compile(r".*spark-connector/?|.*headwater_spark-.*")
FROM_A_FILE = re.compile(rf"(\.|.*headwater-.*\.whl\)?){EXTRAS}")


def asks_pypi(arguments: str) -> bool:
    """Returns whether an installer would look up Headwater, by its name or as a dependency of the Spark connector."""
    # `NAME @ URL` names a file.
    words = re.sub(r"""\S+ @ |["'\\]""", "", arguments).split()
    if "--no-index" in words:
        return False
    if any(map(BY_NAME.fullmatch, words)):
        return True
    has_headwater = "--no-deps" in words or any(map(FROM_A_FILE.fullmatch, words))
    return any(map(CONNECTOR.fullmatch, words)) and not has_headwater


def unsafe_commands(text: str) -> list[str]:
    return [command[0] for command in COMMAND.finditer(text.replace("\\\n", " ")) if asks_pypi(command[1])]


@pytest.mark.parametrize(
    "text",
    [
        "Run `pip install 'headwater[iceberg]'`, and",
        "%pip install --upgrade pandas headwater>=0.1",
        "pip install \\\n  headwater-spark",
        "uv add headwater",
        "python -m pip install --group dev ./spark-connector",
        "pip install . && pip install dist/headwater_spark-*.whl",
    ],
)
def test_an_unsafe_command_is_found(text: str) -> None:
    assert unsafe_commands(text)


@pytest.mark.long
def test_no_command_asks_pypi_for_headwater() -> None:
    paths = [*REPOSITORY.iterdir(), *(path for folder in FOLDERS for path in (REPOSITORY / folder).rglob("*"))]
    found = {}
    for path in paths:
        name = path.relative_to(REPOSITORY)
        if path.suffix in SUFFIXES and GENERATED.isdisjoint(name.parts) and path.is_file():
            found[name.as_posix()] = unsafe_commands(path.read_text("utf-8", errors="replace"))
    assert {"README.md", ".github/workflows/test.yml", "deploy/docker/Dockerfile"} <= set(found)
    assert {name: commands for name, commands in found.items() if commands} == {}
