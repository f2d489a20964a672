"""Finds the name that a misspelled one stands for."""

from __future__ import annotations

from collections.abc import Iterable


def nearest(name: str, known: Iterable[str], *, similarity_min: float = 0.75) -> str | None:
    """Returns the most similar of the `known` names, if it is similar enough. Equal names have the similarity 1."""
    # Every client imports this module, and only an error needs difflib.
    from difflib import get_close_matches

    return next(iter(get_close_matches(name, known, 1, similarity_min)), None)
