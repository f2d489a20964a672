"""Entry point of `python -m headwater` and the `headwater` script; the tool itself is in the extension module."""

from __future__ import annotations

import signal
import sys

from headwater import _headwater


def main() -> None:
    """Runs the tool with the process's arguments and exits with its exit code."""
    # The tool installs its own handlers. Python's would raise KeyboardInterrupt after a clean shutdown.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    outcome = _headwater.run_cli(sys.argv[1:])
    if not isinstance(outcome, int):
        from headwater._process import commands

        outcome = commands.run(*outcome)
    sys.exit(outcome)


if __name__ == "__main__":
    main()
