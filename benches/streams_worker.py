"""The measured process of streams.py: `streams_worker.py headwater|quix ADDRESS TOPIC RECORDS STATE_DIRECTORY`.

Counts and sums by key in one-minute windows, exactly once. Prints the CPU seconds of all threads, without the imports.
"""

import sys
import time


def run_headwater(address: str, topic: str, records: int, _: str) -> float:
    from headwater import streams

    began = time.process_time()
    job = streams.Job(f"headwater-{topic}", address)
    windows = job.stream(topic, "v long", key="k").window("1m")
    windows.agg(n=streams.count(), total=streams.sum("v")).to(f"{topic}-headwater")
    assert job.catch_up(progress=False).records == records
    return time.process_time() - began


def run_quix(address: str, topic: str, records: int, state: str) -> float:
    from quixstreams import Application
    from quixstreams.dataframe.windows import Count, Sum

    def count(*_: object) -> None:
        nonlocal records
        records -= 1
        if records == 0:
            app.stop()

    began = time.process_time()
    app = Application(
        address,
        consumer_group=f"quix-{topic}",
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        state_dir=state,
        loglevel="WARNING",
        on_message_processed=count,
    )
    windows = app.dataframe(app.topic(topic)).tumbling_window(60_000)
    windows.agg(n=Count(), total=Sum("v")).final().to_topic(app.topic(f"{topic}-quix"))
    app.run()
    assert records == 0
    return time.process_time() - began


if __name__ == "__main__":
    library, address, topic, records, state = sys.argv[1:]
    print({"headwater": run_headwater, "quix": run_quix}[library](address, topic, int(records), state))
