"""Carries out `headwater connect`, whose arguments the Rust tool has parsed."""

from __future__ import annotations

import json
import logging
import signal
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from headwater import connect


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
    pipelines = connect.load(arguments["file"], *arguments["names"])
    if action == "check":
        problems = connect.check(target, pipelines, config=config)
        lines = (f"{name}: {problem or 'ok'}" for name, problem in problems.items())
        print(json.dumps(problems) if as_json else "\n".join(lines))
        return int(any(problems.values()))
    if action == "reset":
        connect.reset(target, pipelines, config=config)
        print(json.dumps({"reset": list(pipelines)}) if as_json else f"reset {', '.join(pipelines)}")
        return 0
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger("headwater.connect").setLevel(logging.INFO)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    _print(connect.run(target, pipelines, until_caught_up=arguments["until_caught_up"], config=config), as_json)
    return 0


def _print(statuses: connect.Statuses, as_json: bool) -> None:
    print(json.dumps([asdict(each) for each in statuses.values()]) if as_json else statuses)
