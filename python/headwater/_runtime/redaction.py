"""Removes secrets from text before it reaches a log, an exception or the status topic."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from urllib.parse import unquote

_SECRET_NAME = re.compile(
    r"password|secret|token|credential|jaas|user.info|connection.string|authorization"
    r"|(api|access|account|master|private|sas).?key",
    re.I,
)
_IN_URL = re.compile(r"://[^:/]*:(.+)@|(?:password|token|secret)=([^&\s]+)", re.I)
# Shorter values from the environment stay visible, because hiding one such as "1" would make messages unreadable.
_VARIABLE_LENGTH_MIN = 4


class Expanded(str):
    """A setting with the values of the environment variables that were inserted into it."""

    inserted: tuple[str, ...] = ()


def rewritten(setting: object, text: str) -> str:
    """Returns `text` as the new value of a setting, with the same secrets."""
    if not isinstance(setting, Expanded):
        return text
    expanded = Expanded(text)
    expanded.inserted = setting.inserted
    return expanded


def secrets_in(value: object, name: str = "") -> Iterator[str]:
    """Yields the secrets in a setting with this name, at any depth."""
    if isinstance(value, Mapping):
        for key, item in value.items():
            yield from secrets_in(item, str(key))
    elif isinstance(value, list | tuple):
        for item in value:
            yield from secrets_in(item, name)
    elif isinstance(value, str):
        if isinstance(value, Expanded):
            yield from (part for part in value.inserted if len(part) >= _VARIABLE_LENGTH_MIN)
        if _SECRET_NAME.search(name):
            yield value
        yield from (found[1] or found[2] for found in _IN_URL.finditer(value))


class Redactor:
    """Hides the secrets of some settings: values from the environment, passwords and tokens."""

    def __init__(self, *settings: object) -> None:
        forms: set[str] = set()
        for text in secrets_in(settings):
            if text:
                # A message can also have the secret without the escapes of a URL, or with those of `repr`.
                forms.update([text, unquote(text), repr(text)[1:-1]])
        self._secrets = sorted(forms, key=len, reverse=True)

    def __call__(self, text: str) -> str:
        for secret in self._secrets:
            text = text.replace(secret, "***")
        # An error can quote half of a surrogate pair from a record, which UTF-8 cannot encode.
        return text.encode(errors="backslashreplace").decode()

    def error(self, error: BaseException) -> str:
        is_ours = type(error).__module__.startswith("headwater")
        return self(str(error) if is_ours else f"{type(error).__name__}: {error}").strip()
