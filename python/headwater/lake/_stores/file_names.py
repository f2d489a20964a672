"""File names that prove that an export has created the file.

After a crash, no commit lists our unfinished files, and a pattern would also match files of the user. So a name ends
with a hash of its random prefix and of its location. A renamed copy, or a file from another table, has the wrong hash.
"""

from __future__ import annotations

import hashlib
import os
import secrets
import time


def new_name(location: str) -> str:
    """Returns a unique name for a file in `location`. Later names sort after earlier ones."""
    return _signed(f"{time.time_ns() // 1000}-{secrets.token_hex(6)}", location)


def is_own_name(name: str, location: str) -> bool:
    """Returns whether `new_name` has made this name for `location`."""
    return name == _signed(name.rpartition("-")[0], location)


def new_data_path(table_id: str, folder: str) -> str:
    """Returns the path of a new data file. `folder` is empty or ends with a slash."""
    return f"{folder}part-{new_name(f'{table_id}/{folder}')}.parquet"


def is_own_data_path(table_id: str, path: str) -> bool:
    """Returns whether `new_data_path` has made this path for the table."""
    folder, _, name = path.rpartition("part-")
    return name.endswith(".parquet") and is_own_name(name.removesuffix(".parquet"), f"{table_id}/{folder}")


def _signed(prefix: str, location: str) -> str:
    return f"{prefix}-{hashlib.blake2b(os.fsencode(f'{location}/{prefix}'), digest_size=5).hexdigest()}"
