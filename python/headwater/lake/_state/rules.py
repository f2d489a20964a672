"""The fields that a table drops or hashes. `_records/masking.py` applies this to rows."""

from __future__ import annotations

import hmac
import os
from dataclasses import dataclass

from headwater.errors import MisuseError
from headwater.lake._state.document import Document, JsonObject

SECRET_VARIABLE = "HEADWATER_HASH_SECRET"
# Whoever guesses the secret can test whether a table has a given value.
SECRET_LENGTH_MIN = 16


@dataclass(frozen=True)
class Rules:
    """Each field is a path with dots, in which a list stands for its elements."""

    dropped: frozenset[str] = frozenset()
    hashed: frozenset[str] = frozenset()
    # Identifies the secret of the hashes.
    fingerprint: str | None = None

    def __bool__(self) -> bool:
        return bool(self.dropped or self.hashed)

    @property
    def paths(self) -> frozenset[str]:
        return self.dropped | self.hashed

    def with_more(self, given: Rules) -> Rules:
        """Returns both. A table never loses a rule, because a forgotten option must not reveal a field."""
        if self.fingerprint and given.fingerprint not in (None, self.fingerprint):
            raise _other_secret_error()
        return Rules(self.dropped | given.dropped, self.hashed | given.hashed, self.fingerprint or given.fingerprint)

    def secret(self) -> bytes:
        """Returns the secret of this table's hashes, or raises a `MisuseError`."""
        secret = given_secret()
        if fingerprint_of(secret) != self.fingerprint:
            raise _other_secret_error()
        return secret

    def to_json(self) -> JsonObject:
        return {"drop": sorted(self.dropped), "hash": sorted(self.hashed), "fingerprint": self.fingerprint}

    @staticmethod
    def from_json(stored: Document) -> Rules:
        dropped = frozenset(stored.array("drop", str))
        return Rules(dropped, frozenset(stored.array("hash", str)), stored.optional("fingerprint", str))


def covers(rule: str, path: str) -> bool:
    """Returns whether a rule names a field, or one that has it inside."""
    return path == rule or path.startswith(f"{rule}.")


def given_secret() -> bytes:
    secret = os.environ.get(SECRET_VARIABLE, "")
    if len(secret) < SECRET_LENGTH_MIN:
        raise MisuseError(
            f"hashing fields needs a secret of at least {SECRET_LENGTH_MIN} characters in `{SECRET_VARIABLE}`",
            hint="an existing table needs the secret of its first export; for a new one, use `openssl rand -hex 32`",
        )
    return secret.encode()


def digest(secret: bytes, value: bytes) -> str:
    return hmac.digest(secret, value, "sha256").hex()


def fingerprint_of(secret: bytes) -> str:
    return digest(secret, b"\xffheadwater fingerprint")[:16]


def unreachable_error(path: str) -> MisuseError:
    return MisuseError(
        f"`{path}` has objects whose fields are not columns, so a rule cannot reach inside it",
        hint=f"drop all of `{path}`, or name its fields as a `struct` in `value_schema`",
        arguments={"value_schema": None},
    )


def _other_secret_error() -> MisuseError:
    return MisuseError(
        f"the table was hashed with another secret than that in `{SECRET_VARIABLE}`",
        hint="use the secret of its first export, or export to a new table",
    )
