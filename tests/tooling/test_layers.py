"""The imports that import-linter cannot see: those that Rust makes."""

import re
from pathlib import Path

BINDINGS = Path(__file__).parents[2] / "rust" / "headwater-python" / "src"


def test_rust_imports_no_module_of_the_package_by_name() -> None:
    imported = {
        module
        for file in BINDINGS.rglob("*.rs")
        for module in re.findall(r'import\([^")]*"([\w.]+)"', file.read_text(encoding="utf-8"))
    }
    assert "builtins" in imported
    assert {module for module in imported if module.startswith("headwater")} <= {"headwater._headwater"}
