"""Handlers of the admin calls for the SCRAM credentials of users."""

import hashlib
import os
from collections.abc import Iterable
from enum import IntEnum
from typing import Any

from headwater.kafka import errors
from headwater.kafka.admin.results import call_each
from headwater.kafka.client import Client
from headwater.kafka.structs import parse_enum

_SALT_BYTES = 24


class ScramMechanism(IntEnum):
    """The hash function of SCRAM."""

    UNKNOWN = 0
    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2

    @property
    def hash_name(self) -> str:
        """Its name in `hashlib`."""
        return {1: "sha256", 2: "sha512"}[self]


class UserScramCredentialDeletion:
    """Deletes the credential of a user for one mechanism."""

    def __init__(self, user: str, mechanism: ScramMechanism | int | str) -> None:
        self.user = user
        self.mechanism = parse_enum(ScramMechanism, mechanism)

    def __repr__(self) -> str:
        return f"UserScramCredentialDeletion({self.user}, {self.mechanism.name})"


class UserScramCredentialUpsertion:
    """Sets the password of a user for one mechanism."""

    DEFAULT_ITERATIONS = 4096

    def __init__(
        self,
        user: str,
        mechanism: ScramMechanism | int | str,
        password: str | bytes,
        iterations: int | None = None,
        salt: bytes | None = None,
    ) -> None:
        self.user = user
        self.mechanism = parse_enum(ScramMechanism, mechanism)
        if self.mechanism == ScramMechanism.UNKNOWN:
            raise errors.IllegalArgumentError("mechanism expects SCRAM_SHA_256 or SCRAM_SHA_512, got UNKNOWN")
        self.iterations = self.DEFAULT_ITERATIONS if iterations is None else iterations
        self.salt = os.urandom(_SALT_BYTES) if salt is None else salt
        self._password = password.encode() if isinstance(password, str) else bytes(password)

    @property
    def salted_password(self) -> bytes:
        """What the broker receives instead of the password."""
        return hashlib.pbkdf2_hmac(self.mechanism.hash_name, self._password, self.salt, self.iterations)

    def __repr__(self) -> str:
        return f"UserScramCredentialUpsertion({self.user}, {self.mechanism.name}, iterations={self.iterations})"


def alter_user_scram_credentials(
    self: Client, alterations: Iterable[UserScramCredentialDeletion | UserScramCredentialUpsertion]
) -> dict[str, str | None]:
    """Returns an error message or None for each user. Unlike kafka-python, accepts several changes of one user."""
    by_user: dict[str, list[Any]] = {}
    for one in alterations:
        if not isinstance(one, UserScramCredentialDeletion | UserScramCredentialUpsertion):
            expected = "UserScramCredentialDeletion or UserScramCredentialUpsertion"
            raise errors.IllegalArgumentError(f"alterations expects {expected}, got {type(one).__name__}")
        by_user.setdefault(one.user, []).append(one)

    def alter(user: str) -> None:
        for one in by_user[user]:
            mechanism = one.mechanism.name.replace("_", "-")
            if isinstance(one, UserScramCredentialDeletion):
                self._admin.delete_scram_credentials(user, mechanisms=mechanism)
            else:
                self._admin.set_scram_credentials(
                    user, one._password, mechanisms=mechanism, iterations=one.iterations, salt=one.salt
                )

    return {one.item: one.message for one in call_each(alter, by_user)}


def describe_user_scram_credentials(self: Client, users: Iterable[str] | None = None) -> dict[str, dict[str, Any]]:
    """Returns `error` and `credential_infos` by user; by default of all users."""

    def described(credentials: dict[str, int], error: str | None = None) -> dict[str, Any]:
        infos = [{"mechanism": parse_enum(ScramMechanism, name), "iterations": n} for name, n in credentials.items()]
        return {"error": error, "credential_infos": infos}

    def of_user(user: str) -> dict[str, int]:
        return self._admin.describe_scram_credentials(user)[user]

    if outcomes := call_each(of_user, users or (), codes=["RESOURCE_NOT_FOUND"]):
        return {one.item: described(one.value or {}, one.message) for one in outcomes}
    return {user: described(credentials) for user, credentials in self._admin.describe_scram_credentials().items()}
