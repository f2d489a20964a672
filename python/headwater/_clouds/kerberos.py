"""The SASL mechanism GSSAPI (RFC 4752), with the Kerberos library of the system through the package `gssapi`.

Rust calls this on background threads. Exports, jobs and Spark create new clients while they run, so the clients of a
process share the `Tickets` of an identity, and with them the knowledge that it has worked. From then on a missing
ticket or an unreachable KDC is retriable, like a broker that is down.
"""

from __future__ import annotations

import os
import secrets
import shutil
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from headwater._process.extras import require
from headwater.errors import AuthenticationError, ConfigError, MissingLibraryError

# The first byte of the last two messages has the security layers. Kafka uses none, and leaves encryption to TLS.
_NO_LAYER = 1
_IDENTITIES_MAX = 256
_KINIT_SECONDS_MAX = 60
_LOG_IN = "run `kinit`, or set `sasl.kerberos.keytab` and `sasl.kerberos.principal`"
_VARIABLES = ("KRB5CCNAME", "KRB5_CLIENT_KTNAME", "KRB5_CONFIG")

# The errors of MIT Kerberos and Heimdal, counted from the first. Those below 128 are in RFC 4120, section 7.5.9.
_FIRST_ERROR = 2529638912
_UNKNOWN_SERVICE = 7
_EXPIRED = 32
_WRONG_CLOCK = (33, 37, 148)
_NO_KDC = (29, 154, 156, 220)
_NO_TICKET = (141, 195)


def require_library() -> Any:
    """Imports and returns `gssapi`.

    Raises:
        MissingLibraryError: it is missing, or the Kerberos library that it needs.
    """
    try:
        return require("gssapi", "kerberos")
    except MissingLibraryError as error:
        if sys.platform != "linux":
            raise
        hint = f"install a C compiler and `libkrb5-dev` or `krb5-devel`, and run `{error.hint}`"
        raise error.reworded(hint=hint) from error.__cause__
    except (ImportError, OSError) as error:
        raise MissingLibraryError(
            f"the package `gssapi` cannot load the Kerberos library: {error}", hint="install MIT Kerberos"
        ) from error


class Tickets:
    """The tickets of one identity: from a keytab, or in a ticket cache."""

    def __init__(self, principal: str | None, keytab: str | None, cache: str | None) -> None:
        self._gssapi = require_library()
        self._principal = principal
        self._keytab = keytab
        self._cache = _private_cache() if keytab else cache
        # The library empties a cache before it stores a new ticket, which another login must not see.
        self._lock = threading.Lock()
        self._renewer: threading.Thread | None = None
        self.has_worked = False

    def begin(self, service: str) -> tuple[Any, bytes]:
        """Returns a security context for `service@host`, and its first message. May ask the KDC."""
        gssapi = self._gssapi
        flags = [gssapi.RequirementFlag.mutual_authentication, gssapi.RequirementFlag.integrity]
        with self._lock:
            context = gssapi.SecurityContext(
                name=gssapi.Name(service, gssapi.NameType.hostbased_service),
                creds=self._credentials(),
                mech=gssapi.MechType.kerberos,
                flags=flags,
                usage="initiate",
            )
            message: bytes = context.step()
            self._keep_renewed()
        return context, message

    def _credentials(self) -> Any:
        try:
            return self._acquire()
        except self._gssapi.exceptions.GSSError as error:
            if not self._keytab or not self._has_expired(error):
                raise
        # After a failed renewal, the library keeps its old ticket for a while, and hides why it has no new one.
        self._cache = _private_cache()
        return self._acquire()

    def _acquire(self) -> Any:
        """Returns valid credentials. With a keytab, the library gets a new ticket after half of the last one's time."""
        gssapi = self._gssapi
        name = self._principal and gssapi.Name(self._principal, gssapi.NameType.kerberos_principal)
        store = {key: value for key, value in (("client_keytab", self._keytab), ("ccache", self._cache)) if value}
        found = gssapi.Credentials(name=name, usage="initiate", mechs=[gssapi.MechType.kerberos], store=store or None)
        # This raises the error for an expired ticket.
        found.inquire()
        return found

    def _keep_renewed(self) -> None:
        if not self._keytab and not (self._renewer and self._renewer.is_alive()) and (kinit := shutil.which("kinit")):
            self._renewer = threading.Thread(target=self._renew, args=(kinit,), name="headwater-kinit", daemon=True)
            self._renewer.start()

    def _renew(self, kinit: str) -> None:
        """Runs `kinit -R` as Kafka's clients do, until the ticket expires. GSSAPI has no call that renews one."""
        command = [kinit, "-R"]
        command += ["-c", self._cache] if self._cache else []
        command += ["--", self._principal] if self._principal else []
        variables = dict(os.environ)
        with suppress(self._gssapi.exceptions.GSSError, OSError):
            while seconds := self._acquire().lifetime:
                time.sleep(max(seconds / 2, 1))
                with suppress(subprocess.TimeoutExpired):
                    subprocess.run(
                        command, input=b"", capture_output=True, env=variables, timeout=_KINIT_SECONDS_MAX, check=False
                    )

    def _has_expired(self, error: Any) -> bool:
        return isinstance(error, self._gssapi.exceptions.ExpiredCredentialsError) or _code(error) == _EXPIRED

    def explain(self, error: Any, service: str, is_retried: bool) -> AuthenticationError:
        """Returns the error for a `GSSError`. One that can pass is retriable if the identity `is_retried`."""
        code = _code(error)
        detail = f" ({'; '.join(error.get_all_statuses(error.min_code or error.maj_code, not error.min_code))})"
        is_missing = isinstance(error, self._gssapi.exceptions.MissingCredentialsError) or code in _NO_TICKET
        can_pass = False
        if code == _UNKNOWN_SERVICE:
            problem = f"the KDC does not know the service `{service.replace('@', '/')}`"
            hint = "check `sasl.kerberos.service.name`, and use the host names that the brokers' principals have"
        elif code in _WRONG_CLOCK:
            problem = "the clocks of this machine and of the KDC differ"
            hint = "synchronize them, for example with NTP"
        elif code in _NO_KDC:
            problem = "cannot reach the KDC"
            hint = "check the network, and the realm in `/etc/krb5.conf` or in the file that `KRB5_CONFIG` names"
            can_pass = True
        elif self._has_expired(error):
            problem = "the Kerberos ticket has expired"
            # The library says "Success".
            detail = ""
            hint = "check the clock of this machine" if self._keytab else _LOG_IN
            can_pass = True
        elif self._keytab and code in _NO_TICKET:
            problem = f"the keytab `{self._keytab}` has no key for `{self._principal or 'any principal'}`"
            # The library only complains about our empty cache.
            detail = ""
            hint = "`klist -k` lists its principals"
        elif self._keytab:
            problem = f"no Kerberos ticket from the keytab `{self._keytab}`"
            hint = "check that the principal exists, and that its key is current"
        elif is_missing:
            problem = "there is no Kerberos ticket"
            hint = _LOG_IN
            can_pass = True
        else:
            problem = "the Kerberos login failed"
            hint = "check the ticket with `klist`; the variable `KRB5_TRACE=/dev/stderr` shows each step"
        return AuthenticationError(problem + detail, retriable=can_pass and is_retried, hint=hint)


def _code(error: Any) -> int:
    return int(error.min_code) - _FIRST_ERROR


def _private_cache() -> str:
    """Returns the name of a new cache in memory, so that a keytab never replaces the user's own tickets."""
    return f"MEMORY:headwater-{secrets.token_hex(8)}"


@lru_cache(_IDENTITIES_MAX)
def _shared(principal: str | None, keytab: str | None, cache: str | None, _surroundings: object) -> Tickets:
    return Tickets(principal, keytab, cache)


class Exchange:
    """One login at a broker."""

    def __init__(self, tickets: Tickets, service: str, retries_first: bool) -> None:
        self._tickets = tickets
        self._service = service
        self._retries_first = retries_first
        self._context: Any = None

    def step(self, answer: bytes) -> tuple[bytes, bool]:
        """Takes the broker's answer, which is empty at first. Returns the next message, and whether it is the last.

        Raises:
            AuthenticationError: the login cannot continue.
        """
        try:
            return self._step(answer)
        except require_library().exceptions.GSSError as error:
            raise self._tickets.explain(error, self._service, self._retries_first or self._tickets.has_worked) from None

    def _step(self, answer: bytes) -> tuple[bytes, bool]:
        if self._context is None:
            self._context, message = self._tickets.begin(self._service)
            return message, False
        if not self._context.complete:
            return self._context.step(answer) or b"", False
        offer = self._context.unwrap(answer).message
        if len(offer) != 4 or not offer[0] & _NO_LAYER:
            raise AuthenticationError("it requires a security layer of GSSAPI, which Kafka's protocol does not have")
        self._tickets.has_worked = True
        return self._context.wrap(bytes([_NO_LAYER, 0, 0, 0]), encrypt=False).message, True


class Login:
    """The Kerberos settings of a client. It has not looked for a ticket yet.

    Raises:
        ConfigError: the keytab or the cache cannot be used.
        MissingLibraryError: a library is missing.
    """

    def __init__(self, principal: str | None, keytab: str | None, cache: str | None, retries_first: bool) -> None:
        if (keytab or cache) and not hasattr(require_library().raw, "acquire_cred_from"):
            raise ConfigError(
                "the Kerberos library of this system only uses its default ticket cache",
                hint="remove the keytab or the cache from the settings, and run `kinit`",
            )
        if keytab:
            path = Path(keytab.removeprefix("FILE:")).absolute()
            try:
                path.open("rb").close()
            except OSError as error:
                raise ConfigError(f"cannot read the keytab `{path}`: {error.strerror}") from None
            keytab = str(path)
        # A forked child needs new tickets, because it lacks the threads that renew them or hold their lock.
        self._tickets = _shared(principal, keytab, cache, (os.getpid(), *map(os.environ.get, _VARIABLES)))
        self._retries_first = retries_first

    def exchange(self, service: str) -> Exchange:
        """Starts a login at `service@host`."""
        return Exchange(self._tickets, service, self._retries_first)
