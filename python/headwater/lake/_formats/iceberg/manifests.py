"""Writes a snapshot of an Iceberg table with pyiceberg's writers of manifests.

Its own producers of snapshots call each removal an `overwrite`, which stops streams. They also keep the manifests that
only record removals forever, which name the folders of erased rows.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import pyarrow as pa
from pyiceberg import manifest
from pyiceberg.conversions import to_bytes
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import TableProperties
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, Snapshot, SnapshotSummaryCollector, Summary, update_snapshot_summaries
from pyiceberg.typedef import Record
from pyiceberg.utils.bin_packing import ListPacker
from pyiceberg.utils.concurrent import ExecutorFactory
from pyiceberg.utils.properties import property_as_bool

from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.columns import specs_without_source
from headwater.lake._formats.iceberg.own_files import new_manifest_name
from headwater.lake._formats.shared.bounds import footer_bounds
from headwater.lake._tables.files import NewFile


class SnapshotWriter:
    """Writes the files of one snapshot that follows `parent`. `table` has the columns and the partitioning for it.

    Attributes:
        paths: the files that it has begun to write.
        unlisted: those of them that the snapshot does not need, because it has merged them.
    """

    def __init__(self, table: PyIcebergTable, parent: Snapshot | None, sequence_number: int) -> None:
        self.paths: list[str] = []
        self.unlisted: set[str] = set()
        self._table = table
        self._metadata = table.metadata
        self._parent = parent
        self._sequence_number = sequence_number if table.format_version > 1 else 0
        self._id = table.metadata.new_snapshot_id()
        self._compression: Any = table.properties.get(
            TableProperties.WRITE_AVRO_COMPRESSION, TableProperties.WRITE_AVRO_COMPRESSION_DEFAULT
        )

    def write(
        self,
        operation: Operation,
        added: Sequence[manifest.DataFile],
        removed_paths: set[str],
        properties: Mapping[str, str],
    ) -> Snapshot:
        inherited = self._parent.manifests(self._table.io) if self._parent else []
        manifests = [each for each in inherited if each.has_added_files() or each.has_existing_files()]
        removed: list[manifest.ManifestEntry] = []
        if removed_paths:
            manifests, removed = self._without(manifests, removed_paths)
        if added:
            with self._writer(self._metadata.default_spec_id) as writer:
                for file in added:
                    writer.add(manifest.ManifestEntry.from_args(data_file=file))
            manifests.insert(0, writer.to_manifest_file())
        if not removed:
            manifests = self._merged(manifests)

        location = self._location("snap")
        parent_id = self._parent.snapshot_id if self._parent else None
        with manifest.write_manifest_list(
            format_version=self._metadata.format_version,
            output_file=self._table.io.new_output(location),
            snapshot_id=self._id,
            parent_snapshot_id=parent_id,
            sequence_number=self._sequence_number,
            avro_compression=self._compression,
        ) as listing:
            listing.add_manifests(manifests)
        self.unlisted = {*self.paths} - {location, *(each.manifest_path for each in manifests)}
        return Snapshot.model_validate(
            {
                "snapshot-id": self._id,
                "parent-snapshot-id": parent_id,
                "sequence-number": self._sequence_number,
                "manifest-list": location,
                "summary": self._summary(operation, added, [entry.data_file for entry in removed], properties),
                "schema-id": self._metadata.current_schema_id,
            }
        )

    def _without(
        self, manifests: list[manifest.ManifestFile], paths: set[str]
    ) -> tuple[list[manifest.ManifestFile], list[manifest.ManifestEntry]]:
        """Returns the manifests after a removal, and the removed entries.

        These get separate manifests, which the next snapshot leaves out.
        """
        result = []
        removed: dict[int, list[manifest.ManifestEntry]] = defaultdict(list)
        for old, entries in zip(manifests, self._entries(manifests), strict=True):
            kept = [entry for entry in entries if entry.data_file.file_path not in paths]
            if len(kept) == len(entries):
                result.append(old)
                continue
            removed[old.partition_spec_id] += [entry for entry in entries if entry.data_file.file_path in paths]
            if kept:
                result.append(self._rewritten(old.partition_spec_id, kept))
        found = list(chain.from_iterable(removed.values()))
        if paths - {entry.data_file.file_path for entry in found}:
            # Their rows would be in the table twice.
            raise ConflictError
        for spec_id, entries in removed.items():
            with self._writer(spec_id) as writer:
                for entry in entries:
                    writer.delete(entry)
            result.insert(0, writer.to_manifest_file())
        return result, found

    def _merged(self, manifests: list[manifest.ManifestFile]) -> list[manifest.ManifestFile]:
        """Merges small manifests by the rules and with the defaults of Iceberg's Java library."""
        properties = self._metadata.properties
        if not property_as_bool(properties, TableProperties.MANIFEST_MERGE_ENABLED, True):
            return manifests
        size_max = properties.get(
            TableProperties.MANIFEST_TARGET_SIZE_BYTES, TableProperties.MANIFEST_TARGET_SIZE_BYTES_DEFAULT
        )
        count_min = properties.get(
            TableProperties.MANIFEST_MIN_MERGE_COUNT, TableProperties.MANIFEST_MIN_MERGE_COUNT_DEFAULT
        )
        packer: ListPacker[manifest.ManifestFile] = ListPacker(int(size_max), lookback=1, largest_bin_first=False)
        unwritable = specs_without_source(self._metadata)
        by_spec = defaultdict(list)
        fixed = []
        for each in manifests:
            if each.content == manifest.ManifestContent.DATA and each.partition_spec_id not in unwritable:
                by_spec[each.partition_spec_id].append(each)
            else:
                fixed.append(each)
        result = []
        for spec_id, of_spec in by_spec.items():
            for group in packer.pack_end(of_spec, lambda each: each.manifest_length):
                # The newest group still grows, so merging it early would rewrite its entries at every commit.
                if len(group) == 1 or (group[0] is manifests[0] and len(group) < int(count_min)):
                    result += group
                else:
                    result.append(self._rewritten(spec_id, chain.from_iterable(self._entries(group))))
        return result + fixed

    def _entries(self, manifests: list[manifest.ManifestFile]) -> Iterator[list[manifest.ManifestEntry]]:
        return ExecutorFactory.get_or_create().map(lambda each: each.fetch_manifest_entry(self._table.io), manifests)

    def _rewritten(self, spec_id: int, entries: Iterable[manifest.ManifestEntry]) -> manifest.ManifestFile:
        with self._writer(spec_id) as writer:
            for entry in entries:
                if entry.snapshot_id == self._id:
                    writer.add(entry)
                else:
                    writer.existing(entry)
        return writer.to_manifest_file()

    def _writer(self, spec_id: int) -> manifest.ManifestWriter:
        location = self._location("manifest")
        return manifest.write_manifest(
            format_version=self._metadata.format_version,
            spec=self._metadata.specs()[spec_id],
            schema=self._metadata.schema(),
            output_file=self._table.io.new_output(location),
            snapshot_id=self._id,
            avro_compression=self._compression,
        )

    def _location(self, prefix: str) -> str:
        name = new_manifest_name(self._table, prefix)
        self.paths.append(self._table.location_provider().new_metadata_location(name))
        return self.paths[-1]

    def _summary(
        self,
        operation: Operation,
        added: Sequence[manifest.DataFile],
        removed: Sequence[manifest.DataFile],
        properties: Mapping[str, str],
    ) -> Summary:
        schema = self._metadata.schema()
        specs = self._metadata.specs()
        limit = self._metadata.properties.get(
            TableProperties.WRITE_PARTITION_SUMMARY_LIMIT, TableProperties.WRITE_PARTITION_SUMMARY_LIMIT_DEFAULT
        )
        collector = SnapshotSummaryCollector(int(limit))
        for file in added:
            collector.add_file(file, schema, specs[self._metadata.default_spec_id])
        for file in removed:
            collector.remove_file(file, schema, specs[file.spec_id])
        # The totals do not depend on the operation, and pyiceberg rejects `replace`.
        counts = Summary(Operation.OVERWRITE, **collector.build(), **properties)
        totals = update_snapshot_summaries(counts, self._parent.summary if self._parent else None)
        return Summary(operation, **totals.additional_properties)


def manifest_entry(file: NewFile, path: str, columns: pa.Schema, metadata: TableMetadata) -> manifest.DataFile:
    """Returns the entry of a file in a manifest."""
    lows = {}
    highs = {}
    nulls = {}
    for name, (low, high, null_count) in footer_bounds(file, columns).items():
        column: Any = metadata.schema().find_field(name)
        lows[column.field_id] = to_bytes(column.field_type, low)
        highs[column.field_id] = to_bytes(column.field_type, high)
        nulls[column.field_id] = null_count
    return manifest.DataFile.from_args(
        content=manifest.DataFileContent.DATA,
        file_path=path,
        file_format=manifest.FileFormat.PARQUET,
        partition=Record(*file.place.partition),
        record_count=file.rows,
        file_size_in_bytes=file.size,
        value_counts=dict.fromkeys(nulls, file.rows),
        null_value_counts=nulls,
        lower_bounds=lows,
        upper_bounds=highs,
        spec_id=metadata.default_spec_id,
    )
