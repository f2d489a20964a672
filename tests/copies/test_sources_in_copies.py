"""A source whose topic was copied without its position does not repeat its rows unless the user accepts that."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from headwater import Admin, Broker, connect
from support.pipelines import Pipeline, SqliteFile

pytestmark = pytest.mark.strict_warnings


@pytest.mark.parametrize("remedy", ["copy the position", "accept"])
def test_a_source_without_its_position_stops(tmp_path: Path, remedy: str) -> None:
    def run(broker: Broker, **options: str) -> connect.Status:
        return Pipeline(broker, "shop").run(connect.SqlSource(**settings, **options))

    database = SqliteFile(tmp_path / "shop.db")
    database("create table t (id integer primary key)")
    database("insert into t values (1), (2)")
    settings = {"url": database.url, "table": "t", "increasing": "id", "topic": "orders"}
    with Broker() as old, Broker() as new:
        assert run(old).records == 2
        headwater.copies.clone("orders", new, source=old)
        for _ in range(2):
            with pytest.raises(connect.PipelineError, match=r"(?s)`orders` has copied records.*`_connect-shop\.\*`"):
                run(new)
        if remedy == "accept":
            status = run(new, on_data_loss="warn")
            assert status.records == 2
            assert ["may send them again" in warning for warning in status.warnings] == [True, False]
        else:
            Admin(new).delete_topics(["orders", "_connect-shop.position", "_connect-shop.status"])
            headwater.copies.clone(["orders", "_connect-shop.*"], new, source=old)
            assert run(new).records == 0
            Pipeline(new, "shop").reset(connect.SqlSource(**settings))
            assert run(new).records == 2
        assert run(new).records == 0
