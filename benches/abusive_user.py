"""Measures the memory of a node and the writes of one user while another user attacks it. Linux only.

    python benches/abusive_user.py [--seconds 1] [ATTACK ...]

Each attack gets a new node with 256 MiB of memory. The aims are to stay within it, and less than a second for a write.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from support.abuse import ATTACKS, normal_user, shared_node


def main() -> None:
    attacks = {"none": lambda _: None} | {attack.__name__: attack for attack in ATTACKS}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("attacks", nargs="*", help=f"some of {', '.join(attacks)}; by default all")
    parser.add_argument("--seconds", type=float, default=1, help="how long an attack lasts once it is limited")
    options = parser.parse_args()
    if sys.platform != "linux":
        print("skipped: reading the peak memory needs Linux")
        return
    print(f"{'attack':<24}{'peak memory':>12}{'slowest write':>16}")
    for name in options.attacks or attacks:
        with tempfile.TemporaryDirectory() as data, shared_node(Path(data)) as node:
            with normal_user(node) as seconds:
                attacks[name](node)
                time.sleep(options.seconds)
            print(f"{name:<24}{node.peak_bytes() / 1e6:>9.0f} MB{max(seconds) * 1000:>13.0f} ms", flush=True)


if __name__ == "__main__":
    main()
