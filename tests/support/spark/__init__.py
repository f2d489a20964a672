"""Spark sessions, and the rows and queries that tests compare."""
