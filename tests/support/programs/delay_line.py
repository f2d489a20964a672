"""Passes Ethernet frames between two interfaces with a delay: delay_line.py MILLISECONDS INTERFACE INTERFACE

Linux can do this itself with netem, but many kernels are built without it.
"""

from __future__ import annotations

import queue
import socket
import sys
import threading
import time

ALL_PROTOCOLS = 3
SOL_PACKET = 263
# Frames then carry a header that preserves the offloading of checksums and segmentation.
PACKET_VNET_HDR = 15
FRAME_BYTES_MAX = 1 << 17


def attach(interface: str) -> socket.socket:
    port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    port.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    port.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
    port.bind((interface, ALL_PROTOCOLS))
    return port


def forward(source: socket.socket, target: socket.socket, delay: float) -> None:
    frames: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def receive() -> None:
        while True:
            frame, address = source.recvfrom(FRAME_BYTES_MAX)
            if address[2] != socket.PACKET_OUTGOING:
                frames.put((time.monotonic() + delay, frame))

    def send() -> None:
        while True:
            due, frame = frames.get()
            remaining = due - time.monotonic()
            # Even `sleep(0)` takes about 50 microseconds, which would limit the frames per second.
            if remaining > 0:
                time.sleep(remaining)
            target.send(frame)

    for work in (receive, send):
        threading.Thread(target=work).start()


if __name__ == "__main__":
    seconds = float(sys.argv[1]) / 1000
    one = attach(sys.argv[2])
    other = attach(sys.argv[3])
    forward(one, other, seconds)
    forward(other, one, seconds)
    print("ready", flush=True)
