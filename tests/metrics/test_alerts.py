"""No alert resolves because its metrics vanish. Each case of alerts.test.yml continues with the loss of its node."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
import yaml

MONITORING = Path(__file__).parents[2] / "deploy/monitoring"
FIRING = 'count by (alertname) (ALERTS{alertstate="firing", alertname!~"Headwater(Node|Cluster)Down"})'
# The series besides the problem. The node is lost after 60 minutes, and all is well from 91 on.
LOSSES = {
    "the last node dies": {'up{job="headwater"}': "1x60 0x29 1x20"},
    "service discovery removes it": {'up{job="headwater"}': "1x60 stale _x29 1x20"},
    "another node survives": {'up{job="headwater"}': "1x60 0x29 1x20", 'up{job="headwater", instance="b"}': "1x111"},
}


@pytest.mark.external
@pytest.mark.parametrize(
    "loss", [pytest.param(loss, marks=[pytest.mark.slow] * (at > 0)) for at, loss in enumerate(LOSSES)]
)
def test_an_alert_outlives_its_metrics_and_ends_with_the_outage(loss: str, tmp_path: Path) -> None:
    tests = yaml.safe_load((MONITORING / "alerts.test.yml").read_text())["tests"]
    tests = [test for test in tests if not test["input_series"][0]["series"].startswith("up{")]
    for test in tests:
        for series in test["input_series"]:
            series["values"] += " stale"
        test["input_series"] += [{"series": name, "values": values} for name, values in LOSSES[loss].items()]
        alert = test["promql_expr_test"][-1]["exp_samples"]
        expected = {"60m": alert, "61m": alert, "62m": alert, "89m": alert, "95m": []}
        test["promql_expr_test"] = [{"eval_time": at, "expr": FIRING, "exp_samples": x} for at, x in expected.items()]
    file = tmp_path / "tests.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(MONITORING / "alerts.yml")], "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
