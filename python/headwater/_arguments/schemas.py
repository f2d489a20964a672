"""Tells the kinds of schemas that `value_schema` and `key_schema` accept apart, for exports and Spark."""

import os
import re
from collections.abc import Mapping


def is_definition(schema: str) -> bool:
    """Returns whether a schema is the path or the text of an `.avsc` or `.proto` file, and not a list of fields."""
    return re.search(r'[{"]|\.(avsc|proto)\b', re.sub("`[^`]*`", "", schema)) is not None


def is_avro(schema: object) -> bool:
    """Returns whether a schema is the path, the text or the parsed JSON of an `.avsc` file."""
    if isinstance(schema, str | os.PathLike):
        text = os.fsdecode(schema).strip()
        return text.endswith(".avsc") or text.startswith(("{", "[", '"'))
    return isinstance(schema, Mapping) and schema.get("type") == "record"


def is_partial(schema: str) -> bool:
    """Returns whether a list of fields ends with `...`, and so leaves the other fields to inference."""
    return "..." in re.sub("`[^`]*`", "", schema)
