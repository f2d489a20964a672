"""`Producer.send_file`, for both kinds of producers."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from pathlib import Path
from typing import Any

from headwater._files.opening import find
from headwater._files.options import FileOptions, Paths
from headwater._files.reader import Reader
from headwater._headwater import FileRecords, Producer
from headwater.errors import HeadwaterError, MisuseError, StorageError

# The arguments of `send_arrow` for `FileRecords.table`.
COLUMNS: dict[str, Any] = {"value": "value", "key": "key", "timestamp": "timestamp"}


def reader_for(
    producer: Producer, files: Paths, *, key: str | None = None, timestamp: str | None = None, **options: Any
) -> Reader:
    for name, given in {"key": key, "timestamp": timestamp}.items():
        if not isinstance(given, str | None):
            raise MisuseError(f"`{name}` expects the name of a field, got {type(given).__name__}")
    limit = producer._record_bytes_max(), "max.request.size"
    return Reader(find(files), FileOptions.of(options), key=key, timestamp=timestamp, limit=limit)


class Transfer:
    """The records that one call sends, and how many of them it has sent."""

    def __init__(self, producer: Producer, topic: str, files: Paths, **options: Any) -> None:
        if not isinstance(topic, str):
            raise MisuseError(
                f"`topic` expects the name of a topic, got {type(topic).__name__}",
                hint='the topic comes first, then the file: `send_file("cars", "cars.json")`',
            )
        self.sent = 0
        # Whether a part of a batch may have been sent, which `sent` does not count yet.
        self.is_sending = False
        # Makes `run` raise `KeyboardInterrupt` after the current batch.
        self.is_interrupted = False
        self._producer = producer
        self._topic = topic
        try:
            self._reader = reader_for(producer, files, **options)
        except FileNotFoundError as error:
            if Path(topic).is_file():
                error.add_note(f"hint: `{topic}` is a file, but the topic comes first")
            raise

    def batches(self) -> Generator[FileRecords, None, None]:
        with self._reader as reader:
            reader.survey()
            yield from reader.batches()

    def run(self) -> int:
        """Sends all records with a blocking producer, and waits until they are delivered."""
        with closing(self.batches()) as batches:
            while True:
                try:
                    records = next(batches, None)
                except (HeadwaterError, OSError) as error:
                    self._producer.flush()
                    raise self.unreadable(error) from None
                try:
                    if records is None:
                        self._producer.flush()
                        return self.sent
                    self.is_sending = True
                    self.sent += self._producer.send_arrow(self._topic, records.table(), **COLUMNS)
                    self.is_sending = False
                except HeadwaterError as error:
                    raise self.undelivered(error) from None
                if self.is_interrupted:
                    raise KeyboardInterrupt

    def unreadable(self, error: HeadwaterError | OSError) -> HeadwaterError:
        """Adds to an error of a file how many records were written. The producer has delivered them."""
        if not isinstance(error, HeadwaterError):
            error = StorageError(str(error))
        count = {0: "nothing was", 1: "1 record was"}.get(self.sent, f"the first {self.sent:,} records were")
        return error.reworded(f"{error.message} ({count} written)")

    def undelivered(self, error: HeadwaterError) -> HeadwaterError:
        """Adds to an error of the producer how far the files were read."""
        return error.reworded(f"after {self.sent:,} rows were read: {error.message}") if self.sent else error


def send_file(producer: Producer, topic: str, files: Paths, **options: Any) -> int:
    return Transfer(producer, topic, files, **options).run()
