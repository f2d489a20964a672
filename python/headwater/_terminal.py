"""Users' text in a terminal. Any client can choose a name or a value, and a terminal executes control characters."""

from __future__ import annotations

import logging

# The escapes of JSON, so that JSON keeps its meaning.
_ESCAPES = {code: f"\\u{code:04x}" for code in (*range(0x20), *range(0x7F, 0xA0)) if chr(code) not in "\n\t"}


def printable(text: str) -> str:
    """Escapes the control characters, except line feeds and tabs."""
    return text.translate(_ESCAPES)


def logger(name: str) -> logging.Logger:
    """Returns the logger `name`, whose messages are printable."""
    log = logging.getLogger(name)
    log.addFilter(_escape)
    return log


def _escape(record: logging.LogRecord) -> bool:
    message = record.getMessage()
    if (escaped := printable(message)) != message:
        record.msg = escaped
        record.args = ()
    return True
