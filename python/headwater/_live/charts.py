"""Calls the function that draws a user's chart, and turns its result into a picture."""

from __future__ import annotations

import base64
import importlib
import inspect
import io
import sys
from collections.abc import Callable
from typing import Any

from headwater._display import html, notebook
from headwater._live.view import Picture
from headwater.errors import MissingLibraryError, MisuseError


def draw_chart(chart: Callable[..., Any], rows: Any, text: str, marimo: Any) -> Picture:
    """Returns the chart of these rows. `text` stands for it where no image can be shown."""
    return _picture_of(_call(chart, rows), text, marimo)


def _call(chart: Callable[..., Any], result: Any) -> Any:
    if not _needs_axes(chart):
        return chart(result)
    # Avoid pyplot: its figures are global, so ours would get mixed up with those of the running cell.
    figure = _figure_class()(figsize=(7, 3), layout="constrained")
    drawn = chart(result, figure.subplots())
    # A function that ignores the axes has drawn elsewhere.
    return drawn if hasattr(getattr(drawn, "figure", None), "savefig") else figure


def _needs_axes(chart: Callable[..., Any]) -> bool:
    try:
        inspect.signature(chart).bind(None)
    except TypeError:
        return True
    return False


def _figure_class() -> Any:
    try:
        return importlib.import_module("matplotlib.figure").Figure
    except ImportError as error:
        raise MissingLibraryError("a `chart` with axes needs Matplotlib", hint="pip install matplotlib") from error


def _picture_of(drawn: Any, text: str, marimo: Any) -> Picture:
    if drawn is None:
        raise MisuseError("`chart` has returned None", hint="return the chart, or draw on axes: `lambda rows, axes: …`")
    figure = getattr(drawn, "figure", drawn)
    if hasattr(figure, "savefig"):
        image = io.BytesIO()
        figure.savefig(image, format="png", dpi=110, facecolor="white")
        if pyplot := sys.modules.get("matplotlib.pyplot"):
            pyplot.close(figure)
        source = f"data:image/png;base64,{base64.b64encode(image.getvalue()).decode()}"
        return Picture(f'<img src="{source}" alt="{html.escape(text)}" style="max-width:100%">', text)
    if marimo:
        if hasattr(drawn, "_repr_html_"):
            # Show a plain table, because marimo's interactive ones would lose their state in each refresh.
            drawn = marimo.plain(drawn)
        return Picture(marimo.as_html(drawn).text, text)
    shell = notebook.shell()
    if shell is None:
        return Picture("", str(drawn))
    bundle = drawn._repr_mimebundle_() if hasattr(drawn, "_repr_mimebundle_") else None
    if isinstance(bundle, dict):
        return Picture("", text, bundle)
    bundle, _ = shell.display_formatter.format(drawn)
    return Picture("", bundle.get("text/plain", text), bundle)
