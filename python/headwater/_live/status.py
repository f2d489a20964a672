"""The line below a picture that says whether it is live.

A page that was reloaded or saved gets no updates, so nothing could remove the word "live". Therefore the HTML says that
the updates have ended, and a CSS animation covers that with "live" for a few seconds. Each update starts the animation
again. A page that removes style sheets, as GitHub does, never shows "live".
"""

from __future__ import annotations

from headwater._display import html
from headwater._live.outputs import Bundle

# The seconds are the delay of the animation, during which a browser has nothing to compute. marimo keeps the elements
# of an output, so only an animation with another name starts again.
_STYLE = (
    "<style>"
    "@keyframes {name}-hide{{from,to{{visibility:hidden}}}}"
    "@keyframes {name}-show{{from,to{{visibility:visible}}}}"
    ".{name}{{position:relative;animation:{name}-hide 1ms var(--seconds) backwards}}"
    '.{name}::before{{content:"● live";position:absolute;visibility:hidden;'
    "animation:{name}-show 1ms var(--seconds) backwards}}"
    "</style>"
)


def live(clock: str, beat: int, seconds: int, problem: str) -> Bundle:
    """Says "live" for `seconds`. `beat` counts the changes of `clock`."""
    name = f"headwater-live-{beat % 2}"
    stale = f"○ no update since {clock}; run the cell again"
    line = f'{_STYLE.format(name=name)}<div class="{name}" style="--seconds:{seconds}s">{stale}</div>'
    return _bundle(line, f"as of {clock}", problem)


def ended(text: str, problem: str) -> Bundle:
    return _bundle(html.escape(text), text, problem)


def _bundle(line: str, text: str, problem: str) -> Bundle:
    warning = html.problem(problem) if problem else ""
    block = html.block(f'{warning}<div style="font-size:80%;opacity:.7">{line}</div>')
    return {"text/html": block, "text/plain": f"{problem}\n{text}".lstrip()}
