"""`headwater produce` with files. `rust/headwater-cli/src/commands/produce.rs` has the arguments."""

from __future__ import annotations

import sys
from contextlib import nullcontext, suppress
from typing import Any

from headwater._display import notebook
from headwater._files.sending import Transfer
from headwater._headwater import Admin, Producer
from headwater.errors import ConnectionFailedError, HeadwaterError, TimedOutError

# Time for delivering the records that were sent before an interruption.
_CLOSE_SECONDS = 5


def main(
    *,
    topic: str,
    files: list[str],
    connection: dict[str, Any],
    settings: dict[str, Any],
    quiet: bool,
    **options: Any,
) -> int:
    producer = Producer(connection["cluster"], config=settings)
    try:
        transfer = Transfer(producer, topic, files, **options)
        _check_reachable(**connection)
        try:
            with notebook.quiet() if quiet else nullcontext():
                count = transfer.run()
        except KeyboardInterrupt:
            producer.flush(_CLOSE_SECONDS)
            print(f"interrupted after at least {transfer.sent:,} records to `{topic}`", file=sys.stderr)
            raise
    finally:
        # The error that is on its way has reported the records that are left.
        with suppress(HeadwaterError):
            producer.close(_CLOSE_SECONDS)
    if not quiet:
        print(f"produced {count} record{'' if count == 1 else 's'} to `{topic}`", file=sys.stderr)
    return 0


def _check_reachable(cluster: str, config: dict[str, Any]) -> None:
    """Fails before a long file is read. Kafka's default of one minute is too long at a terminal."""
    try:
        with Admin(cluster, config={"default.api.timeout.ms": 15_000} | config) as admin:
            admin.describe_cluster()
    except (ConnectionFailedError, TimedOutError) as error:
        raise error.reworded(hint="start a broker with `headwater start`, or name one with `--bootstrap`") from None
