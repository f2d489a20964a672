"""Tells the user what a read has guessed."""

import sys


def note(text: str) -> None:
    if sys.stderr is not None:
        print(f"headwater: {text}", file=sys.stderr)
