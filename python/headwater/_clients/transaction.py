"""Implements `with producer.transaction()`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from headwater.errors import HeadwaterError

if TYPE_CHECKING:
    from headwater._headwater import Producer


@contextmanager
def transaction(producer: Producer) -> Iterator[Producer]:
    """Implements `Producer.transaction`."""
    producer.init_transactions()
    producer.begin_transaction()
    try:
        yield producer
    except BaseException:
        # An error of the abort must not hide the original exception.
        with suppress(HeadwaterError):
            producer._end_block(commit=False)
        raise
    producer._end_block(commit=True)
