"""Damages the files of a broker as a disk does."""

from __future__ import annotations

from pathlib import Path


def overwrite(partition: Path, old: bytes, new: bytes) -> None:
    """Replaces bytes in place, in the one segment of a partition's folder that has them."""
    (segment,) = (path for path in partition.glob("*.log") if old in path.read_bytes())
    with segment.open("r+b") as file:
        file.seek(file.read().index(old))
        file.write(new)
