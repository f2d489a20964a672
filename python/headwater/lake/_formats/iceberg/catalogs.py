"""Uses an Iceberg catalog with the fewest rights and features, and reports its errors without its secrets.

An export to an existing table only loads it and commits to it. Other requests follow from a rejection: the table is
created if it is missing, its namespace if the catalog reports that as missing, and a location is named if the catalog
wants one. Glue gives a new namespace no location, so none is created there unless the settings have one for the table.
Staged creation is never used, because several catalogs lack it. A new table is empty until its first commit.
"""

from __future__ import annotations

import copy
import re
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, cast

import pydantic
import requests
from pyiceberg import catalog as catalogs
from pyiceberg import exceptions
from pyiceberg.catalog import Catalog
from pyiceberg.utils.config import Config

from headwater._runtime.redaction import Redactor, secrets_in
from headwater._runtime.waits import waiting
from headwater.errors import ConfigError, HeadwaterError, MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.files import with_own_files
from headwater.lake._formats.iceberg.glue import check_new_namespace, glue_command, is_glue
from headwater.lake._stores.store import SLOW_SECONDS, StorageOptions

OUTAGES = (
    exceptions.CommitStateUnknownException,
    exceptions.ServerError,
    exceptions.ServiceUnavailableError,
    exceptions.WaitingForLockException,
    requests.ConnectionError,
    requests.Timeout,
    requests.exceptions.ChunkedEncodingError,
    ConnectionError,
    TimeoutError,
)
# botocore, SQLAlchemy and Thrift are optional, and pyarrow reports the errors of S3 only as text.
OUTAGE_TEXT = re.compile(
    r"NETWORK_CONNECTION|SLOW_DOWN|ExpiredToken|Throttling|InternalService|ServiceUnavailable|OperationTimeout"
    r"|EndpointConnectionError|ConnectionClosedError|(Connect|Read)TimeoutError|TTransportException|database is locked"
    r"|Connection refused|server closed the connection"
)
DENIALS = (exceptions.ForbiddenError, PermissionError)
LOGIN_ERRORS = (exceptions.UnauthorizedError, exceptions.AuthorizationExpiredError, exceptions.OAuthError)
# Signatures in the URL of a file, and logins in a quoted header.
SECRETS_IN_TEXT = re.compile(r"((?:sig|Signature|Credential|Token)=|Bearer |Basic )[^&\s'\"]+")
SECRET_PART_LENGTH_MIN = 4

# The tables of many topics would create their namespace at the same time, which a SQL catalog reports as an error.
_creating = threading.Lock()


@contextmanager
def catalog_errors(action: str, *settings: Mapping[str, Any], denied: str | None = None) -> Iterator[None]:
    """Converts the errors of pyiceberg and of its libraries. `denied` is the hint if a right is missing."""
    try:
        with waiting(f"a request to {action}", after=SLOW_SECONDS):
            yield
    except HeadwaterError:
        raise
    except exceptions.CommitFailedException:
        raise ConflictError from None
    except Exception as error:
        hint = denied if _is_denial(error) else None
        if isinstance(error, LOGIN_ERRORS):
            hint = "check the login in the settings of the catalog"
        message = f"cannot {action}: {_described(error, settings)}"
        raise StorageError(message, retriable=_is_outage(error), hint=hint) from None


def _is_denial(error: Exception) -> bool:
    return isinstance(error, DENIALS) or bool(re.search("AccessDenied|ACCESS_DENIED", str(error)))


def _is_outage(error: Exception) -> bool:
    if isinstance(error, requests.exceptions.SSLError):
        return False
    response = getattr(error.__cause__, "response", None)
    status = getattr(response, "status_code", None)
    return isinstance(error, OUTAGES) or status in (408, 429) or bool(OUTAGE_TEXT.search(f"{type(error)} {error}"))


def _described(error: Exception, settings: tuple[Mapping[str, Any], ...]) -> str:
    if isinstance(error, pydantic.ValidationError):
        # Its text quotes the response, which can have credentials.
        first = error.errors()[0]
        return f"unexpected response: {first['msg']} at `{'.'.join(map(str, first['loc']))}`"
    # A server may quote the request, whose token is in no setting.
    request = getattr(error.__cause__, "request", None)
    whole = list(secrets_in([*settings, dict(getattr(request, "headers", {}))]))
    for each in settings:
        whole += [str(value) for name, value in each.items() if name.startswith("header.")]
    parts = []
    for secret in whole:
        parts += [part for part in re.split("[ :;&]", secret) if len(part) >= SECRET_PART_LENGTH_MIN]
    redact = Redactor({"secrets": [*whole, *parts]})
    text = redact(str(error) or type(error).__name__)
    return SECRETS_IN_TEXT.sub(r"\1***", text)


def open_catalog(given: object, storage_options: StorageOptions) -> Catalog:
    """Returns a catalog that the export may adjust."""
    if isinstance(given, Catalog):
        catalog = copy.copy(given)
    elif isinstance(given, str) and not re.search("[:/@=]", given):
        settings = Config().get_catalog_config(given) or {}
        if not settings:
            raise ConfigError(
                f"the Iceberg catalog `{given}` has no settings",
                hint=f"describe it in `~/.pyiceberg.yaml`, or set PYICEBERG_CATALOG__{given.upper()}__URI",
            )
        try:
            with catalog_errors(f"load the Iceberg catalog `{given}`", settings):
                catalog = catalogs.load_catalog(given, **cast("dict[str, Any]", settings))
        except StorageError as error:
            if isinstance(error.__context__, ValueError | exceptions.NotInstalledError):
                raise ConfigError(error.message) from None
            raise
    else:
        # A URL or a dict may contain credentials.
        raise MisuseError(
            "`catalog` expects a pyiceberg `Catalog`, or the name of one",
            hint="put its settings into `.pyiceberg.yaml`, or pass the result of `pyiceberg.catalog.load_catalog`",
            arguments={"catalog": None},
        )
    catalog.properties = with_own_files(catalog.properties, storage_options)
    return catalog


def table_names(catalog: Catalog, namespace: str) -> list[str]:
    """Returns the tables of a namespace, without its name. A missing namespace has none."""
    if "/" in namespace:
        raise MisuseError("with a catalog, `lake` expects `NAMESPACE` or `NAMESPACE.TABLE`", arguments={"lake": None})
    hint = "ask for the right to list them, or name one table"
    with (
        catalog_errors(f"list the tables of `{namespace}`", catalog.properties, denied=hint),
        suppress(exceptions.NoSuchNamespaceError),
    ):
        return [Catalog.table_name_from(identifier) for identifier in catalog.list_tables(namespace)]
    return []


def create_table(catalog: Catalog, name: str, **definition: Any) -> None:
    """Creates an empty table, unless the name is taken."""
    namespace = Catalog.namespace_from(name)
    hint = "ask for the right to create tables in this namespace, or let its owner create the empty table"
    with (
        _creating,
        catalog_errors(f"create the table `{name}`", catalog.properties, denied=hint),
        suppress(exceptions.TableAlreadyExistsError),
    ):
        try:
            _create_with_location(catalog, name, definition)
        except exceptions.NoSuchNamespaceError:
            check_new_namespace(catalog, name)
            hint = "check the name, or let an administrator create the namespace"
            with (
                catalog_errors(
                    f"create the missing namespace `{'.'.join(namespace)}`", catalog.properties, denied=hint
                ),
                suppress(exceptions.NamespaceAlreadyExistsError),
            ):
                catalog.create_namespace(namespace)
            _create_with_location(catalog, name, definition)


def _create_with_location(catalog: Catalog, name: str, definition: dict[str, Any]) -> None:
    try:
        catalog.create_table(name, **definition)
    except (exceptions.BadRequestError, ValueError) as error:
        if isinstance(error, pydantic.ValidationError) or "location" not in str(error).lower():
            raise
        # Glue's REST endpoint chooses no location.
        properties = catalog.load_namespace_properties(Catalog.namespace_from(name))
        parent = properties.get("location") or properties.get("LocationUri")
        if not parent:
            how = f" with {glue_command('update', name)}" if is_glue(catalog) else ""
            raise ConfigError(
                f"the catalog has no location for the table `{name}`: {_described(error, (catalog.properties,))}",
                hint=f"add a `location` to its existing namespace{how}, or create the empty table yourself",
            ) from None
        catalog.create_table(name, location=f"{parent.rstrip('/')}/{Catalog.table_name_from(name)}", **definition)
