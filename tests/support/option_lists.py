"""Writes the lists of options that type checkers need. `make fix` runs this, and a test checks the result.

Python cannot derive keyword arguments from a dataclass in a way that a type checker follows, so these lists are copies
of `ReadOptions` and `WriteOptions`.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import Field, fields
from pathlib import Path
from typing import Any

from headwater._clients.read_options import Reader, ReadOptions
from headwater.lake._options import WriteOptions

PACKAGE = Path(__file__).parents[2] / "python/headwater"
_BEGIN = "# `make fix` writes the following from `ReadOptions`.\n"
_BEGIN_EXPORT = "# `make fix` writes the following from `WriteOptions`.\n"
_BEGIN_SINK = "# `make fix` writes the following from `WriteOptions` and `ReadOptions`.\n"
_END = "# End of what `make fix` writes.\n"
# Each has the options of these readers, and inherits those of the one before it.
_TYPED_DICTS = {
    "FormatOptions": [Reader.JOB],
    "PollOptions": [Reader.POLL],
    "TableOptions": [Reader.LAKE_SINK, Reader.EXPORT],
    "ScanOptions": [Reader.SCAN],
}


def _options(readers: Collection[Reader]) -> list[Field[Any]]:
    return [option for option in fields(ReadOptions) if option.metadata["first_reader"] in readers]


def _taken_by(reader: Reader) -> list[Field[Any]]:
    return _options([each for each in Reader if each <= reader])


def _default(option: Field[Any]) -> str:
    return repr(option.default).replace("'", '"')


def _annotation(option: Field[Any]) -> str:
    kind = option.metadata.get("public_type") or option.type
    return f"{option.name}: {kind}".replace("'", '"')


def _typed_dicts() -> str:
    classes = []
    base = "TypedDict"
    for name, readers in _TYPED_DICTS.items():
        lines = "".join(f"    {_annotation(option)}\n" for option in _options(readers))
        classes.append(f"class {name}({base}, total=False):\n{lines}\n\n")
        base = name
    return "".join(classes)


def _export_options() -> str:
    lines = "".join(f"    {_annotation(option)}\n" for option in fields(WriteOptions))
    return f"class ExportOptions(TableOptions, total=False):\n{lines}\n\n"


def _settings_of_lake_sink() -> str:
    lines = []
    own = [option for option in fields(WriteOptions) if option.metadata.get("is_for_sinks", True)]
    for option in [*own, *_taken_by(Reader.LAKE_SINK)]:
        # Settings are checked against their annotations, and a file has only lists and dicts.
        annotation = _annotation(option).replace("Sequence[", "list[").replace("Mapping[", "dict[")
        default = _default(option) if option.repr else f"field(default={_default(option)}, repr=False)"
        lines.append(f"    {annotation} = {default}\n")
    return "".join(lines)


def _parameters_of_poll() -> str:
    return "".join(f"        {_annotation(option)} = {_default(option)},\n" for option in _taken_by(Reader.POLL))


def _replaced(name: str, before: str, lines: str, after: str) -> tuple[Path, str]:
    path = PACKAGE / name
    text = path.read_text(encoding="utf-8")
    start = text.index(before) + len(before)
    return path, text[:start] + lines + text[text.index(after, start) :]


def current_texts() -> list[tuple[Path, str]]:
    """Returns each file that has a list, with the text that it should have."""
    poll_arrow = (
        "def poll_arrow(\n"
        "        self,\n"
        "        timeout: Duration | None = None,\n"
        "        *,\n"
        "        max_records: int | None = None,\n"
    )
    return [
        _replaced("_clients/read_options.py", _BEGIN, _typed_dicts(), _END),
        _replaced("lake/_options.py", _BEGIN_EXPORT, _export_options(), _END),
        _replaced("connect/_lake.py", _BEGIN_SINK, _settings_of_lake_sink(), f"    {_END}"),
        _replaced("_headwater.pyi", poll_arrow, _parameters_of_poll(), "    ) -> "),
    ]


if __name__ == "__main__":
    for path, text in current_texts():
        path.write_text(text, encoding="utf-8", newline="\n")
