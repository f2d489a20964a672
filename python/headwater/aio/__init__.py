"""The producer, the consumers and the admin client for asyncio.

They have the methods, arguments, results and errors of the blocking clients. Each method that can wait is a coroutine.
"""

from headwater._clients import at_exit as _at_exit  # noqa: F401 (waits for dropped clients to close)
from headwater.aio._admin import Admin
from headwater.aio._consumer import Consumer
from headwater.aio._producer import Producer
from headwater.aio._share import ShareConsumer

__all__ = ["Admin", "Consumer", "Producer", "ShareConsumer"]
