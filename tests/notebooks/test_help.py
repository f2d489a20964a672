"""`help()` and Shift+Tab have the documentation and the signature of everything that is public."""

from __future__ import annotations

import ast
import inspect
from typing import Any

import headwater
from support.public_api import is_native, public_names, stub


def test_everything_public_has_help() -> None:
    found = {name: thing for name, thing in public_names() if is_documentable(thing)}
    assert [name for name, thing in found.items() if not inspect.getdoc(thing)] == []
    signatures = {name: str(inspect.signature(thing)) for name, thing in found.items() if inspect.isroutine(thing)}
    assert [
        name for name, signature in signatures.items() if "Ellipsis" in signature and "= Ellipsis" not in signature
    ] == []


def is_documentable(thing: Any) -> bool:
    return inspect.isclass(thing) or inspect.isroutine(thing) or inspect.isdatadescriptor(thing)


def test_native_classes_have_the_help_of_the_stub() -> None:
    for kind in {thing for _, thing in public_names() if is_native(thing)}:
        definition = stub()[kind.__name__]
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
    assert str(inspect.signature(headwater.Consumer.poll)) == "(self, /, timeout=None, *, max_records=500)"
