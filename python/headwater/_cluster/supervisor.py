"""The process that runs the nodes of a `Cluster`, and the network between them.

    Python ──(JSON lines)──▶ supervisor ──(signals)──▶ nodes ◀── clients
                                 │
                    node ──▶ relay of another node ──▶ that node's listener for nodes

It is a separate process, so that replication continues while Python holds the GIL or waits in a debugger, and so that
something is left to clean up after `kill -9`. On Unix, it has one thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

from headwater._process import platforms

HOST = "127.0.0.1"
_CHUNK_BYTES = 1 << 18
_PARENT_CHECK_SECONDS = 0.1


@dataclass(eq=False)
class Node:
    """A node. Other nodes connect to `relay_port`, which leads to `listener_port`."""

    arguments: list[str]
    log_file: str
    delay_file: str
    fault_file: str
    relay_port: int
    listener_port: int
    process: subprocess.Popen[bytes] | None = None
    relay: asyncio.Server | None = None
    exit_code: int | None = None
    is_serving: bool = False
    is_paused: bool = False
    is_isolated: bool = False

    def report(self) -> dict[str, Any]:
        if self.process is None:
            return {"state": "down", "pid": None, "exit_code": self.exit_code}
        if self.is_paused:
            state = "paused"
        elif self.is_isolated:
            state = "isolated"
        elif self.is_serving:
            state = "running"
        else:
            state = "starting"
        return {"state": state, "pid": self.process.pid, "exit_code": None}


@dataclass(eq=False)
class Link:
    """A connection through the relay of `target`. While it is cut, neither data nor a close gets through."""

    target: Node
    source_port: int
    ends: list[asyncio.StreamWriter] = field(default_factory=list)
    is_cut: bool = False

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(_CHUNK_BYTES):
                if not self.is_cut:
                    writer.write(data)
                    await writer.drain()
        if not self.is_cut:
            writer.close()

    def reset(self) -> None:
        for end in self.ends:
            end.transport.abort()


class Supervisor:
    """Carries out the commands of a `Cluster`. Each of them may be repeated."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.links: set[Link] = set()
        self._new_links: list[Link] = []

    async def start(self, node: Node) -> None:
        if node.process is not None:
            return
        node.relay = await asyncio.start_server(lambda *ends: self._relay(node, *ends), HOST, node.relay_port)
        with Path(node.log_file).open("ab") as log:
            node.process = process = platforms.start_python(
                node.arguments,
                {"HEADWATER_SYNC_DELAY_FILE": node.delay_file, "HEADWATER_FAULT_FILE": node.fault_file},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                **platforms.end_with_this_process(),
            )
        assert process.stdout is not None
        _read_pipe(process.stdout, functools.partial(self._receive_output, node, process))

    async def kill(self, node: Node) -> None:
        self._reap(node)

    async def terminate(self, node: Node) -> None:
        await self.heal(node)
        await self.resume(node)
        if node.process is not None:
            platforms.terminate(node.process)

    async def pause(self, node: Node) -> None:
        if node.process is not None and not node.is_paused:
            node.is_paused = platforms.pause(node.process)
            if not node.is_paused:
                self._reap(node)

    async def resume(self, node: Node) -> None:
        if node.process is not None:
            platforms.resume(node.process)
            node.is_paused = False

    async def isolate(self, node: Node) -> None:
        self._cut(list(self.links), [node])
        node.is_isolated = True

    async def heal(self, node: Node) -> None:
        Path(node.delay_file).unlink(missing_ok=True)
        if node.is_isolated:
            self._reconnect(node)

    def _reconnect(self, node: Node) -> None:
        node.is_isolated = False
        # Reset the cut links, because they have lost data. New links of a node that is still isolated are cut again.
        for link in self.links:
            if link.is_cut:
                link.reset()

    def _receive_output(self, node: Node, process: subprocess.Popen[bytes], output: bytes) -> None:
        """Updates the state of a node from its output: a line means that it serves, the end that it has exited."""
        if node.process is not process:
            return
        if output:
            node.is_serving = True
        else:
            self._reap(node)

    def _reap(self, node: Node) -> None:
        if node.process is None:
            return
        assert node.relay is not None
        # Close the relay too: the other nodes fence this one at once if its address refuses connections.
        node.relay.close()
        node.process.kill()
        node.exit_code = node.process.wait()
        node.process = None
        node.is_serving = False
        node.is_paused = False
        if node.is_isolated:
            self._reconnect(node)

    async def _relay(self, target: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        link = Link(target, writer.get_extra_info("peername", (HOST, 0))[1], [writer])
        self.links.add(link)
        self._new_links.append(link)
        try:
            # Links that arrive together are checked together. A check is slow on a busy machine, and with one for each
            # link, the nodes would reconnect faster than their links are checked.
            await asyncio.sleep(0)
            new_links = self._new_links
            self._new_links = []
            self._cut(new_links, [node for node in self.nodes if node.is_isolated])
            if link.is_cut:
                await link.forward(reader, writer)
            else:
                target_reader, target_writer = await asyncio.open_connection(HOST, target.listener_port)
                link.ends.append(target_writer)
                await asyncio.gather(link.forward(reader, target_writer), link.forward(target_reader, writer))
        except OSError:
            # The target does not listen yet, or has just died. The source tries again.
            pass
        finally:
            self.links.remove(link)
            for end in link.ends:
                end.close()

    def _cut(self, links: list[Link], isolated: list[Node]) -> None:
        """Cuts the links to and from the isolated nodes."""
        if not links or not isolated:
            return
        # Find the source of each link by the process that owns its socket. All nodes have the same IP address,
        # and TLS hides the node id in their messages.
        sockets = platforms.sockets_by_ports()
        owners: dict[str, Node] = {}
        for node in self.nodes:
            if node.process:
                owners |= dict.fromkeys(platforms.open_files(node.process.pid), node)
        for link in links:
            source_socket = sockets.get((link.source_port, link.target.relay_port), "")
            source = owners.get(source_socket)
            if link.target in isolated or source in isolated:
                link.is_cut = True
            elif source is None:
                # Reset a link with an unknown source, which may be an isolated node. The kernel's list of sockets
                # can miss one if it changes while it is read.
                link.is_cut = True
                link.reset()

    async def serve(self) -> None:
        """Answers each command with the state of all nodes, until the input ends or says `exit`."""
        commands = asyncio.StreamReader()
        _read_pipe(sys.stdin, lambda data: commands.feed_data(data) if data else commands.feed_eof())
        while line := await commands.readline():
            number, command, node_ids = json.loads(line)
            if command == "exit":
                return
            error = None
            try:
                for node_id in node_ids:
                    await getattr(self, command)(self.nodes[node_id])
            except OSError as failure:
                error = [failure.errno, str(failure)]
            reports = [node.report() for node in self.nodes]
            print(json.dumps([number, error, reports]), flush=True)


def _read_pipe(pipe: IO[Any], receive: Callable[[bytes], None]) -> None:
    read = functools.partial(os.read, pipe.fileno(), _CHUNK_BYTES)
    platforms.read_in_loop(asyncio.get_running_loop(), pipe, read, receive)


async def _main(plan: dict[str, Any]) -> None:
    supervisor = Supervisor([Node(**node) for node in plan["nodes"]])
    serving = asyncio.create_task(supervisor.serve())
    signal.signal(signal.SIGTERM, lambda *_: serving.cancel())
    # Also check that the parent is alive. After its death, a forked child of it can keep the input open.
    while not serving.done() and os.getppid() == plan["parent"]:
        await asyncio.wait([serving], timeout=_PARENT_CHECK_SECONDS)
    serving.cancel()
    for node in supervisor.nodes:
        await supervisor.kill(node)
    if plan["temporary"]:
        shutil.rmtree(plan["temporary"], ignore_errors=True)


if __name__ == "__main__":
    asyncio.run(_main(json.loads(sys.argv[1])))
