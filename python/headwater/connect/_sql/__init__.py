"""The source that polls a table and the sink that writes one, for SQLite and PostgreSQL."""
