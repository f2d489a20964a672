"""Prints the license texts and notices of the crates and JavaScript libraries in the wheel for this platform.

Release builds write them to LICENSE-THIRD-PARTY, which `license-files` in pyproject.toml adds to the wheel.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
TARGET = os.environ.get("CARGO_BUILD_TARGET", "host-tuple")
CONSOLE_LIBRARIES = ROOT / "rust/headwater-http/console/vendor"
FILE_PREFIXES = ("LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE")
INTRODUCTION = """\
Headwater contains the Rust crates and JavaScript libraries below. Their source code is at the given addresses.
Each text follows the list of the packages that include it. Some crates offer a choice of licenses: Headwater uses
the Zstandard library in zstd-sys under the BSD license, and Rust's standard library under the Apache License 2.0."""
APACHE = "These crates have no license file. Headwater uses them under the Apache License 2.0; see LICENSE."


def cargo(arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments.split(), "--locked"], cwd=ROOT, encoding="utf-8")


def linked_crates() -> list[dict[str, Any]]:
    """Returns the metadata of the linked crates, except those in this repository."""
    # `cargo metadata` alone also lists crates that only tests, macros and build scripts use.
    tree = cargo("tree --package headwater-python --edges normal,no-proc-macro --prefix none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(cargo(f"metadata --format-version 1 --filter-platform {TARGET}"))["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]


def license_texts(crate: dict[str, Any]) -> set[str]:
    """Returns the texts of a crate, including those of bundled code in its subdirectories."""
    paths = Path(crate["manifest_path"]).parent.rglob("*")
    if files := [path for path in paths if path.is_file() and path.name.upper().startswith(FILE_PREFIXES)]:
        return {path.read_text(encoding="utf-8").strip("\n") for path in files}
    if crate["license"] in ("Apache-2.0", "MIT OR Apache-2.0", "Apache-2.0 OR MIT", "MIT/Apache-2.0"):
        return {APACHE}
    sys.exit(f"`{crate['name']}` has no file for its license `{crate['license']}`; add the text to {__file__}")


def main() -> None:
    titles_by_text: dict[str, list[str]] = {}
    for crate in linked_crates():
        title = "{name} {version} ({license}) https://crates.io/crates/{name}/{version}".format_map(crate)
        for text in sorted(license_texts(crate)):
            titles_by_text.setdefault(text, []).append(title)
    for library in json.loads((CONSOLE_LIBRARIES / "libraries.json").read_text(encoding="utf-8")):
        title = "{name} {version} ({license}) https://www.npmjs.com/package/{name}/v/{version}".format_map(library)
        text = (CONSOLE_LIBRARIES / library["name"] / "LICENSE").read_text(encoding="utf-8").strip("\n")
        titles_by_text.setdefault(text, []).append(title)
    print(INTRODUCTION)
    for text, titles in titles_by_text.items():
        print("", "=" * 80, *titles, "-" * 80, text, sep="\n")


if __name__ == "__main__":
    main()
