"""`make test-changed` selects what a change can break."""

import os
import re
import runpy
import subprocess
import sys
from contextlib import chdir

import pytest
from support import REPOSITORY

# The script needs Git.
pytestmark = pytest.mark.external

SCRIPT = REPOSITORY / "tools/scripts/test-changed"


@pytest.fixture(scope="module")
def repository():
    with chdir(REPOSITORY):
        yield runpy.run_path(str(SCRIPT))["Repository"]()


@pytest.mark.parametrize(
    ("file", "selected", "left_out"),
    [
        (
            "rust/headwater-log/src/lib.rs",
            "lint-rust headwater-log headwater-broker headwater-copier spark tests/sql/test_sql.py",
            "lint-python headwater-client s3-bucket",
        ),
        ("rust/headwater-bucket/tests/it/main.rs", "headwater-bucket s3-bucket", "headwater-copier python"),
        ("tools/xtask/src/schema.rs", "xtask headwater-protocol kafka-messages", "headwater-log python"),
        ("python/headwater/_topic.py", "lint-python stubs notebooks spark tests/sql/test_sql.py", "lint-rust rust"),
        (
            "python/headwater/streams/_job.py",
            "tests/streams/test_jobs.py tests/docs/test_docs.py tests/stored_formats/test_frozen_formats.py",
            "rust network tests/cluster/test_failover.py",
        ),
        ("spark-connector/pyspark_headwater/options.py", "lint-python spark notebooks", "rust tests/sql/test_sql.py"),
        ("tests/support/abuse.py", "tests/budgets/test_budgets.py", "rust tests/sql/test_sql.py"),
        ("tests/sql/test_sql.py", "tests/sql/test_sql.py", "docs spark tests/docs/test_docs.py"),
        ("tests/tooling/test_provided.py", "python", "external"),
        ("tests/lake/test_lake_tables.py", "python external", "spark"),
        ("docs/guides/security.md", "docs tests/security/test_access_in_operation.py", "rust tests/sql/test_sql.py"),
        ("docs/reference/configuration.md", "docs headwater-broker", "lint-rust headwater-cli"),
        ("deploy/monitoring/alerts.yml", "tests/metrics/test_alerts.py", "rust tests/sql/test_sql.py"),
        (".github/workflows/test.yml", "lint-quick tests/tooling/test_install_commands.py", "docs rust"),
        ("Cargo.lock", "lint-rust lint-python headwater-env spark tests/sql/test_sql.py", ""),
        ("tests/conftest.py", "network tests/sql/test_sql.py", ""),
    ],
)
def test_the_selection(repository, file, selected, left_out):
    selection = repository.select([file])
    names = selection.lints | selection.suites | selection.crates | selection.tests
    assert {name for name in left_out.split() if name.startswith("tests/")} <= repository.tests
    assert set(selected.split()) - names == set()
    assert set(left_out.split()) & names == set()


def test_committed_changed_and_new_files_count(tmp_path):
    def run(*command):
        return subprocess.check_output(command, cwd=tmp_path, text=True)

    (tmp_path / "tests/a").mkdir(parents=True)
    commit = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--quiet", "--message=a"]
    run("git", "init", "--quiet")
    for names in (["unchanged", "changed"], ["committed"]):
        for name in names:
            (tmp_path / f"tests/a/test_{name}.py").touch()
        run("git", "add", ".")
        run(*commit)
    assert "nothing has changed" in run(sys.executable, SCRIPT, "HEAD")
    for name in ("changed", "new"):
        (tmp_path / f"tests/a/test_{name}.py").write_text("pass\n")
    listed = run(sys.executable, SCRIPT, "HEAD~1", "--list")
    assert listed.endswith("3 of 4\ntests/a/test_changed.py\ntests/a/test_committed.py\ntests/a/test_new.py\n")


def test_pytest_collects_only_the_selected_files():
    def collect(*options):
        command = [sys.executable, "-m", "pytest", "--collect-only", "-p", "no:cacheprovider", *options]
        environment = os.environ | {"HEADWATER_TEST_FILES": "tests/tooling/test_provided.py"}
        return subprocess.check_output(command, cwd=REPOSITORY, env=environment, text=True)

    assert set(re.findall(r"test_\w+\.py", collect("tests/tooling"))) == {"test_provided.py"}
    # A suite without selected tests succeeds.
    assert "no tests collected" in collect("tests/tooling", "-m", "external")
