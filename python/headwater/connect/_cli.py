"""Carries out `headwater connect`, whose arguments the Rust tool has parsed."""

from __future__ import annotations

import json
import logging
import sys
from contextlib import closing
from dataclasses import asdict
from pathlib import Path
from typing import Any

from headwater import connect
from headwater.connect._config import read_tables
from headwater.connect._runner.topics import Cluster, status_topic


def main(arguments: dict[str, Any]) -> int:
    """Returns the exit code."""
    action, as_json = arguments["action"], arguments["json"]
    target, config = arguments["connection"]["target"], arguments["connection"]["config"]
    if action == "status":
        statuses = connect.status(target, config=config)
        _print(statuses, as_json)
        return int(any(each.state in ("failed", "lost") for each in statuses.values()))
    # A user's connector may be a module beside the file.
    sys.path.append(str(Path(arguments["file"]).resolve().parent))
    if action == "reset":
        done = _reset(target, config, arguments["file"], arguments["names"])
        lines = (f"{verb} {', '.join(names)}" for verb, names in done.items() if names)
        print(json.dumps(done) if as_json else "\n".join(lines))
        return 0
    pipelines = connect.load(arguments["file"], *arguments["names"])
    if action == "check":
        problems = connect.check(pipelines, target, config=config)
        lines = (f"{name}: {problem or 'ok'}" for name, problem in problems.items())
        print(json.dumps(problems) if as_json else "\n".join(lines))
        return int(any(problems.values()))
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger("headwater.connect").setLevel(logging.INFO)
    runner = connect.Runner(pipelines, target, config=config)
    _print(runner.catch_up() if arguments["until_caught_up"] else runner.run(), as_json)
    return 0


def _reset(target: str, config: dict[str, Any], file: str, names: list[str]) -> dict[str, list[str]]:
    """Resets pipelines. For one that is no longer in the file, only clears the status."""
    tables, statuses = read_tables(file), connect.status(target, config=config)
    ended = {name for name, each in statuses.items() if each.state in ("stopped", "failed", "lost")}
    removed = [name for name in names if name in ended and name not in tables]
    if others := [name for name in names if name not in removed]:
        connect.reset(connect.load(file, *others), target, config=config)
    for name in removed:
        with closing(Cluster(target, config)) as cluster:
            cluster.write(status_topic(name), {"status": None})
        print(
            f"warning: `{name}` is not in {file}, so only its status was cleared\n"
            "hint: to remove its position and any replication slot or MQTT session, put it back and reset it again",
            file=sys.stderr,
        )
    return {"reset": others, "cleared": removed}


def _print(statuses: connect.Statuses, as_json: bool) -> None:
    print(json.dumps([asdict(each) for each in statuses.values()]) if as_json else statuses)
