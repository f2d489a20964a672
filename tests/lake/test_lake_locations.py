"""The names of the tables in a folder or a namespace for many topics."""

import itertools
import re

import pytest
from headwater.lake._formats.locations import table_of_topic


@pytest.mark.parametrize(
    ("topic", "folder", "table"),
    [
        ("orders", "orders", "orders"),
        ("shop.order_lines", "shop.order_lines", "shop__order_lines"),
        ("page-views", "page-views", "page___views"),
        ("Shop.Orders", "shop_orders_1d7a39e1e709", "shop_orders_1d7a39e1e709"),
    ],
)
def test_the_names_of_existing_tables_stay(topic, folder, table):
    assert table_of_topic("s3://bucket/lake/", topic, in_catalog=False) == f"s3://bucket/lake/{folder}"
    assert table_of_topic("lake", topic, in_catalog=True) == f"lake.{table}"


@pytest.mark.parametrize("in_catalog", [False, True])
def test_each_topic_has_its_own_portable_name(in_catalog):
    topics = {"".join(letters) for length in range(1, 6) for letters in itertools.product("aA._-", repeat=length)}
    topics |= {"nul", "nul.a", "a" * 249, "a" * 248 + "b", "a-" * 99 + "a"}
    # A topic can have the name of another topic's table.
    topics |= {table_of_topic("lake", topic, in_catalog=in_catalog)[len("lake/") :] for topic in topics}
    names = {table_of_topic("lake", topic, in_catalog=in_catalog)[len("lake/") :] for topic in topics}
    assert len(names) == len(topics)
    inner = "[a-z0-9_]" if in_catalog else "[a-z0-9._-]"
    assert all(re.fullmatch(f"[a-z0-9]({inner}{{0,253}}[a-z0-9])?", name) for name in names)
    assert not names & {"nul", "nul.a"}
