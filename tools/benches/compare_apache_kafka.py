"""Compares Headwater with Apache Kafka, using Kafka's own performance tools.

    make bench NAME=kafka                                  everything
    make bench NAME=kafka BENCH_ARGS="--quick"             shorter, noisier
    make bench NAME=kafka BENCH_ARGS="--only produce"      one part
    make bench NAME=kafka BENCH_ARGS="--only share"        only share groups
    make bench NAME=kafka BENCH_ARGS="--tls"               produce and consume over TLS

Apache Kafka first runs each workload until its rate has stopped rising (see warm_up.py). If the time of
`--warm-up-seconds` runs out first, the report marks Kafka's figures for this workload, and gives no ratios.

Each round then runs a tool against all brokers, in random order. Ratios compare runs of the same round, so other
load on the machine affects both sides equally. The servers share the machine with the tools. The producer's rate and
latency exclude the first fifth of its records; CPU time is that of the server over the whole run of a tool.

Apache Kafka runs from its Maven artifacts, with default settings and the JVM options of its start script. It
acknowledges records once they are in the page cache. "Headwater" acknowledges them after an fsync; "Headwater, no
fsync" uses a topic with `headwater.flush=none`, which gives the same guarantee as Kafka. Share groups write to
an internal topic, so for them it is a second server that has this setting as its default.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import random
import re
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from failover import FAILURES, is_running
from results import record
from warm_up import RULE, Run, warm_up

REPOSITORY = Path(__file__).parents[2]
KAFKA_SH = REPOSITORY / "tests/support/apache_kafka/kafka.sh"
TOOLS = "org.apache.kafka.tools."

PARTITIONS = 6
#: Record size in bytes, and the number of records at `--size 1`.
RECORDS = {1000: 1_000_000, 100: 5_000_000}
ROUND_TRIPS = 5_000
#: The number of records of 100 bytes that a share group takes at `--size 1`.
SHARE_RECORDS = 2_000_000
SHARE_RECORDS_PER_FETCH = 500
#: With the default of 5 s, each new share group of Kafka would wait that long for its partitions.
SHARE_SETTINGS = ["group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500"]
#: The share of the records during which the producer itself warms up.
PRODUCER_WARM_UP = 0.2
WARM_UP_SECONDS_MAX = 900
IDLE_SECONDS = 5


# --- the servers -----------------------------------------------------------------------------------------------------


class Server(ABC):
    """One or more running nodes that are one cluster."""

    name: str
    bootstrap: str
    #: The process id of each node, in the order of `bootstrap`.
    pids: list[int]

    @abstractmethod
    def start(self) -> None:
        """Starts the nodes that are not running, and returns once they serve."""

    @abstractmethod
    def stop(self) -> None:
        """Stops all nodes."""

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(pid) for pid in self.pids)

    def resident_mb(self) -> float:
        """Returns the resident memory of a node."""
        return statistics.mean(map(resident_mb, self.pids))

    def switches(self) -> Counter[Path]:
        """Returns how often each thread of the nodes has been woken up."""
        counts: Counter[Path] = Counter()
        for pid in self.pids:
            for status in Path(f"/proc/{pid}/task").glob("*/status"):
                with suppress(FileNotFoundError, ProcessLookupError):
                    counts[status] = int(re.findall(r"^voluntary_ctxt_switches:\s+(\d+)", status.read_text(), re.M)[0])
        return counts

    def age_seconds(self) -> float:
        """Returns how long ago the first process was started."""
        uptime = float(Path("/proc/uptime").read_text().split()[0])
        return uptime - min(int(stat(pid)[19]) for pid in self.pids) / os.sysconf("SC_CLK_TCK")


def stat(pid: int | str) -> list[str]:
    """Returns the fields of /proc/PID/stat after the name, which may contain spaces."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def cpu_seconds(pid: int | str) -> float:
    """Returns the CPU time of a process, or of the thread `PID/task/TID`."""
    return sum(map(int, stat(pid)[11:13])) / os.sysconf("SC_CLK_TCK")


def resident_mb(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"VmRSS:\s+(\d+)", status)[0]) / 1024


class Kafka(Server):
    """Apache Kafka."""

    name = "Apache Kafka"

    def __init__(self, data: Path, nodes: int, settings: Sequence[str] = ()) -> None:
        self.data = data
        self.nodes = nodes
        # `KAFKA_QUICK` would turn off the optimising compiler.
        self.env = {**os.environ, "KAFKA_DATA": str(data), "KAFKA_PORT": str(free_port()), "KAFKA_QUICK": ""}
        self.env["KAFKA_SETTINGS"] = "\n".join(settings)
        self.start()

    def run(self, *arguments: str) -> str:
        done = subprocess.run([KAFKA_SH, *arguments], env=self.env, stdout=subprocess.PIPE, text=True, check=True)
        return done.stdout

    def start(self) -> None:
        self.bootstrap = self.run("start", str(self.nodes)).split()[-1]
        self.pids = [int((self.data / f"node{node + 1}" / "pid").read_text()) for node in range(self.nodes)]

    def stop(self) -> None:
        self.run("stop")

    def warm_up(self, workload: Callable[[], list[Sample]], seconds_max: float) -> bool:
        return warm_up_jvms(self.pids, workload, seconds_max)


def compiler_seconds(pids: Sequence[int]) -> Counter[str]:
    """Returns the CPU time of each thread of the JIT compiler. The JVM ends some of them when they are idle."""
    seconds: Counter[str] = Counter()
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                if "CompilerThre" in (thread / "comm").read_text():
                    seconds[thread.name] = cpu_seconds(f"{pid}/task/{thread.name}")
    assert seconds, "cannot tell whether Kafka is warm: its JVM has no compiler threads with HotSpot's names"
    return seconds


def warm_up_jvms(pids: Sequence[int], workload: Callable[[], list[Sample]], seconds_max: float) -> bool:
    """Repeats a workload until its rate has stopped rising. Returns false if that takes over `seconds_max`."""

    def run() -> Run:
        cpu = sum(map(cpu_seconds, pids))
        compiler = compiler_seconds(pids)
        samples = workload()
        cpu = sum(map(cpu_seconds, pids)) - cpu
        compiling = (compiler_seconds(pids) - compiler).total()
        rates = [sample.values["rate"] for sample in samples]
        shown = ", ".join(f"{sample.workload} {sample.values['rate']:,.0f}/s" for sample in samples)
        print(f"  warm-up: {shown}; compiling for {compiling:.2f} of {cpu:.2f} s of CPU time", flush=True)
        return Run(rates, cpu, compiling)

    return warm_up(run, seconds_max)


class Headwater(Server):
    """`headwater start`, the release binary."""

    name = "Headwater"

    def __init__(self, binary: Path, data: Path, nodes: int, settings: Sequence[str] = ()) -> None:
        self.binary = binary
        self.settings = settings
        self.data = data
        self.processes: list[subprocess.Popen[str] | None] = [None] * nodes
        self.addresses = [f"127.0.0.1:{free_port()}" for _ in range(nodes)]
        self.bootstrap = ",".join(self.addresses)
        self.start()

    def start(self) -> None:
        starting = []
        for node, address in enumerate(self.addresses):
            process = self.processes[node]
            if process is not None and is_running(process.pid):
                continue
            data = self.data / f"node{node + 1}"
            data.mkdir(parents=True, exist_ok=True)
            command = [self.binary, "start", "--data", data, "--listen", address]
            command += [f"-c{setting}" for setting in self.settings]
            command += ["--join", self.bootstrap] if len(self.addresses) > 1 else []
            with (data.parent / f"node{node + 1}.log").open("a") as log:
                process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
            self.processes[node] = process
            starting.append(process)
        for process in starting:
            assert process.stdout is not None
            line = process.stdout.readline()
            assert re.search(r":\d+\s*$", line), f"a node did not start ({line!r}), see {self.data}"
        self.pids = [process.pid for process in self.processes if process is not None]

    def stop(self) -> None:
        running = [process for process in self.processes if process is not None]
        for process in running:
            process.send_signal(signal.SIGTERM)
        for process in running:
            process.wait(60)


def free_port() -> int:
    """Returns a port below the range from which the system assigns ports to clients."""
    while True:
        port = random.randrange(20_000, 32_000)
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return port


class Contestant(NamedTuple):
    """A server and the settings of its test topics."""

    name: str
    server: Server
    topic_config: tuple[str, ...] = ()


@contextmanager
def data_folder() -> Iterator[Path]:
    """Creates a temporary directory in the repository, because /tmp may be in memory, where an fsync costs nothing."""
    (REPOSITORY / ".cache").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="bench-", dir=REPOSITORY / ".cache") as name:
        yield Path(name)


def set_up_tls(binary: Path, folder: Path) -> tuple[list[str], Path]:
    """Returns the settings that turn the usual listener of both servers into one with TLS, and the file for clients."""
    subprocess.run([binary, "secure", "init", "--dir", folder], check=True, capture_output=True)
    trust = ["ssl.truststore.type=PEM", f"ssl.truststore.location={folder}/ca.pem"]
    client_file = folder / "tls.properties"
    client_file.write_text("\n".join(["security.protocol=SSL", *trust]))
    key = ["ssl.keystore.type=PEM", f"ssl.keystore.location={folder}/node-1/node.pem"]
    listener = [
        "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=PLAINTEXT",
    ]
    return [*listener, *key, *trust], client_file


@contextmanager
def running(
    binary: Path, folder: Path, nodes: int, settings: Sequence[str] = ()
) -> Iterator[tuple[Kafka, list[Contestant]]]:
    """Starts both servers. The contestants are Kafka, Headwater, and Headwater without fsync."""
    with ExitStack() as stack:
        kafka = Kafka(folder / "kafka", nodes, settings)
        stack.callback(kafka.stop)
        headwater = Headwater(binary, folder / "headwater", nodes, settings)
        stack.callback(headwater.stop)
        no_fsync = Contestant("Headwater, no fsync", headwater, ("headwater.flush=none",))
        yield kafka, [Contestant(kafka.name, kafka), Contestant(headwater.name, headwater), no_fsync]


# --- the measurements ------------------------------------------------------------------------------------------------


class Sample(NamedTuple):
    """The results of one run of a tool, by name. For `rate` and `work` higher is better, for everything else lower."""

    workload: str
    server: str
    values: dict[str, float]
    is_warm: bool = True


class Bench:
    """Runs Kafka's tools. All servers use the same tools, and topics are created by the same program."""

    def __init__(self, binary: Path, tools: Kafka, client_file: Path | None = None) -> None:
        self.binary = binary
        self.client_file = client_file
        self.tools = tools
        self.topics = 0
        self.groups = 0

    def create_topic(self, contestant: Contestant) -> str:
        self.topics += 1
        name = f"bench-{self.topics}"
        settings = [part for entry in contestant.topic_config for part in ("-c", entry)]
        replicas = min(len(contestant.server.pids), 3)
        command = [self.binary, "topic", "create", name, "-b", contestant.server.bootstrap, *settings]
        command += ["-p", str(PARTITIONS), "-r", str(replicas), "-F", self.client_file or ""]
        subprocess.run(command, check=True, stderr=subprocess.DEVNULL)
        return name

    def delete_topic(self, contestant: Contestant, topic: str) -> None:
        command = [
            self.binary,
            "topic",
            "delete",
            topic,
            "-b",
            contestant.server.bootstrap,
            "-F",
            self.client_file or "",
        ]
        subprocess.run(command, check=True, stderr=subprocess.DEVNULL)

    def produce(self, contestant: Contestant, topic: str, record_bytes: int, records: int) -> dict[str, float]:
        """Produces with the producer's defaults: `acks=all`, idempotent, no compression."""
        arguments = ["--topic", topic, "--num-records", records, "--record-size", record_bytes, "--throughput", -1]
        arguments += [
            "--warmup-records",
            int(records * PRODUCER_WARM_UP),
            "--bootstrap-server",
            contestant.server.bootstrap,
        ]
        before = contestant.server.cpu_seconds()
        output = self.run("ProducerPerformance", arguments)
        cpu = contestant.server.cpu_seconds() - before
        # The last summary excludes the warm-up.
        summary = [line for line in output.splitlines() if "99.9th" in line][-1]
        rate, average, median, high = numbers(
            summary, r"([\d.]+) records/sec", r"([\d.]+) ms avg", r"(\d+) ms 50th", r"(\d+) ms 99th"
        )
        gigabytes = records * record_bytes / 1e9
        return {"rate": rate, "cpu": cpu / gigabytes, "average": average, "median": median, "99th": high}

    def consume(self, contestant: Contestant, topic: str, record_bytes: int, records: int) -> dict[str, float]:
        arguments = ["--topic", topic, "--num-records", records, "--bootstrap-server", contestant.server.bootstrap]
        before = contestant.server.cpu_seconds()
        output = self.run("ConsumerPerformance", [*arguments, "--hide-header", "--timeout", 60_000])
        cpu = contestant.server.cpu_seconds() - before
        # start, end, MB, MB/s, records, records/s, rebalance ms, fetch ms, fetch MB/s, fetch records/s
        fields = [field.strip() for field in output.strip().splitlines()[-1].split(",")]
        assert int(fields[4]) >= records, output
        return {"rate": float(fields[9]), "cpu": cpu / (records * record_bytes / 1e9)}

    def take_from_queue(self, contestant: Contestant, topic: str, records: int) -> dict[str, float]:
        """Takes and accepts all records of a topic in a new share group."""
        self.groups += 1
        server = contestant.server
        group = f"queue-{self.groups}"

        def command(*arguments: str) -> bytes:
            return subprocess.check_output([self.binary, *arguments, "-b", server.bootstrap], stderr=subprocess.DEVNULL)

        command("config", "alter", "--group", group, "-c", "share.auto.offset.reset=earliest")
        arguments = ["--topic", topic, "--group", group, "--num-records", records, "--timeout", 60_000]
        arguments += ["--command-property", f"max.poll.records={SHARE_RECORDS_PER_FETCH}"]
        before = server.cpu_seconds()
        output = self.run("ShareConsumerPerformance", [*arguments, "--bootstrap-server", server.bootstrap])
        cpu = server.cpu_seconds() - before
        # start, end, MB, MB/s, records/s, records, fetch ms
        fields = output.strip().splitlines()[-1].split(",")
        assert int(fields[5]) >= records, output
        # Count only what the server has stored as accepted.
        accepted = records - json.loads(command("group", "describe", group, "--json"))["lag"]
        return {"rate": float(fields[4]), "work": accepted / cpu}

    def round_trip(self, contestant: Contestant, topic: str, record_bytes: int, records: int) -> dict[str, float]:
        """Measures the time from `send` until a consumer has the record, one record at a time."""
        output = self.run("EndToEndLatency", [contestant.server.bootstrap, topic, records, "all", record_bytes])
        average, median, high = numbers(output, r"Avg latency: ([\d.]+)", r"50th = (\d+)", r"99th = (\d+)")
        return {"rate": 1000 / average, "average": average, "median": median, "99th": high}

    def run(self, tool: str, arguments: list[object]) -> str:
        # Otherwise the kernel writes the records of an earlier run during this one, and fsyncs wait for seconds.
        os.sync()
        config = ["--command-config", self.client_file] if self.client_file else []
        return self.tools.run("run", TOOLS + tool, *map(str, [*arguments, *config]))


def numbers(text: str, *patterns: str) -> list[float]:
    found = [re.search(pattern, text) for pattern in patterns]
    assert all(found), f"{patterns} in {text!r}"
    return [float(match.group(1)) for match in found if match]


def throughput(
    bench: Bench, contestant: Contestant, record_bytes: int, records: int, *, consumes: bool
) -> list[Sample]:
    topic = bench.create_topic(contestant)
    tools = {"produce": bench.produce, "consume": bench.consume} if consumes else {"produce": bench.produce}
    samples = [
        Sample(f"{name} {record_bytes} B", contestant.name, tool(contestant, topic, record_bytes, records))
        for name, tool in tools.items()
    ]
    bench.delete_topic(contestant, topic)
    return samples


def latency(bench: Bench, contestant: Contestant, trips: int) -> list[Sample]:
    values = bench.round_trip(contestant, bench.create_topic(contestant), 100, trips)
    return [Sample("round trip 100 B", contestant.name, values)]


def compare(
    kafka: Kafka,
    contestants: list[Contestant],
    workload: Callable[[Contestant], list[Sample]],
    arguments: argparse.Namespace,
) -> list[Sample]:
    """Warms up Kafka, and then runs a workload in rounds. Marks the samples if Kafka does not become warm."""
    reference = next(contestant for contestant in contestants if contestant.server is kafka)
    is_warm = kafka.warm_up(partial(workload, reference), arguments.warm_up_seconds)
    samples = []
    for round_number in range(arguments.rounds):
        # A run can slow down the next one, for example while its files are deleted.
        for contestant in random.sample(contestants, len(contestants)):
            for sample in workload(contestant):
                shown = "  ".join(f"{name} {value:,.1f}" for name, value in sample.values.items())
                print(f"  round {round_number + 1}: {sample.workload:<18} {sample.server:<20} {shown}", flush=True)
                samples.append(sample._replace(is_warm=is_warm))
    return samples


def measure(bench: Bench, contestants: list[Contestant], arguments: argparse.Namespace) -> list[Sample]:
    workloads: list[Callable[[Contestant], list[Sample]]] = []
    if arguments.only in (None, "produce", "consume"):
        run = partial(throughput, bench, consumes=arguments.only != "produce")
        workloads += [partial(run, record_bytes=size, records=int(n * arguments.size)) for size, n in RECORDS.items()]
    if arguments.only in (None, "latency") and not arguments.tls:
        workloads.append(partial(latency, bench, trips=max(int(ROUND_TRIPS * arguments.size), 100)))
    return [sample for workload in workloads for sample in compare(bench.tools, contestants, workload, arguments)]


def measure_share_groups(
    bench: Bench, contestants: list[Contestant], folder: Path, arguments: argparse.Namespace
) -> list[Sample]:
    records = int(SHARE_RECORDS * arguments.size)
    topics = {}

    def workload(contestant: Contestant) -> list[Sample]:
        values = bench.take_from_queue(contestant, topics[contestant.name], records)
        return [Sample("share group 100 B", contestant.name, values)]

    with ExitStack() as stack:
        settings = [*SHARE_SETTINGS, *contestants[2].topic_config]
        no_fsync = Headwater(arguments.binary, folder / "no-fsync", arguments.nodes, settings)
        stack.callback(no_fsync.stop)
        contestants = [*contestants[:2], contestants[2]._replace(server=no_fsync)]
        for contestant in contestants:
            topic = topics[contestant.name] = bench.create_topic(contestant)
            stack.callback(bench.delete_topic, contestant, topic)
            bench.produce(contestant, topic, 100, records)
        return compare(bench.tools, contestants, workload, arguments)


def measure_idle(server: Server) -> Sample:
    time.sleep(IDLE_SECONDS)
    before = server.switches()
    time.sleep(IDLE_SECONDS)
    # By thread, because idle threads end.
    switches = (server.switches() - before).total() / IDLE_SECONDS / len(server.pids)
    return Sample("a node at rest", server.name, {"memory": server.resident_mb(), "switches": switches})


def measure_failures(bench: Bench, contestants: list[Contestant], rounds: int) -> list[Sample]:
    samples = []
    topics = {contestant.name: bench.create_topic(contestant) for contestant in contestants}
    for _ in range(rounds):
        for workload, measure_pause in FAILURES.items():
            for contestant in contestants:
                for client, pause in measure_pause(contestant.server, topics[contestant.name]).items():
                    samples.append(Sample(f"{workload}, {client}", contestant.name, {"pause": pause}))
                    print(f"  {workload:<50} {client:<12} {contestant.name:<14} {pause:.2f} s", flush=True)
    return samples


# --- the report ------------------------------------------------------------------------------------------------------

COLD = "†"
COLD_NOTE = f"{COLD} Kafka's warm-up reached its time limit, so Kafka may become faster than this."
UNITS: dict[str, tuple[str, Callable[[float], str]]] = {
    "rate": ("records/s", lambda x: f"{x:,.0f}"),
    "work": ("accepted records/s of the server's CPU", lambda x: f"{x:,.0f}"),
    "cpu": ("server's CPU, s/GB", lambda x: f"{x:.1f}"),
    "average": ("latency, average, ms", lambda x: f"{x:.1f}"),
    "median": ("latency, median, ms", lambda x: f"{x:.0f}"),
    "99th": ("latency, 99th percentile, ms", lambda x: f"{x:.0f}"),
    "start": ("start-up, s", lambda x: f"{x:.2f}"),
    "memory": ("resident memory, MB", lambda x: f"{x:.0f}"),
    "switches": ("wake-ups per second", lambda x: f"{x:.0f}"),
    "pause": ("time without acknowledgements, s", lambda x: f"{x:.2f}"),
}


def ratio(ours: list[float], theirs: list[float]) -> str:
    """Compares runs of the same round; both lists are in the order of the rounds."""
    ratios = [a / b for a, b in zip(ours, theirs, strict=True) if b]
    if not ratios:
        return ""
    middle = f"**{statistics.median(ratios):.2f}**"
    return middle if len(ratios) == 1 else f"{middle} ({min(ratios):.2f} to {max(ratios):.2f})"


def cell(measure_name: str, values: list[float]) -> str:
    """Returns the median, and for failures also the worst case."""
    _, show = UNITS[measure_name]
    median = show(statistics.median(values))
    return f"{median} (worst {show(max(values))})" if measure_name == "pause" else median


def grouped(samples: list[Sample]) -> dict[tuple[str, str], dict[str, list[float]]]:
    """Returns the values of the rounds, by workload and measure, and then by server."""
    found: dict[tuple[str, str], dict[str, list[float]]] = {}
    for sample in samples:
        for measure_name, value in sample.values.items():
            found.setdefault((sample.workload, measure_name), {}).setdefault(sample.server, []).append(value)
    return found


def save(samples: list[Sample]) -> None:
    cold = {sample.workload for sample in samples if not sample.is_warm}
    for (workload, measure_name), values in grouped(samples).items():
        if measure_name in UNITS:
            record(workload, UNITS[measure_name][0], values, is_warm=workload not in cold)


def table(samples: list[Sample]) -> str:
    reference = Kafka.name
    cold = {sample.workload for sample in samples if not sample.is_warm}
    others = sorted({sample.server for sample in samples} - {reference})
    lines = [
        "| workload | measured | " + " | ".join([reference, *(x for name in others for x in (name, "ratio"))]) + " |"
    ]
    lines.append("|---" * (3 + 2 * len(others)) + "|")
    for (workload, measure_name), values in grouped(samples).items():
        unit, _ = UNITS[measure_name]
        cells = [workload, unit, cell(measure_name, values[reference]) + COLD * (workload in cold)]
        for name in others:
            # Some values exist once per server, not per topic configuration.
            known = name in values
            cells.append(cell(measure_name, values[name]) if known else "")
            cells.append(ratio(values[name], values[reference]) if known and workload not in cold else "")
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)


def machine(folder: Path) -> str:
    """Describes the processor, the memory and the file system of `folder`."""
    models = re.findall(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.M) or [platform.machine()]
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    file_system = subprocess.check_output(["df", "--output=fstype", folder], text=True).split()[-1]
    return f"{os.cpu_count()} cores ({models[0]}), {memory:.0f} GiB, {file_system}"


def warm_up_note(samples: list[Sample], seconds_max: float) -> str:
    note = f"Kafka first ran each workload for up to {seconds_max:.0f} s, until {RULE}."
    return note if all(sample.is_warm for sample in samples) else f"{note} {COLD_NOTE}"


def report(samples: list[Sample], arguments: argparse.Namespace) -> str:
    return (
        f"{machine(REPOSITORY)}. Medians of {arguments.rounds} rounds, and the range of the ratios to Apache Kafka "
        "within a round. For records/s a higher ratio is better, for everything else a lower one. "
        f"{warm_up_note(samples, arguments.warm_up_seconds)}\n\n{table(samples)}\n"
    )


def start_times(folder: Path, arguments: argparse.Namespace) -> list[Sample]:
    """Measures the time from process start until all nodes are ready, with empty data directories."""
    samples = []
    for attempt in range(arguments.rounds):
        starts: list[Callable[[], Server]] = [
            lambda: Kafka(folder / "start-kafka", arguments.nodes),
            lambda attempt=attempt: Headwater(arguments.binary, folder / f"start-{attempt}", arguments.nodes),  # type: ignore[misc]
        ]
        for start in starts:
            server = start()
            samples.append(Sample("start", server.name, {"start": server.age_seconds()}))
            server.stop()
    return samples


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--rounds", type=int, default=5, help="how often each tool runs against each broker (default 5)"
    )
    parser.add_argument("--size", type=float, default=1.0, help="fraction of the usual number of records (default 1)")
    parser.add_argument(
        "--nodes", type=int, default=1, help="nodes of each cluster; with more than 1, nodes are killed"
    )
    parser.add_argument(
        "--warm-up-seconds",
        type=float,
        default=WARM_UP_SECONDS_MAX,
        help="time limit for the warm-up of Kafka in each workload (default %(default)s)",
    )
    parser.add_argument("--tls", action="store_true", help="encrypt all connections; only produce and consume")
    parser.add_argument("--quick", action="store_true", help="2 rounds with a fifth of the records")
    parser.add_argument("--only", choices=["produce", "consume", "latency", "share", "failures"], help="one part")
    parser.add_argument("--binary", type=Path, default=REPOSITORY / "target/release/headwater", help="the server")
    arguments = parser.parse_args()
    if arguments.quick:
        arguments.rounds = 2
        arguments.size = 0.2
    with data_folder() as folder:
        samples = [] if arguments.only == "share" else start_times(folder, arguments)
        settings, client_file = (
            set_up_tls(arguments.binary, folder / "tls") if arguments.tls else (SHARE_SETTINGS, None)
        )
        with running(arguments.binary, folder, arguments.nodes, settings) as (kafka, contestants):
            bench = Bench(arguments.binary, kafka, client_file)
            samples += measure(bench, contestants, arguments)
            if arguments.only != "share":
                samples += [measure_idle(contestant.server) for contestant in contestants[:2]]
            if arguments.only in (None, "share") and not arguments.tls:
                samples += measure_share_groups(bench, contestants, folder, arguments)
            if arguments.nodes > 1 and arguments.only in (None, "failures") and not arguments.tls:
                samples += measure_failures(bench, contestants[:2], arguments.rounds)
    save(samples)
    print(f"\n{report(samples, arguments)}")


if __name__ == "__main__":
    main()
