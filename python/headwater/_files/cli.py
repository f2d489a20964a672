"""`headwater produce` with files. `rust/headwater-cli/src/commands/produce.rs` has the arguments."""

from __future__ import annotations

import _thread
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Any

from headwater._display import notebook
from headwater._files.sending import Transfer
from headwater._headwater import Admin, Producer
from headwater.errors import ConnectionFailedError, HeadwaterError, TimedOutError

# Time for delivering the records that were sent before an interruption.
_CLOSE_SECONDS = 5
# As `ANSWER_WAIT` of the other commands. A login with a token also waits for the service that issues it.
_ANSWER_MS = 4000
_TOKEN_MS = 15_000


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
            with notebook.quiet() if quiet else nullcontext(), _interrupted_between_batches(transfer):
                count = transfer.run()
        except KeyboardInterrupt:
            producer.flush(_CLOSE_SECONDS)
            bound = "at least " if transfer.is_sending else ""
            print(f"interrupted after {bound}{transfer.sent:,} records to `{topic}`", file=sys.stderr)
            raise
    finally:
        # The error that is on its way has reported the records that are left.
        with suppress(HeadwaterError):
            producer.close(_CLOSE_SECONDS)
    if not quiet:
        print(f"produced {count} record{'' if count == 1 else 's'} to `{topic}`", file=sys.stderr)
    return 0


@contextmanager
def _interrupted_between_batches(transfer: Transfer) -> Iterator[None]:
    """Lets the current batch end after Ctrl-C, so that the count is exact. A second one does not wait."""
    patience = threading.Timer(_CLOSE_SECONDS, _thread.interrupt_main)

    def on_interrupt(*_: object) -> None:
        if transfer.is_interrupted or not transfer.is_sending:
            raise KeyboardInterrupt
        transfer.is_interrupted = True
        patience.start()

    earlier = signal.signal(signal.SIGINT, on_interrupt)
    try:
        yield
    finally:
        patience.cancel()
        signal.signal(signal.SIGINT, earlier)


def _check_reachable(cluster: str, config: dict[str, Any]) -> None:
    """Fails before a long file is read. Kafka's default of one minute is too long at a terminal."""
    has_token = any(name.startswith("sasl.") and "oauth" in f"{name}{value}".lower() for name, value in config.items())
    try:
        with Admin(
            cluster, config={"default.api.timeout.ms": _TOKEN_MS if has_token else _ANSWER_MS} | config
        ) as admin:
            admin.describe_cluster()
    except (ConnectionFailedError, TimedOutError) as error:
        raise error.reworded(hint="start a broker with `headwater start`, or name one with `--bootstrap`") from None
