"""These tests mount file systems and change the network, so they must never run in the namespaces of the host."""

import os

import pytest


def pytest_runtest_setup() -> None:
    if "HEADWATER_TEST_IN_NAMESPACES" not in os.environ:
        pytest.skip("needs the namespaces that tools/scripts/network-tests creates")
