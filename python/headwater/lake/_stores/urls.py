"""Opens the store for a path or a URL."""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import unquote

from headwater._headwater import is_bucket_url
from headwater.errors import MisuseError
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.local import LocalStore
from headwater.lake._stores.store import StorageOptions, Store

# Hadoop's URLs have a single slash, and so does any URL after `Path` has normalized it.
SCHEME = re.compile(r".*?://|[^/]+:(/|$)|s3:")


def store_at(location: str, storage_options: StorageOptions = None) -> Store:
    if is_bucket_url(location):
        return BucketStore(location, storage_options)
    path = re.sub(r"^file:(//|(?=/))(.*)", lambda url: unquote(url[2]), location)
    if Path(path[1:]).drive:
        # As in `file:///C:/data`.
        path = path.removeprefix("/")
    scheme = None if Path(path).drive else SCHEME.match(path)
    if scheme or not path:
        # The rest of a URL may contain credentials.
        shown = f"{scheme[0]}…" if scheme else location
        raise MisuseError(
            f"expected a local directory or a URL with s3://, gs://, az:// or abfss://, got `{shown}`",
            hint="pass a URL as text, and other storage as the path where it is mounted",
        )
    root = Path(os.path.expanduser(path)).resolve()  # noqa: PTH111 (`Path` rejects `~name`)
    # Windows drops a final dot or space from a name, but `resolve` only does so if the folder exists.
    store = LocalStore(Path(os.path.abspath(root)))  # noqa: PTH100
    if store.root.is_file():
        raise MisuseError(f"`{location}` is a file", hint="choose a new or empty directory for the table")
    return store
