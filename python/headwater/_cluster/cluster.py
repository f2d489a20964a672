"""`Cluster`: several brokers on this machine, which can be killed, paused and cut off from each other."""

from __future__ import annotations

import operator
import threading
import time
import weakref
from collections import deque
from collections.abc import Mapping
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from headwater._arguments.durations import Duration, milliseconds, seconds
from headwater._arguments.mistakes import check_directory, explained, unknown_attribute
from headwater._cluster.nodes import Nodes
from headwater._cluster.secure import client_settings
from headwater._cluster.status import POLL_SECONDS, ClusterStatus, NodeStatus, changes, read_status
from headwater._display import html
from headwater._display.console_link import ConsoleLink
from headwater._live.view import LiveView, Picture
from headwater._process import platforms
from headwater._process.platforms import real_clock
from headwater.errors import ClosedError, MisuseError, StorageError, TimedOutError

if TYPE_CHECKING:
    # In the standard library from Python 3.11 on; the wheel does not depend on the package.
    from typing import Self

EVENTS_MAX = 6

_by_directory: weakref.WeakValueDictionary[Path, Nodes] = weakref.WeakValueDictionary()
_opening = threading.Lock()


class Cluster:
    """A cluster on this machine, for trying out replication and failures. A notebook displays it as a picture.

    Each node is a process, so its failures are real; they need no root privileges. The nodes have the ids 0, 1, 2 and
    so on. They end with this Python process at the latest, even if it is killed.

    | Failure | Undone by | The other nodes take over |
    |---|---|---|
    | `kill` | `restart` | within about 2 seconds |
    | `pause` | `resume` | within about 5 seconds; groups and transactions after `broker.session.timeout.ms` |
    | `isolate` | `heal` | as after `pause` |
    | `slow_disk` | `heal` | within about 10 seconds, as far as `min.insync.replicas` allows |

    Args:
        nodes: number of brokers. An existing cluster can grow but not shrink.
        data: directory for the data and the logs of the nodes; None creates a temporary one that is removed when the
            cluster stops. As with `Broker`, records stay until you set a retention.
        config: settings of every broker by their Kafka names, such as `{"num.partitions": 3}`.
        secure: require TLS and a password, also between the brokers, and enforce ACLs, as for `Broker`.

    Raises:
        StorageError: a directory cannot be used, or another process uses it (the message names the process).
        ConfigError: a setting is unknown, unsupported or has an invalid value.
        ConnectionFailedError: a port that the cluster used before is in use.

    Can be used as a context manager, which stops the nodes at the end. If this process already runs the cluster in
    `data`, as when a notebook cell runs again, the new object shares its nodes and undoes all their failures.
    """

    @explained
    def __init__(
        self,
        nodes: int = 3,
        data: str | PathLike[str] | None = None,
        *,
        config: Mapping[str, Any] | None = None,
        secure: bool = False,
    ) -> None:
        if not isinstance(nodes, int) or nodes < 1:
            hint = "the directory comes second: `Cluster(3, data)`" if isinstance(nodes, str | PathLike) else None
            raise MisuseError(f"nodes expects a number ≥ 1, got {nodes!r}", hint=hint)
        check_directory("Cluster", data)
        directory = None if data is None else Path(data).resolve()
        with _opening:
            self._nodes = _open(nodes, directory, dict(config or {}), secure)
            self._nodes.users.add(self)
        try:
            self._nodes.send("heal", range(nodes))
            self._nodes.send("resume", range(nodes))
            self._nodes.start(range(nodes))
        except BaseException:
            self._release()
            raise

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of all nodes, for clients in this process and in others."""
        if self._nodes.is_closed:
            raise ClosedError("the cluster is stopped", hint="create a new Cluster on the same directory")
        return ",".join(self._nodes.addresses)

    def client_settings(self, user: str | None = None, password: str | None = None) -> dict[str, Any]:
        """Returns the keyword arguments with which a client logs in; see `Broker.client_settings`."""
        return client_settings(self._nodes.secrets, user, password)

    @property
    def client_config_file(self) -> str | None:
        """The path of the administrator's `client.properties`, for the command line and Java; None without `secure`."""
        return self._nodes.secrets.client_config_file(self.bootstrap_servers) if self._nodes.secrets else None

    @property
    def schema_registry_url(self) -> str:
        """The URL of the schema registry, which stays valid when nodes fail; see `Broker.schema_registry_url`."""
        return self.console().schema_registry_url

    def console(self, listen: str | None = None, *, insecure: bool = False) -> ConsoleLink:
        """Starts the web console and the REST API, and returns the link to them; see `Broker.console`.

        They run in this process, so they keep working whichever nodes fail.
        """
        servers = self.bootstrap_servers
        key_file = self._nodes.secrets.key_file if self._nodes.secrets else None
        return self._nodes.console.link_to_cluster(servers, self.client_settings(), key_file, listen, insecure)

    @property
    def nodes(self) -> list[NodeStatus]:
        """The current state, address, data directory and log file of each node, ordered by id."""
        return self._nodes.status()

    def status(self, *topics: str) -> ClusterStatus:
        """Returns the nodes, and the leader, ISR and offsets of each partition.

        Works while nodes are down. Right after a failure, it can take a few seconds.

        Args:
            topics: the topics to include; by default all but the internal ones.

        Raises:
            BrokerError: one of `topics` does not exist.
        """
        return read_status(self.nodes, self._nodes.order, topics, self.client_settings(), with_offsets=True)

    def watch(self, *topics: str, interval: Duration = 0.5) -> LiveView:
        """Shows `status` below a notebook's cell and keeps it up to date, so that you can see a failover.

        Experimental: it may change in any release.

        The last changes of nodes, leaders and in-sync replicas are listed with their times.

        Args:
            topics: the topics to include; by default all but the internal ones.
            interval: the shortest time between two pictures, in seconds or as text such as "5s".

        Raises:
            BrokerError: one of `topics` does not exist.
        """
        events = deque[str](maxlen=EVENTS_MAX)
        last: ClusterStatus | None = None

        def draw() -> Picture:
            nonlocal last
            status = self.status(*topics)
            # Raise an error if the cluster is stopped, which `status` does not. Otherwise its shutdown would be shown
            # as a failure.
            _ = self.bootstrap_servers
            if last is not None:
                events.extend(f"{time.strftime('%H:%M:%S')} {event}" for event in changes(last, status))
            last = status
            lines = "".join(f"<div>{html.dim(event)}</div>" for event in events)
            return Picture(status._repr_html_() + lines, "\n".join([repr(status), *events]))

        return LiveView(draw, seconds("interval", interval, 0.1), rest_factor=1)._start()

    def leader(self, topic: str, partition: int = 0, *, timeout: Duration = 60) -> int:
        """Returns the id of a partition's leader. After a failure, waits until a running node leads it.

        Raises:
            BrokerError: the topic does not exist.
            MisuseError: the topic has no such partition.
            TimedOutError: no running node became the leader within `timeout`.
        """
        timeout = seconds("timeout", timeout)
        deadline = real_clock() + timeout
        while True:
            status = read_status(self.nodes, self._nodes.order, [topic], self.client_settings(), with_offsets=False)
            leader = status.partition(topic, partition).leader if status.partitions else None
            if leader is not None and status.nodes[leader].state == "running":
                return leader
            if real_clock() > deadline:
                raise TimedOutError(
                    f"no running node leads {topic}-{partition} after {timeout:g} s",
                    hint=f"an election needs an in-sync replica and a majority of the metadata quorum, in {self!r}",
                )
            time.sleep(POLL_SECONDS)

    def kill(self, node: int) -> None:
        """Kills the process of a node, like a crash. Its files stay. Does nothing if the node is down."""
        self._nodes.send("kill", [self._id(node)])

    def restart(self, node: int) -> None:
        """Starts a node again with its data and its address, and without its failures.

        A node that is not down shuts down cleanly first. Returns when the node serves clients; its replicas may still
        be catching up. If so many other nodes have failed that the metadata quorum may be lost, returns earlier, with
        the node in the state `starting`.
        """
        self._nodes.stop([self._id(node)])
        self._nodes.start([self._id(node)])

    def pause(self, node: int) -> None:
        """Freezes the process of a node, like a machine that hangs: its connections stay open, but it answers nothing.

        Raises:
            MisuseError: the node is down.
        """
        self._nodes.send("pause", [self._live_id(node, "pause")])

    def resume(self, node: int) -> None:
        """Lets a paused node continue. Does nothing if the node is not paused.

        Raises:
            MisuseError: the node is down.
        """
        self._nodes.send("resume", [self._live_id(node, "resume")])

    def isolate(self, node: int) -> None:
        """Drops all traffic between a node and the other nodes, in both directions. Clients still reach the node.

        An isolated leader keeps acknowledging records with `acks=1`. They are lost if another node takes over.

        Raises:
            MisuseError: the node is down, or this system is not Linux.
        """
        if not platforms.IS_LINUX:
            raise MisuseError(
                "isolate() only works on Linux, where `/proc` shows which node has opened a connection",
                hint=f"use pause({node}) or kill({node}) to make the node unreachable",
            )
        self._nodes.send("isolate", [self._live_id(node, "isolate")])

    def slow_disk(self, node: int, delay: Duration = 2) -> None:
        """Makes each fsync of a node take `delay` longer, like a disk that is overloaded or about to fail.

        Writes with `acks=all` are slow until the node has left the ISRs. It returns about 15 seconds after `heal`.

        Raises:
            MisuseError: the node is down, or `delay` is not a duration.
        """
        self._nodes.delay_syncs(self._live_id(node, "slow down"), milliseconds("delay", delay))

    def heal(self, node: int) -> None:
        """Undoes `isolate` and `slow_disk`. Does nothing if the node has neither failure."""
        self._nodes.send("heal", [self._id(node)])

    def _set_fault_owner(self, address: str | None) -> None:
        self._nodes.set_fault_owner(address)

    def _id(self, node: int) -> int:
        count = len(self._nodes.addresses)
        # Checking for `__index__` also accepts NumPy's integers.
        if not hasattr(node, "__index__") or node not in range(count):
            raise MisuseError(f"node expects an id from 0 to {count - 1}, got {node!r}")
        return operator.index(node)

    def _live_id(self, node: int, action: str) -> int:
        if self.nodes[self._id(node)].state == "down":
            raise MisuseError(f"cannot {action} node {node}, which is down", hint=f"call restart({node}) first")
        return self._id(node)

    def close(self) -> None:
        """Stops all nodes, flushes their data and unlocks the directory. Further calls do nothing.

        Flush or close your producers first: the nodes do not wait for records that have not been sent.
        """
        self._nodes.close()

    def _release(self) -> None:
        self._nodes.users.discard(self)
        if not self._nodes.users:
            self._nodes.close()

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            raise unknown_attribute(Cluster, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._release()

    def __repr__(self) -> str:
        try:
            failures = "".join(f", node {node.id} {node.state}" for node in self.nodes if node.state != "running")
            state = f"serving at {self.bootstrap_servers}{failures}"
        except ClosedError:
            state = "stopped"
        return f"Cluster({len(self._nodes.addresses)} nodes, {state})"

    def _repr_html_(self) -> str:
        try:
            return self.status()._repr_html_()
        except ClosedError:
            return html.table(repr(self), [], [])


def _open(count: int, directory: Path | None, config: dict[str, Any], secure: bool) -> Nodes:
    """Returns the `Nodes` that this process already runs in a directory, or creates them."""
    if directory is None:
        return Nodes(count, None, config, secure)
    if running := _by_directory.get(directory):
        if not running.is_usable():
            running.close()
        elif running.arguments == (count, config, secure):
            return running
        else:
            raise StorageError(
                f"this process already runs a cluster with other arguments in {directory}",
                hint="call close() on that Cluster, or use another directory",
                retriable=True,
            )
    nodes = Nodes(count, directory, config, secure)
    _by_directory[directory] = nodes
    return nodes
