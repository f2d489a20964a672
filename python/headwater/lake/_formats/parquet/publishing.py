"""Shows a commit to the readers of a Parquet directory: names its staged files, and deletes those that it replaces.

The manifest and the remaining staged files say what is left to do, so any writer can continue after a kill.

On a local disk, the files of a folder are replaced in one atomic exchange. Elsewhere, and for rows that move between
folders, it takes several steps, between which readers would miss rows or get them twice. Until the last step, each such
folder has a barrier: a file `unfinished-commit-7.parquet` that is not Parquet, so that a query fails instead.
"""

from __future__ import annotations

import re
from collections import defaultdict
from dataclasses import dataclass, field
from posixpath import dirname

from headwater.lake._formats.parquet.manifest import STAGED, Manifest
from headwater.lake._stores.file_names import is_own_name
from headwater.lake._stores.store import Store

BARRIER = re.compile(r"(?:[^/]+=[^/]+/)+unfinished-commit-([0-9]+)\.parquet")
BARRIER_TEXT = b"An export is replacing the files of this folder. If it was killed, run it again.\n"


@dataclass(frozen=True)
class _Replacement:
    """What remains to be done in a folder whose files a commit replaces."""

    # The staged files, by the paths that they get.
    staged: dict[str, str] = field(default_factory=dict)
    # The old files that the table no longer lists, and those whose path a staged file takes.
    deleted: set[str] = field(default_factory=set)
    overwritten: set[str] = field(default_factory=set)


def staged_files(store: Store, commit_max: int) -> set[str]:
    """Returns the staged files up to a commit. Later ones belong to a commit that another writer is preparing."""
    found = set()
    for entry in store.names(STAGED):
        number, _, name = entry.partition("-")
        if is_own_name(name, f"{STAGED}/{number}") and int(number) <= commit_max:
            found.add(f"{STAGED}/{entry}")
    return found


def publish(store: Store, manifest: Manifest, staged: set[str], *, searches_barriers: bool) -> None:
    """Completes the newest commit, and deletes the other `staged` files, which rejected commits have left.

    With `searches_barriers`, it also lists the whole table to remove the barriers of earlier commits.
    """
    replacements, additions = _remaining_work(store, manifest, staged)
    if manifest.moves_rows and len(replacements) > 1:
        for folder in replacements:
            store.write(_barrier(folder, manifest), BARRIER_TEXT)
    # Readers take the columns from the first file, so replace that file last. Add new records after it,
    # because otherwise DuckDB would round their values to the old types.
    for folder in sorted(replacements, reverse=True):
        _replace_files(store, manifest, folder, replacements[folder])
        store.delete_if_empty(folder)
    if additions:
        store.move(additions)
    _remove_barriers(store, manifest, store.paths() if searches_barriers else set())
    for path in staged:
        store.delete(path)


def _remaining_work(
    store: Store, manifest: Manifest, staged: set[str]
) -> tuple[dict[str, _Replacement], dict[str, str]]:
    """Returns the replacements by folder, and the staged files that are only added, by the paths that they get."""
    replaced = set(manifest.replaced)
    deleted = replaced - manifest.files.keys()
    replacements: dict[str, _Replacement] = defaultdict(_Replacement)
    additions = {}
    for path, source in manifest.staged.items():
        if source not in staged:
            continue
        if deleted or path in replaced:
            replacements[dirname(path)].staged[path] = source
        else:
            additions[path] = source
    # If a folder only loses files, no staged file shows whether it is done.
    for folder in set(map(dirname, deleted)) - set(map(dirname, manifest.staged)):
        if any(f"{folder}/{name}" in deleted for name in store.names(folder)):
            replacements[folder] = _Replacement()
    for path in replaced:
        if work := replacements.get(dirname(path)):
            (work.deleted if path in deleted else work.overwritten).add(path)
    return replacements, additions


def _replace_files(store: Store, manifest: Manifest, folder: str, work: _Replacement) -> None:
    if (work.deleted or work.overwritten) and store.try_exchange(folder, work.staged, work.deleted):
        return
    if work.deleted:
        store.write(_barrier(folder, manifest), BARRIER_TEXT)
    for path in work.deleted:
        store.delete(path)
    for path in sorted(work.staged, reverse=True):
        store.move({path: work.staged[path]})


def _barrier(folder: str, manifest: Manifest) -> str:
    return f"{folder}/unfinished-commit-{manifest.commit}.parquet"


def _remove_barriers(store: Store, manifest: Manifest, listed: set[str]) -> None:
    """Removes the barriers of a completed commit, and those of earlier commits among the `listed` paths."""
    changed = [*manifest.replaced, *manifest.staged] if manifest.replaced else []
    for path in sorted(listed | {_barrier(dirname(path), manifest) for path in changed}):
        found = BARRIER.fullmatch(path)
        if found and int(found[1]) <= manifest.commit and store.read(path) == BARRIER_TEXT:
            store.delete(path)
            store.delete_if_empty(dirname(path))
