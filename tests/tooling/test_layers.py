"""The imports that import-linter cannot see: those that Rust makes."""

import re
from pathlib import Path

BINDINGS = Path(__file__).parents[2] / "rust" / "headwater-python" / "src"


def test_rust_imports_no_query_scan_or_lake_module() -> None:
    named = {
        module: file.relative_to(BINDINGS)
        for file in BINDINGS.rglob("*.rs")
        for module in re.findall(r'"headwater\.(\w+)[\w.]*"', file.read_text(encoding="utf-8"))
    }
    assert "errors" in named
    assert {module: named[module] for module in named.keys() & {"_scans", "_sources", "_duckdb", "lake"}} == {}
