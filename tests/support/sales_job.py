"""A job that joins orders with customers. `python -m support.sales_job ADDRESS NAME` runs an instance."""

from __future__ import annotations

import sys
from typing import Any

import polars as pl
from headwater import streams


def sales_job(target: Any, name: str, **options: Any) -> streams.Job:
    """Reads the topics of the pipeline `name`."""
    job = streams.Job(name, target, session_timeout="6s", **options)
    orders = job.table(f"{name}.public.orders", "n long, customer long, price decimal(10, 2)", key="n")
    customers = job.table(f"{name}.public.customers", "id long, country string", key="id")
    sales = orders.join_table(customers, on="customer", how="left")
    sales.to(f"{name}-sales", value_format="avro")
    revenue = sales.filter(pl.col("country").is_not_null()).key_by("country").agg(total=streams.sum("price"))
    revenue.to(f"{name}-revenue")
    return job


if __name__ == "__main__":
    sales_job(*sys.argv[1:], batch_size=20).run()
