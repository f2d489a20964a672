"""`help()` and Shift+Tab have the documentation and the signature of everything that is public."""

from __future__ import annotations

import ast
import importlib
import inspect
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import pytest

MODULES = ["", ".aio", ".connect", ".copies", ".lake", ".streams", ".testing"]


def members(name: str, thing: Any) -> Iterator[tuple[str, Any]]:
    yield name, thing
    for owner in getattr(thing, "__mro__", ()):
        if owner.__module__.startswith("headwater"):
            for each, member in vars(owner).items():
                is_code = (
                    callable(member) or isinstance(member, property | classmethod) or inspect.isgetsetdescriptor(member)
                )
                if is_code and not each.startswith("_"):
                    yield f"{name}.{each}", getattr(thing, each)


@pytest.mark.parametrize("module", MODULES)
def test_everything_public_has_help(module: str) -> None:
    package = importlib.import_module(f"headwater{module}")
    public = [(name, getattr(package, name)) for name in package.__all__]
    found = [
        member for each in public if inspect.isclass(each[1]) or inspect.isroutine(each[1]) for member in members(*each)
    ]
    assert [name for name, thing in found if not inspect.getdoc(thing)] == []
    signatures = {name: str(inspect.signature(thing)) for name, thing in found if inspect.isroutine(thing)}
    assert [
        name for name, signature in signatures.items() if "Ellipsis" in signature and "= Ellipsis" not in signature
    ] == []


def test_native_classes_have_the_help_of_the_stub() -> None:
    stub = ast.parse(Path(headwater.__file__).with_name("_headwater.pyi").read_text())
    for definition in (node for node in stub.body if isinstance(node, ast.ClassDef) and node.name in headwater.__all__):
        kind = getattr(headwater, definition.name)
        assert inspect.getdoc(kind) == ast.get_docstring(definition)
        for method in (node for node in definition.body if isinstance(node, ast.FunctionDef)):
            if method.name.startswith("_") and method.name != "__new__":
                continue
            own = kind if method.name == "__new__" else getattr(kind, method.name)
            assert own is kind or inspect.getdoc(own) == ast.get_docstring(method)
            if callable(own):
                defaults = [*method.args.defaults, *filter(None, method.args.kw_defaults)]
                parameters = inspect.signature(own).parameters.values()
                assert [each.default for each in parameters if each.default is not each.empty] == [
                    *map(ast.literal_eval, defaults)
                ]
    assert str(inspect.signature(headwater.Consumer.poll)) == "(self, /, *, max_records=500, timeout=None)"
