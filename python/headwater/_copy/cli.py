"""`headwater copy`. `rust/headwater-cli/src/commands/copy.rs` has the arguments."""

from __future__ import annotations

import logging
import sys
from dataclasses import asdict
from json import dumps
from typing import Any

from headwater._copy.run import copy
from headwater._process.commands import cluster_to_read
from headwater.errors import BrokerError


def main(
    *,
    config: dict[str, Any],
    json: bool,
    quiet: bool,
    source: str | None = None,
    data: str | None = None,
    backup: str | None = None,
    at: str | None = None,
    **options: Any,
) -> int:
    if quiet:
        logging.getLogger("headwater.notes").setLevel(logging.WARNING)
    # Kafka's default of one minute is too long at a terminal.
    config = {"default.api.timeout.ms": 15_000} | config
    origin = cluster_to_read(source or "", data, backup, at, options) or None
    try:
        result = copy(source=origin, config=config, progress=not quiet, **options)
    except BrokerError as error:
        if error.code == "UNKNOWN_TOPIC_OR_PARTITION":
            raise error.reworded(hint="`headwater topic list` shows the topics") from None
        raise
    if json:
        print(dumps({"topic": options["topic"], "to": options["to"], **asdict(result)}, indent=2))
    elif not quiet:
        print(f"`{options['topic']}` to `{options['to']}`: {result}", file=sys.stderr)
    return 0
