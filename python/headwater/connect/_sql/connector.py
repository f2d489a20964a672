"""The settings that connectors of databases share, and the connection that they describe."""

from __future__ import annotations

import os
import re
import socket
import sqlite3
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote

from headwater._runtime.redaction import rewritten
from headwater.connect._connector import Connector
from headwater.connect._sql.database import Database
from headwater.connect._sql.postgres import Postgres
from headwater.connect._sql.sqlite import Sqlite

_SQLITE = "sqlite:///"


@dataclass(kw_only=True)
class DatabaseConnector(Connector):
    """The settings that connectors of databases share."""

    url: str = field(repr=False)
    password: str | None = field(default=None, repr=False)

    def identity(self) -> dict[str, Any]:
        found = super().identity()
        if self.url.startswith(_SQLITE):
            return found | {"url": Path(self.url.removeprefix(_SQLITE)).resolve()}
        return found | {"url": _address(self.url)}

    def _make_paths_absolute(self) -> None:
        if self.url.startswith(_SQLITE):
            self.url = rewritten(self.url, f"{_SQLITE}{Path(self.url.removeprefix(_SQLITE)).absolute()}")

    def _storage(self) -> object:
        if self.url.startswith(_SQLITE):
            return super()._storage()
        # Besides `localhost`, a name such as `db` can mean another server on each machine. Standbys have the same id.
        with closing(Postgres(self.url, self.password)) as database:
            if database.value("select has_function_privilege(to_regproc('pg_control_system'), 'execute')"):
                return database.value("select system_identifier from pg_control_system()")
        return super()._storage() or socket.gethostname()

    def _connect(self, *, create: bool = False) -> Database:
        if self.url.startswith(_SQLITE):
            return Sqlite(Path(self.url.removeprefix(_SQLITE)), create)
        return Postgres(self.url, self.password)

    def _is_new_file(self) -> bool:
        path = Path(self.url.removeprefix(_SQLITE))
        return self.url.startswith(_SQLITE) and path.parent.is_dir() and not path.exists()

    def is_temporary(self, error: Exception) -> bool:
        if isinstance(error, sqlite3.OperationalError):
            return any(word in str(error) for word in ("is locked", "disk"))
        if hasattr(error, "pgcode"):
            # An error without a code means that the connection failed. The codes mean, in this order: a connection
            # error, read-only after a failover, a deadlock, no resources, an object in use, a lock timeout, a shutdown.
            return error.pgcode is None or error.pgcode.startswith(("08", "25006", "40", "53", "55006", "55P03", "57"))
        return super().is_temporary(error)


def _address(url: str) -> list[str | None]:
    """Returns the parts of a PostgreSQL URL that select the data, with the defaults that libpq takes."""
    login = r"(?:(?P<user>[^:/]*)[^/]*@)?"
    place = r"(?P<host>[^/?]*?)(?::(?P<port>\d+))?(?:/(?P<dbname>[^?]*))?"
    found = re.fullmatch(rf"\w+://{login}{place}(?:\?(?P<query>.*))?", url)
    if not found:
        return []
    variables = {"host": "PGHOST", "port": "PGPORT", "dbname": "PGDATABASE", "user": "PGUSER", "service": "PGSERVICE"}
    parts = {name: os.environ.get(variable, "") for name, variable in variables.items()}
    parts |= {name: unquote(text) for name, text in found.groupdict().items() if text}
    parts |= parse_qsl(found["query"] or "")
    host = (parts.get("hostaddr") or parts["host"]).lower().replace("localhost", "127.0.0.1")
    schemas = re.findall(r"search_path=\S+", parts.get("options", ""))
    return [host, parts["port"] or "5432", parts["dbname"] or parts["user"], parts["service"], *schemas]
