"""The source that captures changes from the replication stream of PostgreSQL."""
