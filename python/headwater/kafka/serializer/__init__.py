"""Conversion between your objects and bytes."""

import inspect
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

# Not `import json`: importing `serializer.json` replaces the name `json` in this module.
from json import dumps, loads
from typing import Any

Headers = Sequence[tuple[str, bytes | None]]
Converter = Callable[[str, Headers, Any], Any]
"""A function of topic, headers and data."""


class Serializer(ABC):
    """Converts keys or values to bytes."""

    @abstractmethod
    def serialize(self, topic: str, headers: Headers, data: Any) -> Any:
        """Returns the bytes for `data`, which may be None."""

    def close(self) -> None:  # noqa: B027
        """Called when the producer is closed."""


class Deserializer(ABC):
    """Converts bytes to keys or values."""

    @abstractmethod
    def deserialize(self, topic: str, headers: Headers, data: Any) -> Any:
        """Returns the object for `data`, which is None if the record has no key or no value."""

    def close(self) -> None:  # noqa: B027
        """Called when the consumer is closed."""


class DefaultSerializer(Serializer, Deserializer):
    """Converts `str` to bytes and back; bytes-like values are sent unchanged."""

    def __init__(self, encoding: str = "utf-8") -> None:
        self.encoding = encoding

    def serialize(self, topic: str, headers: Headers, data: Any) -> Any:
        """Returns the encoded text."""
        return data if data is None or isinstance(data, bytes | bytearray | memoryview) else data.encode(self.encoding)

    def deserialize(self, topic: str, headers: Headers, data: Any) -> Any:
        """Returns the text, or None."""
        return None if data is None else data.decode(self.encoding)


class JsonSerializer(DefaultSerializer):
    """Converts anything that `json` can write, and back; None stays None (a tombstone)."""

    def serialize(self, topic: str, headers: Headers, data: Any) -> Any:
        """Returns the JSON text as bytes."""
        return None if data is None else super().serialize(topic, headers, dumps(data))

    def deserialize(self, topic: str, headers: Headers, data: Any) -> Any:
        """Returns the object that the JSON text describes."""
        return None if data is None else loads(super().deserialize(topic, headers, data))


def is_function(by: Any) -> bool:
    """Returns whether a serializer or deserializer is a function of the data, not an object with methods."""
    return callable(by) and not isinstance(by, Serializer | Deserializer)


def converter(by: Any, method: str) -> Converter:
    """Returns a converter that calls the function `by` or its `method`; if `by` is None, data passes unchanged."""
    if by is None:
        return lambda topic, headers, data: data
    if is_function(by):
        return lambda topic, headers, data: by(data)
    convert: Callable[..., Any] = getattr(by, method)
    try:
        inspect.signature(convert).bind("topic", [], None)
    except TypeError:
        # Written for kafka-python 2, which passes no headers.
        return lambda topic, headers, data: convert(topic, data)
    return convert


def sizes(key: Any, value: Any, headers: Headers) -> tuple[int, int, int]:
    """Returns the serialized sizes of key, value and headers; -1 if the record has no such part."""
    header_size = sum(len(name.encode()) + len(content or b"") for name, content in headers) if headers else -1
    return (-1 if key is None else len(key), -1 if value is None else len(value), header_size)
