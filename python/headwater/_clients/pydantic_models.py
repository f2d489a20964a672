"""Tells the JSON writer how to dump a class of Pydantic, what can make it long, and where it may have odd numbers.

Decimals and infinities keep our form unless they have a serializer of their own, which only the core schema of the
class shows. The writer imports this module when it first meets such a class.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import pydantic
import pydantic_core

from headwater.errors import MisuseError

_Schema = Mapping[str, Any]
_Fallback = Callable[[Any], Any]

# The entries of a schema that have the schemas of its values.
_INNER = (
    *("schema", "items_schema", "values_schema", "return_schema", "arguments_schema", "extras_schema"),
    *("fields", "computed_fields", "choices", "steps", "lax_schema", "json_schema", "python_schema"),
)
_WITHOUT_NUMBERS = {"str", "int", "bool", "none", "bytes", "date", "time", "datetime", "timedelta", "uuid", "url"}
_SHORT = _WITHOUT_NUMBERS - {"str", "bytes"} | {"float", "decimal", "enum", "literal"}


class Field(NamedTuple):
    name: str
    # None for the root of a `RootModel`.
    key: str | None
    # Reading `__dict__` avoids the warning of a deprecated field, and the query of a lazy one.
    is_in_dict: bool


class Model(NamedTuple):
    dump: Callable[[Any], bytes]
    # Those that may have a decimal or an infinity without a serializer.
    fields: list[Field]
    # Those that may be long, and that neither an option nor a serializer can shorten. Each has the classes that its
    # type names, or None if it allows any.
    sized_fields: Sequence[tuple[Field, list[type] | None]] = ()
    # Whether a value can occur several times in one field. Otherwise, the JSON is about as large as the object.
    has_collections: bool = False
    has_extra_fields: bool = False
    # False if the class has chosen a form with `ser_json_inf_nan`.
    keeps_infinity: bool = True


def describe(cls: type[Any], fallback: _Fallback) -> Model | None:
    """Returns None unless the class is a model or a dataclass. `fallback` converts what Pydantic cannot write."""
    if issubclass(cls, pydantic.BaseModel):
        methods = ("model_dump", "model_dump_json")
        may_hide = any(getattr(cls, name) is not getattr(pydantic.BaseModel, name) for name in methods)
        return _with_fields(_dump_of_model(cls, fallback), cls.__pydantic_core_schema__, may_hide=may_hide)
    if not dataclasses.is_dataclass(cls):
        return None
    # A plain dataclass that derives from one of Pydantic inherits a serializer that lacks its own fields.
    adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(cls)
    return _with_fields(
        lambda value: adapter.serializer.to_json(value, by_alias=True, fallback=fallback), adapter.core_schema
    )


def _dump_of_model(cls: type[pydantic.BaseModel], fallback: _Fallback) -> Callable[[Any], bytes]:
    """A class that overrides one of the two methods may hide a field there."""
    if cls.model_dump_json is not pydantic.BaseModel.model_dump_json:
        return lambda model: _by_alias(model.model_dump_json).encode()
    if cls.model_dump is not pydantic.BaseModel.model_dump:
        _require_mode(cls)
        return lambda model: pydantic_core.to_json(_by_alias(model.model_dump, mode="json"), inf_nan_mode="null")

    def dump(model: pydantic.BaseModel) -> bytes:
        try:
            return model.__pydantic_serializer__.to_json(model, by_alias=True, fallback=fallback)
        except pydantic_core.PydanticSerializationError:
            # Pydantic accepts the missing time of pandas, but cannot write it.
            cleaned = _without_missing_times(model)
        return model.__pydantic_serializer__.to_json(cleaned, by_alias=True, fallback=fallback)

    return dump


def _without_missing_times(value: Any) -> Any:
    if isinstance(value, pydantic.BaseModel):
        return value.model_copy(update=_without_missing_times(vars(value)))
    if type(value) is dict:
        return {key: _without_missing_times(item) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(_without_missing_times, value))
    return None if type(value).__name__ == "NaTType" else value


def _require_mode(cls: type[pydantic.BaseModel]) -> None:
    """Without `mode`, a dump would skip the JSON serializers, which may mask a value."""
    try:
        inspect.signature(cls.model_dump).bind_partial(mode="json")
    except TypeError:
        raise MisuseError(
            f"`{cls.__name__}.model_dump` does not accept `mode`, so it cannot give the JSON of the model",
            hint="let it pass `**options` on to `super().model_dump`, or send `model.model_dump()`",
        ) from None


def _by_alias(dump: Callable[..., Any], **options: Any) -> Any:
    # An override may pass `by_alias` on by itself.
    with suppress(TypeError):
        return dump(by_alias=True, **options)
    return dump(**options)


def _with_fields(dump: Callable[[Any], bytes], whole: _Schema, *, may_hide: bool = False) -> Model:
    schemas = _Schemas(whole)
    model = None
    for schema in schemas.parts(whole):
        if _has_own_serializer(schema):
            break
        if _is_class(schema):
            model = schema
            break
    if model is None:
        return Model(dump, [])
    config = model.get("config", {})
    may_hide = may_hide or "serialization" in model
    described = Model(dump, [], keeps_infinity="ser_json_inf_nan" not in config)
    if model.get("root_model"):
        root = Field("root", None, is_in_dict=True)
        if schemas.has_plain_numbers(model["schema"]):
            described.fields.append(root)
        return described if may_hide else _with_sizes(described, schemas, [(root, model["schema"])])

    members: _Schema = next((part for part in schemas.parts(model["schema"]) if "fields" in part), {"fields": {}})
    is_model = model["type"] == "model"
    fields = members["fields"] if is_model else {field["name"]: field for field in members["fields"]}
    written = [
        (Field(name, field.get("serialization_alias", name), is_model), field)
        for name, field in fields.items()
        if not field.get("serialization_exclude")
    ]
    described.fields.extend(field for field, schema in written if schemas.has_plain_numbers(schema))
    for field in members.get("computed_fields", ()):
        if schemas.has_plain_numbers(field):
            name = field["property_name"]
            described.fields.append(Field(name, field.get("alias", name), is_in_dict=False))
    has_extra = is_model and config.get("extra_fields_behavior") == "allow"
    extra = members.get("extras_schema", {"type": "any"})
    described = described._replace(has_extra_fields=has_extra and schemas.has_plain_numbers(extra))
    return described if may_hide else _with_sizes(described, schemas, written)


def _with_sizes(model: Model, schemas: _Schemas, written: list[tuple[Field, _Schema]]) -> Model:
    sized = [
        (field, schema)
        for field, schema in written
        if not (any(map(_may_shorten, schemas.parts(schema))) or schemas.has_only(_SHORT, schema))
    ]
    has_collections = not all(schemas.has_only(_SHORT | {"str", "bytes"}, schema) for _, schema in sized)
    return model._replace(
        sized_fields=[(field, schemas.classes(schema)) for field, schema in sized],
        has_collections=has_collections or model.has_extra_fields,
    )


def _may_shorten(schema: _Schema) -> bool:
    may_be_left_out = schema.get("serialization_exclude") or schema.get("serialization_exclude_if")
    return bool(may_be_left_out) or _has_own_serializer(schema)


class _Schemas:
    """The core schema of one class, with the definitions that it refers to."""

    def __init__(self, whole: _Schema) -> None:
        self._definitions = {schema["ref"]: schema for schema in whole.get("definitions", ())}

    def has_plain_numbers(self, schema: _Schema) -> bool:
        """Returns whether a value may have decimals or floats, and none of them has a serializer."""
        serialized = filter(_has_own_serializer, self.parts(schema))
        return self._may_have_numbers(schema) and not any(map(self._may_have_numbers, serialized))

    def has_only(self, types: set[str], schema: _Schema) -> bool:
        """Returns whether each value is a single one of these types."""
        wrappers = {"model-field", "dataclass-field", "default", "nullable", "union"}
        return all(part["type"] in types | wrappers for part in self.parts(schema))

    def classes(self, schema: _Schema) -> list[type] | None:
        """Returns the classes that a schema names, or None if it names none and allows any value."""
        parts = list(self.parts(schema))
        classes = [part["cls"] for part in parts if part["type"] in ("model", "dataclass")]
        return classes if classes or not any(part["type"] == "any" for part in parts) else None

    def parts(self, schema: _Schema) -> Iterator[_Schema]:
        """Yields a schema and those inside it, but not the fields of Pydantic's classes, which describe themselves."""
        seen = set()
        waiting = [schema]
        while waiting:
            part = waiting.pop()
            if id(part) not in seen:
                seen.add(id(part))
                yield part
                waiting += self._inner(part)

    def _may_have_numbers(self, schema: _Schema) -> bool:
        return any(part["type"] not in _WITHOUT_NUMBERS and not self._inner(part) for part in self.parts(schema))

    def _inner(self, schema: _Schema) -> list[_Schema]:
        if _is_class(schema):
            return []
        inner = [self._definitions.get(schema.get("schema_ref")), *map(schema.get, _INNER)]
        # A `PlainValidator` keeps the schema of its type here.
        inner.append(schema.get("serialization", {}).get("schema"))
        return list(_flattened(inner))


def _flattened(entry: object) -> Iterator[_Schema]:
    """Yields the schemas of an entry, which is one schema, or a collection of them with names or labels."""
    if isinstance(entry, dict) and isinstance(entry.get("type"), str):
        yield entry
    elif isinstance(entry, dict | list | tuple):
        for item in entry.values() if isinstance(entry, dict) else entry:
            yield from _flattened(item)


def _is_class(schema: _Schema) -> bool:
    return schema["type"] in ("model", "dataclass") and hasattr(schema["cls"], "__pydantic_serializer__")


def _has_own_serializer(schema: _Schema) -> bool:
    """Pydantic's serializers for types such as `Sequence` do not count, nor one that wraps that of a whole class."""
    serializer = schema.get("serialization", {})
    if "function" not in serializer:
        return serializer.get("type") in ("format", "to-string")
    function = getattr(serializer["function"], "func", serializer["function"])
    is_built_in = str(getattr(function, "__module__", "")).startswith("pydantic.")
    return not is_built_in and not (serializer["type"] == "function-wrap" and _is_class(schema))
