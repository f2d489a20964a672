"""File names that prove who has made the file.

After a crash, no commit lists our unfinished files, and a pattern would also match files of the user. So a name ends
with a hash of its random start and of its place. A renamed copy, or a file from another table, has the wrong hash.
"""

from __future__ import annotations

import hashlib
import os
import secrets
import time


def new_name(place: str) -> str:
    """Returns a unique name for a file in `place`. Later names sort after earlier ones."""
    return _signed(f"{time.time_ns() // 1000}-{secrets.token_hex(6)}", place)


def is_own_name(name: str, place: str) -> bool:
    """Returns whether `new_name` has made this name for `place`."""
    return name == _signed(name.rpartition("-")[0], place)


def new_data_path(table_id: str, folder: str) -> str:
    """Returns the path of a new data file. `folder` is empty or ends with a slash."""
    return f"{folder}part-{new_name(f'{table_id}/{folder}')}.parquet"


def is_own_data_path(table_id: str, path: str) -> bool:
    """Returns whether `new_data_path` has made this path for the table."""
    folder, _, name = path.rpartition("part-")
    return name.endswith(".parquet") and is_own_name(name.removesuffix(".parquet"), f"{table_id}/{folder}")


def _signed(start: str, place: str) -> str:
    return f"{start}-{hashlib.blake2b(os.fsencode(f'{place}/{start}'), digest_size=5).hexdigest()}"
