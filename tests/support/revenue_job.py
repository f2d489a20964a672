"""A job that groups a table of orders. `python -m support.revenue_job ADDRESS NAME` runs an instance."""

from __future__ import annotations

import sys
from typing import Any

import polars as pl
from headwater import streams


def revenue_job(target: Any, name: str, **options: Any) -> streams.Job:
    """Reads the topic of the pipeline `name`. One output subtracts old rows, and the other computes groups again."""
    job = streams.Job(name, target, session_timeout="6s", **options)
    schema = "id long, country string, price decimal(10, 2), items long, paid boolean"
    orders = job.table(f"{name}.public.orders", schema, key="id", envelope="debezium")
    groups = orders.filter(pl.col("paid")).with_columns(pl.col("country").fill_null("unknown")).key_by("country")
    groups.agg(n=streams.count(), revenue=streams.sum("price")).to(f"{name}-totals")
    groups.agg(
        low=streams.min("price"),
        high=streams.max("price"),
        mean=streams.mean("items"),
        sizes=streams.count_distinct("items"),
    ).to(f"{name}-ranges")
    return job


if __name__ == "__main__":
    revenue_job(*sys.argv[1:], batch_size=100).run()
