"""Moves tables between Arrow and pandas, Polars or DuckDB without changing a value."""
