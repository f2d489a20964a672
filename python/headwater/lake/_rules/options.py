"""What the user gives: `drop`, `hash`, `keep` and `filter`, each for some topics, and the secret of the hashes."""

from __future__ import annotations

import hmac
import os
import re
from collections.abc import Sequence
from typing import Literal, NamedTuple

from headwater._headwater import FieldFilter, selected_topics
from headwater._process.extras import require
from headwater._sources.names import DECODED
from headwater.errors import MisuseError
from headwater.lake._state.rules import SECRET_VARIABLE, Rules, filtered_field, other_secret_error

# A short secret could be guessed, which would reveal whether a table has a given value.
_SECRET_LENGTH_MIN = 16
_Option = Literal["drop", "hash", "keep", "filter"]
# `FIELD`, or `TOPIC:FIELD` with a name or a pattern, such as `orders.*:user.email`.
_SCOPED = re.compile(r"(?:([A-Za-z0-9._*-]+):)?\s*(.*?)\s*", re.DOTALL)
# Paths in the syntax of other tools. An optional rule with one would never apply.
_FOREIGN_PATH = re.compile(
    r"""  [,*\[]              # a,b   a.*   a[0]
        | ^(\$|__value)?\.    # $.a   __value.a   .a
        | \.(\d+)?(\.|$)      # a.0.b   a..b   a.""",
    re.VERBOSE,
)


class Rule(NamedTuple):
    option: _Option
    # A name or a pattern.
    topics: str
    # The path of a field, or the conditions of a filter.
    text: str
    is_optional: bool

    def applies_to(self, topic: str) -> bool:
        return topic in selected_topics([topic], [self.topics], [])

    @property
    def required_fields(self) -> set[str]:
        """The fields that at least one of its topics must have. Otherwise the rule is probably misspelled."""
        if self.option != "filter":
            return set() if self.is_optional else {self.text}
        fields = [filtered_field(path) for path in FieldFilter(self.text).required_paths]
        return {".".join(names) for names in fields if names and names[0] != "__key"}


def parse_rules(option: _Option, given: str | Sequence[str] | None) -> list[Rule]:
    texts = [given] if isinstance(given, str) else given or []
    if not (isinstance(texts, Sequence) and all(isinstance(text, str) for text in texts)):
        raise MisuseError(f"`{option}` expects a text or a list of texts", arguments={option: None})
    rules = []
    for topics, text in (match.groups() for match in map(_SCOPED.fullmatch, texts) if match):
        if option == "filter":
            FieldFilter(text)  # Checks the syntax.
            rules.append(Rule(option, topics or "*", text, is_optional=False))
        elif path := text.removesuffix("?"):
            require("pyarrow", "lake")
            if path != text and _FOREIGN_PATH.search(path):
                hint = "name one field in each rule, such as `email?`, or `items.email?` inside a list"
                raise MisuseError(f"`{option}` expects a field, got `{text}`", hint=hint, arguments={option: None})
            # A misspelled `keep` leaks nothing, and not every topic has keys or headers.
            is_optional = path != text or option == "keep" or path in (DECODED.key, DECODED.headers)
            rules.append(Rule(option, topics or "*", path, is_optional))
        else:
            raise MisuseError(f"`{option}` needs a field, such as `email` or `shop.*:email`", arguments={option: None})
    if option == "hash" and rules:
        given_secret()  # Fails before anything is read.
    return rules


def rules_of_topic(rules: Sequence[Rule], topic: str) -> tuple[Rules, str | None]:
    """Returns what the table of a topic drops and hashes, and its filter."""

    def texts(option: _Option) -> list[str]:
        return [rule.text for rule in rules if rule.option == option and rule.applies_to(topic)]

    hashed = frozenset(texts("hash"))
    fingerprint = fingerprint_of(given_secret()) if hashed else None
    stored = Rules(frozenset(texts("drop")), hashed, frozenset(texts("keep")), fingerprint)
    return stored, " and ".join(texts("filter")) or None


def given_secret(fingerprint: str | None = None) -> bytes:
    secret = os.environ.get(SECRET_VARIABLE, "")
    if len(secret) < _SECRET_LENGTH_MIN:
        raise MisuseError(
            f"hashing fields needs a secret of at least {_SECRET_LENGTH_MIN} characters in `{SECRET_VARIABLE}`",
            hint="an existing table needs the secret of its first export; for a new one, use `openssl rand -hex 32`",
        )
    if fingerprint not in (None, fingerprint_of(secret.encode())):
        raise other_secret_error()
    return secret.encode()


def digest(secret: bytes, value: bytes) -> str:
    return hmac.digest(secret, value, "sha256").hex()


def fingerprint_of(secret: bytes) -> str:
    return digest(secret, b"\xffheadwater fingerprint")[:16]
