"""Helpers that tests and benchmarks share: servers, clusters, other clients, and test data."""

from pathlib import Path

# The folder that a child process needs on its import path to import this package.
TESTS = Path(__file__).parents[1]
REPOSITORY = TESTS.parent
