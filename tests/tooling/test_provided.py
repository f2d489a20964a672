"""The bindings reach the Python package only through `headwater._provided`."""

import re
from pathlib import Path

from headwater import _provided

SOURCES = Path(__file__).parents[2] / "rust/headwater-python/src"


def test_python_provides_exactly_what_the_bindings_ask_for():
    code = "".join(path.read_text(encoding="utf-8") for path in SOURCES.rglob("*.rs"))
    assert not re.findall(r'import\([^)]*"headwater[^"]*', code)
    asked = set(re.findall(r'provided::(?:module|cached)\([^"]*"(\w+)"', code))
    assert asked == set(_provided.MODULES)
    for role in asked:
        assert _provided._load(role).__name__ == f"headwater.{_provided.MODULES[role]}"
