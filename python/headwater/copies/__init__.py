"""Copies of topics that keep their offsets, timestamps and transactions.

`clone` copies once, `Mirror` keeps following, and `promote` makes a mirror writable. The source can be any Kafka
cluster. The target must be Headwater.
"""

from headwater.copies._clusters import Mirror, clone, cloned_broker, promote, status, unlock
from headwater.copies._progress import AbortedTransaction, Gap, MirrorPartition, MirrorStatus, Progress

__all__ = [
    "AbortedTransaction",
    "Gap",
    "Mirror",
    "MirrorPartition",
    "MirrorStatus",
    "Progress",
    "clone",
    "cloned_broker",
    "promote",
    "status",
    "unlock",
]
