"""Lists the public Python API with its signatures. `python -m support.public_api` saves them in `SNAPSHOT`."""

from __future__ import annotations

import ast
import dataclasses
import importlib
import inspect
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import headwater

SNAPSHOT = Path(__file__).parents[1] / "docs/public_api.txt"
MODULES = ["", ".aio", ".connect", ".copies", ".errors", ".lake", ".streams", ".testing", ".types"]
# Only calls create these, so their constructors are not public.
NOT_CONSTRUCTED = {"Aggregate", "ConsoleLink", "GroupLag", "LiveView", "Replay", "Scan", "Stream", "Table", "Windows"}


def public_names() -> Iterator[tuple[str, Any]]:
    """Yields what the modules export, and the public members that their classes define or inherit from ours."""
    for suffix in MODULES:
        module = importlib.import_module(f"headwater{suffix}")
        for name in module.__all__:
            thing = getattr(module, name)
            yield f"{module.__name__}.{name}", thing
            for member in _members(thing):
                yield f"{module.__name__}.{name}.{member}", getattr(thing, member)


def _members(thing: Any) -> list[str]:
    # The errors all have the members of their base, and fields are in the signature of their class.
    if not inspect.isclass(thing) or issubclass(thing, Exception):
        owners = [thing] if thing is headwater.HeadwaterError else []
    else:
        owners = [owner for owner in thing.__mro__ if owner.__module__.startswith("headwater")]
    found = {name for owner in owners for name, member in vars(owner).items() if _is_code(member)}
    fields = {field.name for field in dataclasses.fields(thing)} if dataclasses.is_dataclass(thing) else set()
    return sorted(name for name in found - fields if not name.startswith("_"))


def _is_code(member: object) -> bool:
    return callable(member) or isinstance(member, property | classmethod) or inspect.isgetsetdescriptor(member)


@cache
def stub() -> dict[str, ast.ClassDef]:
    """Returns the native classes of the stub by name."""
    tree = ast.parse(Path(headwater.__file__).with_name("_headwater.pyi").read_text(encoding="utf-8"))
    return {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}


def is_native(thing: Any) -> bool:
    """Returns whether `thing` is a class of the extension."""
    return inspect.isclass(thing) and getattr(headwater._headwater, thing.__name__, None) is thing


def _native_types(thing: Any) -> dict[str, str]:
    """Returns the annotations of a native class or method, which only the stub has."""
    thing = inspect.unwrap(thing)
    owner, method = (thing, "__new__") if inspect.isclass(thing) else (getattr(thing, "__objclass__", None), None)
    for node in stub()[owner.__name__].body if is_native(owner) else ():
        if isinstance(node, ast.FunctionDef) and node.name == (method or thing.__name__):
            given = [(each.arg, each.annotation) for each in ast.walk(node.args) if isinstance(each, ast.arg)]
            return {name: ast.unparse(hint) for name, hint in [*given, ("return", node.returns)] if hint}
    return {}


def _text(hint: Any) -> str:
    if hint is inspect.Parameter.empty:
        return ""
    return hint if isinstance(hint, str) else getattr(hint, "__forward_arg__", None) or inspect.formatannotation(hint)


def _parameters(thing: Any) -> Iterator[str]:
    types = _native_types(thing)
    is_named = False
    for each in inspect.signature(thing).parameters.values():
        if each.kind is each.KEYWORD_ONLY and not is_named:
            yield "*"
        is_named |= each.kind in (each.KEYWORD_ONLY, each.VAR_POSITIONAL)
        stars = {each.VAR_POSITIONAL: "*", each.VAR_KEYWORD: "**"}.get(each.kind, "")
        hint = types.get(each.name) or _text(each.annotation)
        default = "…" if callable(each.default) else repr(each.default)
        if each.name != "self":
            yield f"{stars}{each.name}{hint and f': {hint}'}{'' if each.default is each.empty else f' = {default}'}"


def _describe(name: str, thing: Any) -> str:
    """Returns a definition with each parameter on its own line, so that a diff shows which one has changed."""
    if inspect.isclass(thing) and issubclass(thing, Exception) and thing is not headwater.HeadwaterError:
        return f"class {name}({', '.join(base.__name__ for base in thing.__bases__)})"
    if isinstance(thing, property) or inspect.isgetsetdescriptor(thing):
        hint = _text(inspect.signature(thing.fget).return_annotation) if isinstance(thing, property) else None
        return f"{name}: {hint or _native_types(thing)['return']}"
    if not inspect.isclass(thing) and not inspect.isroutine(thing):
        return name
    if inspect.isclass(thing):
        is_builtin = issubclass(thing, list | dict) and not inspect.isfunction(thing.__init__)
        parameters = [] if is_builtin or thing.__name__ in NOT_CONSTRUCTED else list(_parameters(thing))
        head = "class"
        result = ""
    else:
        head = "async def" if inspect.iscoroutinefunction(thing) else "def"
        parameters = list(_parameters(thing))
        result = _native_types(thing).get("return") or _text(inspect.signature(thing).return_annotation)
    lines = "".join(f"    {parameter},\n" for parameter in parameters)
    mark = "  # experimental" if re.search(r"^Experimental:", inspect.getdoc(thing) or "", re.M) else ""
    return f"{head} {name}({lines and chr(10)}{lines}){result and f' -> {result}'}{mark}"


def signatures() -> str:
    """Returns the text of `SNAPSHOT` for the installed package."""
    definitions = [_describe(name, thing) for name, thing in public_names()]
    return "\n".join(["# The public Python API. `make fix` writes this file.", *definitions, ""])


if __name__ == "__main__":
    SNAPSHOT.write_text(signatures(), encoding="utf-8", newline="\n")
