"""Where the table of a topic is, in a folder or a namespace with the tables of many topics.

The name depends only on the topic, so an export and a query agree without a list. Two topics never get the same name,
even if the file system or the catalog ignores case. Existing tables are found by these rules, so they must not change.
"""

from __future__ import annotations

import hashlib
import os
import re

_PLAIN = re.compile(r"[a-z0-9]+([._-][a-z0-9]+)*")
# Windows reserves these names, also with an extension.
_DEVICE = re.compile(r"(con|prn|aux|nul|com\d|lpt\d)(\..*)?")
_HASH_BYTES = 6
_ENDS_LIKE_HASH = re.compile(rf".*[._-][0-9a-f]{{{2 * _HASH_BYTES}}}")
# File systems and catalogs allow 255 characters.
_LENGTH_MAX = 200


def table_of_topic(lake: str | os.PathLike[str], topic: str, *, in_catalog: bool) -> str:
    """Returns the location of a topic's table in the folder, the URL or the namespace `lake`.

    topic        folder                    catalog
    shop.orders  lake/shop.orders          lake.shop__orders
    page-views   lake/page-views           lake.page___views
    Shop.Orders  lake/shop_orders_HASH     lake.shop_orders_HASH
    """
    parent = os.fspath(lake)
    if in_catalog:
        # Several catalogs only allow lower-case letters, digits and underscores.
        name = topic.replace(".", "__").replace("-", "___")
        if not _is_plain(topic, name):
            name = _hashed(topic)
        return f"{parent}.{name}"
    name = topic if _is_plain(topic, topic) else _hashed(topic)
    return f"{parent.removesuffix('/')}/{name}"


def topic_of_table(name: str, *, in_catalog: bool) -> str | None:
    """Returns the only topic that this name within a folder or a namespace can stand for; None if it has a hash."""
    if _ENDS_LIKE_HASH.fullmatch(name):
        return None
    return name.replace("___", "-").replace("__", ".") if in_catalog else name


def _is_plain(topic: str, name: str) -> bool:
    is_reserved = _DEVICE.fullmatch(topic) or _ENDS_LIKE_HASH.fullmatch(topic)
    return bool(_PLAIN.fullmatch(topic)) and not is_reserved and len(name) <= _LENGTH_MAX


def _hashed(topic: str) -> str:
    words = "_".join(re.findall("[a-z0-9]+", topic.lower()))[:_LENGTH_MAX] or "topic"
    return f"{words}_{hashlib.blake2b(topic.encode(), digest_size=_HASH_BYTES).hexdigest()}"
