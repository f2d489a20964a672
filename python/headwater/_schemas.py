"""Tells the kinds of text that `value_schema` and `key_schema` accept apart, for exports and Spark."""

import re


def is_definition(schema: str) -> bool:
    """Returns whether a schema is the path or the text of an `.avsc` or `.proto` file, and not a list of fields."""
    return re.search(r'[{"]|\.(avsc|proto)\b', re.sub("`[^`]*`", "", schema)) is not None


def is_partial(schema: str) -> bool:
    """Returns whether a list of fields ends with `...`, and so leaves the other fields to inference."""
    return "..." in re.sub("`[^`]*`", "", schema)
