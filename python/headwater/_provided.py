"""Hands the native module the Python code that it calls, so that it needs to know none of this package's modules."""

from __future__ import annotations

from importlib import import_module
from types import ModuleType

from headwater._headwater import provide

# By the role under which `provided.rs` asks for them.
MODULES = {
    "aio_producer": "aio._producer",
    "at_exit": "_clients.at_exit",
    "callers": "_clients.callers",
    "console_link": "_display.console_link",
    "conversion": "_dataframes.conversion",
    "errors": "errors",
    "files": "_files.sending",
    "glue": "_clouds.glue",
    "html": "_display.html",
    "kerberos": "_clouds.kerberos",
    "logins": "_clouds.logins",
    "mistakes": "_arguments.mistakes",
    "notebook": "_display.notebook",
    "pydantic_models": "_clients.pydantic_models",
    "read_options": "_clients.read_options",
    "record_tables": "_display.record_tables",
    "secure": "_cluster.secure",
    "share_loops": "_clients.share_loops",
    "status_line": "_display.status_line",
    "topic": "_topic",
    "transaction": "_clients.transaction",
    "types": "_clients.types",
    "user_warnings": "_process.user_warnings",
}
# The commands that Rust only parses. Each module has a function `main`.
COMMANDS = {
    "connect": "connect._cli",
    "copy": "_copy.cli",
    "export": "lake._cli.export",
    "lake": "lake._cli.tables",
    "produce TOPIC FILE": "_files.cli",
    "sql": "_duckdb.cli",
}


def _load(role: str) -> ModuleType:
    """Imports a module at its first use, so that `import headwater` does not pay for it."""
    return import_module(f"headwater.{MODULES[role]}")


provide(_load)
