"""`tools/scripts/container-tests` runs the tests in this folder, one at a time."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.containers import Network, image_with_dev_wheel


@pytest.fixture(scope="session", autouse=True)
def _in_a_mount_namespace() -> None:
    if "HEADWATER_TEST_CONTAINERS" not in os.environ:
        pytest.skip("needs `make test-containers`, as root on Linux")


@pytest.fixture(scope="session")
def image() -> str:
    """The image with the development wheel. HEADWATER_TEST_IMAGE=localhost/headwater:test reuses the last one."""
    return os.environ.get("HEADWATER_TEST_IMAGE") or image_with_dev_wheel()


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with closing(Network(tmp_path)) as network:
        yield network
