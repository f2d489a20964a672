"""Makes the signatures in the Python API readable.

- Stubs of native classes have `__new__`, which griffe leaves out. It becomes `__init__`.
- Named tuples get an `__init__` with their fields.
- Private names of types, such as `_Target`, are replaced with what they stand for.
- Examples become code blocks.
"""

from __future__ import annotations

import re
from typing import Any

import griffe

_PRIVATE = re.compile(r"\b_([A-Z]\w+)")
_EXAMPLE = re.compile(r"^>>> .*(\n.+)*", re.M)


class Signatures(griffe.Extension):
    """Changes signatures after a module was read and before it is shown."""

    def on_class_members(self, *, cls: griffe.Class, **_: Any) -> None:
        """Gives native classes and named tuples an `__init__`, which is shown as the signature of the class."""
        new = cls.members.get("__new__")
        if "__init__" in cls.members:
            return
        if isinstance(new, griffe.Function):
            parameters = list(new.parameters)[1:]
        elif "NamedTuple" in map(str, cls.bases):
            fields = [member for member in cls.members.values() if isinstance(member, griffe.Attribute)]
            parameters = [
                griffe.Parameter(
                    field.name,
                    annotation=field.annotation,
                    kind=griffe.ParameterKind.positional_or_keyword,
                    default=field.value,
                )
                for field in fields
                if "property" not in field.labels
            ]
        else:
            return
        parameters = griffe.Parameters(griffe.Parameter("self"), *parameters)
        cls["__init__"] = griffe.Function("__init__", parameters=parameters, lineno=cls.lineno)

    def on_module_members(self, *, mod: griffe.Module, **_: Any) -> None:
        """Spells out the private types in all functions of a module."""
        functions = [member for member in mod.members.values() if isinstance(member, griffe.Function)]
        for cls in mod.members.values():
            if isinstance(cls, griffe.Class):
                functions += [member for member in cls.members.values() if isinstance(member, griffe.Function)]
        for parameter in (parameter for function in functions for parameter in function.parameters):
            if parameter.annotation is not None and _PRIVATE.search(str(parameter.annotation)):
                parameter.annotation = spell_out(str(parameter.annotation), mod)


def spell_out(annotation: str, module: griffe.Module) -> str:
    """Replaces private aliases with their values, and shows other private names without the underscore."""

    def value(name: re.Match[str]) -> str:
        alias = module.members.get(name[0])
        # A call creates a type variable, which is not expanded.
        if isinstance(alias, griffe.Attribute) and not isinstance(alias.value, griffe.ExprCall | None):
            return spell_out(str(alias.value).strip("\"'"), module)
        return name[1]

    return _PRIVATE.sub(value, annotation)


class Examples(griffe.Extension):
    """Shows the examples in docstrings as code. Markdown would take `>>>` for a quotation."""

    def on_instance(self, *, obj: griffe.Object, **_: Any) -> None:
        """Puts each paragraph that begins with `>>>` into a code block."""
        if obj.docstring is not None:
            obj.docstring.value = _EXAMPLE.sub(r"```pycon\n\g<0>\n```", obj.docstring.value)
