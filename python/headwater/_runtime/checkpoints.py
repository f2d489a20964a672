"""Helpers around the Rust function `resume`, which decides where a reader continues and what it has lost.

A reader stores `Offsets`. It passes them to `_sources.resuming.resume`, passes the losses to `accept`, and
continues at the new offsets.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from headwater._headwater import Admin, Loss, accept_losses
from headwater._process import user_warnings
from headwater.errors import DataLossError, DataLossWarning


class Origin(NamedTuple):
    """A topic that another one is a copy of, directly or through other copies.

    Attributes:
        ends: by partition, the offset below which both topics have the same records.
        is_planned: whether each step was a planned promotion, which keeps all transactions whole.
    """

    topic_id: str
    ends: dict[int, int]
    is_planned: bool


def origins_of(admin: Admin, topic: str) -> list[Origin]:
    """Returns the origins of a topic, the nearest first. A topic of Apache Kafka has none."""
    return [Origin(*fields) for fields in admin._origins(topic)]


def describe_expired_keys(topic: str) -> str:
    """Returns the warning for a reader that builds a table from a topic whose first records are gone."""
    return (
        f"the table `{topic}` may lack rows, because retention has deleted records of its topic; "
        "`cleanup.policy=compact` keeps the last record of each key"
    )


def warn_of_loss(message: str) -> None:
    user_warnings.warn(message, DataLossWarning)


def accept(
    losses: Sequence[Loss],
    on_data_loss: str,
    warn: Callable[[str], object] = warn_of_loss,
    *,
    restart: str | None = None,
    arguments: dict[str, str | None] | None = None,
) -> None:
    """Warns of the losses that `on_data_loss` accepts, and raises a `DataLossError` for the others.

    Args:
        restart: how the reader starts again. The hint offers this for a recreated topic.
        arguments: the arguments that `restart` mentions.
    """
    try:
        warning = accept_losses(losses, on_data_loss)
    except DataLossError as error:
        if restart is None or "recreated" not in error.kinds:
            raise
        hint = f'`on_data_loss="{error.arguments["on_data_loss"]}"` adds the new topic to the old results; {restart}'
        arguments = error.arguments | (arguments or {})
        explained = DataLossError(error.message, error.code, fatal=True, hint=hint, arguments=arguments)
        explained.kinds = error.kinds
        raise explained from None
    if warning:
        warn(warning)


def check_on_data_loss(given: str) -> None:
    """Raises a `MisuseError` if this is not a value of the option."""
    accept_losses([], str(given))
