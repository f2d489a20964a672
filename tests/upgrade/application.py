"""An application that runs during an upgrade, with the Headwater of either version.

Usage: application.py BOOTSTRAP CLIENT_FILE SOURCE NAME. It copies the topic SOURCE exactly once to the topic NAME,
which is also its group and its transactional id. It prints the number of records after each commit, and ends when its
input is closed. It handles no error, so any call that fails ends it.
"""

from __future__ import annotations

import sys
import threading

import headwater

# After this many commits, the application aborts a transaction.
COMMITS_PER_ABORT = 5


def main(bootstrap: str, client_file: str, source: str, name: str) -> None:
    input_reader = threading.Thread(target=sys.stdin.read, daemon=True)
    input_reader.start()
    commits = 0
    settings = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "config_file": client_file}
    with (
        headwater.Consumer(bootstrap, source, group=name, **settings) as consumer,
        headwater.Producer(bootstrap, transactional_id=name, config_file=client_file) as producer,
    ):
        producer.init_transactions()
        while input_reader.is_alive():
            records = consumer.poll(timeout=0.2, max_records=5000)
            if not records:
                continue
            ends = {(source, record.partition): record.offset + 1 for record in records}
            with producer.transaction():
                for record in records:
                    producer.produce(name, record.value, partition=record.partition)
                producer.send_offsets_to_transaction(ends, consumer)
            print(len(records), flush=True)
            commits += 1
            if commits % COMMITS_PER_ABORT == 0:
                producer.begin_transaction()
                producer.produce(name, "aborted")
                producer.flush()
                producer.abort_transaction()


if __name__ == "__main__":
    main(*sys.argv[1:])
