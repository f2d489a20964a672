"""The owner of an Iceberg or Delta table, who changes it with other libraries while exports write to it."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import deltalake
import pyarrow as pa
import pyarrow.parquet as pq
from headwater import lake
from pyiceberg import manifest
from pyiceberg.catalog import Catalog
from pyiceberg.table import Table

from support.lakes import Lake


class _Owner:
    lake: Lake
    options: dict[str, Any]

    def read(self) -> pa.Table:
        raise NotImplementedError

    def add(self, *values: dict[str, Any], **options: Any) -> lake.Progress:
        """Sends values, and exports the topic."""
        self.lake.send(values)
        return self.lake.export(**self.options, **options)

    def rows(self, *columns: str) -> list[tuple[Any, ...]]:
        return [tuple(row.values()) for row in self.read().sort_by("n").select(columns).to_pylist()]


class IcebergOwner(_Owner):
    def __init__(self, topic: Lake, catalog: Catalog, name: str) -> None:
        self.lake = replace(topic, to=name, format="iceberg")
        self.catalog = catalog
        self.options = {"catalog": catalog}

    def table(self) -> Table:
        return self.catalog.load_table(self.lake.to)

    def create(self, schema: pa.Schema, *partitioning: str, **options: Any) -> None:
        with self.catalog.create_table(self.lake.to, schema, **options).update_spec() as update:
            for name in partitioning:
                update.add_identity(name)

    def read(self) -> pa.Table:
        return self.table().scan().to_arrow()

    def where(self, condition: str) -> list[int]:
        return sorted(self.table().scan(condition).to_arrow()["n"].to_pylist())

    def properties(self) -> dict[str, str]:
        return self.table().properties

    def set_property(self, name: str, value: str) -> None:
        self.table().transaction().set_properties({name: value}).commit_transaction()

    def remove_properties(self) -> None:
        self.table().transaction().remove_properties(*self.properties()).commit_transaction()

    def comment(self, column: str, text: str) -> None:
        self.table().update_schema().update_column(column, doc=text).commit()

    def comment_of(self, column: str) -> str | None:
        return self.table().schema().find_field(column).doc

    def add_column(self, name: str, type: pa.DataType) -> None:
        self.table().update_schema().union_by_name(pa.schema([(name, type)])).commit()

    def drop_column(self, name: str) -> None:
        self.table().update_schema().delete_column(name).commit()

    def append(self, rows: pa.Table) -> None:
        self.table().append(rows)

    def fill(self, column: str, value: str) -> None:
        rows = self.read().drop_columns(column)
        self.table().overwrite(rows.append_column(column, pa.repeat(value, len(rows))))

    def compact(self) -> None:
        self.table().overwrite(self.read())

    def remove_partitioning(self, column: str) -> None:
        self.table().update_spec().remove_field(column).commit()

    def hide_first_row(self, scratch: Path) -> None:
        """Adds a delete file for a table with one data file. pyiceberg only reads such files."""
        table = self.table()
        path = scratch / "deletes.parquet"
        (task,) = table.scan().plan_files()
        pq.write_table(pa.table({"file_path": [task.file.file_path], "pos": [0]}), path)
        about = {"file_path": str(path), "record_count": 1, "file_size_in_bytes": path.stat().st_size}
        about |= {"file_format": manifest.FileFormat.PARQUET, "partition": task.file.partition}
        with (
            patch.object(manifest.ManifestWriterV2, "content", lambda _: manifest.ManifestContent.DELETES),
            table.transaction() as transaction,
            transaction.update_snapshot().fast_append() as snapshot,
        ):
            deletes = manifest.DataFile.from_args(content=manifest.DataFileContent.POSITION_DELETES, **about)
            snapshot.append_data_file(deletes)

    def expire(self) -> None:
        table = self.table()
        old = {each.snapshot_id for each in table.snapshots()} - {each.snapshot_id for each in table.refs().values()}
        table.maintenance.expire_snapshots().by_ids(list(old)).commit()


class DeltaOwner(_Owner):
    """Writes the entries of the log itself where deltalake lacks an operation that Spark has."""

    def __init__(self, topic: Lake) -> None:
        self.lake = replace(topic, format="delta")
        self.options = {}
        self._log = Path(topic.to, "_delta_log")

    def table(self) -> deltalake.DeltaTable:
        return deltalake.DeltaTable(self.lake.to)

    def commit(self, *actions: dict[str, Any]) -> None:
        self._log.mkdir(parents=True, exist_ok=True)
        version = len(list(self._log.glob("*.json")))
        (self._log / f"{version:020}.json").write_text("".join(f"{json.dumps(action)}\n" for action in actions))

    def _metadata(self) -> dict[str, Any]:
        lines = [line for entry in sorted(self._log.glob("*.json")) for line in entry.read_text().splitlines()]
        return [action["metaData"] for action in map(json.loads, lines) if "metaData" in action][-1]

    def create(self, schema: pa.Schema, *partitioning: str) -> None:
        if schema.names:
            deltalake.DeltaTable.create(self.lake.to, schema, partition_by=list(partitioning))
            return
        metadata = {"id": "1", "format": {"provider": "parquet", "options": {}}, "configuration": {}}
        metadata |= {"schemaString": '{"type":"struct","fields":[]}', "partitionColumns": []}
        self.commit({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}, {"metaData": metadata})

    def _query(self, condition: str) -> pa.Table:
        query = deltalake.QueryBuilder().register("t", self.table())
        return pa.table(query.execute(f"SELECT * FROM t WHERE {condition}").read_all())

    def read(self) -> pa.Table:
        return self._query("true").cast(pa.schema(self.table().schema().to_arrow()))

    def where(self, condition: str) -> list[int]:
        return sorted(self._query(condition)["n"].to_pylist())

    def properties(self) -> dict[str, str]:
        return self.table().metadata().configuration

    def set_property(self, name: str, value: str) -> None:
        self.table().alter.set_table_properties({name: value}, raise_if_not_exists=False)

    def remove_properties(self) -> None:
        self.commit({"metaData": self._metadata() | {"configuration": {}}})

    def comment(self, column: str, text: str) -> None:
        self.table().alter.set_column_metadata(column, {"comment": text})

    def comment_of(self, column: str) -> str | None:
        return next(each.metadata.get("comment") for each in self.table().schema().fields if each.name == column)

    def add_column(self, name: str, type: pa.DataType) -> None:
        self.table().alter.add_columns(deltalake.Schema.from_arrow(pa.schema([(name, type)])).fields)

    def drop_column(self, name: str) -> None:
        schema = json.loads(self._metadata()["schemaString"])
        schema["fields"] = [each for each in schema["fields"] if each["name"] != name]
        self.commit({"metaData": self._metadata() | {"schemaString": json.dumps(schema)}})

    def append(self, rows: pa.Table) -> None:
        deltalake.write_deltalake(self.lake.to, rows, mode="append")

    def fill(self, column: str, value: str) -> None:
        self.table().update(new_values={column: value})

    def compact(self) -> None:
        self.table().optimize.compact()

    def remove_partitioning(self, _column: str) -> None:
        """Delta only changes its partitioning together with all files."""
        rows = self.read()
        files = pa.table(self.table().get_add_actions())["path"].to_pylist()
        pq.write_table(rows, path := Path(self.lake.to, "all.parquet"))
        added = {"path": path.name, "size": path.stat().st_size, "stats": json.dumps({"numRecords": len(rows)})}
        self.commit(
            {"metaData": self._metadata() | {"partitionColumns": []}},
            *({"remove": {"path": each, "dataChange": True}} for each in files),
            {"add": added | {"partitionValues": {}, "modificationTime": 0, "dataChange": True}},
        )


Owner = IcebergOwner | DeltaOwner
