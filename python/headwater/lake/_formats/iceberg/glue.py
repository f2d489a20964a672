"""What an export must know about AWS Glue, through its own API or its REST endpoint."""

from __future__ import annotations

import copy
from typing import Any, cast

from pyiceberg.catalog import Catalog

from headwater.errors import ConfigError


def is_glue(catalog: Catalog) -> bool:
    return hasattr(catalog, "glue") or catalog.properties.get("rest.signing-name") == "glue"


def for_commits(catalog: Catalog) -> Catalog:
    """Returns a `GlueCatalog` with a `_CarefulClient`, and any other catalog unchanged."""
    if not hasattr(catalog, "glue"):
        return catalog
    adjusted: Any = copy.copy(catalog)
    adjusted.glue = _CarefulClient(catalog.glue)
    return cast("Catalog", adjusted)


class _CarefulClient:
    """Wraps boto3's client of Glue, and changes two of the requests that pyiceberg makes at each commit."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def update_table(self, **request: Any) -> Any:
        """Keeps the comments, the description and the owner, which only Glue stores and pyiceberg would erase.

        The `VersionId` of the request makes Glue reject it if they change meanwhile.
        """
        new = request["TableInput"]
        old = self._client.get_table(DatabaseName=request["DatabaseName"], Name=new["Name"])["Table"]
        comments = {each["Name"].lower(): each.get("Comment") for each in old["StorageDescriptor"].get("Columns", ())}
        for column in new["StorageDescriptor"]["Columns"]:
            if comment := comments.get(column["Name"].lower()):
                column.setdefault("Comment", comment)
        kept = {name: old[name] for name in ("Description", "Owner") if old.get(name)}
        return self._client.update_table(**request | {"TableInput": kept | new})

    def get_database(self, **request: Any) -> Any:
        """Describes a database that the user may not read as an ordinary one. pyiceberg looks for S3 Tables here."""
        try:
            return self._client.get_database(**request)
        except Exception as error:
            if "AccessDenied" not in str(error):
                raise
        return {"Database": {"Name": request["Name"]}}


def check_new_namespace(catalog: Catalog, name: str) -> None:
    """Raises a `ConfigError` if the table would have no location in a namespace that the export creates."""
    # At the REST endpoint, `warehouse` names the catalog. The catalog of S3 Tables chooses the locations.
    warehouse = catalog.properties.get("warehouse", "")
    if is_glue(catalog) and "://" not in warehouse and "s3tablescatalog" not in warehouse:
        raise ConfigError(
            f"Glue has no database for the table `{name}`",
            hint=f"check the name, or create the database with a location: {glue_command('create', name)}",
        ) from None


def glue_command(verb: str, name: str) -> str:
    database = ".".join(Catalog.namespace_from(name))
    option = f" --name {database}" if verb == "update" else ""
    return f"`aws glue {verb}-database{option} --database-input Name={database},LocationUri=s3://BUCKET/PREFIX`"
