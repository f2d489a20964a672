"""Carries out `headwater connect`, whose arguments the Rust tool has parsed."""

from __future__ import annotations

import logging
import sys
from collections.abc import Sequence
from contextlib import closing
from dataclasses import asdict, replace
from json import dumps
from pathlib import Path
from typing import Any

from headwater import connect
from headwater._terminal import printable
from headwater.connect._config import read_tables
from headwater.connect._runner.topics import Cluster


def main(
    *,
    action: str,
    cluster: str,
    config: dict[str, Any],
    json: bool,
    file: str = "",
    names: Sequence[str] = (),
    follow: bool = False,
) -> int:
    """Returns the exit code."""
    if action == "status":
        statuses = connect.status(cluster, config=config)
        _print(statuses, json)
        has_failed = any(each.state in ("failed", "lost") for each in statuses.values())
        return 1 if has_failed else 0
    # A user's connector may be a module beside the file.
    sys.path.append(str(Path(file).resolve().parent))
    if action == "reset":
        done = _reset(cluster, config, file, names)
        lines = (f"{verb} {', '.join(names)}" for verb, names in done.items() if names)
        print(dumps(done) if json else "\n".join(lines))
        return 0
    pipelines = connect.load(file, *names)
    if action == "check":
        problems = connect.check(pipelines, cluster, config=config)
        lines = (f"{name}: {problem or 'ok'}" for name, problem in problems.items())
        print(dumps(problems) if json else printable("\n".join(lines)))
        return 1 if any(problems.values()) else 0
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger("headwater.connect").setLevel(logging.INFO)
    runner = connect.Runner(pipelines, cluster, config=config)
    statuses = runner.run() if follow else runner.catch_up()
    if not json:
        # The log has shown the warnings.
        statuses = connect.Statuses({name: replace(each, warnings=[]) for name, each in statuses.items()})
    _print(statuses, json)
    return 0


def _reset(cluster: str, config: dict[str, Any], file: str, names: Sequence[str]) -> dict[str, list[str]]:
    """Resets pipelines. For one that is no longer in the file, only clears the status."""
    tables = read_tables(file)
    statuses = connect.status(cluster, config=config)
    ended = {name for name, each in statuses.items() if each.state in ("stopped", "failed", "lost")}
    removed = [name for name in names if name in ended and name not in tables]
    if others := [name for name in names if name not in removed]:
        connect.reset(connect.load(file, *others), cluster, config=config)
    for name in removed:
        with closing(Cluster(cluster, config)) as opened:
            opened.write(opened.status_topic(name), {"status": None})
        print(
            f"warning: `{name}` is not in {file}, so only its status was cleared\n"
            "hint: to remove its position and any replication slot or MQTT session, put it back and reset it again",
            file=sys.stderr,
        )
    return {"reset": others, "cleared": removed}


def _print(statuses: connect.Statuses, json: bool) -> None:
    print(dumps([asdict(each) for each in statuses.values()]) if json else statuses)
